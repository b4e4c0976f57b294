"""The arguments of a stored entry as JSON, and the call of a job with them.

A value comes back with the type that it had, or is refused. Only the types named here are read, so
a row can make a node import or call nothing. JSON's objects are used for tags: ``{"date": "..."}``.
"""

import base64
from collections.abc import Callable, Mapping, Sequence
from datetime import time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from otpy._runtime.signatures import signature
from otpy._system.dates import date, datetime
from otpy._system.frozen_time import unfrozen
from otpy.cron._callables import POSITIONAL
from otpy.terms.errors import BadArgument

MAX_DEPTH = 50  # levels of containers within each other
MAX_INT_BITS = 4096  # Python refuses to read the digits of much longer numbers
STORABLE = (
    "None, bool, int, float, str, bytes, Decimal, UUID, datetime, date, time, timedelta, and "
    "lists, tuples, sets and dicts of these"
)
SLOT = "slot"  # the parameter of a job that gets the slot


def _write_clock(value: datetime | time) -> list[Any]:
    zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
    return [value.isoformat(), zone, value.fold]


def _read_clock(kind: type[datetime] | type[time], parts: list[Any]) -> datetime | time:
    text, zone, fold = parts
    value = kind.fromisoformat(text).replace(fold=fold)
    return value if zone is None else value.replace(tzinfo=ZoneInfo(zone))


# For each type, how a value is written and read.
SCALARS: Mapping[type, tuple[Callable[[Any], Any], Callable[[Any], Any]]] = {
    bytes: (lambda value: base64.b64encode(value).decode(), base64.b64decode),
    Decimal: (str, Decimal),
    UUID: (str, UUID),
    datetime: (_write_clock, partial(_read_clock, datetime)),
    time: (_write_clock, partial(_read_clock, time)),
    date: (date.isoformat, date.fromisoformat),
    timedelta: (
        lambda value: [value.days, value.seconds, value.microseconds],
        lambda parts: timedelta(*parts),
    ),
}
ZONED = (datetime, time)
READERS = {kind.__name__: read for kind, (_, read) in SCALARS.items()}
CONTAINERS: Mapping[str, Callable[[Any], Any]] = {
    "tuple": tuple,
    "set": set,
    "frozenset": frozenset,
    "dict": dict,
}


def encode(value: Any, path: str, depth: int = 0) -> Any:
    """Return a value as plain JSON data. Raises ``BadArgument``, which names it by ``path``."""
    value = unfrozen(value)
    kind: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
    if kind is int and value.bit_length() > MAX_INT_BITS:
        raise BadArgument(f"{path} cannot be stored: it has too many digits; pass it as bytes")
    if value is None or kind in (bool, int, float, str):
        return value
    if kind in ZONED and not _has_known_zone(value):
        raise BadArgument(f"{path} cannot be stored with its kind of time zone; convert it to UTC")
    if kind in SCALARS:
        return {kind.__name__: SCALARS[kind][0](value)}
    if isinstance(value, Enum):
        raise BadArgument(
            f"{path} cannot be stored, because it is a member of {kind.__qualname__}. Pass its "
            f".value, and let the job call {kind.__qualname__}(value)"
        )
    if kind not in (list, tuple, set, frozenset, dict):
        raise BadArgument(
            f"{path} cannot be stored, because it is of the type {kind.__qualname__}. Pass an id "
            f"or a plain value, and let the job look up the rest. A ledger stores {STORABLE}"
        )
    if depth == MAX_DEPTH:
        raise BadArgument(
            f"{path[:40]}... cannot be stored, because it contains itself or is nested more than "
            f"{MAX_DEPTH} deep; pass a flatter value"
        )
    inner = partial(encode, depth=depth + 1)
    if kind is dict:
        pairs = [
            [inner(key, f"a key of {path}"), inner(one, f"{path}[{key!r:.40}]")]
            for key, one in value.items()
        ]
        return {"dict": pairs}
    items = [inner(one, f"{path}[{number}]") for number, one in enumerate(value)]
    return items if kind is list else {kind.__name__: items}


def _has_known_zone(value: datetime | time) -> bool:
    zone = value.tzinfo
    return bool(zone.key) if isinstance(zone, ZoneInfo) else isinstance(zone, timezone | None)


def decode(data: Any) -> Any:
    """Return the value that ``encode`` was given. Damaged data raises any ``Exception``."""
    kind: Any = type(data)  # pyright: ignore[reportUnknownVariableType]
    if kind is list:
        return [decode(one) for one in data]
    if kind is not dict:
        return data
    ((tag, content),) = data.items()
    return CONTAINERS[tag](decode(content)) if tag in CONTAINERS else READERS[tag](content)


def bind(
    job: Any, args: Sequence[Any], kwargs: Mapping[str, Any], slot: object
) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments for a call of a job, with the slot if it has a parameter ``slot``.

    Raises ``BadArgument`` if they do not fit its parameters.
    """
    args, kwargs = list(args), dict(kwargs)
    try:
        found = signature(job)
    except TypeError, ValueError:  # C code that does not declare its parameters
        return args, kwargs
    if SLOT in found.parameters and SLOT not in kwargs:
        place = list(found.parameters).index(SLOT)
        if found.parameters[SLOT].kind in POSITIONAL and place <= len(args):
            args.insert(place, slot)
        else:
            kwargs[SLOT] = slot
    try:
        # A decorator may supply arguments, so only the outermost function can refuse a call.
        signature(job, follow_wrapped=False).bind(*args, **kwargs)
    except ValueError:
        pass
    except TypeError as error:
        raise BadArgument(
            f"the arguments do not fit the job's parameters ({', '.join(found.parameters)}): "
            f"{error}; add the entry with arguments that fit"
        ) from None
    return args, kwargs


def with_arguments(job: Any, args: Sequence[Any], kwargs: Mapping[str, Any], slot: object) -> Any:
    """Return a job that needs no arguments. If these do not fit, a call of it says so."""
    try:
        args, kwargs = bind(job, args, kwargs, slot)
    except BadArgument as error:
        return partial(_refuse, str(error))
    return partial(job, *args, **kwargs)


def _refuse(why: str) -> None:
    raise BadArgument(why)
