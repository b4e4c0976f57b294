"""Decisions about the slots of a crontab: which run now, which wait, and which are left out.

A *slot* is one planned run of an entry. ``plan`` finds those that are due. The ledger has a row for
each slot that was dealt with, so the plan follows from the last row and not from a clock tick.

| a due slot                                    | is                                            |
|-----------------------------------------------|-----------------------------------------------|
| late by less than ``grace``                   | run                                           |
| later, with ``catch_up="skip"``               | left out                                      |
| later, with "once"                            | run if it is the latest that is due           |
| later, with "all"                             | run if it is one of the latest ``max_runs``   |
| later than ``max_lateness``                   | left out                                      |

``decide`` compares the open rows of the ledger, and says what becomes of each. Several slots that
are due together run in order, as do those that were requested: they are *kept*, so an earlier run
delays them and never removes them.

| a slot                          | while another run of its entry goes on or waits            |
|---------------------------------|------------------------------------------------------------|
| with ``overlap="allow"``        | runs                                                       |
| that is kept                    | waits                                                      |
| new, with "skip"                | is left out                                                |
| new, with "queue"               | waits, but is left out if another one waits                |
| new, with "replace"             | ends the run that goes on, and takes the place of one that |
|                                 | waits                                                      |

While the node of that run is silent, a new slot stays new, until the node speaks or is taken for
dead. A slot that has not begun within ``max_lateness`` is left out wherever it waits.

With ``overlap="skip"`` a slow job must not work off old slots in place of fresh ones. So there a
slot that is kept only for being late is *overdue*, unless ``catch_up="all"`` asks for it. It is
left out behind a punctual run, after waiting beyond ``grace``, or when two fresh slots have come.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta, tzinfo
from typing import Literal, NamedTuple

from otpy._system.dates import datetime
from otpy.cron._machines.intervals import Times

CatchUp = Literal["skip", "once", "all"]
Overlap = Literal["skip", "queue", "allow", "replace"]
Promise = Literal["at_most_once", "at_least_once"]
MAX_ROWS = 100  # slots that are left out with a row of their own, after one outage
FIRST_WINDOW = timedelta(seconds=60)  # the first window in which the latest slots are looked for
MAX_NODE_DEATHS = 20  # nodes that may die while they run one slot, before it is given up
DIED = "its node died"  # the reason of a slot whose claim has lapsed
LOST_REASON = "another node has taken it for dead"
REMOVED_REASON = "its entry was removed"
REPLACED_REASON = "its entry was replaced"
STILL_RUNNING = "was still running"  # the text after the slot that has kept another one out
YEAR = 365 * 86_400.0  # seconds


@dataclass(frozen=True, slots=True)
class Policy:
    """The options of an entry for slots that were missed. Times are in seconds."""

    catch_up: CatchUp = "once"
    grace: float = 60.0
    max_lateness: float = YEAR
    max_runs: int = 10


@dataclass(frozen=True, slots=True)
class Plan:
    """The slots of one entry that are due, each in order.

    ``left_out`` has the latest ``MAX_ROWS``; ``more`` says whether there were earlier ones.
    """

    run: tuple[datetime, ...]
    left_out: tuple[datetime, ...]
    more: bool = False


def plan(expression: Times, zone: tzinfo, last: datetime, now: datetime, policy: Policy) -> Plan:
    """Return what to do with the slots after ``last`` and not after ``now``."""
    late = max(last, now - timedelta(seconds=policy.grace))
    recent, _ = latest(expression, zone, late, now, int(policy.grace) + 1)
    missed, more = latest(expression, zone, last, late, MAX_ROWS + policy.max_runs)
    return plan_of([*missed, *recent], now, policy, more)


def plan_of(due: Sequence[datetime], now: datetime, policy: Policy, more: bool = False) -> Plan:
    """Return what to do with slots that are due, given in their order."""
    late = now - timedelta(seconds=policy.grace)
    missed, recent = [slot for slot in due if slot <= late], [slot for slot in due if slot > late]
    oldest = now - timedelta(seconds=policy.max_lateness)
    wanted = [slot for slot in missed if slot >= oldest]
    if policy.catch_up == "all":
        caught = wanted[-policy.max_runs :]
    elif policy.catch_up == "once" and not recent:
        caught = wanted[-1:]
    else:
        caught = []
    left_out = [slot for slot in missed if slot not in caught]
    return Plan((*caught, *recent), tuple(left_out[-MAX_ROWS:]), more or len(left_out) > MAX_ROWS)


def latest(
    expression: Times, zone: tzinfo, since: datetime, until: datetime, most: int
) -> tuple[list[datetime], bool]:
    """Return the latest slots after ``since`` until ``until``, and whether there are earlier ones.

    The time that this takes depends on ``most``, not on the number of slots.
    """
    window = FIRST_WINDOW
    while True:
        begin = max(since, until - window)
        found: list[datetime] = []
        while len(found) <= most:
            at = expression.next_after(found[-1] if found else begin, zone)
            if at is None or at > until:
                break
            found.append(at)
        if len(found) > most:
            return _last_of(expression, zone, begin, until, most), True
        if begin == since:
            return found, False
        window *= 4


def _last_of(
    expression: Times, zone: tzinfo, since: datetime, until: datetime, most: int
) -> list[datetime]:
    found: list[datetime] = []
    at = until
    while len(found) < most:
        last = expression.last_until(at, since, zone)
        if last is None:
            break
        found.append(last)
        at = last - timedelta(seconds=1)
    return found[::-1]


def delay(name: str, slot: datetime, jitter: float) -> float:
    """Return the seconds by which a slot is delayed: the same on every node, up to ``jitter``."""
    number = 2166136261
    for byte in f"{name}@{slot.isoformat()}".encode():  # FNV-1a: Python's own hash is random
        number = (number ^ byte) * 16777619 % 2**32
    return jitter * number / 2**32


# What becomes of the open rows.

Status = Literal["new", "waiting", "delayed", "running", "silent", "lapsed"]
Verdict = Literal["run", "wait", "skip", "interrupt", "fail", "replace"]


def own_key(name: str, slot: str) -> str:
    """Return the key of a replaced slot's terms. For other slots it is the name of the entry."""
    return f"{name}\0{slot}"


