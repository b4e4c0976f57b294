"""The children that a horde's server is stopping, so that they start again with their hand-offs.

The server takes each child from its runner and moves it itself, in batches, because waking a thread
for each of thousands of runners takes too long. A move has these phases:

| phase | until | time limit |
|---|---|---|
| waiting | it is the child's turn | |
| blocked | its runner is idle; the child may be starting | ``INIT_TIMEOUT`` |
| asked | it is suspended, and a *collector* has called its ``hand_off`` | ``shutdown`` |
| stopping | it has ended. If that is slow, its hand-off is sent ahead | ``shutdown`` |

A child that exceeds a limit is killed. The horde's ``hand_off_timeout`` replaces the limit of
"asked", and a child that exceeds that one goes on to "stopping". When the program stops, its
deadline ends every phase, and replaces the default ``shutdown``.

A key with a saved state repeats its last save, and its time does not run while the store works off
its queue. If the store fails or stands still, the unsaved changes go to another node instead.

Only ``AT_ONCE`` children move at a time, so that the first ones are done early and keep their state
if the node runs out of time. Slow ones do not count, and get more collectors. Two kinds of slow
keys do count, because more of them would slow each other down:

- Keys that have ended, until their exit signals arrive. Their threads compete for locks.
- On the last node, keys that wait for a working store.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from otpy import process
from otpy.behaviours._machines.supervision import is_demotion, wants_restart
from otpy.behaviours._requests import request_until
from otpy.crdt._machines.replicated_map import Key
from otpy.distribution.codec import encode_stored
from otpy.horde._machines.supervisor import Children
from otpy.horde._reports import LOG, Reports
from otpy.horde._tenure import Tenure, callback, is_standby
from otpy.runtime._current import current, ends_caller
from otpy.runtime.process_state import Leave
from otpy.runtime.reports import reason_of, shown_reason
from otpy.terms.awaitables import is_coroutine
from otpy.terms.messages import Down, Response
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, SHUTDOWN, is_word

AT_ONCE = 200  # children that move at a time
BATCH = 50  # stopped keys that are passed on together while more children wait for their turn
SLOW = 0.1  # seconds after which a child counts as slow
SLOW_SAVE = 1.0  # seconds without any save after which unsaved changes go to another node
TRAVEL_TIME = 1.5  # seconds before the program's deadline at which they do so in any case
TERMINATE_TIME = 0.5  # seconds before its limit at which a key stops repeating a failed save
CHECK_INTERVAL = 0.02  # seconds between two checks while children wait for their turn
MAX_COLLECTORS = 256  # threads that call ``hand_off``
HAND_OFF_TIMEOUT = 5.0  # seconds for a hand-off, unless the child's ``shutdown`` is longer
INIT_TIMEOUT = 2.0  # seconds for an ``init`` to end; the hand-off then moves on without it
CHECK = ("$moves",)
FOREVER = float("inf")
BUSY = "it was still busy at the end of its shutdown time"
Why = Literal["move", "offer", "no_quorum"]  # a child may refuse an "offer"


@dataclass(slots=True, eq=False)
class Move:
    """A child that is to stop. ``since`` is when its present phase began."""

    tenure: Tenure
    why: Why
    phase: Literal["waiting", "offered", "blocked", "asked", "stopping", "over"] = "waiting"
    since: float = 0.0
    loop: Any = None
    collected: bytes | None = None
    collector: Pid | None = None  # while that calls ``hand_off``
    secured: bool = False  # True if the entry has the hand-off already
    save_secured: bool = False  # True once a key was asked for the state that it is saving
    killed: bool = False
    finished: bool = False  # True if the child has ended by itself, and is not restarted

    @property
    def has_finished(self) -> bool:
        """True once a key has saved its state or encoded it."""
        return getattr(self.loop, "handed_off", None) is not None

    @property
    def keeps_state(self) -> bool:
        """True for a key whose successor would get its state if it were killed now."""
        saving = self.tenure.saving
        if saving is None or self.has_finished:
            return self.has_finished
        return saving.can_travel() and (saving.records_each_message or saving.since is not None)

    @property
    def data(self) -> bytes | None:
        """The hand-off of the child, or else the one that it has not started with."""
        encoded: bytes | None = getattr(self.loop, "handed_off", None)
        return encoded or self.collected


class Moves:
    """The moves of one server, whose process calls all methods."""

    def __init__(
        self,
        children: Children,
        reports: Reports,
        hand_off_timeout: float | None,
        enter: Callable[[Tenure], None],
    ) -> None:
        self.enter = enter  # gives a key its entry
        self.node = current().node
        self.children = children
        self.reports = reports
        self.hand_off_timeout = hand_off_timeout
        self.all: dict[Key, Move] = {}
        self.waiting: dict[Key, Move] = {}
        self.begun: dict[Move, float] = {}  # and when
        self.by_ref: dict[Ref, Move] = {}  # by the monitor of the child, or the request to it
        self.suspended: deque[Move] = deque()  # the collectors take them
        self.collectors: dict[Ref, Pid] = {}
        # True while a stored key without a successor is in a callback.
        self.saves_after_kill: dict[Move, bool] = {}
        self.over: list[Move] = []
        self.spent: list[Pid] = []
        self.armed = False
        self.queued = 0  # the slow children that count for ``AT_ONCE``
        self.until = FOREVER  # when children are killed, because the program stops

    def add(self, tenure: Tenure, why: Why) -> None:
        """Let a child move. If it only had an offer so far, it can no longer refuse."""
        move = self.all.get(tenure.key)
        if move is None:
            self.all[tenure.key] = self.waiting[tenure.key] = Move(tenure, why)
        elif why != "offer":
            move.why = why

    def pop(self, key: Key) -> Move | None:
        """Forget the move of a child, if it has one."""
        self.waiting.pop(key, None)
        move = self.all.pop(key, None)
        if move is not None:
            self.begun.pop(move, None)
            self.saves_after_kill.pop(move, None)
        return move

    def answered(self, key: Key, may_move: bool) -> bool:
        """Handle a child's answer to an offer; return whether it moves."""
        move = self.all.get(key)
        if move is None or (move.why == "offer" and not may_move):
            self.pop(key)
            return False
        move.phase, move.since = "blocked", self.node.clock.now()
        self._take(move)
        return True

    def runner_ended(self, key: Key) -> bool:
        """Handle the end of a runner that has not reported; return whether its child moves."""
        move = self.all.get(key)
        if move is not None and move.phase in ("waiting", "offered", "blocked"):
            move.collected = move.tenure.data
            self._end(move)
        return move is not None

    def handle(self, message: Down | Response) -> bool:
        """Handle a message to the server; return False if it is not about a move."""
        if self.collectors.pop(message.ref, None) is not None:
            return True
        move = self.by_ref.pop(message.ref, None)
        if move is None:
            return False
        if isinstance(message, Response):
            if message.ok and move.phase == "asked":
                if self.hand_off_timeout is not None:
                    move.since = self.node.clock.now()  # ``hand_off`` has that time again
                self.suspended.append(move)
        else:
            self._child_ended(move, message.reason)
        return True

    def key_ended(self, key: Key, reason: Any) -> bool:
        """Handle the end of a key without a runner; return whether its move has caused that."""
        move = self.all.get(key)
        if move is not None and move.phase == "stopping":
            self._child_ended(move, reason)
            return True
        return move is not None and move.killed and self.runner_ended(key)

    def _child_ended(self, move: Move, reason: Any) -> None:
        if move.tenure.saving is not None and not move.has_finished:
            if self.saves_after_kill.pop(move, False):
                _, ref = process.spawn_monitor(move.tenure.saving.flush_after_kill, green=True)
                self.by_ref[ref], move.killed = move, True
                return
            move.collected = move.tenure.unsaved()
        if _has_ended_by_itself(move, reason):
            move.finished = not wants_restart(move.tenure.spec.restart, reason)
        self._end(move)

    @property
    def is_filling_batch(self) -> bool:
        """True while stopped keys may wait for a full batch. The next check ends that wait."""
        return self.armed and bool(self.waiting) and 0 < len(self.over) < BATCH

    def take_over(self) -> list[Move]:
        """Return and forget the moves whose children have stopped."""
        over, self.over = self.over, []
        return [move for move in over if self.pop(move.tenure.key) is move]

    def advance(self) -> None:
        """Begin the next moves, and arm the timer for ``check``."""
        if not self.all:
            return
        now, room = self.node.clock.now(), max(0, AT_ONCE - self.queued)
        for began in reversed(self.begun.values()):
            if now - began >= SLOW or not room:
                break
            room -= 1
        room = min(room, 2 * AT_ONCE - len(self.suspended), len(self.waiting))
        for _ in range(room):
            _, move = self.waiting.popitem()
            self.begun[move] = move.since = now
            if move.why == "offer" and move.tenure.runner is not None:
                move.phase = "offered"
                process.send(move.tenure.runner, ("$offer",))
            else:
                move.phase = "blocked"
                self._take(move)
        if self.suspended and not self.collectors:
            self._add_collectors(1)
        if not self.armed:
            self.armed = True
            process.send_after(process.self_pid(), CHECK, CHECK_INTERVAL)

    def check(self, has_successor: bool) -> None:
        """Kill the children whose time is over, and send the hand-offs of slow ones ahead."""
        self.armed = False
        now, collecting = self.node.clock.now(), 0
        self.queued = sum(
            self._is_ending(move) or (not has_successor and _is_queued(move, now))
            for move, began in self.begun.items()
            if now - began >= SLOW
        )
        for move in self.begun:
            tenure, waited = move.tenure, now - move.since
            limit = tenure.spec.shutdown_timeout
            if limit is None or (tenure.spec.shutdown is None and self.until < FOREVER):
                limit = FOREVER
            collecting += move.collector is not None
            if move.killed:
                continue
            is_late = now >= self.until and waited >= CHECK_INTERVAL
            if move.phase in ("offered", "blocked"):
                if move.phase == "blocked":
                    self._take(move)
                if tenure.starting and (is_late or waited >= INIT_TIMEOUT):
                    self.kill(move)
            elif move.phase == "asked":
                self._check_asked(move, waited, limit, is_late)
            elif move.phase == "stopping":
                self._check_saving(move, now, limit, has_successor and move.why != "no_quorum")
                self._check_stopping(move, now - move.since, limit, is_late)
        if self.suspended and collecting == len(self.collectors):
            more = min(collecting, len(self.suspended), MAX_COLLECTORS - collecting)
            self._add_collectors(more)

    def _is_ending(self, move: Move) -> bool:
        """Return whether a key has run all of its code, so that its exit signal is on the way."""
        return move.has_finished and move.tenure.pid not in self.node.procs

    def _check_asked(self, move: Move, waited: float, limit: float, is_late: bool) -> None:
        if is_late or self.hand_off_timeout is None:
            if is_late or waited >= max(limit, HAND_OFF_TIMEOUT):
                self.reports.lost(move.tenure.key, BUSY)
                self.kill(move)
        elif waited >= self.hand_off_timeout:
            self.reports.lost(move.tenure.key, "it was still busy after hand_off_timeout")
            collector, move.collector = move.collector, None
            if collector is not None:
                process.exit(collector, KILL)
            _stop(move)

    def _check_saving(self, move: Move, now: float, limit: float, has_successor: bool) -> None:
        """Decide whether a key goes on waiting for its store."""
        saving = move.tenure.saving
        self.saves_after_kill.pop(move, None)
        if saving is None or ((since := saving.since) is None and not saving.pause):
            is_last = not has_successor and move.why != "no_quorum"
            self.saves_after_kill[move] = is_last and getattr(move.loop, "has_table", False)
            return
        if self.children.me in self.children.leaving:  # else other keys might save forever
            move.since = max(move.since, saving.queue.saved_at)
        if saving.pause and now >= min(self.until, move.since + limit) - TERMINATE_TIME:
            saving.give_up()
        waited = now - (move.since if saving.pause or since is None else max(move.since, since))
        is_late = now >= self.until - TRAVEL_TIME and now - self.begun[move] >= SLOW_SAVE
        if has_successor and (waited >= SLOW_SAVE or is_late) and saving.can_travel():
            saving.give_up()
            if not move.save_secured and saving.job in saving.queue.running:  # a callback hangs
                move.save_secured = True
                if (data := move.tenure.unsaved()) is not None:
                    self.enter(move.tenure)
                    self.children.secure(move.tenure.key, data)

    def _check_stopping(self, move: Move, waited: float, limit: float, is_late: bool) -> None:
        key, is_key = move.tenure.key, hasattr(move.loop, "handed_off")
        if self._is_ending(move):
            return
        if waited >= SLOW and not move.secured and (data := move.data) is not None:
            move.secured = True
            if move.why != "no_quorum" and (move.loop is None or move.loop.proc.alive):
                self.enter(move.tenure)
                self.children.secure(key, data)
        if is_late or waited >= limit > 0:
            if is_key and not move.keeps_state:
                self.reports.lost(key, BUSY)
            else:
                self.reports.killed(key)
            self.kill(move)

    def kill(self, move: Move) -> None:
        """Kill the child of a move, in whatever phase."""
        move.killed = True
        if move.phase not in ("asked", "stopping"):
            kill(move.tenure)
        for pid in (move.tenure.pid, move.collector):
            if pid is not None:
                process.exit(pid, KILL)

    def _take(self, move: Move) -> None:
        """Take a child from its runner if that is idle, and ask it for its state."""
        tenure, node = move.tenure, self.node
        if tenure.runner is None:  # a key whose parent is the server
            proc = None if tenure.started_as is None else node.procs.get(tenure.started_as)
            if proc is not None and (loop := proc.server) is not None:
                move.loop = loop
                move.loop.hurry()
                _stop(move)
            return
        runner, pid = node.procs.get(tenure.runner), tenure.pid
        ref = None if pid is None else process.monitor(pid)
        proc = None if pid is None else node.procs.get(pid)
        dead = pid is not None and proc is None and node.is_here(pid)
        if runner is None or dead or not tenure.take(pid):  # the runner has something to handle
            if ref is not None:
                process.demonitor(ref, flush=True)
            return
        if pid is None or ref is None:
            move.collected = tenure.data
            self._end(move)
            return
        with runner.owned:  # so that the child's end does not wake it
            (runner.links or {}).pop(pid, None)
        self.by_ref[ref] = move
        move.loop, move.since = proc and proc.server, node.clock.now()
        if hasattr(move.loop, "handed_off"):  # it encodes its state itself when it stops
            move.loop.hurry()
        elif is_standby(move.loop):
            move.collected = tenure.data
        elif callback(move.loop, "hand_off") is not None:
            move.phase = "asked"
            self.by_ref[request_until(current(), pid, None, None, "suspend").ref] = move
            return
        _stop(move)

    def _end(self, move: Move) -> None:
        move.phase = "over"
        self.over.append(move)
        if move.tenure.runner is not None:
            self.spent.append(move.tenure.runner)

    def end_runners(self) -> None:
        """End the runners whose children have moved. A server that stops does this last."""
        while self.spent:
            runner = self.spent.pop()
            process.unlink(runner)
            process.exit(runner, KILL)

    def _add_collectors(self, number: int) -> None:
        for _ in range(number):
            pid, ref = process.spawn_monitor(_collect, self.suspended)
            self.collectors[ref] = pid


