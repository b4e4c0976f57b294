"""Stops a supervisor's children, so that they can start again with their handed-off states.

The supervisor takes each child from its runner and moves the children itself, in batches, because
waking a thread for each of thousands of runners takes too long. A *collector* is a helper process
that calls the children's ``hand_off`` methods. A move has these phases:

| phase | lasts until | time limit |
|---|---|---|
| waiting | it is the child's turn | |
| blocked | the runner is idle; the child may be starting | ``INIT_TIMEOUT`` |
| asked | the child is suspended, and a collector has called ``hand_off`` | ``shutdown`` |
| stopping | the child has ended; a slow child's hand-off is published early | ``shutdown`` |

A child that exceeds a limit is killed. If the horde has a ``hand_off_timeout``, that is the limit
of "asked", and a child that exceeds it goes on to "stopping" instead. When the program stops, the
program's deadline ends every phase, and replaces the default ``shutdown``.

Only ``AT_ONCE`` children move at a time, so that the first children finish early and keep their
state even if the node runs out of time. Slow children do not count toward that limit, and more
collectors are started for them. Two kinds of slow children do count, because more of them would
slow each other down:

- Children that have ended, until their exit signals arrive. Their threads compete for locks.
- On the horde's last node, children that are queued behind other stopping children.
"""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Any

from otpy import process
from otpy._behaviours._requests import request_until
from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import encode_stored
from otpy._runtime._current import current, ends_caller
from otpy._runtime.reports import reason_of, shown_reason
from otpy.horde._children.local_child import LocalChild, callback, is_standby
from otpy.horde._children.move import Move
from otpy.horde._children.reports import LOG, Reports
from otpy.horde._children.unsendable import explained
from otpy.terms.awaitables import is_coroutine
from otpy.terms.errors import NotSendable
from otpy.terms.messages import Down, Response
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, SHUTDOWN

AT_ONCE = 200  # children that move at a time
BATCH = 50  # stopped children that are passed to other nodes together, if more are waiting to move
SLOW = 0.1  # seconds after which a moving child no longer counts toward ``AT_ONCE``
CHECK_INTERVAL = 0.02  # seconds between two checks of the moves in progress
MAX_COLLECTORS = 256  # the most threads that call ``hand_off`` at a time
HAND_OFF_TIMEOUT = 5.0  # seconds for a hand-off, unless the child's ``shutdown`` is longer
# Seconds to wait for a child's ``init``. The child is then killed, and its hand-off is passed on.
INIT_TIMEOUT = 2.0
CHECK = ("$moves",)
BUSY = "it was still busy at the end of its shutdown time"