def split_key(key: str) -> tuple[str, str]:
    name, _, slot = key.partition("\0")
    return name, slot


@dataclass(slots=True)
class OpenSlot:
    """A slot that has not ended.

    It is *delayed* until the time of its next attempt, and *lapsed* if its node died while it ran.
    It is *silent* if its claim has run out, but its node may have had no chance to renew it.
    """

    name: str
    slot: str
    status: Status
    attempt: int = 0  # the number of the last one that has begun
    kept: bool = False
    is_late: bool = False  # it has not begun within ``max_lateness``
    is_overdue: bool = False
    is_missed: bool = False  # its ``grace`` has run out while it waited
    key: str = ""  # the key of its terms, unless that is its name
    is_undefined: bool = False  # the definition that made it is gone


class Function(NamedTuple):
    """A job function. ``marks`` tell it from other functions of the same name."""

    name: str
    marks: tuple[object, ...] = ()


Limit = str | Function  # a queue or a function, of which only so many jobs run at once on a node
Room = Mapping[Limit, int]  # how many more jobs a node can run under each limit


def room_under(limits: Iterable[Limit], room: Room) -> int:
    """Return how many more jobs can run that count towards all of these limits."""
    return min(room.get(limit, 0) for limit in limits)


def take_room(limits: Iterable[Limit], room: dict[Limit, int]) -> None:
    for limit in limits:
        room[limit] -= 1


@dataclass(frozen=True, slots=True)
class Terms:
    promise: Promise = "at_most_once"
    overlap: Overlap = "skip"
    queue: str = "default"
    max_attempts: int = 1
    max_lateness: float | None = None  # seconds from the planned time to the latest start
    grace: float | None = None  # None if late slots must all run
    is_removed: bool = False  # then no further attempt begins
    has_made: Callable[[int | None, int | None, int], bool] | None = None  # see ``Definition``
    function: Function | None = None  # None if only the queue limits the job

    @property
    def limits(self) -> tuple[Limit, ...]:
        return (self.queue,) if self.function is None else (self.queue, self.function)

    @property
    def skips_overdue(self) -> bool:
        return self.overlap == "skip" and self.grace is not None


@dataclass(frozen=True, slots=True)
class Decision:
    """The decision about a slot. "replace" ends a run that goes on."""

    slot: OpenSlot
    verdict: Verdict
    reason: str | None = None


def decide(slots: Iterable[OpenSlot], terms: Mapping[str, Terms], room: Room) -> list[Decision]:
    """Decide about the open slots of the cluster, given in their order.

    ``terms`` has the entries of this node, which leaves the slots of others alone.
    """
    return _Decisions([*slots], terms, room).made


