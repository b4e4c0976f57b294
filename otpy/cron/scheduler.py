"""Cron: the process that runs the jobs of a crontab, once in the cluster for each slot.

    children = [(Cron, {"crontab": [("*/5 * * * *", warm_cache)]})]

Every node may run it. When a slot is due, each node tries to claim it in the ledger, and one
succeeds. So no leader is needed, and a slot that all nodes were down for is found afterwards.
"""

import heapq
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from difflib import get_close_matches
from typing import Any

from otpy.behaviours import gen_server
from otpy.behaviours.child_spec import ChildSpec, check_may_start
from otpy.behaviours.gen_server import GenServer
from otpy.behaviours.results import Ok, Reply
from otpy.cron import _listing
from otpy.cron.default_ledger import DefaultDatabase
from otpy.cron.entry import (
    Planned,
    log_doubts,
    read_crontab,
    rescheduled,
)
from otpy.cron.jobs import Jobs
from otpy.cron.ledger import (
    EPOCH,
    Database,
    Due,
    End,
    EntryRow,
    Ledger,
    Turn,
    Verdicts,
    full_id,
    slot_id,
)
from otpy.cron.options import CronOptions, QuietOptions, check_options
from otpy.cron.slot import Slot, SlotLost
from otpy.cron.urls import ledger_of
from otpy.machines.cron import delay, plan
from otpy.machines.crontab import BadExpression
from otpy.runtime import process
from otpy.runtime._current import current
from otpy.runtime.logger import logger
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
PRUNE_INTERVAL = 86_400.0  # between two removals of old rows
SHUTDOWN_TIMEOUT = 30.0  # for which jobs may go on when the process is shut down
LAST_SECOND = 1.0  # of these, kept for the ledger
SET_BACK = timedelta(seconds=1)  # by which a clock goes back before that is taken for a change

MAX_SLOTS = 10_000  # of one request
MAX_ROWS = 1_000_000  # of one request


