"""The process that searches the table for failing alarms and tasks, and expires old receipts.

These queries can be slow, so they run in a separate process, where neither their delays nor their
errors affect the waker.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.problems import Problem
from otpy.horde._key._machines.life import ALARM_PAUSES
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.saving import LOG
from otpy.horde._routing.table_questions import ask_table
from otpy.horde._storage import archive
from otpy.horde._storage._machines.books import Sender
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Due
from otpy.horde._storage.task_rows import first_troubled, trouble_text
from otpy.terms.errors import OtpyError, StoreError
from otpy.terms.pid import Pid

# Seconds between two searches after a task's failure was saved, or while an alarm is failing.
CHECK_INTERVAL = 1.0
FAILING_INTERVAL = 10.0  # seconds between two routine searches for failing alarms and tasks
FAILING_ATTEMPTS = 3  # an alarm is reported as failing from this attempt on
PAUSE_PER_SECOND = 5  # seconds to pause for each second that the searches have taken
EXPIRY_INTERVAL = 60.0  # seconds between two rounds through the old receipts
LONE_FAILURES = 5  # failed searches in a row, while other queries succeed, until that is reported
UNSEARCHED = (
    "cannot search its table for failed tasks, although the database answers other queries. Run "
    "'otpy tasks' to list them"
)
EXPIRED_AT_ONCE = 500  # the maximum number of receipts that one query removes or renews
QUESTION_TIME = 5.0  # seconds in which the horde of a sender must answer


def _failing_text(alarm: str) -> str:
    """Describe an alarm that keeps failing. The caller puts "the horde NAME" before the text."""
    return (
        f"has an alarm that keeps failing: {alarm}. Either handle_alarm raises an exception, "
        "which you will find in the log, or the node dies while it runs. The alarm is retried "
        "after pauses of up to five minutes"
    )


def _described(due: Due) -> str:
    return f"{due.text}, with {due.failures} attempts"


class TableWatch:
    """Searches one horde's table for failing alarms and tasks.

    ``report`` is called whenever ``failing``, the description of a failing alarm, may have changed.
    """

    def __init__(self, horde: LocalHorde, expires_at: float, report: Callable[[], None]) -> None:
        self.horde = horde
        self.node = horde.node
        self.report = report
        self.failing: str | None = None
        self.suspect: Due | None = None  # the latest failing alarm that the waker has seen
        # True while many rows are due. The search for failing alarms then skips overdue rows, which
        # the waker reads anyway.
        self.has_backlog = False
        self.searches_failing_at = 0.0
        self.trouble = Problem(self.node, LOG, "horde_tasks", horde.name, owner=horde.pid)
        self.searches_trouble_at = 0.0
        self.expiry: Pid | None = None
        self.expires_at = expires_at

    @property
    def may_have_trouble(self) -> bool:
        """False only if a recent search has found no failed or stuck task."""
        is_late = self.node.clock.now() > self.searches_trouble_at + 2 * CHECK_INTERVAL
        return self.trouble.is_open or is_late

    def note(self, due: Due) -> None:
        """Report a due alarm that keeps failing, before its next attempt can crash this node."""
        if due.failures >= FAILING_ATTEMPTS and due.identity:
            self.suspect = due
            self.failing = self.failing or _failing_text(_described(due))
            self.report()

    def run(self, queue: TableQueue) -> None:
        """Search until the waker ends. Database outages are left for the waker to report."""
        now = self.node.clock.now
        answers = lone_failures = 0
        while True:
            began = now()
            try:
                self._find_trouble(queue)
                lone_failures = 0
            except StoreError:
                lone_failures = lone_failures + 1 if queue.client.answers > answers else 0
            answers = queue.client.answers
            if lone_failures == LONE_FAILURES:
                self.trouble.report(f"the horde {self.horde.name} {UNSEARCHED}", logging.ERROR)
            with suppress(StoreError):  # the waker still reports a failing alarm when it is due
                self._find_failing(queue)
            self._expire_receipts(queue)
            pause = min(EXPIRY_INTERVAL, PAUSE_PER_SECOND * (now() - began))
            process.sleep(max(CHECK_INTERVAL, pause))

    def _find_failing(self, queue: TableQueue) -> None:
        now = self.node.clock.now()
        if now < self.searches_failing_at and self.failing is None:
            return
        self.searches_failing_at = now + FAILING_INTERVAL
        wall = self.node.clock.wall()
        since = wall if self.has_backlog else 0.0
        until = wall + ALARM_PAUSES.longest + FAILING_INTERVAL
        found = queue.query(lambda table: table.failing(until, FAILING_ATTEMPTS, since))
        if found is None and (suspect := self.suspect) is not None:
            rows = queue.query(lambda table: table.due_among(until, [suspect.identity]))
            found = next((_described(x) for x in rows if x.failures >= FAILING_ATTEMPTS), None)
            self.suspect = suspect if found else None
        self.failing = found and _failing_text(found)
        self.report()

    def _find_trouble(self, queue: TableQueue) -> None:
        now = self.node.clock.now()
        if now < self.searches_trouble_at and not queue.has_saved_trouble:
            return
        queue.has_saved_trouble = False
        found = queue.query(first_troubled)
        self.searches_trouble_at = now + FAILING_INTERVAL
        if found is None:
            self.trouble.clear()
        else:
            text = f"the horde {self.horde.name} {trouble_text(*found)}"
            self.trouble.report(text, logging.ERROR)

    def _expire_receipts(self, queue: TableQueue) -> None:
        now = self.node.clock.now()
        if now >= self.expires_at and self.expiry not in self.node.procs:
            self.expires_at = now + EXPIRY_INTERVAL
            if self.horde.pid == min(self.horde.members()):
                self.expiry = process.spawn_link(expire_receipts, queue, green=True)


def expire_receipts(queue: TableQueue) -> None:
    """Delete or renew all expired receipts. After a database error, the next call does the rest.

    The receipt of a saved request must last however long its sender is down. So it begins to expire
    only when the sender's row, which may be in another database, no longer has that request.
    """
    wall = queue.node.clock.wall()
    count = EXPIRED_AT_ONCE
    with suppress(StoreError):
        while count == EXPIRED_AT_ONCE:
            count, holds = queue.query(partial(archive.expire, wall=wall, limit=EXPIRED_AT_ONCE))
            pending = _pending(hold.sender for hold in holds.values() if hold)
            released = [
                row
                for row, hold in holds.items()
                if hold and hold.sender in pending and hold.request_id not in pending[hold.sender]
            ]
            held = sorted(holds.keys() - released)
            if holds:
                queue.query(partial(archive.renew, wall=wall, held=held, released=released))


def _pending(senders: Iterable[Sender]) -> dict[Sender, list[str]]:
    by_horde: dict[str, list[bytes]] = {}
    for horde, identity in dict.fromkeys(senders):
        by_horde.setdefault(horde, []).append(identity)
    pending: dict[Sender, list[str]] = {}
    for horde, identities in by_horde.items():
        with suppress(OtpyError):
            found = ask_table(current(), horde, QUESTION_TIME, "request_ids", identities)
            for identity, ids in zip(identities, found, strict=True):
                if ids is not None:
                    pending[horde, identity] = ids
    return pending
