"""What the waker does for one due row: it starts the key, or waits for room in its place."""

from functools import partial
from math import inf
from typing import NamedTuple

from otpy import process
from otpy.distribution.codec import DecodeError
from otpy.horde._hosting.graceful_stop import graceful_stop
from otpy.horde._hosting.horde import Horde
from otpy.horde._hosting.starts import Starts
from otpy.horde._hosting.table_watch import FAILING_ATTEMPTS
from otpy.horde._key_values import Displaced
from otpy.horde._routing.request import KeyRequest
from otpy.horde._storage.row_body import BEGINNING
from otpy.horde._storage.row_names import RowNames, name_in
from otpy.horde._storage.table import Due, Row
from otpy.horde._tasks._machines.pool import Need, Wait, waits_of
from otpy.horde._tasks.room import need_of
from otpy.terms.backoff import Backoff
from otpy.terms.errors import CallTimeout, OtpyError, StoreError
from otpy.terms.pid import Pid
from otpy.terms.texts import text_of

PAUSES = Backoff(1.0, 60.0)  # seconds between the attempts to wake a key whose row stays due
START_TIME = 30.0  # seconds for which a slow start counts as under way
PROBE_INTERVAL = 60.0  # seconds between two checks that another node can start its waiting keys
Share = tuple[str, Pid | None]  # the digest of a class, and the owner of a key's shard


class Plan(NamedTuple):
    """The due tasks of a row that need room, and when anything else in it is due."""

    waits: tuple[Wait, ...]
    wakes_at: float


START = Plan((), -inf)


def plan_of(names: RowNames, until: float, due: Due, row: Row | StoreError | None) -> Plan:
    """Return the plan of a row. If it cannot be read, the start of its key will say why."""
    if not isinstance(row, Row) or not row.state.startswith(BEGINNING):
        return START
    if (cls := names.class_of(name_in(due.identity), due.marks)) is None:
        return START
    try:
        _, alarm, books = names.body(cls, due.identity, row)
    except DecodeError:
        return START
    waiting: list[tuple[Need, float]] = []
    wakes_at = inf if alarm is None else alarm
    for task, *_ in books.lines:
        at = task.at or 0.0
        if task.outcome is None and at <= until:
            waiting.append((need_of(task), at))
        else:
            wakes_at = min(wakes_at, at)
    return Plan(tuple(waits_of(waiting)), wakes_at) if waiting else START


class Waking:
    """A row that is due. It is also the waiter of a key that has no process."""

    __slots__ = (
        "attempts",
        "due",
        "failure",
        "identity",
        "is_forgotten",
        "is_starting",
        "next_at",
        "own_sweeps",
        "pid",
        "plan",
        "rests_until",
        "starts",
        "wakings",
    )

    def __init__(self, wakings: "Wakings", due: Due) -> None:
        self.wakings = wakings
        self.due = due
        self.identity = wakings.names.as_known_here(due).identity
        self.plan: Plan | None = None
        self.next_at = -inf  # the end of its pause, on the node's monotonic clock
        self.rests_until = -inf  # while it only waits for room: its plan's ``wakes_at``
        self.own_sweeps = 0  # for so many sweeps it waits here, even if another node owns it
        self.is_starting = False
        self.is_forgotten = False
        self.attempts = 0
        self.starts = 0  # attempts that have not found the same process as the one before
        self.pid: Pid | None = None
        self.failure: str | None = None

    @property
    def is_waiting(self) -> bool:
        """True if the key only waits for room, on this node or another one."""
        return self.rests_until > -inf

    @property
    def is_unread(self) -> bool:
        """True until its state has been read. That of a row with a damaged identity cannot be."""
        return self.plan is None and bool(self.due.identity)

    def is_ready(self, now: float) -> bool:
        """Return whether it is current, and neither a start nor a pause is under way."""
        return not (self.is_forgotten or self.is_starting) and now >= self.next_at

    def needs_plan(self, until: float) -> bool:
        """Return whether the row must be read, also because more of it is due by now."""
        return self.is_unread if self.plan is None else -inf < self.plan.wakes_at <= until

    def update(self, due: Due) -> bool:
        """Take a later reading of the row; return False if its key has made progress since."""
        has_changed = due.tag != self.due.tag
        if due.alarm != self.due.alarm or (has_changed and self.plan not in (None, START)):
            return False
        if has_changed:
            self.due = due
            self.plan = None
        return True

    def take_over(self) -> None:
        """Wait in place of a process that has stopped on this node."""
        if not self.attempts:
            self.next_at = -inf
        self.own_sweeps = 3  # by then the owner has found the row in a sweep of its own
        self.attempts = self.starts = 0

    def notify(self) -> None:
        """Start the key, because a place is held for it; from any thread."""
        is_for_request = self.identity in self.wakings.room.requests.offered
        if is_for_request or graceful_stop(self.wakings.horde) is None:  # else it would not begin
            self.wakings.start(self, has_place=True)