def _is_queued(move: Move, now: float) -> bool:
    """Return whether a key waits for its turn at a store that saves other keys."""
    saving = move.tenure.saving
    if saving is None or saving.pause or move.has_finished:
        return False
    return now - (move.since if saving.since is None else saving.queue.saved_at) < SLOW_SAVE


def _has_ended_by_itself(move: Move, reason: Any) -> bool:
    """Return whether a child has ended before it got the request to stop."""
    if move.killed or is_demotion(reason):
        return False
    if hasattr(move.loop, "handed_off"):  # the request has waited behind the key's other messages
        return move.data is None and not is_word(reason, SHUTDOWN)
    return move.phase == "asked"


def _collect(suspended: deque[Move]) -> None:
    """Call ``hand_off`` for suspended children, and ask them to stop. It may block or hang."""
    while True:
        try:
            move = suspended.popleft()
        except IndexError:
            return
        if move.phase != "asked":
            continue
        try:
            value = _hand_off(move)
            move.collected = None if value is None else encode_stored(value, "hand-off")
        except BaseException as error:  # the child must move all the same
            if ends_caller(error):
                raise
            text = f"the hand-off of {move.tenure.pid!r} is lost, and its successor starts anew"
            current().node.deadline.report_loss(LOG, f"{text}: {shown_reason(reason_of(error))}")
        _stop(move)


