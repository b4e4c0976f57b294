"""The alarms of keys: ``horde.set_alarm``, and the process that wakes keys which do not run.

A key that runs has a timer for its alarm. For the others, each node asks the table once a second
which alarms are nearly due, and starts its share of those keys. It also takes care of any alarm
that stays due, because another node may lack the class or the database.
"""

import logging
from contextlib import suppress
from datetime import UTC, datetime
from operator import methodcaller
from typing import Any

from otpy import process, task
from otpy.distribution.codec import decode
from otpy.horde._horde import Horde
from otpy.horde._key_loop import LOG
from otpy.horde._key_queue import Job
from otpy.horde._key_table import Due
from otpy.horde._key_values import Displaced
from otpy.horde._keys import process_of
from otpy.horde._saved_key_loop import SavedKeyLoop
from otpy.runtime._current import current, current_or_none
from otpy.runtime.problems import Problem
from otpy.terms.backoff import Backoff
from otpy.terms.errors import BadArgument, OtpyError, ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds, in_seconds

POLL_INTERVAL = 1.0  # seconds; a key starts up to this long before its alarm
PAGE = 200  # alarms that are read, and keys that are started, at a time
START_TIME = 2.0  # seconds for which the start of a key holds up the next page
OTHERS_DELAY = 5.0  # seconds for which an alarm is left to the node whose share it is
MEETING_TIME = 5.0  # seconds in which a new node may not know yet of others that run the keys
PAUSES = Backoff(1.0, 60.0)  # seconds between the attempts to wake a key whose alarm stays due
LONGEST_DELAY = 1e9  # seconds; a greater number is a timestamp that was given by mistake
LATEST = datetime(9999, 1, 1, tzinfo=UTC).timestamp()


def set_alarm(when: datetime | Seconds | None) -> None:
    """Set or replace the alarm of the current key, or clear it with None.

    Call this in a callback of a key that the horde's ``store`` saves. ``when`` is a datetime with a
    time zone, or a delay from now. The alarm is saved in the same write as the state. In ``init``
    it counts only for a key that is not stored yet.

    At that time the alarm is cleared and ``handle_alarm(state)`` runs, at least once, even if the
    key had no process. It returns what ``handle_info`` does. If it raises, its changes are undone,
    and it runs again after a pause that grows from one second to five minutes.

    Alarms follow the node's clock, not the database's. A node that has just started wakes no keys
    until it has met another node of the horde, or five seconds have passed.

    Raises ``BadArgument``.
    """
    # The time is kept in microseconds, as ``get_alarm`` returns it.
    at = None if when is None else round(min(max(0.0, _timestamp(when)), LATEST), 6)
    loop = _loop("set_alarm")
    if loop.is_ending:
        raise BadArgument("horde.set_alarm comes too late in terminate: the last save is over")
    if when is not None and not hasattr(loop.module, "handle_alarm"):
        name = type(loop.module).__qualname__
        raise BadArgument(f"horde.set_alarm: {name} has no handle_alarm(self, state)")
    loop.set_alarm(at)


def get_alarm() -> datetime | None:
    """Return the time of the current key's alarm in UTC, or None. Raises as ``set_alarm``."""
    at = _loop("get_alarm").saving.alarm.at
    return None if at is None else datetime.fromtimestamp(at, UTC)


def _loop(function: str) -> SavedKeyLoop:
    me = current_or_none()
    loop: object = me and me.server
    if not (isinstance(loop, SavedKeyLoop) and loop.has_table):
        raise BadArgument(
            f"horde.{function} works only in a callback of a key whose horde has store=, and whose "
            "class has no save_state; elsewhere use process.send_after or cron.add"
        )
    return loop


def _timestamp(when: Any) -> float:
    if isinstance(when, datetime) and when.utcoffset() is not None:
        return when.timestamp()
    delay: object = in_seconds(when)
    if isinstance(delay, bool) or not (isinstance(delay, (int, float)) and delay < LONGEST_DELAY):
        raise BadArgument(
            f"horde.set_alarm({shown(when)}); expected a datetime with a time zone, a delay of "
            "less than 30 years in seconds or as a timedelta, or None"
        )
    return current().node.clock.wall() + delay