class Cron(GenServer["Scheduler"]):
    """Runs a crontab: ``(Cron, {"crontab": [...]})``.

    - ``ledger``: ``sqlite:///FILE``, ``postgresql://...`` or ``raft``. By default a file in
      ``~/.otpy/cron``, which all programs of the user share whose jobs come from the same folder.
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
            case _:
                state.jobs.handle(message)

    def handle_call(self, request: Any, from_: From, state: "Scheduler") -> Reply["Scheduler"]:
        return Reply(state.answer(request))

    def terminate(self, reason: Any, state: "Scheduler") -> None:
        state.end()


class Scheduler:
    """The state of one ``Cron`` process.

    Each ``tick`` is one transaction of the ledger. What it changes in this state, and which jobs it
    starts, follows only when that has succeeded.
    """

    def __init__(self, options: CronOptions, planned: dict[str, Planned]) -> None:
        self.node = current().node
        self.planned = planned
        self.terms = {name: one.entry.terms for name, one in self.planned.items()}
        self.poll_time = options.get("poll", POLL_INTERVAL)
        self.keep = options.get("keep", KEEP_ROWS_TIME)
        self.shutdown = options.get("shutdown", SHUTDOWN_TIMEOUT)
        claim_time = options.get("claim_time", CLAIM_TIME)
        self.renewal = claim_time / 3
        self.database: Database = ledger_of(options, planned)
        self.holder = text_of_pid(process.self_pid())
        self.ledger = Ledger(self.database, self.holder, claim_time)
        self.is_open = False
        self.paused: set[str] = set()
        self.last: dict[str, datetime] = {}  # the last slot of each entry that was dealt with
        self.heap: list[tuple[datetime, str]] = []
        self.due_at: dict[str, datetime] = {}  # of each entry; other items of the heap are old
        self.found: dict[str, tuple[Planned, datetime, datetime | None]] = {}  # by ``after``
        self.seen = 0  # the number of the last change of an entry that this process knows
        self.ends: list[End] = []  # not in the ledger yet
        self.jobs = Jobs(self.node, options, planned, self.paused, self.database, self.record)
        self.next_delayed: datetime | None = None
        self.may_wait = True  # whether a slot may wait for the end of a job
        self.now = EPOCH  # by the ledger's clock, at the last tick
        self.next_poll = self.next_renewal = self.next_prune = float("-inf")
        self.started = not self.reboots()
        self.silent = False
        self.timer: Ref | None = None
        self.woken = False

    def begin(self) -> None:
        """Begin to work. Raises ``StoreRefused`` if the ledger can never be used."""
        try:
            self.enter()
        except StoreRefused:
            raise
        except StoreError:
            pass  # the first tick tries again, and says so
        self.wake()

    def reboots(self) -> list[str]:
        """Return the entries that run once per start of the cluster."""
        return [name for name, one in self.planned.items() if one.expression is None]

    # Time.

    def tick(self) -> None:
        """Do what is due, and come back when something is."""
        self.woken = False
        try:
            if not self.is_open:
                self.enter()
            self.turn()
            if self.silent:
                self.silent = False
                LOG.info("%s: the ledger of cron answers again", self.node.name)
        except StoreError as error:
            self.report_silence(error)
        if self.timer is not None:
            process.cancel_timer(self.timer)
        self.timer = process.send_after(process.self_pid(), TICK, self.seconds_until_due())

    def report_silence(self, error: StoreError) -> None:
        """Log that the ledger does not answer, once until it does."""
        if not self.silent:
            self.silent = True
            LOG.warning("%s: cron cannot use its ledger: %s", self.node.name, error)

    def wake(self) -> None:
        """Have a tick after the messages that have arrived already."""
        if not self.woken:
            self.woken = True
            process.send(process.self_pid(), TICK)

    def record(self, end: End) -> None:
        """Have the end of a job written to the ledger."""
        self.ends.append(end)
        self.wake()

    def seconds_until_due(self) -> float:
        """Return the seconds until something is due."""
        if self.silent:
            return min(RETRY_INTERVAL, self.poll_time)
        left = min(self.next_poll, self.next_renewal) - self.node.clock.now()
        times = [self.heap[0][0]] if self.heap else []
        if self.next_delayed is not None:
            times.append(self.next_delayed)
        if times:
            left = min(left, (min(times) - self.database.now()).total_seconds())
        return max(0.0, left)

    def enter(self) -> None:
        """Connect to the ledger, and record the crontab."""
        self.database.open()
        with self.ledger.turn() as turn:
            turn.enter({name: one.entry.schedule for name, one in self.planned.items()})
            rows, self.seen = turn.entries(), turn.number("change")
        self.now = self.database.now()
        self.apply(rows)
        self.is_open = True
        if isinstance(self.database, DefaultDatabase):
            where = "%s: the ledger of cron is %s, for the programs of this user on this host"
            LOG.info(where, self.node.name, self.database.path)

    def turn(self) -> None:
        """Do one transaction: record what has ended, and claim what is due."""
        clock = self.node.clock.now()
        now = self.database.now()
        if now < self.now - SET_BACK:
            self.replan(now)
        self.now = now
        due = self.due(now)
        polls, renews, prunes = (
            clock >= one for one in (self.next_poll, self.next_renewal, self.next_prune)
        )
        if not (due or polls or renews or self.ends or self.is_delayed_due(now)):
            return
        ends = list(self.ends)
        claims = self.jobs.claims()
        start, seen = None, self.seen
        settles = due or polls or renews or self.may_wait or self.is_delayed_due(now)
        settles = settles or any(end.state == "waiting" for end in ends)
        verdicts = None
        with self.ledger.turn() as turn:
            for end in ends:
                turn.finish(end)
            if renews:
                turn.renew(claims)
                self.jobs.review(turn)
            if renews or not self.started:
                start = turn.live()
                if start is not None and not self.started:
                    due += [Due(name, f"start {start}", None, True) for name in self.reboots()]
            changed = turn.entries(seen) if due or polls else []
            if changed:
                seen = turn.number("change")
                due = self.still_due(due, changed)
            if due:
                seen = turn.add(due)
            if settles:
                verdicts = turn.settle(claims, self.terms, self.jobs.room())
            if prunes:
                turn.prune(self.keep)
        # The transaction has succeeded.
        del self.ends[: len(ends)]
        self.seen = seen
        self.started = self.started or start is not None
        if due or polls:
            self.next_poll = clock + self.poll_time
        if renews:
            self.next_renewal = clock + self.renewal
        if prunes:
            self.next_prune = clock + PRUNE_INTERVAL
        self.apply(changed)
        for one in due:
            if one.at is not None:
                self.last[one.name] = one.at
                if one.reason is not None:
                    self.jobs.emit(
                        "skipped", one.name, full_id(one.name, one.slot, True), one.reason
                    )
        for name in dict.fromkeys(one.name for one in due):
            self.schedule(name)
        if verdicts is not None:
            self.carry_out(verdicts)

    def is_delayed_due(self, now: datetime) -> bool:
        """Return whether the next attempt of a job may begin."""
        return self.next_delayed is not None and self.next_delayed <= now

    def apply(self, rows: Iterable[EntryRow]) -> None:
        """Take up what the ledger says of entries: pauses, schedules, slots of other nodes."""
        for row in rows:
            planned = self.planned.get(row.name)
            if planned is None:
                continue
            if row.schedule != planned.entry.schedule:
                try:
                    self.planned[row.name] = planned.at(row.schedule)
                except ValueError as error:  # a later version may know more
                    LOG.error("%s: %s keeps its schedule: %s", self.node.name, row.name, error)
            (self.paused.add if row.paused else self.paused.discard)(row.name)
            self.last[row.name] = min(row.last, self.now)  # a clock may have been set back
            self.schedule(row.name)

    def replan(self, now: datetime) -> None:
        """Plan all entries anew, because the clock was set back.

        Slots that have run are in the ledger, so they do not run again.
        """
        LOG.warning("%s: the clock of cron was set back to %s", self.node.name, now)
        for name, last in self.last.items():
            self.last[name] = min(last, now)
            self.schedule(name)

    def schedule(self, name: str) -> None:
        """Plan the next slot of an entry."""
        planned = self.planned[name]
        self.due_at.pop(name, None)
        if planned.expression is None or name in self.paused:
            return
        following = self.after(planned, self.last[name])
        if following is not None:
            at = self.due_at[name] = time_of(planned, following)
            heapq.heappush(self.heap, (at, name))

    def after(self, planned: Planned, slot: datetime) -> datetime | None:
        """Return the slot of an entry after ``slot``, without a search if that was the last one."""
        name = planned.entry.name
        known = self.found.get(name)
        if known is not None and known[0] is planned and known[1] == slot:
            return known[2]
        expression = planned.expression
        following = None if expression is None else expression.next_after(slot, planned.zone)
        self.found[name] = (planned, slot, following)
        return following

    # Slots.

    def due(self, now: datetime) -> list[Due]:
        """Return the slots that are due, also those that are left out.

        The entries stay in the heap until the ledger has the slots.
        """
        found: list[Due] = []
        late: list[tuple[datetime, str]] = []
        while self.heap and self.heap[0][0] <= now:
            item = heapq.heappop(self.heap)
            if self.due_at.get(item[1]) == item[0]:
                late.append(item)
        for item in late:
            heapq.heappush(self.heap, item)
        for name in dict.fromkeys(name for _, name in late):
            planned = self.planned[name]
            first = self.after(planned, self.last[name])
            if first is not None:
                second = self.after(planned, first)
                found += due_slots(planned, self.last[name], (first, second), now)
        return found

    def still_due(self, due: list[Due], changed: Iterable[EntryRow]) -> list[Due]:
        """Return the slots that no other node has dealt with, and whose entry did not change."""
        rows = {row.name: row for row in changed}

        def is_due(one: Due) -> bool:
            row = rows.get(one.name)
            if row is None or one.at is None:
                return True
            same = row.schedule == self.planned[one.name].entry.schedule
            return same and not row.paused and one.at > row.last

        return [one for one in due if is_due(one)]

    def carry_out(self, verdicts: Verdicts) -> None:
        """Do what the ledger's transaction has decided."""
        self.next_delayed, self.may_wait = verdicts.next_delayed, verdicts.others_open
        for id_, name, state, reason in verdicts.others:
            if state != "skipped":
                LOG.error("%s: %s is %s: %s", self.node.name, id_, state, reason)
            self.jobs.emit(state, name, id_, reason)
        for claim, reason in verdicts.lost:
            self.jobs.stop(claim, reason)
        for claim in verdicts.run:
            self.jobs.run(claim, self.planned[claim.name])

    # Stopping.

    def end(self) -> None:
        """Let the jobs finish, and hand on those that cannot."""
        until = self.node.clock.now() + self.shutdown - LAST_SECOND
        while self.jobs.claims() and (left := until - self.node.clock.now()) > 0:
            self.jobs.wait(min(left, self.renewal))
            self.write_down()
        self.jobs.give_up()
        if not self.ends:  # the others notice that this node has left, at the latest by its silence
            self.database.request_timeout = LAST_SECOND
        self.write_down(leave=True)
        self.database.close()

    def write_down(self, leave: bool = False) -> None:
        """Record ends, and keep the claims of the jobs that go on while this process stops."""
        try:
            with self.ledger.turn() as turn:
                for end in self.ends:
                    turn.finish(end)
                turn.renew(self.jobs.claims())
                if leave:
                    turn.leave()
            self.ends.clear()
        except StoreError as error:
            self.report_silence(error)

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
                    return self.change(name, lambda turn: turn.request([Due(name, slot, None)]))
                case ("backfill", name, since, until):
                    missed = missed_slots(self.known(name), since, until)
                    return self.change(name, lambda turn: turn.request(missed))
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

    def change(self, name: Any, change: Callable[[Turn], Any]) -> Any:
        """Change what the ledger says of an entry, and poll it at once."""
        self.known(name)
        with self.ledger.turn() as turn:
            result = change(turn)
        self.next_poll = float("-inf")
        self.wake()
        return result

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


