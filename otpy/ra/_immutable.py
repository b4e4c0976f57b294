"""Recognizes the states that ``apply`` cannot have changed in place."""

from dataclasses import fields
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

import msgspec

from otpy._system.dates import date, datetime
from otpy._system.frozen_time import frozen_classes
from otpy.terms.data_class import is_frozen_instance
from otpy.terms.values import type_of

TIMES = (date, datetime, time, timedelta)
SCALARS = frozenset((int, str, bytes, float, bool, type(None), Decimal, UUID, *TIMES))


def is_immutable(state: object) -> bool:
    """Return whether a value has only scalars, tuples, frozen sets and frozen classes in it."""
    waiting: list[Any] = [state]
    seen: set[int] = set()
    while waiting:
        value = waiting.pop()
        kind: Any = type_of(value)
        if kind in SCALARS or issubclass(kind, Enum) or id(value) in seen:
            continue
        seen.add(id(value))
        if issubclass(kind, (tuple, frozenset)) and not hasattr(value, "__dict__"):
            waiting += value
        elif issubclass(kind, msgspec.Struct) and value.__struct_config__.frozen:
            waiting += msgspec.structs.astuple(value)
        elif is_frozen_instance(value):
            waiting += [getattr(value, field.name, None) for field in fields(value)]
            waiting += getattr(value, "__dict__", {}).values()
        elif kind not in frozen_classes():
            return False
    return True
