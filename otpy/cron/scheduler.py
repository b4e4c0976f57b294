"""Cron: the process that runs the jobs of a crontab, once in the cluster for each slot.

    children = [(Cron, {"crontab": [("*/5 * * * *", warm_cache)]})]

Every node may run it. When a slot is due, each node tries to claim it in the ledger, and one
succeeds. So no leader is needed, and a slot that all nodes were down for is found afterwards.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from difflib import get_close_matches
from functools import partial
from logging import ERROR, WARNING
from typing import Any

from otpy import gen_server, process
from otpy.behaviours.child_spec import ChildSpec, check_may_start
from otpy.behaviours.results import Ok, Reply
from otpy.cron import _listing
from otpy.cron._machines.expressions import BadExpression
from otpy.cron._machines.slots import DIED
from otpy.cron.claims import Due, End, Verdicts
from otpy.cron.database import EPOCH, Database, chunks, instant
from otpy.cron.default_ledger import DefaultDatabase
from otpy.cron.deploy import Deployment
from otpy.cron.entry import (
    Planned,
    log_doubts,
    read_crontab,
    rescheduled,
)
from otpy.cron.jobs import Jobs
from otpy.cron.ledger import MAX_STEP, Ledger, Turn
from otpy.cron.options import CronOptions, QuietOptions, check_options
from otpy.cron.peers import ANSWER, Peers
from otpy.cron.pruning import Pruning
from otpy.cron.slot import Slot, SlotLost
from otpy.cron.timetable import MAX_SLOTS, Timetable, missed_slots, next_runs
from otpy.cron.urls import ledger_of
from otpy.gen_server import GenServer
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import From
from otpy.terms.errors import (
    BadArgument,
    StoreError,
    StoreRefused,
)
from otpy.terms.names import text_of_pid
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_mapping, is_whole

LOG = logger("otpy.cron")
NAME = "otpy_cron"
TICK = "tick"

# Seconds.
POLL_INTERVAL = 1.0  # between two polls for what other nodes have written
RETRY_INTERVAL = 1.0  # between two attempts to use a ledger that does not answer
CLAIM_TIME = 15.0  # after which another node takes over the slots of one that is silent
KEEP_ROWS_TIME = 30 * 86_400.0  # for which rows of slots that have ended are kept
QUICK_TURN = 2.0  # a transaction that takes less may have more work the next time
SHUTDOWN_TIMEOUT = 30.0  # for which jobs may go on when the process is shut down
LAST_SECOND = 1.0  # of these, kept for the ledger
GATHERING_TIME = 0.1  # for which a transaction may wait for the ends of more jobs
LAST_ATTEMPTS_TIME = 5.0  # for which a process that stops tries to record the ends of its jobs
SET_BACK = timedelta(seconds=1)  # by which a clock goes back before that is taken for a change

LEAST_STEP = 10  # entries or slots of one transaction
MAX_ROWS = 1_000_000  # of one request


class Cron(GenServer["Scheduler"]):
    """Runs a crontab: ``(Cron, {"crontab": [...]})``.

    - ``ledger``: ``sqlite:///FILE``, ``postgresql://...`` or ``raft``. By default a file in
      ``~/.otpy/cron``, which all programs of the user share whose jobs come from the same folder.
    - ``schema``: the schema of the tables in PostgreSQL. By default the role's search path decides.
    - ``queues``: how many jobs of a queue run at once on this node, such as ``{"reports": 2}``; 100
      for a queue that is not named.
    - ``around``: a function that returns a context manager, inside which each attempt of each job
      runs. If it has a parameter, it gets the slot.
    - ``name``: the local name of the process, "otpy_cron" by default.
    - ``poll``: the seconds between two polls for what other nodes have written to the ledger.
    - ``claim_time``: the seconds after which the slots of a silent node are taken over.
    - ``keep``: the seconds for which the ledger keeps slots that have ended.
    - ``shutdown``: the seconds for which jobs may go on when the process is shut down.
    """

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        """Return the child specification for a supervisor."""
        options = check_options(arg)
        return ChildSpec(
            id=("cron", options.get("name", NAME)),
            start=(cls.start_link, (QuietOptions(options),)),
            shutdown=options.get("shutdown", SHUTDOWN_TIMEOUT),
        )

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the process under its local name. Raises ``BadArgument`` for a bad crontab.

        Raises ``StoreRefused`` if there is no place for the default ledger.
        """
        check_may_start(cls, Cron, "Cron")
        options = check_options(arg)
        planned = read_crontab(options["crontab"])
        ledger = ledger_of(options, planned)
        if isinstance(ledger, DefaultDatabase):
            ledger.make_folder()
        return gen_server.start_link(cls, (options, planned), name=options.get("name", NAME))

    def init(self, arg: Any) -> Ok["Scheduler"]:
        process.flag(trap_exit=True)
        if is_mapping(arg):  # from ``gen_server.start``, past ``start_link``
            options = check_options(arg)
            arg = options, read_crontab(options["crontab"])
        log_doubts(arg[1].values())
        state = Scheduler(*arg)
        state.begin()
        _listing.add(state.node, state)
        return Ok(state)

    def handle_info(self, message: Any, state: "Scheduler") -> None:
        match message:
            case str() if message == TICK:
                state.tick()
            case (str(word), str(node), entries) if word == ANSWER:
                if state.peers.answered(node, entries):
                    state.poll_now()
            case _:
                state.jobs.handle(message)

    def handle_call(self, request: Any, from_: From, state: "Scheduler") -> Reply["Scheduler"]:
        return Reply(state.answer(request))

    def terminate(self, reason: Any, state: "Scheduler") -> None:
        state.end()


