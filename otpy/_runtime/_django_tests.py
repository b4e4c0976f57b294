"""What a test has changed in Django, for ``otpy/django`` and for isolated code."""

from collections.abc import Iterator
from importlib import import_module
from types import ModuleType
from typing import Any

# Relies on internals of Django: ``_TestState``, and ``_wrapped`` of the settings. If these change,
# a test silently counts as production, or isolated code lacks a test's settings. Check with
# tests/django/test_inside.py and tests/peer/test_surroundings.py.


def has_test_environment(utils: ModuleType | None) -> bool:
    """Return whether ``django.test.utils``, if it is loaded, has set up a test's environment."""
    # ``_TestState`` is private. It is read with a default, because production calls this function
    # too, and must keep working if Django removes the class.
    state = getattr(utils, "_TestState", None)
    return hasattr(state, "saved_data")


def present_settings() -> Any:
    """Return the object that has the settings as they were given, with all overrides."""
    return import_module("django.conf").settings._wrapped


def overridden_names(settings: Any) -> Iterator[str]:
    holder = settings
    # The innermost holder has what the settings module or ``settings.configure`` has set.
    while hasattr(getattr(holder, "default_settings", None), "SETTINGS_MODULE"):
        yield from filter(str.isupper, holder.__dict__)
        holder = holder.default_settings
