"""``horde.set_alarm`` and ``horde.get_alarm``."""

from datetime import UTC, datetime
from typing import Any

from otpy._system.dates import utc_time
from otpy.horde._hosting.table_loop import TableKeyLoop
from otpy.runtime._current import current, current_or_none
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

LONGEST_DELAY = 1e9  # seconds; a greater number is a timestamp that was given by mistake
LATEST = datetime(9999, 1, 1, tzinfo=UTC).timestamp()


def set_alarm(when: datetime | Seconds | None) -> None:
    """Set or replace the alarm of the current key, or clear it with None.

    Call this in a callback of a key that the horde's ``store`` saves. ``when`` is a datetime with a
    time zone, or a delay from now. The alarm is saved in the same write as the state. In ``init``
    it counts only for a key that is not stored yet.

    At that time the alarm is cleared and ``handle_alarm(state)`` runs, at least once, even if the
    key had no process. It returns what ``handle_info`` does. Each attempt is saved first, so the
    handler waits while the database is away. If it raises or its node ends, its changes are undone,
    and it runs again after a pause that grows from one second to five minutes. From the third
    attempt on, the nodes report the problem ``horde_alarms``.

    Alarms follow the node's clock, not the database's. A node that has just started wakes no keys
    until it has met another node of the horde, or five seconds have passed.

    Raises ``BadArgument``.
    """
    # The time is kept in microseconds, as ``get_alarm`` returns it.
    at = None if when is None else round(timestamp(when, "horde.set_alarm({})", ", or None"), 6)
    loop = _loop("set_alarm")
    if loop.life.ending is not None:
        raise BadArgument("horde.set_alarm comes too late in terminate: the last save is over")
    if when is not None and not hasattr(loop.module, "handle_alarm"):
        name = type(loop.module).__qualname__
        raise BadArgument(f"horde.set_alarm: {name} has no handle_alarm(self, state)")
    loop.set_alarm(at)


def get_alarm() -> datetime | None:
    """Return the time of the current key's alarm in UTC, or None. Raises as ``set_alarm``."""
    at = _loop("get_alarm").life.alarm_time
    return None if at is None else utc_time(at)


def _loop(function: str) -> TableKeyLoop:
    me = current_or_none()
    loop: object = me and me.server
    if not isinstance(loop, TableKeyLoop):
        raise BadArgument(
            f"horde.{function} works only in a callback of a key whose horde has store=, and whose "
            "class has no save_state; elsewhere use process.send_after or cron.add"
        )
    return loop


def timestamp(when: Any, call: str, more: str = "") -> float:
    """Return a datetime or a delay in seconds since 1970. The others are for the error."""
    if isinstance(when, datetime) and when.utcoffset() is not None:
        return min(max(0.0, when.timestamp()), LATEST)
    delay: object = in_seconds(when)
    if isinstance(delay, bool) or not (isinstance(delay, (int, float)) and delay < LONGEST_DELAY):
        raise BadArgument(
            f"{call.format(shown(when))}; expected a datetime with a time zone, a delay of "
            f"less than 30 years in seconds or as a timedelta{more}"
        )
    return max(0.0, current().node.clock.wall() + delay)
