"""The process that starts stored keys for their alarms and tasks, and reports those that fail.

A key that runs has a timer for its alarm. For the others, each node asks the table once a second
which alarms are nearly due, and starts its share of those keys. It also takes care of any alarm
that stays due, because another node may lack the class or the database.
"""

import logging
from contextlib import suppress
from dataclasses import dataclass
from operator import methodcaller

from otpy import process, task
from otpy.horde._hosting._machines.life import ALARM_PAUSES
from otpy.horde._hosting.horde import Horde
from otpy.horde._hosting.saving import LOG
from otpy.horde._key_values import Displaced
from otpy.horde._routing.request import KeyRequest
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Due
from otpy.horde._storage.task_rows import first_troubled
from otpy.horde._storage.trouble import trouble_text
from otpy.horde._tasks.expiry import expire_receipts
from otpy.runtime.problems import Problem
from otpy.terms.backoff import Backoff
from otpy.terms.errors import OtpyError, ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of

POLL_INTERVAL = 1.0  # seconds; a key starts up to this long before its alarm
PAGE = 200  # alarms that are read, and keys that are started, at a time
START_TIME = 2.0  # seconds for which the start of a key holds up the next page
OTHERS_DELAY = 5.0  # seconds for which an alarm is left to the node whose share it is
MEETING_TIME = 5.0  # seconds in which a new node may not know yet of others that run the keys
PAUSES = Backoff(1.0, 60.0)  # seconds between the attempts to wake a key whose alarm stays due
FAILING_INTERVAL = 10.0  # seconds between two searches for an alarm that keeps failing
FAILING_ATTEMPTS = 3  # from this attempt on, an alarm is a problem
EXPIRY_INTERVAL = 60.0  # seconds between two rounds through the old receipts


@dataclass(slots=True)
class Waking:
    """An alarm that is due."""

    next_at: float
    attempts: int = 0
    starts: int = 0  # attempts that have not found the same process as the one before
    pid: Pid | None = None
    failure: str | None = None


