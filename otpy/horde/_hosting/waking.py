"""Handles a row whose alarm or saved task is due, usually by starting the key's process."""

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import NamedTuple

from otpy import process
from otpy._distribution.codec import DecodeError
from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock
from otpy.horde._hosting.table_watch import FAILING_ATTEMPTS
from otpy.horde._key.graceful_stop import graceful_stop
from otpy.horde._key.horde import LocalHorde
from otpy.horde._routing.key_values import Displaced
from otpy.horde._routing.request import KeyRequest
from otpy.horde._storage.row_body import BEGINNING
from otpy.horde._storage.row_names import RowNames, name_in
from otpy.horde._storage.table import Due, StateRow
from otpy.horde._tasks._machines.pool import Need, Wait, waits_of
from otpy.horde._tasks.room import need_of
from otpy.terms.backoff import Backoff
from otpy.terms.errors import CallTimeout, OtpyError, StoreError
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL
from otpy.terms.texts import text_of

PAUSES = Backoff(1.0, 60.0)  # seconds between the attempts to wake a key whose row stays due
START_TIME = 30.0  # seconds for which the waker waits for a key to start
PROBE_INTERVAL = 60.0  # seconds between two checks that another node can start its waiting keys
Share = tuple[str, Pid | None]  # a group of keys: their class's digest and their shard's owner
# The maximum number of keys that one queue of starts (a ``StartLane``) starts at the same time.
MAX_STARTS = 100
Start = Callable[[], None]


class Plan(NamedTuple):
    """The work that a row holds for a stopped key.

    ``waits`` lists the due tasks that are subject to a concurrency limit. ``wakes_at`` is the time
    at which the key must start for any other work, such as its alarm.
    """

    waits: tuple[Wait, ...]
    wakes_at: float


START = Plan((), -inf)


def plan_of(names: RowNames, until: float, due: Due, row: StateRow | StoreError | None) -> Plan:
    """Return ``START`` for an unreadable row, because starting its key reports the error."""
    if not isinstance(row, StateRow) or not row.state.startswith(BEGINNING):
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


@dataclass(slots=True, eq=False, repr=False)
class Waking:
    """The waker's record of a due row. It stands in for the stopped key in the task queues."""

    wakings: "Wakings"
    due: Due
    identity: bytes  # has the name of the class that this program uses
    plan: Plan | None = None
    next_at: float = -inf  # the earliest time of the next attempt, on the monotonic clock
    # While the key's due tasks all wait for a concurrency limit: when other work becomes due.
    rests_until: float = -inf
    # For this many more sweeps (full reads of the due rows), the key stays in this node's task
    # queues, even if another node owns its shard.
    own_sweeps: int = 0
    is_starting: bool = False
    is_forgotten: bool = False
    attempts: int = 0
    # The number of attempts to wake the key that found no process, or a different process than
    # before. A high number suggests that the process keeps crashing.
    starts: int = 0
    pid: Pid | None = None
    failure: str | None = None

    @property
    def is_waiting(self) -> bool:
        """True if the key only waits in task queues, on this node or another one."""
        return self.rests_until > -inf

    @property
    def is_unread(self) -> bool:
        """True if the row's state has yet to be loaded. False if its identity is damaged."""
        return self.plan is None and bool(self.due.identity)

    def is_ready(self, now: float) -> bool:
        return not (self.is_forgotten or self.is_starting) and now >= self.next_at

    def needs_plan(self, until: float) -> bool:
        """Return whether to load the row, for the first time or for more work due by ``until``."""
        return self.is_unread if self.plan is None else -inf < self.plan.wakes_at <= until

    def update(self, due: Due) -> bool:
        """Take in a new read of the row; return False if the key has made progress."""
        has_changed = due.tag != self.due.tag
        if due.alarm != self.due.alarm or (has_changed and self.plan not in (None, START)):
            return False
        if has_changed:
            self.due = due
            self.plan = None
        return True

    def take_over(self) -> None:
        """Stand in for a key that has stopped on this node while it waited in the task queues."""
        if not self.attempts:
            self.next_at = -inf
        self.own_sweeps = 3  # long enough for the node that owns the key's shard to find the row
        self.attempts = self.starts = 0

    def notify(self) -> None:
        """Start the key, because one of its tasks may run now. Any thread may call this."""
        is_for_request = self.identity in self.wakings.room.requests.offered
        # During a graceful stop, saved requests are still sent, but no task function begins.
        if is_for_request or graceful_stop(self.wakings.horde) is None:
            self.wakings.start(self, has_place=True)


