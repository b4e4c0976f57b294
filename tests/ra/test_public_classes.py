"""Promises of the classes that programs get from ``ra``, or derive from."""

import pytest

from otpy import ra
from otpy.ra._store import Store


def is_frozen(cls):
    """Return None for what is neither a dataclass nor a struct."""
    options = getattr(cls, "__dataclass_params__", None) or getattr(cls, "__struct_config__", None)
    return options and options.frozen


def test_a_machine_cannot_change_the_values_that_it_gets_and_returns():
    assert {name for name in ra.__all__ if is_frozen(getattr(ra, name)) is False} <= {"Failure"}


@pytest.mark.parametrize("method", ["open", "create", "delete", "write", "snapshot", "close"])
def test_a_store_that_lacks_a_method_is_refused_and_does_not_silently_do_nothing(method):
    with pytest.raises(TypeError, match=rf"\b{method}\b"):
        type("Incomplete", (Store,), {})()
