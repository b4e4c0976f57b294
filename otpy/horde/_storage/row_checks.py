"""*Row checks*, by which a running durable server learns that another process has changed its row.

A server must still answer reads while the database is unavailable. So when a check fails, or the
database has answered nothing for a second, checks are skipped until the database answers any
request again.
"""

import logging
from collections.abc import Callable, Iterable
from math import inf

from otpy._runtime._role import Role
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._system.thread_locks import RLock
from otpy.horde._storage.job import Job
from otpy.horde._storage.queue import TableQueue
from otpy.terms.errors import ONE_CLUSTER, StoreError
from otpy.terms.pid import Pid

LOG = logger("otpy.horde")
# The time without an answer from the database is counted in short timer steps, so that a node that
# was frozen does not mistake its own pause for an outage.
SILENCE_STEP = 0.25  # seconds
SILENT_STEPS = 4
# If the horde's supervisor has not ticked for this many seconds, the node counts as frozen.
FREEZE_TIME = 2.5
LATE_SAVE_TIME = 5.0  # seconds for which the last save of a killed node may still be under way
OTHER_WRITER_TIME = 300.0  # seconds for which ``horde_other_writer`` stays reported


class RowChecks:
    """The row checks of one horde on one node.

    A check stays valid for ``validity`` seconds, or until a node joins or this node freezes.
    """

    def __init__(self, queue: TableQueue, validity: float) -> None:
        self.queue = queue
        self.validity = validity
        self.node = node = queue.node
        self.horde = horde = queue.table.horde
        self.unchecked = Problem(node, LOG, "horde_unchecked", horde, owner=queue.server)
        self.other_writer = Problem(node, LOG, "horde_other_writer", horde, owner=queue.server)
        self.other_wrote_at = -inf
        self.members: set[Pid] = {queue.server}
        self.ticked_at = node.clock.now()
        self.doubted_at = -inf  # when the latest network split or freeze may have ended
        self.cut_off_at = -inf  # when this node last noticed a freeze or lost a member
        self.exited_at = -inf  # when the OS process of another node was last seen to end
        self.lock = RLock()  # guards ``pending`` and ``is_watching``
        self.pending: dict[Job, None] = {}
        self.is_watching = False
        self.failed_after: int | None = None  # ``queue.client.answers`` when a check last failed

    def valid_after(self, now: float) -> float:
        """Return the time after which a row check must have begun to be still valid at ``now``."""
        if now - self.ticked_at > FREEZE_TIME:
            return now
        return max(self.doubted_at, now - self.validity)

    def was_cut_off(self, since: float) -> bool:
        """Return whether other nodes may have considered this node lost after ``since``."""
        frozen_at = self.ticked_at + FREEZE_TIME
        is_frozen = since <= frozen_at < self.node.clock.now()
        return self.node.router is not None and (is_frozen or since < self.cut_off_at)

    def tags(self, ids: list[str]) -> list[str | None]:
        queue = self.queue
        if self.failed_after == queue.client.answers:
            raise StoreError("the database has not answered since the last failed query")
        tags: list[str | None] = queue.check(ids, self._wait)
        self.unchecked.clear()
        return tags

    def _wait(self, job: Job, ask: Callable[[Job], object]) -> object:
        queue = self.queue
        with self.lock:
            self.pending[job] = None
            was_watching, self.is_watching = self.is_watching, True
        if not was_watching:
            self._watch(queue.client.answers, 0)
        try:
            return ask(job)
        except StoreError as error:
            self.failed_after = queue.client.answers
            queue.outage_log.report(
                self.unchecked,
                f"the durable servers of the horde {self.horde} answer from memory, and would "
                f"miss the changes of another program, because {error}",
                logging.WARNING,
            )
            raise
        finally:
            with self.lock:
                del self.pending[job]

    def _watch(self, answers: int, silent_steps: int) -> None:
        """Set a timer that fails the pending checks if the database is silent for a second."""

        def step() -> None:
            with self.lock:
                jobs = list(self.pending)
                self.is_watching = bool(jobs)
            steps = silent_steps + 1 if self.queue.client.answers == answers else 0
            for job in jobs if steps >= SILENT_STEPS else ():
                job.finish(StoreError("the database has not answered for a second"))
            if jobs:
                self._watch(self.queue.client.answers, steps)

        self.node.timers.call_later(SILENCE_STEP, step)

    def note_other_writer(self, key: str, checked_at: float) -> None:
        """Report that another program has changed a server's row since ``checked_at``.

        Nothing is reported if a network split, a freeze or a killed node's last save explains the
        change.
        """
        if self.node.own(Role).is_apart:
            return
        if 0 <= checked_at - self.exited_at < LATE_SAVE_TIME:
            return
        now = self.node.clock.now()
        if checked_at >= self.doubted_at and now - self.ticked_at <= FREEZE_TIME:
            self.other_wrote_at = now
            self.other_writer.report(
                f"{key} was changed by a program outside this cluster, so simultaneous changes "
                f"can fail. {ONE_CLUSTER}. A network split or a restored backup can also cause "
                "this report"
            )

    # Methods that the horde's supervisor calls.

    def follow(self, members: Iterable[Pid]) -> None:
        """Record which members of the horde are reachable.

        A new member invalidates all earlier checks, because it may have been running the same
        servers.
        """
        before, self.members = self.members, set(members)
        if not before <= self.members:
            self.cut_off_at = self.node.clock.now()
        if not self.members <= before:
            self.doubted_at = self.node.clock.now()
            self.other_writer.clear()

    def tick(self) -> None:
        """Detect a freeze of this node, and clear problems that are over. Called once a second."""
        now = self.node.clock.now()
        if now - self.ticked_at > FREEZE_TIME:
            self.doubted_at = self.cut_off_at = now
        self.ticked_at = now
        if now - self.other_wrote_at >= OTHER_WRITER_TIME:
            self.other_writer.clear()
        if self.failed_after != self.queue.client.answers:
            self.unchecked.clear()
