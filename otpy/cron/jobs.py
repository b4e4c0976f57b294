"""The jobs that run on this node: their start, their time limit and their outcome."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from otpy.cron.entry import (
    Entry,
    Planned,
)
from otpy.cron.job_body import body_of
from otpy.cron.ledger import (
    Claim,
    Database,
    End,
    State,
)
from otpy.cron.options import CronOptions
from otpy.cron.slot import Slot, SlotTransaction
from otpy.machines.cron import YEAR
from otpy.runtime import process
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.spawning import spawn
from otpy.terms.errors import (
    StartError,
)
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import sendable
from otpy.terms.reasons import KILL, is_shutdown
from otpy.terms.texts import text_of
from otpy.terms.values import is_seconds

LOG = logger("otpy.cron")
STOPPED = "its node stopped"

# Seconds.
START_RETRY_INTERVAL = 1.0  # until the next attempt to start a job for which there was no thread
FALLBACK_BACKOFF = 15.0  # until the next attempt, if the back-off function of an entry fails

DEFAULT_QUEUE_LIMIT = 100  # jobs that run at once on a node in a queue without a limit of its own
MAX_REASON_LENGTH = 500  # characters of a reason in the ledger


@dataclass
class Running:
    """A job that runs."""

    claim: Claim
    planned: Planned
    pid: Pid
    began: float  # by the node's clock
    late: float | None  # seconds between the planned and the real start; None without a plan
    stopped: str | None = None  # why it must end before its time
    is_late: bool = False  # it has used up its time


class Jobs:
    """The jobs of one ``Cron`` process. Their ends go to ``record``, for the ledger."""

    def __init__(
        self,
        node: Node,
        options: CronOptions,
        planned: Mapping[str, Planned],
        database: Database,
        record: Callable[[End], None],
    ) -> None:
        self.node = node
        self.database = database
        self.record = record
        limits = options.get("queues", {})
        queues = {one.entry.queue for one in planned.values()}
        self.queues = {queue: limits.get(queue, DEFAULT_QUEUE_LIMIT) for queue in queues}
        self.bodies: dict[str, Callable[[Any, Slot], Any]] = {}
        self.running: dict[Ref, Running] = {}

    def claims(self) -> list[Claim]:
        """Return the claims that this node must keep."""
        return [job.claim for job in self.running.values()]

    def room(self) -> dict[str, int]:
        """Return how many more jobs of each queue may run on this node."""
        room = dict(self.queues)
        for job in self.running.values():
            room[job.planned.entry.queue] -= 1
        return room

    def handle(self, message: Any) -> None:
        """Handle a message to the ``Cron`` process, if it concerns a job."""
        match message:
            case Down(ref=ref, reason=reason):
                self.ended(ref, reason)
            case ("time_limit", ref):
                self.too_long(ref)
            case _:
                pass

    def run(self, claim: Claim, planned: Planned) -> None:
        """Start a job in a process of its own."""
        entry = planned.entry
        slot = Slot(
            claim.name,
            claim.at,
            claim.attempt,
            claim.id,
            partial(SlotTransaction, self.database, claim),
        )
        try:
            pid, ref = spawn(self.body(entry), entry.job, slot, link=True, monitor=True)
        except StartError as error:  # the system has no more threads
            LOG.warning("%s: %s has to wait: %s", self.node.name, claim.id, error)
            again = self.database.now() + timedelta(seconds=START_RETRY_INTERVAL)
            self.record(End(claim, "waiting", str(error), again))
            return
        late = None
        if claim.at is not None and claim.attempt == 1:
            late = (self.database.now() - claim.at).total_seconds()
        self.running[ref] = Running(claim, planned, pid, self.node.clock.now(), late)
        if entry.timeout is not None:
            process.send_after(process.self_pid(), ("time_limit", ref), entry.timeout)

    def body(self, entry: Entry) -> Callable[[Any, Slot], Any]:
        """Return the function that runs the job of an entry."""
        found = self.bodies.get(entry.name)
        if found is None:
            found = self.bodies[entry.name] = body_of(entry.job)
        return found

    def stop(self, claim: Claim, reason: str) -> None:
        """Kill a job that must not go on."""
        job = next(job for job in self.running.values() if job.claim == claim)
        LOG.warning("%s: %s is ended: %s", self.node.name, claim.id, reason)
        job.stopped = reason
        process.exit(job.pid, KILL)

    def too_long(self, ref: Any) -> None:
        """Kill a job whose time is over."""
        job = self.running.get(ref)
        if job is not None and job.stopped is None:
            job.is_late = True
            process.exit(job.pid, KILL)

    def ended(self, ref: Ref, reason: Any) -> None:
        """Record the end of a job, or plan its next attempt."""
        job = self.running.pop(ref, None)
        if job is None:
            return
        entry, claim = job.planned.entry, job.claim
        until: datetime | None = None
        text: str | None = None
        state: State = "done"
        if job.stopped is not None:
            state, text = "interrupted", job.stopped
        elif job.is_late or not is_shutdown(reason):
            state = "failed"
            text = f"it ran for more than {entry.timeout:g} s" if job.is_late else text_of(reason)
            if claim.attempt < entry.max_attempts:
                until = self.database.now() + timedelta(seconds=self.pause_after(job))
                LOG.warning(
                    "%s: %s failed; attempt %d of %d follows at %s: %s",
                    self.node.name,
                    claim.id,
                    claim.attempt + 1,
                    entry.max_attempts,
                    until,
                    text,
                )
            else:
                LOG.error("%s: %s failed: %s", self.node.name, claim.id, text)
        self.emit(state, claim.name, claim.id, text, job)
        if text is not None:  # PostgreSQL stores no character 0
            text = sendable(text[:MAX_REASON_LENGTH]).replace("\0", "?")
        self.record(End(claim, state if until is None else "waiting", text, until))

    def pause_after(self, job: Running) -> float:
        """Return the seconds until the next attempt of a job."""
        try:
            seconds: object = job.planned.entry.pause_after(job.claim.attempt)
        except Exception:
            LOG.exception("%s: the back-off of %s failed", self.node.name, job.claim.name)
            return FALLBACK_BACKOFF
        return min(seconds, YEAR) if is_seconds(seconds) else FALLBACK_BACKOFF

    def give_up(self) -> None:
        """Kill the remaining jobs when ``Cron`` stops, and hand on those that may run again."""
        for job in self.running.values():
            process.exit(job.pid, KILL)
            again = job.planned.entry.promise == "at_least_once"
            state: State = "waiting" if again else "interrupted"
            self.emit("interrupted", job.claim.name, job.claim.id, STOPPED, job)
            self.record(End(job.claim, state, STOPPED))
        self.running.clear()

    def emit(
        self, outcome: str, entry: str, slot: str, reason: str | None, job: Running | None = None
    ) -> None:
        """Emit ``cron_ran`` or ``cron_skipped``. ``job`` has run on this node."""
        data = {"entry": entry, "slot": slot, "outcome": outcome, "reason": reason}
        if outcome == "skipped":
            self.node.events.emit("cron_skipped", **data)
            return
        seconds = None if job is None else self.node.clock.now() - job.began
        late = None if job is None else job.late
        self.node.events.emit("cron_ran", **data, late_seconds=late, seconds=seconds)