class Moves:
    """The moves in progress on one node. Only the supervisor's process uses this object."""

    def __init__(
        self,
        reports: Reports,
        hand_off_timeout: float | None,
        secure: Callable[[LocalChild, bytes], None],
    ) -> None:
        self.secure = secure  # publishes a child's hand-off before the child has ended
        self.node = current().node
        self.reports = reports
        self.hand_off_timeout = hand_off_timeout
        self.all: dict[Key, Move] = {}
        self.waiting: dict[Key, Move] = {}
        self.begun: dict[Move, None] = {}
        # The moves, by the reference of the child's monitor or of the request to suspend the child.
        self.by_ref: dict[Ref, Move] = {}
        # Children that wait for the call of their ``hand_off``.
        self.suspended: deque[Move] = deque()
        self.collectors: dict[Ref, Pid] = {}
        self.over: list[Move] = []
        self.spent: list[Pid] = []
        self.armed = False
        self.queued = 0  # the number of slow children that still count toward ``AT_ONCE``
        self.until = inf  # the time at which a stopping program kills the remaining children

    def add(self, new: Move) -> None:
        """Queue a move. A mandatory move replaces an offer, which the child could refuse."""
        key = new.local.key
        move = self.all.get(key)
        if move is None:
            self.all[key] = self.waiting[key] = new
        elif new.why != "offer":
            move.why = new.why

    def pop(self, key: Key) -> Move | None:
        self.waiting.pop(key, None)
        move = self.all.pop(key, None)
        if move is not None:
            self.begun.pop(move, None)
        return move

    def answered(self, key: Key, may_move: bool) -> bool:
        """Handle a child's answer to whether it may move. Return whether the move goes ahead."""
        move = self.all.get(key)
        if move is None or (move.why == "offer" and not may_move):
            self.pop(key)
            return False
        move.phase = "blocked"
        move.since = self.node.clock.now()
        self._take(move)
        return True

    def runner_ended(self, key: Key) -> bool:
        """Handle the unannounced exit of a child's runner. Return whether the child is moving."""
        move = self.all.get(key)
        if move is not None and move.phase in ("waiting", "offered", "blocked"):
            move.collected = move.local.data
            self._end(move)
        return move is not None

    def handle(self, message: Down | Response) -> bool:
        """Handle a message to the supervisor. Return False if the message is not about a move."""
        if self.collectors.pop(message.ref, None) is not None:
            return True
        move = self.by_ref.pop(message.ref, None)
        if move is None:
            return False
        if isinstance(message, Response):
            if message.ok and move.phase == "asked":
                if self.hand_off_timeout is not None:
                    # Restart the clock, so that ``hand_off`` gets the full ``hand_off_timeout``.
                    move.since = self.node.clock.now()
                self.suspended.append(move)
        else:
            self._child_ended(move, message.reason)
        return True

    def ended_without_runner(self, key: Key, reason: Any) -> bool:
        """Handle the exit of a child without a runner. Return whether a move caused the exit."""
        move = self.all.get(key)
        if move is not None and move.phase == "stopping":
            self._child_ended(move, reason)
            return True
        return move is not None and move.killed and self.runner_ended(key)

    def _child_ended(self, move: Move, reason: Any) -> None:
        if not move.killed and move.local.pid in self.node.counts.dropped:
            self.reports.stopped(move.local)  # the report of a kill has its own count
        if (work := move.last_work()) is not None:
            _, ref = process.spawn_monitor(work, green=True)
            self.by_ref[ref] = move
            move.killed = True
            return
        move.finished = move.is_finished_by(reason)
        self._end(move)

    @property
    def is_filling_batch(self) -> bool:
        """True if the stopped children should wait, to be sent to other nodes in a larger batch."""
        return self.armed and bool(self.waiting) and 0 < len(self.over) < BATCH

    def take_over(self) -> list[Move]:
        """Return and forget the moves whose children have stopped."""
        over, self.over = self.over, []
        return [move for move in over if self.pop(move.local.key) is move]

    def advance(self) -> None:
        """Begin the next moves, and arm the timer for ``check``."""
        if not self.all:
            return
        now = self.node.clock.now()
        room = max(0, AT_ONCE - self.queued)
        for move in reversed(self.begun):
            if now - move.began >= SLOW or not room:
                break
            room -= 1
        room = min(room, 2 * AT_ONCE - len(self.suspended), len(self.waiting))
        for _ in range(room):
            _, move = self.waiting.popitem()
            self.begun[move] = None
            move.began = move.since = now
            if move.why == "offer" and move.local.runner is not None:
                move.phase = "offered"
                process.send(move.local.runner, ("$offer",))
            else:
                move.phase = "blocked"
                self._take(move)
        if self.suspended and not self.collectors:
            self._add_collectors(1)
        if not self.armed:
            self.armed = True
            process.send_after(process.self_pid(), CHECK, CHECK_INTERVAL)

    def check(self, has_successor: bool) -> None:
        """Kill the children that are out of time, and publish the hand-offs of slow children."""
        self.armed = False
        now = self.node.clock.now()
        collecting = 0
        self.queued = sum(
            move.is_ending or (not has_successor and move.is_queued(now))
            for move in self.begun
            if now - move.began >= SLOW
        )
        for move in self.begun:
            local = move.local
            waited = now - move.since
            limit = local.spec.shutdown_timeout
            if limit is None or (local.spec.shutdown is None and self.until < inf):
                limit = inf
            collecting += move.collector is not None
            if move.killed:
                continue
            is_late = now >= self.until and waited >= CHECK_INTERVAL
            if move.phase in ("offered", "blocked"):
                if move.phase == "blocked":
                    self._take(move)
                if local.starting and (is_late or waited >= INIT_TIMEOUT):
                    self.kill(move)
            elif move.phase == "asked":
                self._check_asked(move, waited, limit, is_late)
            elif move.phase == "stopping":
                if (data := move.check(now, limit, self.until, has_successor)) is not None:
                    self.secure(local, data)
                self._check_stopping(move, now - move.since, limit, is_late)
        if self.suspended and collecting == len(self.collectors):
            more = min(collecting, len(self.suspended), MAX_COLLECTORS - collecting)
            self._add_collectors(more)

    def _check_asked(self, move: Move, waited: float, limit: float, is_late: bool) -> None:
        if is_late or self.hand_off_timeout is None:
            if is_late or waited >= max(limit, HAND_OFF_TIMEOUT):
                self.reports.lost(move.local.key, BUSY, dropped=move.local.count_messages())
                self.kill(move)
        elif waited >= self.hand_off_timeout:
            self.reports.lost(move.local.key, "it was still busy after hand_off_timeout")
            collector, move.collector = move.collector, None
            if collector is not None:
                process.exit(collector, KILL)
            _stop(move)

    def _check_stopping(self, move: Move, waited: float, limit: float, is_late: bool) -> None:
        key = move.local.key
        if move.is_ending:
            return
        if waited >= SLOW and not move.secured and (data := move.data) is not None:
            move.secured = True
            if move.why != "no_quorum" and (move.loop is None or move.loop.proc.alive):
                self.secure(move.local, data)
        if is_late or waited >= limit > 0:
            if move.kill_loses_state:
                self.reports.lost(key, BUSY, dropped=move.local.count_messages())
            else:
                self.reports.killed(key, move.local.count_messages())
            self.kill(move)

    def kill(self, move: Move) -> None:
        move.killed = True
        if move.phase not in ("asked", "stopping"):
            kill(move.local)
        for pid in (move.local.pid, move.collector):
            if pid is not None:
                process.exit(pid, KILL)

    def _take(self, move: Move) -> None:
        """Take control of a child if its runner is idle, and begin to collect the child's state."""
        local = move.local
        node = self.node
        if local.runner is None:  # the supervisor itself is this child's parent
            proc = None if local.started_as is None else node.procs.get(local.started_as)
            if proc is not None and (loop := proc.server) is not None:
                move.loop = loop
                move.prepare()
                _stop(move)
            return
        runner = node.procs.get(local.runner)
        pid = local.pid
        ref = None if pid is None else process.monitor(pid)
        proc = None if pid is None else node.procs.get(pid)
        dead = pid is not None and proc is None and node.is_here(pid)
        if runner is None or dead or not local.take(pid):
            # The runner is busy, or an exit has yet to be handled. ``check`` will try again.
            if ref is not None:
                process.demonitor(ref, flush=True)
            return
        if pid is None or ref is None:
            move.collected = local.data
            self._end(move)
            return
        # Unlink the child, so that its exit does not wake the runner.
        with runner.owned:
            (runner.links or {}).pop(pid, None)
        self.by_ref[ref] = move
        move.loop = proc and proc.server
        move.since = node.clock.now()
        if move.prepare():
            _stop(move)
        elif is_standby(move.loop):
            move.collected = local.data
            _stop(move)
        elif callback(move.loop, "hand_off") is None:
            _stop(move)
        else:
            move.phase = "asked"
            self.by_ref[request_until(current(), pid, None, None, "suspend").ref] = move

    def _end(self, move: Move) -> None:
        move.phase = "over"
        self.over.append(move)
        if move.local.runner is not None:
            self.spent.append(move.local.runner)

    def end_runners(self) -> None:
        """End the runners whose children have moved. A stopping supervisor does this last."""
        while self.spent:
            runner = self.spent.pop()
            process.unlink(runner)
            process.exit(runner, KILL)

    def _add_collectors(self, number: int) -> None:
        for _ in range(number):
            pid, ref = process.spawn_monitor(_collect, self.suspended)
            self.collectors[ref] = pid


