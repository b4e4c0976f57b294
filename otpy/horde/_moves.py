"""The children that a horde's server is stopping, so that they start again with their hand-offs.

A move has three phases:

1. It waits for its turn. Only ``AT_ONCE`` children are asked at a time, so that the first ones are
   done early and keep their state if the node runs out of time. Slow ones do not count.
2. The runner takes the hand-off, for which the child has its ``shutdown`` time.
3. The child stops, in its ``shutdown`` time again. If it is slow, its hand-off is sent ahead.
"""

from dataclasses import dataclass
from typing import Literal

from otpy import process
from otpy.crdt._machines.replicated_map import Key
from otpy.horde._machines.supervisor import Children
from otpy.horde._reports import Reports
from otpy.horde._runner import Leaving
from otpy.horde._tenure import Tenure
from otpy.runtime._current import current
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL

AT_ONCE = 64  # children that are asked for their hand-offs at a time
SLOW = 0.1  # seconds after which a child counts as slow
CHECK_INTERVAL = 0.02  # seconds between two checks while children wait for their turn
HAND_OFF_TIMEOUT = 5.0  # seconds for a hand-off, unless the child's ``shutdown`` is longer
INIT_TIMEOUT = 2.0  # seconds for an ``init`` to end; its hand-off moves on without it
CHECK = ("$moves",)
FOREVER = float("inf")
Why = Literal["move", "offer", "no_quorum"]  # a child may refuse an "offer"


@dataclass(slots=True)
class Move:
    """One child that is to stop. ``since`` is when its present phase began."""

    tenure: Tenure
    why: Why
    since: float = 0.0
    leaving: Leaving | None = None
    secured: bool = False  # True if the entry has the hand-off already

    @property
    def data(self) -> bytes | None:
        """The hand-off of the child, or else the one that it has not started with."""
        if self.leaving is None:
            return self.tenure.data
        data: bytes | None = getattr(self.leaving.loop, "handed_off", self.leaving.data)
        return data

    def kill(self) -> None:
        """Kill the child in the last phase."""
        if self.leaving is not None and self.leaving.pid is not None:
            process.exit(self.leaving.pid, KILL)


class Moves:
    """The moves of one server, whose process calls all methods."""

    def __init__(self, children: Children, reports: Reports) -> None:
        self.children = children
        self.reports = reports
        self.all: dict[Key, Move] = {}
        self.waiting: dict[Key, Move] = {}
        self.asked: dict[Key, Move] = {}
        self.stopping: dict[Ref, Move] = {}  # by the monitor of the child
        self.armed = False

    def add(self, tenure: Tenure, why: Why) -> None:
        """Let a child move. If it only got an offer so far, it must move after refusing that."""
        move = self.all.get(tenure.key)
        if move is None:
            self.all[tenure.key] = self.waiting[tenure.key] = Move(tenure, why)
        elif why != "offer":
            move.why = why

    def pop(self, key: Key) -> Move | None:
        """End the move of a child, if it has one."""
        self.waiting.pop(key, None)
        self.asked.pop(key, None)
        return self.all.pop(key, None)

    def is_stopping(self, key: Key) -> bool:
        """Return whether a child is in the last phase, in which it has no runner."""
        return key in self.all and self.all[key].leaving is not None

    def leaves(self, key: Key, leaving: Leaving) -> bool:
        """Begin the last phase; return whether the child has stopped already."""
        move = self.all[key]
        self.asked.pop(key, None)
        node = current().node
        move.leaving, move.since = leaving, node.clock.now()
        if leaving.pid is None or (node.is_here(leaving.pid) and leaving.pid not in node.procs):
            return True
        self.stopping[process.monitor(leaving.pid)] = move
        return False

    def advance(self) -> None:
        """Ask the next children, and arm the timer for ``check``."""
        if not self.all:
            return
        now = current().node.clock.now()
        room = AT_ONCE
        for move in reversed(self.asked.values()):
            if now - move.since >= SLOW:
                break
            room -= 1
        for _ in range(min(room, len(self.waiting))):
            key, move = self.waiting.popitem()
            self.asked[key], move.since = move, now
            assert move.tenure.runner is not None
            process.send(move.tenure.runner, ("$move", move.why == "offer"))
        if not self.armed:
            self.armed = True
            process.send_after(process.self_pid(), CHECK, CHECK_INTERVAL if self.waiting else SLOW)

    def check(self) -> None:
        """Kill the children whose time is over, and send the hand-offs of slow ones ahead."""
        self.armed = False
        now = current().node.clock.now()
        for move in self.asked.values():
            tenure, waited = move.tenure, now - move.since
            if tenure.starting and waited >= INIT_TIMEOUT:
                kill(tenure)
            elif waited >= _hand_off_timeout(move):
                move.since = FOREVER
                self.reports.lost(tenure.key, "it was still busy at the end of its shutdown time")
                kill(tenure)
        for move in self.stopping.values():
            waited, limit = now - move.since, move.tenure.spec.shutdown_timeout
            if waited >= SLOW and not move.secured and (data := move.data) is not None:
                move.secured = True
                if move.why != "no_quorum":
                    self.children.secure(move.tenure.key, data)
            if limit is not None and waited >= limit:
                move.since = FOREVER
                encodes = move.leaving is not None and move.leaving.loop is not None
                self.reports.killed(move.tenure.key, with_state=encodes and move.data is None)
                move.kill()

    def kill_stopping(self) -> None:
        """Kill the children that are in the last phase."""
        for move in self.stopping.values():
            move.kill()


def _hand_off_timeout(move: Move) -> float:
    limit = move.tenure.spec.shutdown_timeout
    seconds = FOREVER if limit is None else max(limit, HAND_OFF_TIMEOUT)
    # A runner limits the time for ``may_move`` itself, and the child then stays.
    return seconds + 4 * HAND_OFF_TIMEOUT if move.why == "offer" else seconds


def kill(tenure: Tenure) -> None:
    """Kill a child and its runner. The child may trap exits, or be in its ``init``."""
    node = current().node
    runner = None if tenure.runner is None else node.procs.get(tenure.runner)
    if runner is None:
        return
    with runner.owned:
        linked: list[Pid] = list(runner.links or ())
    process.exit(runner.pid, KILL)
    for pid in linked:
        if pid != process.self_pid() and node.is_here(pid):
            process.exit(pid, KILL)