def _hand_off(move: Move) -> Any:
    move.collector = process.self_pid()
    try:
        value = move.loop.module.hand_off(move.loop.get_state())
        return process.await_coroutine(value) if is_coroutine(value) else value
    finally:
        move.collector = None


def _stop(move: Move) -> None:
    """Ask a child to shut down, in the name of its parent."""
    tenure, node = move.tenure, current().node
    if move.phase == "over" or tenure.pid is None:
        return
    move.since = node.clock.now()
    move.phase = "stopping"
    proc = node.procs.get(tenure.pid)
    if tenure.spec.shutdown_timeout == 0.0:
        process.exit(tenure.pid, KILL)
    elif proc is None:
        process.exit(tenure.pid, SHUTDOWN)
    else:
        parent = tenure.runner or tenure.table.me
        proc.submit(Leave(parent, tenure.pid, SHUTDOWN, tenure.spec.shutdown_timeout))


def kill(tenure: Tenure) -> None:
    """Kill a child and its runner. The child may trap exits, or be in its ``init``."""
    node = current().node
    if tenure.runner is None and tenure.pid is not None:
        process.exit(tenure.pid, KILL)
    runner = None if tenure.runner is None else node.procs.get(tenure.runner)
    if runner is None:
        return
    with runner.owned:
        linked: list[Pid] = list(runner.links or ())
    process.exit(runner.pid, KILL)
    for pid in linked:
        if pid != process.self_pid() and node.is_here(pid):
            process.exit(pid, KILL)
