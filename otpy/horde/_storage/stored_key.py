"""A row of the table as users and tools get it."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from otpy._system.dates import utc_time
from otpy.distribution.codec import DecodeError, decode, decode_exact
from otpy.horde._storage._machines.books import Task
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.row_body import Body, unpacked
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.table import LAST_TIME, PARTS, RowRefused, _intact, _row, _seconds
from otpy.horde._storage.trouble import last_error

Status = Literal["pending", "running", "stuck", "failed"]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredTask:
    """A task, timer or request of a ``StoredKey``. It lacks the arguments, which may be secret.

    - ``id``: what ``horde.start_task`` has returned, and ``otpy tasks`` takes.
    - ``name``: the name of its function or request.
    - ``status``: ``"pending"``; ``"running"`` if an attempt has begun and no end is saved;
      ``"stuck"`` if it is still attempted but makes no progress; or ``"failed"`` if it is no longer
      attempted. The last two are the problem ``horde_tasks``.
    - ``attempts``: those that have failed or are still running, also of ``then`` and ``on_error``.
    - ``next_attempt``: the earliest time of the next attempt; None if it is running or has failed.
    - ``last_error``: the text of its latest error, or None.
    """

    id: str
    name: str
    status: Status
    attempts: int
    next_attempt: datetime | None
    last_error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredKey:
    """A key as it was last saved. ``horde.stored_states`` yields these.

    - ``key``: the key without its class, such as ``"ann"``.
    - ``state``: a copy of the saved state. With ``hand_off``, it is what that has returned.
    - ``alarm``: the time of the alarm, or of its next attempt; None without an alarm.
    - ``failures``: the attempts of the alarm that have failed, or are still running.
    - ``saved_at``: the time of the last save, by the database's clock.
    - ``tasks``: a ``StoredTask`` for each unfinished task, the oldest first.
    - ``is_deleting``: True if the key has deleted itself, and only waits for these tasks.
    """

    key: Any
    state: Any = field(repr=False)
    alarm: datetime | None
    failures: int
    saved_at: datetime | None
    tasks: tuple[StoredTask, ...] = ()
    is_deleting: bool = False


def stored_key(
    names: RowNames, columns: Columns, cls: type | None, with_state: bool = True
) -> StoredKey:
    """Decode a row of ``cls``, which is None if it is not loaded. Raises ``RowRefused``."""
    key = key_in(columns)
    body = body_in(names, columns, cls)
    try:
        state = decode_exact(body.state) if with_state else None
    except DecodeError as error:
        raise RowRefused(f"the stored state cannot be read: {error}") from None
    return StoredKey(
        key=key,
        state=state,
        alarm=_time(body.alarm),
        failures=columns.failures,
        saved_at=_time(_seconds(columns.saved_at)),
        tasks=tuple(map(_stored_task, body.books.tasks.values())),
        is_deleting=body.books.is_deleting,
    )


def body_in(names: RowNames, columns: Columns, cls: type | None) -> Body:
    """Return the body of a row, whose values are still encoded. Raises ``RowRefused``."""
    row = _row(columns.format, columns.state, columns.tag, columns.alarm, columns.failures)
    if isinstance(row, RowRefused):
        raise row
    try:
        if cls is None:
            return unpacked(row.state, row.alarm)
        return names.body(cls, columns.identity, row)
    except DecodeError as error:
        raise RowRefused(f"the stored state cannot be read: {error}") from None


def _stored_task(task: Task) -> StoredTask:
    status = _status(task)
    return StoredTask(
        id=task.id,
        name=task.name,
        status=status,
        attempts=task.failures + task.unfinished + task.blocks + task.deliveries,
        next_attempt=None if status == "running" else _time(task.at),
        last_error=last_error(task),
    )


def _status(task: Task) -> Status:
    if task.is_troubled:
        return "failed" if task.at is None else "stuck"
    return "running" if task.unfinished else "pending"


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
    if seconds is None:
        return None
    return utc_time(min(LAST_TIME, max(0.0, seconds)))