def _collect(suspended: deque[Move]) -> None:
    """This runs in a process of its own, because a child's ``hand_off`` may block or hang."""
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
        except BaseException as error:  # the child must move even if its ``hand_off`` fails
            if ends_caller(error):
                raise
            text = (
                f"the hand-off of {move.local.pid!r} is lost, and its successor starts without "
                "that state"
            )
            if isinstance(error, NotSendable):
                why = explained(error)
            else:
                why = shown_reason(reason_of(error))
            current().node.deadline.report_loss(LOG, f"{text}: {why}")
        _stop(move)


def _hand_off(move: Move) -> Any:
    move.collector = process.self_pid()
    try:
        value = move.loop.module.hand_off(move.loop.get_state())
        return process.await_coroutine(value) if is_coroutine(value) else value
    finally:
        move.collector = None


def _stop(move: Move) -> None:
    """Ask a child to shut down, with a signal that appears to come from its parent."""
    local = move.local
    node = current().node
    if move.phase == "over" or local.pid is None:
        return
    move.since = node.clock.now()
    move.phase = "stopping"
    proc = node.procs.get(local.pid)
    if local.spec.shutdown_timeout == 0.0:
        process.exit(local.pid, KILL)
    elif proc is None:
        process.exit(local.pid, SHUTDOWN)
    else:
        parent = local.runner or local.index.me
        proc.shut_down(parent, local.spec.shutdown_timeout)


def kill(local: LocalChild) -> None:
    """Kill a child and its runner, even if the child traps exits or is still in ``init``."""
    node = current().node
    if local.runner is None and local.pid is not None:
        process.exit(local.pid, KILL)
    runner = None if local.runner is None else node.procs.get(local.runner)
    if runner is None:
        return
    with runner.owned:
        linked: list[Pid] = list(runner.links or ())
    process.exit(runner.pid, KILL)
    for pid in linked:
        if pid != process.self_pid() and node.is_here(pid):
            process.exit(pid, KILL)
