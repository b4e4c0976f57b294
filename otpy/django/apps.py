"""The configuration of the app, which Django finds by the name of this module."""

from typing import Any, NoReturn

from django.apps import AppConfig, apps
from django.conf import settings
from django.core.exceptions import MiddlewareNotUsed
from django.db.models.signals import post_migrate
from django.utils.decorators import sync_and_async_middleware

from otpy.django._framework import Django
from otpy.django._ledger import empty_stores
from otpy.django._settings import is_testing, read_settings
from otpy.django._workers import Worker
from otpy.runtime.framework import JOINED


class OtpyConfig(AppConfig):
    """The app. It has no models: otpy creates its tables when it first needs them."""

    name = "otpy.django"
    label = "otpy"
    verbose_name = "otpy"

    def ready(self) -> None:
        """Join otpy and Django. Raises ``ImproperlyConfigured``."""
        read_settings()
        self.worker = Worker()
        JOINED.framework = Django()
        post_migrate.connect(_flushed)
        path = f"{__name__}.{application_loaded.__name__}"
        if path not in settings.MIDDLEWARE:
            settings.MIDDLEWARE = [*settings.MIDDLEWARE, path]


@sync_and_async_middleware
def application_loaded(_get_response: object) -> NoReturn:
    """Notice that the application is loaded. This middleware takes no part in requests."""
    config: Any = apps.get_app_config(OtpyConfig.label)
    config.worker.application_loaded()
    raise MiddlewareNotUsed


def _flushed(sender: AppConfig, using: str, **_: object) -> None:
    """Empty otpy's tables after a test. Django sends the signal for each app that has models."""
    first = next((one for one in apps.get_app_configs() if one.models_module), None)
    if sender is first and is_testing():
        empty_stores(using)
