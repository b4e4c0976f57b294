"""The jobs that run on this node: their start, their time limit and their outcome.

The outcome of an attempt is known when its process ends. Its code may run on, because a thread
cannot be killed. This node then keeps the claim, and the ledger gets the outcome when the code has
ended. So ``overlap`` and the next attempt wait for that code on every node.

The ledger cannot know all such code: a claim may have been lost, or belong to an earlier ``Cron``
process. So a slot that this node claims is also *held* while code of its entry runs here.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from logging import WARNING
from typing import Any

from otpy import process
from otpy._behaviours.isolation import TimeLimit
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import WORK
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process
from otpy._runtime.spawning import launch
from otpy.cron._arguments import with_arguments
from otpy.cron._claim_term import ClaimTerm
from otpy.cron._claims import Claim, End, State
from otpy.cron._database import micros, span
from otpy.cron._entry import Planned
from otpy.cron._isolated_jobs import isolated_runner
from otpy.cron._job_body import Attempt, Runner
from otpy.cron._job_code import CODE_ENDED, CodeOfCron, CodeOfNode, JobCode
from otpy.cron._job_problems import JobProblems
from otpy.cron._ledger import Turn
from otpy.cron._limits import Limits
from otpy.cron._machines.intervals import is_once
from otpy.cron._machines.slots import MAX_NODE_DEATHS, YEAR, Limit
from otpy.cron._options import CronOptions
from otpy.cron._stored_entries import StoredEntries
from otpy.cron._timetable import Timetable
from otpy.cron.slot import Effect, Slot, SlotTransaction
from otpy.terms.errors import ReceiveTimeout, StartError
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import sendable
from otpy.terms.reasons import KILL, NORMAL, is_word
from otpy.terms.texts import text_of
from otpy.terms.values import is_seconds, is_tuple

LOG = logger("otpy.cron")
STOPPED = "its node stopped"
RUNS_ON = "%s: cron stops, but the code of %s runs on. %s, another node may run the job beside it"
TIME_LIMIT, CHECK = "time_limit", "check_job"  # the messages of a job's timers
BEGAN = "job_began"  # an isolated job has its imports, so its timeout runs from now on
WAITING_OVERLAPS = ("skip", "queue")  # with these, a job keeps later slots from running

START_RETRY_INTERVAL = 1.0  # seconds until a job that got no thread is started again
CUT_OFF_PAUSE = 1.0  # seconds until a job is retried whose transaction has lost the ledger
FALLBACK_BACKOFF = 15.0  # seconds until the next attempt if an entry's back-off function fails
HANG_TIME = 1.0  # seconds for which a job runs, or its code runs on, before it may be reported
UNWIND_TIME = 0.25  # seconds for a job's code to end when a stopping ``Cron`` has killed it
QUEUE_WAIT_TIME = 60.0  # seconds that slots wait for a queue that does not move, before a report

MAX_REASON_LENGTH = 500  # characters of a reason in the ledger


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of an attempt. ``pause`` is the seconds until the next one, if one follows."""

    state: State
    reason: str | None = None
    pause: float | None = None


@dataclass(eq=False)
class Running:
    """An attempt that this node has claimed, until its code has ended."""

    claim: Claim
    planned: Planned
    limits: tuple[Limit, ...]
    code: JobCode
    began: float  # by the node's clock
    body: Attempt | None = None  # None while it is held
    pid: Pid | None = None
    late: float | None = None  # seconds between the planned and the real start, if it has a plan
    stopped: str | None = None  # why it must end before its time
    is_late: bool = False  # it has used up its time
    outcome: Outcome | None = None  # once its process has ended
    effect: Effect = field(default_factory=Effect)
    is_recorded: bool = False
    limit_timer: Ref | None = None
    check_timer: Ref | None = None
    declared: str | None = None  # the name of a stored entry's job
    term: ClaimTerm | None = None  # None unless the ledger's database fences the job

    def attach(self, proc: Process) -> None:
        self.code.add_process(proc)
        if self.term is not None:
            self.term.cover(proc)

    @property
    def is_in_the_way(self) -> bool:
        """True if no other run of the entry may begin beside it, or its slot may run again."""
        entry, outcome = self.planned.entry, self.outcome
        return entry.overlap != "allow" or (outcome is not None and outcome.pause is not None)