class Waker:
    """Starts the keys whose alarms are due, for one horde on one node."""

    def __init__(self, horde: Horde) -> None:
        self.horde, self.node, self.name = horde, horde.store.node, horde.replica.name
        self.problem = Problem(self.node, LOG, "horde_alarms", self.name, owner=horde.pid)
        self.waits_until = self.node.clock.now() + (0 if self.node.router is None else MEETING_TIME)
        self.pid: Pid | None = None
        # For each alarm that is due: the attempts so far, the time of the next, and the last error.
        self.seen: dict[Due, tuple[int, float, str | None]] = {}

    def start(self) -> None:
        """Start the process that polls the table, unless it runs."""
        if self.pid not in self.node.procs:
            proc = self.node.make("green", self._run)
            self.pid, self.horde.waker = proc.pid, self
            proc.start()

    def stop(self) -> None:
        """End that process, because the horde stops."""
        self.horde.waker = None
        if self.pid is not None:
            process.exit(self.pid, KILL)

    def _run(self) -> None:
        process.monitor(self.horde.pid)
        while True:
            try:
                failure = self._poll()
            except StoreError as error:
                failure = f"cannot read its alarms: {error}"
            if failure is None:
                self.problem.clear()
            else:
                self.problem.report(f"the horde {self.name} {failure}", logging.ERROR)
            with suppress(ReceiveTimeout):
                process.receive(Down, timeout=POLL_INTERVAL)
                return

    def _poll(self) -> str | None:
        """Wake the keys that need it; return why one of them does not start."""
        until, due = self.node.clock.wall() + POLL_INTERVAL, list[Due]()
        while True:
            query = methodcaller("due", until, due[-1] if due else None, PAGE)
            page: list[Due] = self.horde.store.ask(Job("query", query))
            due += page
            wanted = [one for one in page if self._is_wanted(one)]
            tasks = [task.async_(self._wake, one, green=True) for one in wanted]
            task.yield_many(tasks, START_TIME, on_timeout="kill_task")
            if len(page) < PAGE:
                break
        self.seen = {one: self.seen[one] for one in due}
        return next((failure for _, _, failure in self.seen.values() if failure), None)

    def _is_wanted(self, due: Due) -> bool:
        now = self.node.clock.now()
        if due not in self.seen:
            is_mine = self.horde.directory.owner(due.identity) == self.horde.pid
            delay = 0.0 if is_mine else OTHERS_DELAY
            self.seen[due] = 0, now + delay, None
        if now < self.waits_until and len(self.horde.members()) == 1:
            return False
        is_overdue = self.node.clock.wall() >= due.alarm + POLL_INTERVAL
        return now >= self.seen[due][1] and (is_overdue or not self._runs(due))

    def _runs(self, due: Due) -> bool:
        horde, entry = self.horde, self.horde.children.entry(due.identity)
        is_known = due.identity in horde.keys or bool(horde.directory.hosts(due.identity))
        return is_known or (entry is not None and entry.state == "running")

    def _wake(self, due: Due) -> None:
        attempts, failure, ran = self.seen[due][0] + 1, None, self._runs(due)
        # This stays if the task is killed because the key is slow to start or move.
        self.seen[due] = attempts, self.node.clock.now() + START_TIME + OTHERS_DELAY, None
        try:
            pid = process_of(self.name, decode(due.identity))
            if ran:  # the clock may have jumped, or the other side of a split has set the alarm
                process.send(pid, Displaced(0, None))
        except OtpyError as error:
            failure = f"cannot wake {due.text} for its alarm: {text_of(error)}"
        pause = PAUSES.pause(attempts, self.node.entropy.random())
        self.seen[due] = attempts, self.node.clock.now() + pause, failure
