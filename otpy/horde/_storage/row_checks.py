"""The checks by which the keys of one node learn that their rows have changed.

A key must answer reads while the database is away. So when a check fails, or the database has
answered nothing for a second, the keys go unchecked until it has answered any request again.
"""

from collections.abc import Callable, Iterable
from math import inf

from otpy.horde._storage.job import Job
from otpy.horde._storage.queue import TableQueue
from otpy.runtime._role import Role
from otpy.runtime.logger import logger
from otpy.runtime.problems import Problem
from otpy.terms.errors import ONE_CLUSTER, StoreError
from otpy.terms.pid import Pid

LOG = logger("otpy.horde")
# The silence is counted in steps, so that a frozen node does not blame the database.
SILENCE_STEP = 0.25  # seconds
SILENT_STEPS = 4
FREEZE_TIME = 2.5  # seconds without a tick of the horde's server that count as a freeze
OTHER_WRITER_TIME = 300.0  # seconds for which a change by another program is a problem


class RowChecks:
    """The checks of one horde. A check is good for ``validity`` seconds, or until a doubt."""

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
        self.doubted_at = -inf  # when the latest split or freeze may have ended
        self.cut_off_at = -inf  # when this node last noticed a freeze or lost a member
        self.pending: dict[Job, None] = {}
        self.is_watching = False
        self.failed_after: int | None = None  # ``queue.answers`` when a check last failed

    def valid_after(self, now: float) -> float:
        """Return the time after which a check must have begun to count now."""
        if now - self.ticked_at > FREEZE_TIME:
            return now
        return max(self.doubted_at, now - self.validity)

    def was_cut_off(self, since: float) -> bool:
        """Return whether other nodes may have taken this one for lost at any moment since then."""
        frozen_at = self.ticked_at + FREEZE_TIME
        is_frozen = since <= frozen_at < self.node.clock.now()
        return self.node.router is not None and (is_frozen or since < self.cut_off_at)

    def tags(self, ids: list[str]) -> list[str | None]:
        """Return the tag of each of these rows, or None if it is missing. Raises ``StoreError``."""
        queue = self.queue
        if self.failed_after == queue.answers:
            raise StoreError("the database is away")
        tags: list[str | None] = queue.check(ids, self._wait)
        self.unchecked.clear()
        return tags

    def _wait(self, job: Job, ask: Callable[[Job], object]) -> object:
        """Wait for a worker's answer, unless the database stays silent."""
        queue = self.queue
        with queue.lock:
            self.pending[job] = None
            was_watching, self.is_watching = self.is_watching, True
        if not was_watching:
            self._watch(queue.answers, 0)
        try:
            return ask(job)
        except StoreError as error:
            self.failed_after = queue.answers
            self.unchecked.report(
                f"the keys of the horde {self.horde} answer from memory, and would miss the "
                f"changes of another program, because {error}"
            )
            raise
        finally:
            with queue.lock:
                del self.pending[job]

    def _watch(self, answers: int, silent_steps: int) -> None:
        """Fail the pending checks if the database stays silent."""

        def step() -> None:
            with self.queue.lock:
                jobs = list(self.pending)
                self.is_watching = bool(jobs)
            steps = silent_steps + 1 if self.queue.answers == answers else 0
            for job in jobs if steps >= SILENT_STEPS else ():
                job.finish(StoreError("the database has not answered for a second"))
            if jobs:
                self._watch(self.queue.answers, steps)

        node = self.node
        node.timers.call_later(SILENCE_STEP, step)

    def note_other_writer(self, key: str, checked_at: float) -> None:
        """Report a row that has changed since a time, unless a split or freeze explains that."""
        if self.node.own(Role).is_apart:
            return
        now = self.node.clock.now()
        if checked_at >= self.doubted_at and now - self.ticked_at <= FREEZE_TIME:
            self.other_wrote_at = now
            self.other_writer.report(
                f"{key} was changed by a program outside this cluster, so simultaneous changes "
                f"can fail. {ONE_CLUSTER}. A network split or a restored backup looks the same"
            )

    # The horde's server calls these.

    def follow(self, members: Iterable[Pid]) -> None:
        """Note the members within reach. One that joins may have run the same keys until now."""
        before, self.members = self.members, set(members)
        if not before <= self.members:
            self.cut_off_at = self.node.clock.now()
        if not self.members <= before:
            self.doubted_at = self.node.clock.now()
            self.other_writer.clear()

    def tick(self) -> None:
        """Do what is due once a second."""
        now = self.node.clock.now()
        if now - self.ticked_at > FREEZE_TIME:
            self.doubted_at = self.cut_off_at = now
        self.ticked_at = now
        if now - self.other_wrote_at >= OTHER_WRITER_TIME:
            self.other_writer.clear()
        if self.failed_after != self.queue.answers:
            self.unchecked.clear()
