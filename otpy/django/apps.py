"""The configuration of the app, which Django finds by the name of this module."""

import json
import os
from typing import NoReturn

from django.apps import AppConfig, apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import MiddlewareNotUsed
from django.db import connections
from django.db.models.signals import post_migrate
from django.utils.decorators import sync_and_async_middleware

from otpy._runtime.framework import JOINED
from otpy.django._checks import check_children, check_node
from otpy.django._framework import Django
from otpy.django._ledger import empty_stores
from otpy.django._rollback import RollbackLedgers
from otpy.django._settings import TEST_DATABASES, is_testing, read_settings
from otpy.django._workers import prepare_worker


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
    """Notice that the application is loaded. This middleware takes no part in requests."""
    prepare_worker()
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
