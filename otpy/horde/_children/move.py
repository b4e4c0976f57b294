"""The record of one child that stops and hands its state off. ``moves.py`` drives the phases.

Subclasses represent children that produce their own hand-off while they stop, which may take time.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from otpy.horde._children.local_child import LocalChild
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_demotion

Why = Literal["move", "offer", "no_quorum"]  # why a child moves; it may refuse only an "offer"
Phase = Literal["waiting", "offered", "blocked", "asked", "stopping", "over"]


@dataclass(slots=True, eq=False)
class Move:
    """The progress of stopping one child, so that it can start again with its state."""

    local: LocalChild
    why: Why
    phase: Phase = "waiting"
    began: float = 0.0  # when the move left the phase "waiting"
    since: float = 0.0  # when the current phase began
    loop: Any = None
    collected: bytes | None = None
    collector: Pid | None = None  # the process that is calling the child's ``hand_off``, if any
    secured: bool = False  # True if the hand-off is already in the replicated map
    killed: bool = False
    finished: bool = False  # True if the child has ended by itself, and is not restarted

    @property
    def data(self) -> bytes | None:
        """The state to pass on: the child's hand-off, or an inherited hand-off it never used."""
        return self.collected

    @property
    def is_saved(self) -> bool:
        """True if all changes of the child's state are saved in the database."""
        return False

    @property
    def is_ending(self) -> bool:
        """True if the child is known to have no code left to run, and is about to exit."""
        return False

    @property
    def kill_loses_state(self) -> bool:
        """True if a child that is stopping has yet to hand its state off."""
        return False

    @property
    def idle_for(self) -> float:
        """The seconds that count towards the child's ``idle_timeout`` on its next node."""
        return 0.0

    def prepare(self) -> bool:
        """Notify the child that it is about to stop.

        Return True if the child produces its own hand-off, so that ``hand_off`` need not be called
        for it.
        """
        return False

    def is_queued(self, now: float) -> bool:
        """Return whether the child's stop is merely waiting its turn, for example to save."""
        return False

    def check(self, now: float, limit: float, deadline: float, has_successor: bool) -> bytes | None:
        """Poll a child that has ``limit`` seconds to stop.

        Return a hand-off to publish before the child has ended, or None.
        """
        return None

    def last_work(self) -> Callable[[], None] | None:
        """Return a function that a helper process must run after the child has ended, or None."""
        return None

    def is_finished_by(self, reason: Any) -> bool:
        """Return whether the child has ended for good before it got the request to stop."""
        if self.killed or is_demotion(reason) or self._has_obeyed(reason):
            return False
        return not self.local.wants_restart(reason)

    def _has_obeyed(self, reason: Any) -> bool:
        return self.phase != "asked"