class Scheduler:
    """The state of one ``Cron`` process.

    Each ``tick`` is one transaction of the ledger, with a bounded amount of work. The next one
    follows at once if work is left. Jobs start only when their claims have been committed.
    """

    def __init__(self, options: CronOptions, planned: dict[str, Planned]) -> None:
        self.node = current().node
        self.planned = planned
        self.terms = {name: one.entry.terms for name, one in self.planned.items()}
        self.poll_time = options.get("poll", POLL_INTERVAL)
        self.shutdown = options.get("shutdown", SHUTDOWN_TIMEOUT)
        claim_time = options.get("claim_time", CLAIM_TIME)
        self.renewal = claim_time / 3
        self.database: Database = ledger_of(options, planned)
        holder, name = text_of_pid(process.self_pid()), str(options.get("name", NAME))
        self.ledger = Ledger(self.database, holder, claim_time)
        self.timetable = Timetable(planned)
        self.deployment = Deployment(self.node, name, holder, self.timetable)
        self.roster = self.deployment.roster
        self.peers = Peers(self.node, name, planned)
        keep = options.get("keep", KEEP_ROWS_TIME)
        self.pruning = Pruning(self.node, name, self.database, keep, self.roster.known_entries)
        paused = self.timetable.paused
        self.jobs = Jobs(self.node, options, planned, paused, self.ledger, self.record)
        self.problem = Problem(self.node, LOG, "cron_ledger", name)
        self.is_open = False
        self.step = MAX_STEP  # smaller after a failure, which too much work may have caused
        self.ends: list[End] = []  # not in the ledger yet
        self.gathering_time = 0.0  # for which the next tick waits for jobs that have just begun
        self.next_delayed: datetime | None = None
        self.may_wait = True  # whether a slot may wait for the end of a job
        self.now = EPOCH  # by the ledger's clock, at the last tick
        self.next_poll = self.next_renewal = float("-inf")
        self.started = not self.deployment.reboots
        self.silent = False
        self.timer: Ref | None = None
        self.woken = False

    def begin(self) -> None:
        """Begin to work. Raises ``StoreRefused`` if the ledger can never be used."""
        try:
            self.enter()
        except StoreRefused:
            raise
        except StoreError as error:
            self.failed(error)
        self.wake()

    # Time.

    def tick(self) -> None:
        """Do what is due, and come back when something is."""
        self.woken = True  # this tick records the ends that it gathers
        self.gather_ends(self.gathering_time)
        self.woken, self.gathering_time = False, 0.0
        began = self.node.clock.now()
        self.limit_job_transactions()
        try:
            self.enter()
            self.turn()
        except StoreError as error:
            self.failed(error)
            left = min(RETRY_INTERVAL, self.poll_time) - (self.node.clock.now() - began)
        else:
            if self.node.clock.now() >= self.pruning.next_step:
                self.pruning.step()
            left = self.seconds_until_due()
        if self.timer is not None:
            process.cancel_timer(self.timer)
        self.timer = process.send_after(process.self_pid(), TICK, max(0.0, left))

    def gather_ends(self, seconds: float) -> None:
        """Wait a moment for more jobs to end, so that one transaction records them all."""
        until = self.node.clock.now() + seconds
        while self.jobs.running and (left := until - self.node.clock.now()) > 0:
            self.jobs.wait(left)

    def failed(self, error: StoreError) -> None:
        """Report that the ledger cannot be used, and check everything when it is back."""
        self.silent, self.is_open = True, False
        self.next_poll = self.next_renewal = float("-inf")
        self.step = max(LEAST_STEP, self.step // 2)
        self.deployment.forget()
        text = f"{self.node.name}: cron cannot use its ledger, so no job starts: {error}"
        self.problem.report(text, ERROR if isinstance(error, StoreRefused) else WARNING)

    def limit_job_transactions(self) -> None:
        """End the transactions of jobs that keep the ledger locked without need."""
        for database, (_, pid) in list(self.ledger.job_transactions.items()):
            database.enforce_limit(pid is not None and pid not in self.node.procs)

    def wake(self) -> None:
        """Have a tick after the messages that have arrived already."""
        if not self.woken:
            self.woken = True
            process.send(process.self_pid(), TICK)

    def poll_now(self) -> None:
        """Have a tick that reads everything."""
        self.next_poll = self.next_renewal = float("-inf")
        self.wake()

    def record(self, end: End) -> None:
        """Have the end of a job written to the ledger."""
        self.ends.append(end)
        self.wake()

    def seconds_until_due(self) -> float:
        """Return the seconds until something is due."""
        if self.deployment.pending or not self.deployment.has_joined:
            return 0.0
        first = min(self.next_poll, self.next_renewal, self.pruning.next_step)
        left = first - self.node.clock.now()
        if (at := self.next_due()) is not None:
            left = min(left, (at - self.database.now()).total_seconds())
        return left

    def next_due(self) -> datetime | None:
        """Return when the next slot is due, or may run, by the ledger's clock."""
        times = (self.timetable.next_due(), self.next_delayed)
        return min((at for at in times if at is not None), default=None)

    # Transactions.

    def enter(self) -> None:
        """Connect to the ledger and record the crontab, as far as that is necessary."""
        deployment = self.deployment
        if not self.is_open:
            self.database.open()
            self.is_open = True
        if deployment.has_joined:
            return
        if deployment.identity is None and isinstance(self.database, DefaultDatabase):
            where = "%s: the ledger of cron is %s, for the programs of this user on this host"
            LOG.info(where, self.node.name, self.database.path)
        with self.ledger.turn() as turn:
            found = deployment.join(turn)
        deployment.joined(*found, instant(turn.now))
        self.next_poll = self.next_renewal = float("-inf")
        self.committed()
        while deployment.has_joined and deployment.pending:
            with self.ledger.turn() as turn:
                if deployment.follow(turn, renews=False):
                    deployment.write_pending(turn, self.step)
            self.committed()

    def turn(self) -> None:
        """Do one transaction: record what has ended, and claim what is due."""
        clock, now = self.node.clock.now(), self.database.now()
        if now < self.now - SET_BACK:
            LOG.warning("%s: the clock of cron was set back to %s", self.node.name, now)
            self.timetable.set_back(now)
        self.now = now
        deployment, first = self.deployment, self.next_due()
        polls, renews = clock >= self.next_poll, clock >= self.next_renewal
        is_due = first is not None and first <= now
        settles = polls or renews or is_due or bool(deployment.pending)
        if not (settles or self.ends):
            return
        ends, claims = list(self.ends), self.jobs.claims()
        settles = settles or self.may_wait or any(end.state == "waiting" for end in ends)
        due: list[Due] = []
        verdicts = None
        with self.ledger.turn() as turn:
            if not deployment.follow(turn, renews or not self.started):
                return
            turn.finish_all(ends)
            if renews:
                turn.renew(claims, self.roster.has_old_nodes)
                self.jobs.review(turn)
            if deployment.pending:
                deployment.write_pending(turn, self.step)
            else:
                due = self.timetable.due(instant(turn.now), self.step)
            starts = not self.started and self.roster.start is not None
            if starts:
                due += [
                    Due(one, f"start {self.roster.start}", None, True) for one in deployment.reboots
                ]
            if due:
                turn.add(due)
            if settles or due or deployment.pending:
                room, surveys = self.jobs.room(), polls or renews
                verdicts = turn.settle(claims, self.terms, room, polls=surveys, step=self.step)
        # The transaction has succeeded.
        del self.ends[: len(ends)]
        self.started = self.started or starts
        if due and not deployment.pending:
            deployment.seen = turn.number("change")
        for name, last in {one.name: one.at for one in due if one.at is not None}.items():
            self.timetable.go_on(name, last)
        if polls or renews:
            self.next_poll = clock + self.poll_time
            self.peers.check(self.roster.nodes)
        if renews:
            self.next_renewal = clock + self.renewal
        if self.node.clock.now() - clock < QUICK_TURN:
            self.step = min(2 * self.step, MAX_STEP)
        self.silent = False
        self.problem.clear(f"{self.node.name}: the ledger of cron answers again")
        self.committed()
        if self.ledger.put_back_if_lapsed(turn):
            self.poll_now()
        elif verdicts is not None:
            self.carry_out(verdicts)
            if not self.started and turn.now < self.ledger.trusts_at:  # dead nodes may delay it
                at = instant(self.ledger.trusts_at)
                self.next_delayed = min(self.next_delayed or at, at)
            if len(verdicts.run) >= LEAST_STEP:
                self.gathering_time = min(GATHERING_TIME, (self.node.clock.now() - clock) / 2)

    def committed(self) -> None:
        """Report what the transactions have ended without running it."""
        self.deployment.committed()
        closed, self.ledger.closed = self.ledger.closed, []
        for id_, name, state, reason in closed:
            if state != "skipped":
                LOG.error("%s: %s is %s: %s", self.node.name, id_, state, reason)
            if reason.startswith(DIED):
                self.jobs.problems.failed(name, f"{reason} ({id_})", self.database.now())
            self.jobs.emit(state, name, id_, reason)

    def carry_out(self, verdicts: Verdicts) -> None:
        """Do what the ledger's transaction has decided."""
        self.next_delayed, self.may_wait = verdicts.next_delayed, verdicts.others_open
        for claim, reason in verdicts.lost:
            self.jobs.stop(claim, reason)
        for claim, holder in verdicts.taken_over.items():
            text = "%s: %s was interrupted, because its node died (%s); attempt %d begins here"
            LOG.warning(text, self.node.name, claim.id, holder.partition("/")[0], claim.attempt)
            reason = f"{DIED} ({claim.id})"
            self.jobs.problems.failed(claim.name, reason, self.database.now(), claim.attempt - 1)
        for claim in verdicts.run:
            self.jobs.run(claim, self.planned[claim.name])

    # Stopping.

    def end(self) -> None:
        """Let the jobs finish, and hand on those that cannot."""
        clock = self.node.clock
        until = clock.now() + self.shutdown - LAST_SECOND
        while self.jobs.claims() and (left := until - clock.now()) > 0:
            self.jobs.wait(min(left, self.renewal, RETRY_INTERVAL if self.silent else left))
            self.gather_ends(min(GATHERING_TIME, left / 2))
            self.write_down()
        self.jobs.give_up()
        until = min(until, clock.now() + LAST_ATTEMPTS_TIME)
        if not self.ends:  # the others notice that this node has left, at the latest by its silence
            self.database.request_timeout = LAST_SECOND
        while not self.write_down(leave=True) and (self.ends or self.ledger.is_unsure):
            if clock.now() + RETRY_INTERVAL > until:
                ended = ", ".join(f"{end.claim.id} ({end.state})" for end in self.ends[:10])
                text = "%s: cron stops, but its ledger will take these for interrupted: %s"
                LOG.error(text, self.node.name, ended or "slots that it has claimed just now")
                break
            process.sleep(RETRY_INTERVAL)
        self.database.close()

    def write_down(self, leave: bool = False) -> bool:
        """Record ends, and keep the claims of the jobs that go on while this process stops."""
        self.limit_job_transactions()
        try:
            with self.ledger.turn() as turn:
                turn.finish_all(self.ends)
                turn.renew(self.jobs.claims(), self.roster.has_old_nodes)
                if leave:
                    self.deployment.leave(turn)
                else:
                    self.roster.stay(turn)
        except StoreError as error:
            self.failed(error)
            return False
        self.silent = False
        self.ends.clear()
        self.committed()
        return True

    # Questions.

    def answer(self, request: Any) -> Any:
        """Answer a call of the functions in ``otpy.cron``, which raise a returned error."""
        try:
            match request:
                case ("entries",):
                    return {name: one.entry.expression for name, one in self.planned.items()}
                case ("next", name, count):
                    check_count("count", count, MAX_SLOTS)
                    return next_runs(self.known(name), self.database.now(), count)
                case ("explain", name):
                    return explained(self.known(name))
                case ("rows", name, most):
                    check_count("most", most, MAX_ROWS)
                    return self.ledger.rows(
                        None if name is None else self.known(name).entry.name, most
                    )
                case ("request", name, slot):
                    return self.request(name, [Due(name, slot, None)])
                case ("backfill", name, since, until):
                    return self.request(name, missed_slots(self.known(name), since, until))
                case ("pause", name, paused):
                    return self.change(name, lambda turn: turn.pause(name, paused))
                case ("reschedule", name, expression, zone):
                    entry = self.known(name).entry
                    changed = rescheduled(entry, str(expression), zone)
                    return self.change(name, lambda turn: turn.reschedule(name, changed.schedule))
                case _:
                    return BadArgument(f"cron has no request {shown(request)}")
        except BadExpression as error:
            return BadArgument(str(error))
        except (StoreError, BadArgument) as error:
            return error

    def request(self, name: Any, slots: list[Due]) -> int:
        """Ask for slots to be run, in steps; return how many are new."""
        self.known(name)
        return sum(
            self.change(name, partial(Turn.request, due=part)) for part in chunks(slots, MAX_STEP)
        )

    def change(self, name: Any, change: Callable[[Turn], Any]) -> Any:
        """Change what the ledger says of an entry, and poll it at once.

        If the answer to the commit is lost, the change is made again, which does no harm.
        """
        self.known(name)
        results: list[Any] = []
        while True:
            attempts = len(results)
            try:
                self.enter()
                with self.ledger.turn() as turn:
                    results.append(change(turn))
                break
            except StoreError as error:
                self.failed(error)
                self.wake()
                if len(results) > attempts and len(results) == 1:
                    continue
                if results:
                    error.add_note("The ledger may have stored the request; see cron.runs().")
                raise
        self.next_poll = float("-inf")
        self.wake()
        return results[0]

    def known(self, name: Any) -> Planned:
        """Return an entry. Raises ``BadArgument``."""
        if not isinstance(name, str) or name not in self.planned:
            names = get_close_matches(str(name), self.planned, 3, 0.3) or list(self.planned)[:3]
            raise BadArgument(f"no entry {shown(name)}; expected one such as {', '.join(names)}")
        return self.planned[name]


def check_count(what: str, count: object, most: int) -> None:
    """Raise ``BadArgument`` unless a request asks for a number of things up to ``most``."""
    if not is_whole(count, 0) or count > most:
        raise BadArgument(f"{what}={shown(count)}; expected an int from 0 to {most}")


def explained(planned: Planned) -> str:
    """Return in words when an entry runs."""
    if planned.expression is None:
        return "once per start of the cluster"
    return f"{planned.expression.explain()}, {planned.entry.zone}"


__all__ = ["Cron", "CronOptions", "Slot", "SlotLost"]