class _Decisions:
    def __init__(self, slots: Sequence[OpenSlot], terms: Mapping[str, Terms], room: Room) -> None:
        self.made: list[Decision] = []
        self.room = dict(room)
        self.running: dict[str, list[OpenSlot]] = {}
        self.waiting: dict[str, OpenSlot] = {}  # each entry's waiting slot that is not kept
        known = [one for one in slots if (one.key or one.name) in terms]
        for one in slots:
            if one.status in ("running", "silent"):
                self.running.setdefault(one.name, []).append(one)
        unbegun: dict[str, list[OpenSlot]] = {one.name: [] for one in known if one.is_overdue}
        for one in known:
            if one.name in unbegun and one.status in ("new", "waiting") and not one.attempt:
                unbegun[one.name].append(one)
        self.behind: set[str] = set()  # entries with overdue slots that stay
        for name, some in unbegun.items():
            self.skip_overdue(name, some)
        skipped = {(made.slot.name, made.slot.slot) for made in self.made}
        for one in known:
            if one.status not in ("running", "silent") and (one.name, one.slot) not in skipped:
                self.decide(one, terms[one.key or one.name])

    def skip_overdue(self, name: str, unbegun: list[OpenSlot]) -> None:
        """Leave out those slots of an entry that are no longer worth running."""
        fresh = sorted((one for one in unbegun if not one.kept), key=lambda one: one.slot)
        running = self.running.get(name, ())
        punctual = [one for one in running if one.status == "running" and not one.kept]
        for one in unbegun:
            if len(fresh) > 1 and (one.is_overdue or not one.kept) and one is not fresh[-1]:
                self.add(one, "skip", f"it was still waiting when {fresh[-1].slot} was due")
            elif one.is_overdue and punctual:
                self.add(one, "skip", f"{punctual[0].slot} {STILL_RUNNING}")
            elif one.is_overdue and one.is_missed:
                self.add(one, "skip", "missed")
            elif one.is_overdue:
                self.behind.add(name)

    def add(self, slot: OpenSlot, verdict: Verdict, reason: str | None = None) -> None:
        self.made.append(Decision(slot, verdict, reason))

    def decide(self, one: OpenSlot, terms: Terms) -> None:
        if one.is_undefined and not terms.is_removed:
            self.add(one, "fail", REPLACED_REASON)
        elif one.status == "lapsed" and (terms.promise == "at_most_once" or terms.is_removed):
            self.add(one, "interrupt", DIED)
        elif terms.is_removed:
            self.add(one, "skip", REMOVED_REASON)
        elif one.status == "lapsed" and one.attempt >= terms.max_attempts + MAX_NODE_DEATHS:
            self.add(one, "fail", f"its node died in each of {one.attempt} attempts")
        elif one.is_late:
            self.add(one, "skip", "it was later than max_lateness")
        else:
            self.run_or_wait(one, terms)

    def run_or_wait(self, one: OpenSlot, terms: Terms) -> None:
        overlaps = terms.overlap == "allow"
        if one.status == "new" and not (one.kept or overlaps):
            is_open = any(other.status == "silent" for other in self.running.get(one.name, ()))
            if is_open or self.is_left_out(one, terms):
                return
        busy = not overlaps and one.name in self.running
        if one.status != "delayed" and not busy and room_under(terms.limits, self.room) > 0:
            take_room(terms.limits, self.room)
            self.running.setdefault(one.name, []).append(one)
            self.add(one, "run")
            return
        if not one.kept:
            self.waiting[one.name] = one
        if one.status == "new":
            self.add(one, "wait")

    def is_left_out(self, one: OpenSlot, terms: Terms) -> bool:
        """Decide about a new slot beside others of its entry; return whether it is left out."""
        running = self.running.get(one.name, [])
        waiting = self.waiting.get(one.name)
        if terms.overlap == "replace":
            for other in running:
                self.add(other, "replace", f"replaced by {one.slot}")
            if waiting is not None:
                self.made = [made for made in self.made if made.slot is not waiting]
                self.add(waiting, "skip", f"replaced by {one.slot}")
            return False
        if waiting is not None:
            self.add(one, "skip", f"{waiting.slot} was waiting")
            return True
        is_behind = one.name in self.behind
        unkept = [it for it in running if not it.kept or (it.is_overdue and not is_behind)]
        if terms.overlap == "skip" and unkept:
            self.add(one, "skip", f"{unkept[0].slot} {STILL_RUNNING}")
            return True
        return False
