"""Values that are encoded as text: dates, times, decimals, UUIDs and complex numbers."""

import datetime as dt
import decimal
import sys
import uuid
from collections.abc import Callable
from typing import Any

from otpy._distribution.codec.format import Unfit
from otpy._system.dates import date, datetime
from otpy.terms.texts import shown


def _offset(value: datetime | dt.time) -> list[Any]:
    """The fields that follow a time's ISO text: its ``fold``, and the key or name of its zone."""
    zone: Any = value.tzinfo
    plain: list[Any] = [value.fold] if value.fold else []
    if zone is None:
        return plain
    if type(zone) is dt.timezone:
        name = zone.tzname(None)
        unnamed = dt.timezone(zone.utcoffset(None)).tzname(None)  # such as "UTC+02:00"
        return plain if name == unnamed else [value.fold, None, name]
    zoneinfo: Any = sys.modules.get("zoneinfo")
    if zoneinfo is not None and type(zone) is zoneinfo.ZoneInfo:
        if zone.key is None:
            raise Unfit("a time of a ZoneInfo without a key, which another node cannot find")
        return [value.fold, zone.key]
    if zone.utcoffset(None) is None:
        text = f"a time of the zone {shown(zone):.80}, which others do not know"
        raise Unfit(f"{text}; use zoneinfo")
    return plain  # a fixed offset, which the text contains


def _zoned(kind: Any) -> Callable[..., Any]:
    def parse(text: str, fold: int = 0, key: str | None = None, name: str | None = None) -> Any:
        value = kind.fromisoformat(text)
        if key is not None:
            from zoneinfo import ZoneInfo  # slow to import and rarely needed

            return value.replace(tzinfo=ZoneInfo(key), fold=fold)
        if name is not None:
            return value.replace(tzinfo=dt.timezone(value.utcoffset(), name), fold=fold)
        return value.replace(fold=fold) if fold else value

    return parse


def _timedelta(text: str) -> dt.timedelta:
    return dt.timedelta(*map(int, text.split()))


TEXTS: dict[type, tuple[str, Callable[[Any], str], Callable[..., Any]]] = {
    datetime: ("datetime", datetime.isoformat, _zoned(datetime)),
    date: ("date", date.isoformat, date.fromisoformat),
    dt.time: ("time", dt.time.isoformat, _zoned(dt.time)),
    dt.timedelta: (
        "timedelta",
        lambda value: f"{value.days} {value.seconds} {value.microseconds}",
        _timedelta,
    ),
    decimal.Decimal: ("decimal", str, decimal.Decimal),
    uuid.UUID: ("uuid", str, uuid.UUID),
    complex: ("complex", repr, complex),
}
FROM_TEXT = {name: parse for name, _, parse in TEXTS.values()}


def text_items(value: Any, kind: type) -> list[Any]:
    name, show, _ = TEXTS[kind]
    more = _offset(value) if name in ("datetime", "time") else []
    return [name, show(value), *more]
