"""``StoredKey`` and ``StoredTask``: a durable server's row, decoded for users and tools."""

from dataclasses import dataclass, field
from typing import Any, Literal

from otpy._distribution.codec import DecodeError, decode, decode_exact
from otpy._system.dates import datetime, utc_time
from otpy.horde._storage._machines.books import Task
from otpy.horde._storage.browsing import Columns
from otpy.horde._storage.row_body import Body, unpacked
from otpy.horde._storage.row_names import RowNames
from otpy.horde._storage.table import LAST_TIME, PARTS, RowRefused, _intact, _row, _seconds
from otpy.horde._storage.task_rows import last_error

Status = Literal["pending", "running", "stuck", "failed"]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredTask:
    """A saved task, timer or request of a durable server, as listed in ``StoredKey.tasks``.

    The task's arguments are left out, because they may be secret.

    - ``id``: the id that ``horde.start_task`` returned. You can pass it to ``otpy tasks``.
    - ``name``: the name of the task's function or request.
    - ``status``: ``"pending"`` if the task waits for its next attempt; ``"running"`` if an attempt
      has begun and its end is not saved yet; ``"stuck"`` if otpy still attempts the task but it
      makes no progress; or ``"failed"`` if otpy no longer attempts it. The node reports stuck and
      failed tasks as ``horde_tasks``.
    - ``attempts``: how many attempts have failed or are still running, including attempts to call
      ``then`` or ``on_error``.
    - ``next_attempt``: the earliest time of the next attempt, or None if the task is running or has
      failed.
    - ``last_error``: the text of the task's latest error, or None.
    """

    id: str
    name: str
    status: Status
    attempts: int
    next_attempt: datetime | None
    last_error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredKey:
    """A durable server as it was last saved. ``horde.stored_states`` yields these objects.

    - ``key``: the server's key, without the class, such as ``"ann"``.
    - ``state``: a copy of the saved state. If the class defines ``hand_off``, this is the value
      that ``hand_off`` returned.
    - ``alarm``: when the server's alarm is due or will be retried, or None if no alarm is set.
    - ``failures``: how many attempts to handle the alarm have failed or are still running.
    - ``saved_at``: the time of the last save, by the database's clock.
    - ``tasks``: a ``StoredTask`` for each unfinished saved task, the oldest first.
    - ``is_deleting``: True if the server has deleted itself, and its row remains only until its
      saved tasks have finished.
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
    """Decode a row. ``cls`` is None if its class is not loaded. Raises ``RowRefused``."""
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
    """Return a row's contents, with the user's values still encoded. Raises ``RowRefused``."""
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
    if (cls := columns.owner(names)) is not None:
        return cls
    _part_of_identity(columns, 1)  # raises if the class name is damaged or unknown
    # A class with this name exists, but its servers use other rows. Returning that class could make
    # a caller delete the wrong row.
    raise RowRefused(
        f"no class on this node uses the rows of {columns.name()}; if a class should use them, "
        f'put @formerly("{columns.name()}") above that class'
    )


def key_in(columns: Columns) -> Any:
    """Return the key of a row, even if its class is not loaded. Raises ``RowRefused``."""
    return _part_of_identity(columns, 2)


def _part_of_identity(columns: Columns, index: int) -> Any:
    if not _intact(columns.identity, columns.id):
        raise RowRefused(f"the table otpy_keys has a damaged identity where id = '{columns.id}'")
    try:
        return decode(bytes(PARTS.decode(columns.identity)[index]))
    except DecodeError as error:
        raise RowRefused(str(error)) from None


def _time(seconds: float | None) -> datetime | None:
    return None if seconds is None else utc_time(min(LAST_TIME, max(0.0, seconds)))
