"""A row of the table as users and tools get it."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from otpy.distribution.codec import DecodeError, decode, decode_exact
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.table import PARTS, RowRefused, _intact, _row, _seconds


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredKey:
    """A key as it was last saved. ``horde.stored_states`` yields these.

    - ``key``: the key without its class, such as ``"ann"``.
    - ``state``: a copy of the saved state. With ``hand_off``, it is what that has returned.
    - ``alarm``: the time of the alarm, or of its next attempt; None without an alarm.
    - ``failures``: the attempts of the alarm that have failed, or are still running.
    - ``saved_at``: the time of the last save, by the database's clock.
    """

    key: Any
    state: Any = field(repr=False)
    alarm: datetime | None
    failures: int
    saved_at: datetime | None


def stored_key(
    names: RowNames, columns: Columns, cls: type | None, with_state: bool = True
) -> StoredKey:
    """Decode a row of ``cls``, which is None if it is not loaded. Raises ``RowRefused``."""
    key = key_in(columns)
    row = _row(columns.format, columns.state, columns.tag, columns.alarm, columns.failures)
    if isinstance(row, RowRefused):
        raise row
    try:
        body = (
            unpacked(row.state, row.alarm)
            if cls is None
            else names.body(cls, columns.identity, row)
        )
        state = decode_exact(body.state) if with_state else None
    except DecodeError as error:
        raise RowRefused(f"the stored state cannot be read: {error}") from None
    return StoredKey(
        key=key,
        state=state,
        alarm=_time(body.alarm),
        failures=row.failures,
        saved_at=_time(_seconds(columns.saved_at)),
    )


def class_in(names: RowNames, columns: Columns) -> Any:
    """Return the class of a row. Raises ``RowRefused``, also if this node has not loaded it."""
    if (cls := columns.owner(names)) is not None:
        return cls
    _part_of_identity(columns, 1)  # raises if the name is damaged or unknown
    # The name leads to a class whose keys have other rows, which a deletion must not touch.
    raise RowRefused(
        f"no class on this node uses the rows of {columns.name()}; if one should, put "
        f'@formerly("{columns.name()}") above it'
    )


def key_in(columns: Columns) -> Any:
    """Return the key of a row, which needs no class. Raises ``RowRefused``."""
    return _part_of_identity(columns, 2)


def _part_of_identity(columns: Columns, index: int) -> Any:
    if not _intact(columns.identity, columns.id):
        raise RowRefused(f"the table otpy_keys has a damaged identity where id = '{columns.id}'")
    try:
        return decode(bytes(PARTS.decode(columns.identity)[index]))
    except DecodeError as error:
        raise RowRefused(str(error)) from None


def _time(seconds: float | None) -> datetime | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC)