class Waker:
    """The waker of one horde on one node."""

    def __init__(self, horde: Horde) -> None:
        self.horde = horde
        self.node = horde.node
        self.problem = Problem(self.node, LOG, "horde_alarms", horde.name, owner=horde.pid)
        self.waits_until = self.node.clock.now() + (0 if self.node.router is None else MEETING_TIME)
        self.pid: Pid | None = None
        self.wakings: dict[Due, Waking] = {}
        self.searches_failing_at = 0.0
        self.trouble = Problem(self.node, LOG, "horde_tasks", horde.name, owner=horde.pid)
        self.searches_trouble_at = 0.0
        self.expiry: Pid | None = None
        self.expires_at = self.waits_until

    def start(self) -> None:
        """Start the process that polls the table, if that is needed and does not run."""
        queue = self.horde.storage.queue
        if queue is not None and self.pid not in self.node.procs and not self.horde.is_leaving:
            proc = self.node.make("green", self._run, (queue,))
            self.pid = proc.pid
            proc.start()

    def stop(self) -> None:
        """End that process, because the horde stops."""
        if self.pid is not None:
            process.exit(self.pid, KILL)

    def _run(self, queue: TableQueue) -> None:
        process.monitor(self.horde.pid)
        while True:
            try:
                # This comes first, because the alarm that it reports may end this node.
                if (failing := self._find_failing(queue)) is not None:
                    self._report(failing)
                self._find_trouble(queue)
                self._report(self._poll(queue) or failing)
                self._expire_receipts(queue)
            except StoreError as error:
                self._report(f"cannot read its alarms: {error}")
            with suppress(ReceiveTimeout):
                process.receive(Down, timeout=POLL_INTERVAL)
                return

    def _report(self, failure: str | None) -> None:
        if failure is None:
            self.problem.clear()
        else:
            self.problem.report(f"the horde {self.horde.name} {failure}", logging.ERROR)

    def _find_failing(self, queue: TableQueue) -> str | None:
        """Describe an alarm that keeps failing. This may read all alarms of the next minutes."""
        now = self.node.clock.now()
        if now < self.searches_failing_at:
            return None
        until = self.node.clock.wall() + ALARM_PAUSES.longest + FAILING_INTERVAL
        found = queue.query(lambda table: table.failing(until, FAILING_ATTEMPTS))
        if found is None:
            self.searches_failing_at = now + FAILING_INTERVAL
            return None
        return (
            f"has an alarm that keeps failing: {found}. Its handle_alarm raises, as the log would "
            "show, or ends its node. It is repeated after pauses of up to five minutes"
        )

    def _find_trouble(self, queue: TableQueue) -> None:
        """Report a saved task that has failed or makes no progress."""
        now = self.node.clock.now()
        if now < self.searches_trouble_at and not queue.has_saved_trouble:
            return
        queue.has_saved_trouble = False
        found = queue.query(first_troubled)
        self.searches_trouble_at = now + FAILING_INTERVAL
        if found is None:
            self.trouble.clear()
        else:
            self.trouble.report(
                f"the horde {self.horde.name} {trouble_text(*found)}", logging.ERROR
            )

    def _expire_receipts(self, queue: TableQueue) -> None:
        now = self.node.clock.now()
        if now >= self.expires_at and self.expiry not in self.node.procs:
            self.expires_at = now + EXPIRY_INTERVAL
            if self.horde.pid == min(self.horde.members()):
                self.expiry = process.spawn_link(expire_receipts, queue, green=True)

    def _poll(self, queue: TableQueue) -> str | None:
        """Wake the keys that need it; return why one of them does not start."""
        due = self._wake_due(queue, troubled=False)
        if self.trouble.is_open:
            due += self._wake_due(queue, troubled=True)
        self.wakings = {one: self.wakings[one] for one in due}
        for one, waking in self.wakings.items():
            if waking.failure is not None:
                return f"cannot wake {one.text} for its alarm: {waking.failure}"
        return None

    def _wake_due(self, queue: TableQueue, troubled: bool) -> list[Due]:
        until = self.node.clock.wall() + POLL_INTERVAL
        due: list[Due] = []
        while True:
            page: list[Due] = queue.query(
                methodcaller("due", until, due[-1] if due else None, PAGE, troubled)
            )
            page = [*map(self.horde.storage.names.as_known_here, page)]
            due += page
            wanted = [one for one in page if self._is_wanted(one)]
            tasks = [task.async_(self._wake, one, green=True) for one in wanted]
            task.yield_many(tasks, START_TIME, on_timeout="kill_task")
            if len(page) < PAGE:
                return due

    def _is_wanted(self, due: Due) -> bool:
        now = self.node.clock.now()
        if due not in self.wakings:
            is_mine = self.horde.directory.owner(due.identity) == self.horde.pid
            self.wakings[due] = Waking(now if is_mine else now + OTHERS_DELAY)
        if now < self.waits_until and len(self.horde.members()) == 1:
            return False
        is_overdue = self.node.clock.wall() >= due.alarm + POLL_INTERVAL
        return now >= self.wakings[due].next_at and (is_overdue or not self._runs(due))

    def _runs(self, due: Due) -> bool:
        horde = self.horde
        entry = horde.children.entry(due.identity)
        is_known = due.identity in horde.keys or bool(horde.directory.hosts(due.identity))
        return is_known or (entry is not None and entry.state == "running")

    def _wake(self, due: Due) -> None:
        waking = self.wakings[due]
        waking.attempts += 1
        waking.failure = None
        # This stays if the task is killed because the key is slow to start or move.
        waking.next_at = self.node.clock.now() + START_TIME + OTHERS_DELAY
        try:
            pid = self._find(due)
        except OtpyError as error:
            waking.failure = text_of(error)
        else:
            waking.starts += pid is None or pid != waking.pid
            waking.pid = pid
            if waking.starts >= FAILING_ATTEMPTS:
                waking.failure = "its process ends before the alarm"
        pause = PAUSES.pause(waking.attempts, self.node.entropy.random())
        waking.next_at = self.node.clock.now() + pause

    def _find(self, due: Due) -> Pid | None:
        name = self.horde.name
        child = self.horde.storage.names.child_of(due)
        has_run = self._runs(due)
        called = "horde", "call", (name, child, None)
        pid = KeyRequest(self.node, (name, due.identity), child, called, 0.0, None).find("alarm")
        # The clock may have jumped, or the other side of a split may have set the alarm.
        if pid is not None and has_run:
            process.send(pid, Displaced(0, None))
        return pid
