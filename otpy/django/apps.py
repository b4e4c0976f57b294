"""The configuration of the app, which Django finds by the name of this module."""

import json
import os
from functools import cache
from typing import Any, NoReturn

from django.apps import AppConfig, apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured, MiddlewareNotUsed
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.core.signals import request_started
from django.db import connections
from django.db.models.signals import post_migrate
from django.utils.decorators import sync_and_async_middleware

from otpy._runtime.framework import JOINED
from otpy.django._checks import check_children, check_node
from otpy.django._framework import Django
from otpy.django._ledger import empty_stores
from otpy.django._rollback import RollbackLedgers
from otpy.django._settings import EXAMPLE, TEST_DATABASES, is_testing, read_settings
from otpy.wsgi._tree import Plan
from otpy.wsgi._worker import WORKER


class OtpyConfig(AppConfig):
    """The app. It has no models: otpy creates its tables when it first needs them."""

    name = "otpy.django"
    label = "otpy"
    verbose_name = "otpy"

    def ready(self) -> None:
        """Join otpy and Django. Raises ``ImproperlyConfigured``."""
        read_settings()
        for alias, name in _test_databases().items():
            if alias in connections:
                connections[alias].settings_dict["NAME"] = name
        self.rollback_ledgers = RollbackLedgers()
        JOINED.framework = Django()
        checks.register(check_children)
        checks.register(check_node)
        post_migrate.connect(_migrated)
        path = f"{__name__}.{application_loaded.__name__}"
        if path not in settings.MIDDLEWARE:
            settings.MIDDLEWARE = [*settings.MIDDLEWARE, path]


@sync_and_async_middleware
def application_loaded(_get_response: object) -> NoReturn:
    """Have the tree start if this process serves the application that it has loaded.

    Only a server or a test client has Django load its middleware. This one sees no requests.
    """
    if not is_testing() and (plan := _plan()) is not None:
        WORKER.application_loaded(plan, is_complete=True)
        request_started.connect(_request_started)
    raise MiddlewareNotUsed


def _migrated(sender: AppConfig, using: str, **_: object) -> None:
    """Prepare a test database that is new or emptied. Each app with models sends the signal."""
    first = next((one for one in apps.get_app_configs() if one.models_module), None)
    if sender is first and is_testing():
        empty_stores(using)
        name = str(connections[using].settings_dict["NAME"])
        os.environ[TEST_DATABASES] = json.dumps(_test_databases() | {using: name})


def _test_databases() -> dict[str, str]:
    return dict(json.loads(os.environ.get(TEST_DATABASES, "{}")))


@cache
def _plan() -> Plan | None:
    given = read_settings()
    if given.children is None:
        if given.in_workers:
            raise ImproperlyConfigured(
                f"otpy would run nothing, because the settings have no {EXAMPLE}. If you start "
                'your children in another way, write OTPY = {"IN_WORKERS": False}'
            )
        return None
    # Check the settings now, so that a mistake is reported while the server loads the application.
    given.joined()
    children = given.tree if given.in_workers else ()
    start_node = given.start_node if given.node else None
    return Plan(children, start_node, given.start_wait, given.shutdown, setting='OTPY["SHUTDOWN"]')


def _request_started(sender: Any, **_: object) -> None:
    is_real = isinstance(sender, type) and issubclass(sender, (WSGIHandler, ASGIHandler))
    if is_real and not is_testing() and (plan := _plan()) is not None:
        WORKER.request_started(plan)
