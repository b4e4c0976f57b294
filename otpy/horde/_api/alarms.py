"""``horde.set_alarm`` and ``horde.get_alarm``."""

from datetime import UTC
from typing import Any

from otpy._runtime._current import THREAD, current, current_or_none
from otpy._system.dates import datetime, utc_time
from otpy.horde._api.frozen_dates import date_of, note_delay, time_for_date
from otpy.horde._key.durable_loop import DurableLoop
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

LONGEST_DELAY = 1e9  # seconds; a greater number is a timestamp that was given by mistake
LATEST = datetime(9999, 1, 1, tzinfo=UTC).timestamp()


def set_alarm(when: datetime | Seconds | None) -> None:
    """Set or replace the alarm of the current durable server, or clear it with None.

    ``when`` is a delay, in seconds or as a timedelta, or a datetime with a time zone. The alarm is
    saved in the same write as the state. In ``init``, this function affects only a server that has
    not been saved yet.

    When the time comes by the node's clock, otpy starts the server if necessary, clears the alarm,
    and runs ``handle_alarm(self, state)``. For periodic work, set the next alarm there, because
    ``every=`` ticks only while the server runs.

    If the method raises or its node dies, its changes are undone, and it runs again after a pause
    that grows from one second to five minutes. From the third attempt on, the nodes report this as
    ``horde_alarms``.

    An alarm can be late, for example while the database is down or a node starts, and a request may
    then be handled first. So if a deadline is strict, check it in your request methods too.

    Raises ``BadArgument``, for example outside a callback of a server that ``store=`` saves.
    """
    # The time is kept in microseconds, as ``get_alarm`` returns it.
    at = None if when is None else round(timestamp(when, "horde.set_alarm({})", ", or None"), 6)
    loop = _loop("set_alarm")
    if loop.life.ending is not None:
        raise BadArgument("horde.set_alarm comes too late in terminate: the last save is over")
    if when is not None and not hasattr(loop.module, "handle_alarm"):
        name = type(loop.module).__qualname__
        raise BadArgument(f"horde.set_alarm: {name} has no handle_alarm(self, state)")
    if when is not None and at is not None:
        if isinstance(when, datetime):
            at = time_for_date(loop, at)
        else:
            note_delay(loop, at, in_seconds(when))
    loop.set_alarm(at)


def get_alarm() -> datetime | None:
    """Return the time of the current durable server's alarm in UTC, or None if it has none.

    Raises ``BadArgument`` outside a callback of a server that ``store=`` saves.
    """
    loop = _loop("get_alarm")
    at = loop.life.alarm_time
    return None if at is None else utc_time(date_of(loop, at))


def _loop(function: str) -> DurableLoop:
    me = current_or_none()
    loop: object = me and me.server
    if not (isinstance(loop, DurableLoop) and loop.has_table):
        raise BadArgument(
            f"horde.{function} works only in a callback of a server whose horde has store=, and "
            "whose class has no save_state; elsewhere use process.send_after or cron.add"
        )
    return loop


def timestamp(when: Any, call: str, more: str = "") -> float:
    """Convert a datetime or a delay to seconds since 1970.

    ``call`` is a template with which the error's message begins, and ``more`` is added at its end.
    """
    if isinstance(when, datetime) and when.utcoffset() is not None:
        date = min(max(0.0, when.timestamp()), LATEST)
        if THREAD.sched is not None:
            THREAD.sched.check_date(call.format("..."), date)
        return date
    delay: object = in_seconds(when)
    if isinstance(delay, bool) or not (isinstance(delay, (int, float)) and delay < LONGEST_DELAY):
        raise BadArgument(
            f"{call.format(shown(when))}; expected a datetime with a time zone, a delay of "
            f"less than 30 years in seconds or as a timedelta{more}"
        )
    return max(0.0, current().node.clock.wall() + delay)