class Wakings:
    """The actions of one waker."""

    def __init__(self, horde: Horde) -> None:
        self.horde = horde
        self.node = horde.node
        self.names = horde.storage.names
        self.room = horde.runner.room
        self.starts = Starts(horde.node)
        self.is_store_away = False
        self.helped: set[Share] = set()  # keys that their owners leave to other nodes
        self.probes_at: dict[Share, float] = {}

    def forget_owners(self) -> None:
        """Forget what is known of other nodes, because the shards have changed hands."""
        self.helped.clear()
        self.probes_at.clear()

    def runs(self, identity: bytes) -> bool:
        """Return whether a key is known to have a process, on any node."""
        horde = self.horde
        entry = horde.children.entry(identity)
        is_known = identity in horde.keys or bool(horde.directory.hosts(identity))
        return is_known or (entry is not None and entry.state == "running")

    def _share(self, waking: Waking) -> Share:
        return waking.due.class_id, self.horde.directory.owner(waking.identity)

    def attend(self, waking: Waking, until: float) -> None:
        """Start the key of a due row, or see to it that somebody waits for its room."""
        plan = waking.plan or START
        identity = waking.identity
        is_queued = self.room.is_queued(identity, plan.waits)
        is_here = identity in self.horde.keys or identity in self.horde.children.local
        if plan.wakes_at <= until or (is_here and not is_queued):
            self.room.leave(identity, waking)
            self.start(waking)
            return
        waking.rests_until = plan.wakes_at
        if is_here:
            waking.failure = None
            return
        share = self._share(waking)
        if self.runs(identity):
            self.room.leave(identity, waking)
        elif waking.own_sweeps or share[1] == self.horde.pid or share in self.helped:
            if not is_queued:
                with self.room.turn_of(identity):
                    self.room.wait(identity, waking, plan.waits)
        else:
            self.room.leave(identity, waking)
            self._probe(waking, share)

    def _probe(self, waking: Waking, share: Share) -> None:
        """Start one of another node's waiting keys, which shows whether that has their class."""
        now = self.node.clock.now()
        if now >= self.probes_at.get(share, -inf) or waking.failure is not None:
            self.probes_at[share] = now + PROBE_INTERVAL
            self.start(waking)

    def start(self, waking: Waking, has_place: bool = False) -> None:
        """Have a key started. Each share has its own limit, so a slow class delays no other."""
        waking.rests_until = -inf
        share = self._share(waking)
        lane = share, has_place
        if not has_place and share[1] != self.horde.pid and self.starts.is_full(lane):
            # By the time its turn came, its owner would probably have started it.
            waking.next_at = self.node.clock.now() + START_TIME
        elif not waking.is_starting:
            waking.is_starting = True
            self.starts.add(lane, partial(self._start, waking, share, has_place))

    def _start(self, waking: Waking, share: Share, has_place: bool) -> None:
        identity = waking.identity
        local = self.horde.keys.get(identity)
        is_needless = waking.is_forgotten or (local is not None and local.started_as is None)
        try:
            if (
                is_needless
                or self.is_store_away
                or (has_place and not self.room.has_offer(identity))
            ):
                return
            pid = self._attempt(waking)
            if pid is None or not self.node.is_here(pid):
                self.room.leave(identity, waking)
            if pid is not None and share[1] is not None:
                if pid.node != share[1].node and self.horde.children.is_listed(identity):
                    self.helped.add(share)
                else:
                    self.helped.discard(share)
        finally:
            waking.is_starting = False

    def _attempt(self, waking: Waking) -> Pid | None:
        waking.attempts += 1
        waking.own_sweeps = 0
        pid = None
        try:
            pid = self._find(waking)
        except CallTimeout:  # the key is slow to start or move, or its node is out of reach
            waking.failure = None
        except OtpyError as error:
            waking.failure = text_of(error)
        else:
            # On another node the process may rightly have stopped, because it only had to wait.
            may_wait = pid is not None and not self.node.is_here(pid) and waking.plan != START
            waking.starts += not may_wait and (pid is None or pid != waking.pid)
            waking.pid = pid
            has_failed = waking.starts >= FAILING_ATTEMPTS
            waking.failure = "its process ends before the alarm" if has_failed else None
        pause = PAUSES.pause(waking.attempts, self.node.entropy.random())
        waking.next_at = self.node.clock.now() + pause
        return pid

    def _find(self, waking: Waking) -> Pid | None:
        name = self.horde.name
        due = self.names.as_known_here(waking.due)  # its module may have been imported since
        child = self.names.child_of(due)
        has_run = self.runs(due.identity)
        called = "horde", "call", (name, child, None)
        now = self.node.clock.now()
        request = KeyRequest(self.node, (name, due.identity), child, called, now, START_TIME)
        pid = request.find("alarm")
        # The clock may have jumped, or the other side of a split may have set the alarm.
        if pid is not None and has_run:
            process.send(pid, Displaced(0, None))
        return pid