# Slots.


def time_of(planned: Planned, slot: datetime) -> datetime:
    """Return when a slot is to run, with its jitter."""
    entry = planned.entry
    if not entry.jitter:
        return slot
    return slot + timedelta(seconds=delay(entry.name, slot, entry.jitter))


def due_slots(
    planned: Planned, last: datetime, following: tuple[datetime, datetime | None], now: datetime
) -> list[Due]:
    """Return the due slots of an entry in their order, also those that are left out.

    ``following`` are the two slots after ``last``.
    """
    expression, zone, entry = planned.expression, planned.zone, planned.entry
    first, second = following
    until = max(first, now - timedelta(seconds=entry.jitter))
    grace = timedelta(seconds=entry.grace)
    if until - first < grace and (second is None or second > until):  # as nearly always
        return [Due(entry.name, slot_id(first), first)]
    if expression is None:
        return []
    found = plan(expression, zone, last, until, entry.policy)
    kept = len(found.run) > 1 or any(until - at >= grace for at in found.run)
    due = [Due(entry.name, slot_id(at), at, kept) for at in found.run]
    for number, at in enumerate(found.left_out):
        reason = "missed, and so were earlier ones" if found.more and number == 0 else "missed"
        due.append(Due(entry.name, slot_id(at), at, reason=reason))
    return sorted(due, key=lambda one: one.slot)