class Jobs:
    """The jobs of one ``Cron`` process. Their ends go to ``record``, for the ledger."""

    def __init__(
        self,
        options: CronOptions,
        timetable: Timetable,
        stored: StoredEntries,
        limits: Limits,
        record: Callable[[End], None],
    ) -> None:
        self.me = current()
        self.node = self.me.node
        self.planned = timetable.planned
        self.paused = timetable.paused
        self.stored = stored
        self.is_reviewed = False
        self.ledger = stored.ledger
        self.record = record
        self.around = options.get("around")
        self.waits_for_killed = options.get("wait_for_killed", True)
        self.limits = limits
        self.runners: dict[str, Runner] = {}
        self.running: dict[Claim, Running] = {}
        self.monitors: dict[Ref, Running] = {}
        self.held: dict[str, list[Running]] = {}  # by entry
        self.code = self.node.own(CodeOfNode).setdefault(options.get("name"), CodeOfCron())
        self.code.remove_ended()
        self.problems = JobProblems(self.node, self.planned)

    def claims(self) -> list[Claim]:
        return [claim for claim, job in self.running.items() if not job.is_recorded]

    def has_ended(self, claim: Claim) -> bool:
        """Return whether an attempt has its outcome, although its code may run on."""
        job = self.running.get(claim)
        return job is None or job.outcome is not None

    @staticmethod
    def concerns(message: object) -> bool:
        if is_tuple(message) and len(message) == 2 and isinstance(message[1], Claim):
            return is_word(message[0], TIME_LIMIT, CHECK, CODE_ENDED, BEGAN)
        return isinstance(message, Down)

    def handle(self, message: Any) -> None:
        if not self.concerns(message):
            return
        if isinstance(message, Down):
            if (ended := self.monitors.pop(message.ref, None)) is not None:
                self.ended(ended, message.reason)
            return
        what, claim = message
        job = self.running.get(claim)
        if job is None:
            self.start_held(claim.name)  # the code may be that of an earlier ``Cron``
        elif what == TIME_LIMIT:
            self.too_long(job)
        elif what == BEGAN:
            self.limit_time(job)
        elif what == CHECK:
            self.check(job)
        elif job.outcome is not None:
            self.release(job)

    def timer(self, what: str, job: Running, seconds: float) -> Ref:
        return process.send_after(self.me.pid, (what, job.claim), seconds)

    # The start.

    def run(self, claim: Claim, key: str) -> None:
        """Start a job in a process of its own, as soon as no code is in its way."""
        if claim in self.running:
            return
        limits = self.stored.terms[key].limits
        if not self.limits.take(limits):
            self.ledger.put_back(claim, key)
            return
        planned = self.planned.get(key) or self.stored.open[key]
        job = Running(claim, planned, limits, JobCode(self.me, claim), self.node.clock.now())
        job.declared = self.stored.job_of.get(key)
        self.running[claim] = job
        if self.code_in_the_way(job) is None:
            self.start(job)
        else:
            self.held.setdefault(claim.name, []).append(job)
            self.check_in(job, HANG_TIME)

    def code_in_the_way(self, job: Running) -> JobCode | None:
        """Return code on this node beside which a job must not begin, and subscribe to its end."""
        claim, overlaps = job.claim, job.planned.entry.overlap == "allow"
        if overlaps and claim.attempt == 1:
            return None
        for code in self.code.of(claim.name):
            if (not overlaps or code.claim.slot == claim.slot) and code.notify(self.me):
                return code
        return None

    def start_held(self, name: str) -> None:
        """Start the held jobs of an entry whose way is free now."""
        for job in self.held.pop(name, ()):
            if job.outcome is not None:
                continue
            if self.code_in_the_way(job) is None:
                self.problems.hangs_no_more(job.claim)
                self.start(job)
            else:
                self.held.setdefault(name, []).append(job)

    def start(self, job: Running) -> None:
        claim, entry = job.claim, job.planned.entry
        transaction = partial(SlotTransaction, self.ledger, claim, job.effect)
        slot = Slot(claim.name, claim.at, claim.attempt, claim.id, transaction)
        runner = self.runner(job, slot)
        body = Attempt(runner, slot)
        if (place := self.ledger.database.place) is not None:
            job.term = ClaimTerm(self.me, claim, self.ledger.database, place)
        try:
            proc, ref = launch(
                self.me, runner.kind, body, link=True, monitor=True, attach=job.attach
            )
        except StartError as error:  # the system has no more threads
            LOG.warning("%s: %s has to wait: %s", self.node.name, claim.id, error)
            job.outcome = Outcome("waiting", str(error), START_RETRY_INTERVAL)
            self.release(job)
            return
        assert ref is not None
        self.monitors[ref] = job
        if self.waits_for_killed:
            self.code.add(job.code)
        job.body, job.pid, job.began = body, proc.pid, self.node.clock.now()
        if claim.at is not None and claim.attempt == 1:
            job.late = (self.ledger.database.now() - claim.at).total_seconds()
        if not self.is_isolated(job):
            self.limit_time(job)
        if entry.overlap in WAITING_OVERLAPS:
            self.check_in(job, HANG_TIME)

    def is_isolated(self, job: Running) -> bool:
        return job.planned.entry.isolated and not self.node.simulated

    def limit_time(self, job: Running) -> None:
        timeout = job.planned.entry.timeout
        if timeout is not None and job.outcome is None:
            job.limit_timer = self.timer(TIME_LIMIT, job, timeout)

    def runner(self, job: Running, slot: Slot) -> Runner:
        entry, arguments = job.planned.entry, job.planned.arguments
        function = entry.job if arguments is None else with_arguments(entry.job, *arguments, slot)
        if self.is_isolated(job):
            limit = None
            if entry.timeout is not None:
                limit = TimeLimit(entry.timeout, self.me.pid, (BEGAN, job.claim))
            return isolated_runner(function, self.around, entry.max_memory, limit)
        if arguments is not None:
            return Runner(function, self.around)
        if entry.name not in self.runners:
            self.runners[entry.name] = Runner(function, self.around)
        return self.runners[entry.name]

    # The end.

    def stop(self, claim: Claim, reason: str) -> None:
        job = self.running.get(claim)
        if job is None or job.stopped is not None or job.outcome is not None:
            return
        LOG.warning("%s: %s is ended: %s", self.node.name, claim.id, reason)
        job.stopped = reason
        if job.pid is None:
            self.ended(job, KILL)
        else:
            process.exit(job.pid, KILL)

    def too_long(self, job: Running) -> None:
        if job.pid is not None and job.stopped is None and job.outcome is None:
            job.is_late = True
            process.exit(job.pid, KILL)

    def ended(self, job: Running, reason: Any) -> None:
        """Judge a job whose process has ended, and release it unless its code runs on."""
        outcome = job.outcome = self.judge(job, reason)
        self.emit(outcome.state, job.claim.name, job.claim.id, outcome.reason, job)
        self.count_single_run(job, outcome)
        # What a job that has succeeded leaves running, it leaves on purpose.
        if outcome.state == "done" or not self.waits_for_code(job):
            self.release(job)
            return
        if not job.is_in_the_way:
            self.record_outcome(job, outcome)
        self.check_in(job, HANG_TIME)

    def waits_for_code(self, job: Running) -> bool:
        """Return whether a job that has ended still counts as running, and subscribe to its end."""
        return self.waits_for_killed and job.code.notify(self.me)

    def count_single_run(self, job: Running, outcome: Outcome) -> None:
        """Note the outcome of a stored entry with one run, for the problem of its job."""
        declared = job.declared
        if declared is None or not is_once(job.planned.expression):
            return
        if outcome.state == "done":
            self.problems.single_runs_recovered(declared)
        elif outcome.state == "failed" and outcome.pause is None:
            reason = f"{outcome.reason} ({job.claim.id})"
            self.problems.single_run_failed(declared, reason, self.ledger.database.now())

    def judge(self, job: Running, reason: Any) -> Outcome:
        """Return the outcome of a job by the exit reason of its process, and log a failure."""
        entry, claim = job.planned.entry, job.claim
        killed = job.is_late or job.stopped is not None
        if is_word(reason, NORMAL) or (job.body is not None and job.body.succeeded and not killed):
            self.problems.recovered(claim.name)
            return Outcome("done")
        text = f"it ran for more than {entry.timeout:g} s" if job.is_late else text_of(reason)
        if job.effect.is_committed:
            after = "%s: %s is done, because its transaction is committed, but then it failed: %s"
            LOG.error(after, self.node.name, claim.id, job.stopped or text)
            self.problems.recovered(claim.name)
            return Outcome("done")
        if job.stopped is not None:
            return Outcome("interrupted", job.stopped)
        if job.effect.is_cut_off:
            return self.cut_off(job, f"its transaction could not reach the ledger: {text}")
        pause = self.pause_after(job) if claim.attempt < entry.max_attempts else None
        if pause is None:
            LOG.error("%s: %s failed: %s", self.node.name, claim.id, text)
        else:
            again = f"attempt {claim.attempt + 1} of {entry.max_attempts} follows in {pause:g} s"
            LOG.warning("%s: %s failed; %s: %s", self.node.name, claim.id, again, text)
        self.problems.failed(claim.name, text, self.ledger.database.now())
        return Outcome("failed", text, pause)

    def cut_off(self, job: Running, text: str) -> Outcome:
        """Return the outcome of a job whose transaction was interrupted, as by a node's death.

        If the commit went through after all, the slot is done, and the ledger ignores this outcome.
        """
        entry, claim = job.planned.entry, job.claim
        most = entry.max_attempts + (MAX_NODE_DEATHS if entry.promise == "at_least_once" else 0)
        if claim.attempt < most:
            again = "%s: %s is interrupted, and runs again unless it was committed: %s"
            LOG.warning(again, self.node.name, claim.id, text)
        else:
            LOG.error("%s: %s is interrupted: %s", self.node.name, claim.id, text)
        self.problems.failed(claim.name, text, self.ledger.database.now())
        if claim.attempt >= most:
            return Outcome("interrupted", text)
        pause = CUT_OFF_PAUSE if entry.promise == "at_least_once" else self.pause_after(job)
        return Outcome("interrupted", text, pause)

    def pause_after(self, job: Running) -> float:
        try:
            seconds: object = job.planned.entry.pause_after(job.claim.attempt)
        except Exception:
            LOG.exception("%s: the back-off of %s failed", self.node.name, job.claim.name)
            return FALLBACK_BACKOFF
        return min(seconds, YEAR) if is_seconds(seconds) else FALLBACK_BACKOFF

    def record_outcome(self, job: Running, outcome: Outcome) -> None:
        if job.is_recorded:
            return
        job.is_recorded = True
        if job.term is not None:
            job.term.finish(has_succeeded=outcome.state == "done")
        state, text, until = outcome.state, outcome.reason, None
        if text is not None:  # PostgreSQL stores no character 0
            text = sendable(text[:MAX_REASON_LENGTH]).replace("\0", "?")
        if outcome.pause is not None:
            state, until = "waiting", self.ledger.database.now() + timedelta(seconds=outcome.pause)
        self.record(End(job.claim, state, text, until))

    def release(self, job: Running) -> None:
        """Record the outcome of a job, and let other jobs take its place."""
        assert job.outcome is not None
        name = job.claim.name
        del self.running[job.claim]
        self.limits.free(job.limits)
        for timer in (job.limit_timer, job.check_timer):
            if timer is not None:
                process.cancel_timer(timer)
        if job.outcome.state == "done" or not job.code:
            self.code.remove(job.code)
        self.record_outcome(job, job.outcome)
        self.problems.hangs_no_more(job.claim)
        self.problems.queues_move(job.limits)
        self.start_held(name)

    def wait(self, seconds: float) -> None:
        with suppress(ReceiveTimeout):
            self.handle(process.receive(where=self.concerns, timeout=seconds))

    def give_up(self) -> None:
        """Kill the remaining jobs because ``Cron`` stops, and hand on those that may run again.

        The claim of a job whose code runs on is left to lapse, so that its successor begins as late
        as after the death of this node. But if the program stops, which ends that code, the outcome
        is recorded unless that would start another run at once.
        """
        deadline = self.node.deadline
        self.held.clear()
        self.monitors.clear()
        for job in self.running.values():
            if job.outcome is not None:
                continue
            again = job.pid is None or job.planned.entry.promise == "at_least_once"
            job.outcome = Outcome("interrupted", STOPPED, 0.0 if again else None)
            if job.pid is not None:
                process.exit(job.pid, KILL)
                self.emit("interrupted", job.claim.name, job.claim.id, STOPPED, job)
                fate = "runs again" if again else "is not repeated"
                text = f"{self.node.name}: cron stops and kills {job.claim.id}, which {fate}"
                deadline.report_loss(LOG, text, WARNING, killed=job.pid)
        for job in list(self.running.values()):
            if not (job.is_in_the_way and self.waits_for_code(job)):
                self.release(job)
        until = min(self.node.clock.now() + UNWIND_TIME, deadline.end_of(WORK, self.me.pid))
        while self.running and (left := until - self.node.clock.now()) > 0:
            self.wait(left)
        for claim in self.claims():
            job, when = self.running[claim], "When its claim has lapsed"
            assert job.outcome is not None
            has_successor = job.outcome.pause is not None or job.planned.entry.overlap != "skip"
            if deadline.applies_to(self.me.pid) and not has_successor:
                self.record_outcome(job, job.outcome)
                when = "Until this program has ended"
            LOG.warning(RUNS_ON, self.node.name, claim.id, when)

    # Jobs that hold up others.

    def check_in(self, job: Running, seconds: float) -> None:
        """Have ``check`` called after some seconds, and not before."""
        if job.check_timer is not None:
            process.cancel_timer(job.check_timer)
        job.check_timer = self.timer(CHECK, job, seconds)

    def check(self, job: Running) -> None:
        """Report a job that holds up others, or check again when it will."""
        claim = job.claim
        if job.outcome is not None:
            waits = "No other run of its entry begins until it ends"
            self.problems.hangs(
                claim,
                f"has ended ({job.outcome.reason}), but its code runs on, because a thread cannot "
                f"be killed. {waits if job.is_in_the_way else 'It keeps its place in the queue'}; "
                "give the call in which it waits a timeout of its own",
            )
        elif job.pid is None:
            if (code := self.code_in_the_way(job)) is not None:
                self.problems.hangs(claim, f"waits, because the code of {code.claim.id} still runs")
        elif (left := self.seconds_until_next_slot(job)) is None:
            return
        elif left > 0:
            self.check_in(job, left)
        else:
            text = f"still runs, as {job.pid!r}, and keeps later slots of its entry from running"
            if job.planned.entry.timeout is None:
                text += ". If it hangs, give the entry a timeout, which ends a job midway"
            self.problems.hangs(claim, text)

    def seconds_until_next_slot(self, job: Running) -> float | None:
        """Return the seconds until the first slot that a job keeps from running, if any."""
        name = job.claim.name
        planned = self.planned.get(name) or self.stored.open.get(name) or job.planned
        if planned.entry.overlap not in WAITING_OVERLAPS:
            return None
        now = self.ledger.database.now()
        began = now - timedelta(seconds=self.node.clock.now() - job.began)
        after = now if name in self.paused else began
        following = planned.next_after(after)
        if following is None:
            return None
        return (following - now).total_seconds() + planned.entry.jitter

    def review(self, turn: Turn) -> None:
        """Update the problems that depend on other nodes. While all is well, this reads nothing."""
        problems = self.problems
        if not self.is_reviewed:
            problems.unread.update(dict.fromkeys(self.stored.failed_lately(turn)))
            self.is_reviewed = True
        over = self.stored.without_further_runs(turn, problems.failures)
        problems.review(turn, self.paused, over)
        problems.review_single_runs(turn, self.stored.jobs_of)

    def review_limits(self) -> None:
        """Report the limits under which slots wait while no job begins or ends."""
        since = micros(self.ledger.database.now()) - span(QUEUE_WAIT_TIME)
        room = self.limits.room()
        still = {limit for limit in self.ledger.backlog.awaited(since) if room[limit] <= 0}
        oldest: dict[Limit, Claim] = {}
        for job in self.running.values():
            for limit in job.limits:
                oldest.setdefault(limit, job.claim)
            if self.node.clock.now() - job.began < QUEUE_WAIT_TIME:
                still.difference_update(job.limits)
        self.problems.queues_stand_still({one: oldest[one] for one in oldest if one in still})

    def emit(
        self, outcome: str, entry: str, slot: str, reason: str | None, job: Running | None = None
    ) -> None:
        data = {"entry": entry, "slot": slot, "outcome": outcome, "reason": reason}
        data["job"] = self.stored.job_of.get(entry) if job is None else job.declared
        if outcome == "skipped":
            self.node.events.emit("cron_skipped", **data)
            return
        seconds = None if job is None else self.node.clock.now() - job.began
        late = None if job is None else job.late
        self.node.events.emit("cron_ran", **data, late_seconds=late, seconds=seconds)
