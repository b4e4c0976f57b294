"""One child that stops and hands its state off. ``moves.py`` takes it through its phases.

A subclass can stand for a child that hands off by itself, and needs time for that.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from otpy.behaviours._machines.supervision import is_demotion
from otpy.horde._children.local_child import LocalChild
from otpy.terms.pid import Pid

Why = Literal["move", "offer", "no_quorum"]  # a child may refuse an "offer"
Phase = Literal["waiting", "offered", "blocked", "asked", "stopping", "over"]


@dataclass(slots=True, eq=False)
class Move:
    """A child that is to stop."""

    local: LocalChild
    why: Why
    phase: Phase = "waiting"
    began: float = 0.0  # when it got its turn
    since: float = 0.0  # when its present phase began
    loop: Any = None
    collected: bytes | None = None
    collector: Pid | None = None  # while that calls ``hand_off``
    secured: bool = False  # True if the entry has the hand-off already
    killed: bool = False
    finished: bool = False  # True if the child has ended by itself, and is not restarted

    @property
    def data(self) -> bytes | None:
        """The hand-off of the child, or else the one that it has not started with."""
        return self.collected

    @property
    def is_saved(self) -> bool:
        """True if the horde's table has all changes of the child."""
        return False

    @property
    def is_ending(self) -> bool:
        """True if the child is known to have run all of its code, so its exit is on the way."""
        return False

    @property
    def kill_loses_state(self) -> bool:
        """True if a child that is stopping has yet to hand its state off."""
        return False

    def prepare(self) -> bool:
        """Tell the child that it is about to stop; return whether it hands off by itself."""
        return False

    def is_queued(self, now: float) -> bool:
        """Return whether the child waits in line behind other children that are stopping."""
        return False

    def check(self, now: float, limit: float, deadline: float, has_successor: bool) -> bytes | None:
        """Watch a child that has ``limit`` seconds to stop; return a hand-off to send ahead."""
        return None

    def last_work(self) -> Callable[[], None] | None:
        """Return what another process must do now that the child has ended, if anything."""
        return None

    def is_finished_by(self, reason: Any) -> bool:
        """Return whether the child has ended for good before it got the request to stop."""
        if self.killed or is_demotion(reason) or self._has_obeyed(reason):
            return False
        return not self.local.wants_restart(reason)

    def _has_obeyed(self, reason: Any) -> bool:
        return self.phase != "asked"
