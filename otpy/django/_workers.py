"""The tree in a web worker. Only a server or a test client has Django load its middleware."""

from functools import cache
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.core.signals import request_started

from otpy.django._settings import EXAMPLE, is_testing, read_settings
from otpy.wsgi._tree import Plan
from otpy.wsgi._worker import WORKER


def prepare_worker() -> None:
    """Have the tree start if this process serves the application that it has loaded."""
    if not is_testing() and (plan := _plan()) is not None:
        WORKER.application_loaded(plan, is_complete=True)
        request_started.connect(_request_started)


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