def missed_slots(planned: Planned, since: datetime, until: datetime) -> list[Due]:
    """Return the slots after ``since`` and not after ``until``.

    Raises ``BadArgument`` for too many.
    """
    expression, name = planned.expression, planned.entry.name
    found: list[Due] = []
    at = None if expression is None else expression.next_after(since, planned.zone)
    while expression is not None and at is not None and at <= until:
        if len(found) == MAX_SLOTS:
            raise BadArgument(f"more than {MAX_SLOTS} slots between {since} and {until}")
        found.append(Due(name, slot_id(at), at))
        at = expression.next_after(at, planned.zone)
    return found


def next_runs(planned: Planned, now: datetime, count: int) -> list[datetime]:
    """Return the next runs of an entry after ``now``, in its time zone."""
    found: list[datetime] = []
    while planned.expression is not None and len(found) < count:
        following = planned.expression.next_after(now, planned.zone)
        if following is None:
            break
        now = following
        found.append(now.astimezone(planned.zone))
    return found


def explained(planned: Planned) -> str:
    """Return in words when an entry runs."""
    if planned.expression is None:
        return "once per start of the cluster"
    return f"{planned.expression.explain()}, {planned.entry.zone}"


__all__ = ["Cron", "CronOptions", "Slot", "SlotLost"]