class Wakings:
    def __init__(self, horde: LocalHorde) -> None:
        self.horde = horde
        self.node = horde.node
        self.names = horde.storage.names
        self.room = horde.task_runner.room
        self.starts = Starts(horde.node)
        self.is_store_away = False
        # The groups of keys that the node which owns their shard cannot start. The due tasks of
        # these keys wait in this node's queues instead.
        self.helped: set[Share] = set()
        self.probes_at: dict[Share, float] = {}

    def runs(self, identity: bytes) -> bool:
        horde = self.horde
        entry = horde.children.entry(identity)
        is_known = identity in horde.keys or bool(horde.directory.hosts(identity))
        return is_known or (entry is not None and entry.state == "running")

    def _share(self, waking: Waking) -> Share:
        return waking.due.class_id, self.horde.directory.owner(waking.identity)

    def attend(self, waking: Waking, until: float) -> None:
        """Start the key of a due row, or make sure that it is in the task queues of some node."""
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
        """Occasionally start a waiting key, to test that the shard's owner has the key's class."""
        now = self.node.clock.now()
        if now >= self.probes_at.get(share, -inf) or waking.failure is not None:
            self.probes_at[share] = now + PROBE_INTERVAL
            self.start(waking)

    def start(self, waking: Waking, has_place: bool = False) -> None:
        """Queue a key's start. Each class and owner has a queue, so a slow one delays no other."""
        waking.rests_until = -inf
        share = self._share(waking)
        lane = share, has_place
        if not has_place and share[1] != self.horde.pid and self.starts.is_full(lane):
            # Skip the key for now. This node has a long queue of starts, so the node that owns the
            # key's shard will probably start the key sooner.
            waking.next_at = self.node.clock.now() + START_TIME
        elif not waking.is_starting:
            waking.is_starting = True
            self.starts.add(lane, partial(self._start, waking, share, has_place))

    def _start(self, waking: Waking, share: Share, has_place: bool) -> None:
        identity = waking.identity
        local = self.horde.keys.get(identity)
        is_needless = waking.is_forgotten or (local is not None and local.started_as is None)
        has_lost_place = has_place and not self.room.has_offer(identity)
        try:
            if is_needless or has_lost_place or self.is_store_away:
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
            # Do not count this as a crash if the key runs on another node and only waits in task
            # queues, because such a key may stop normally between two attempts.
            may_wait = pid is not None and not self.node.is_here(pid) and waking.plan != START
            waking.starts += not may_wait and (pid is None or pid != waking.pid)
            waking.pid = pid
            has_failed = waking.starts >= FAILING_ATTEMPTS
            waking.failure = "its process ends before the alarm is handled" if has_failed else None
        pause = PAUSES.pause(waking.attempts, self.node.entropy.random())
        waking.next_at = self.node.clock.now() + pause
        return pid

    def _find(self, waking: Waking) -> Pid | None:
        name = self.horde.name
        # The key's class may have been imported since the row was read.
        due = self.names.as_known_here(waking.due)
        child = self.names.child_of(due)
        has_run = self.runs(due.identity)
        called = "horde", "call", (name, child, None)
        now = self.node.clock.now()
        request = KeyRequest(self.node, (name, due.identity), child, called, now, START_TIME)
        pid = request.find("alarm")
        # Make a running key check its row and its alarm again. The clock may have jumped, or the
        # other side of a network split may have set the alarm.
        if pid is not None and has_run:
            process.send(pid, Displaced(0, None))
        return pid


# The limit on how many keys start at once, which lets the node go on answering requests.


@dataclass(slots=True)
class StartLane:
    waiting: deque[Start] = field(default_factory=deque[Start])
    workers: list[Pid] = field(default_factory=list[Pid])


class Starts:
    """Starts keys through separate named queues. Any process of the node may call the methods."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.lock = RLock()
        self.lanes: dict[Hashable, StartLane] = {}
        self.is_closed = False

    def is_full(self, name: Hashable) -> bool:
        lane = self.lanes.get(name)
        return lane is not None and len(lane.waiting) >= 2 * MAX_STARTS

    def add(self, name: Hashable, start: Start) -> None:
        with self.lock:
            if self.is_closed:
                return
            lane = self.lanes.setdefault(name, StartLane())
            lane.waiting.append(start)
            if len(lane.workers) < MAX_STARTS:
                worker = self.node.make("green", self._work, (name, lane))
                lane.workers.append(worker.pid)
                worker.start()

    def _work(self, name: Hashable, lane: StartLane) -> None:
        me = process.self_pid()
        try:
            while True:
                with self.lock:
                    if not lane.waiting:
                        return self._leave(name, lane, me)
                    start = lane.waiting.popleft()
                start()
        except BaseException:
            self._leave(name, lane, me)
            raise

    def _leave(self, name: Hashable, lane: StartLane, worker: Pid) -> None:
        with self.lock:
            lane.workers.remove(worker)
            if not (lane.workers or lane.waiting):
                del self.lanes[name]

    def close(self) -> None:
        """Give up all starts, because the horde stops."""
        with self.lock:
            self.is_closed = True
            workers = list(pid for lane in self.lanes.values() for pid in lane.workers)
        for pid in workers:
            process.exit(pid, KILL)
