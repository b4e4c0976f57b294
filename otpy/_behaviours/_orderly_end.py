"""The end of a server that a supervisor stops: it handles its mailbox, and then runs ``terminate``.

The request to stop waits in the mailbox behind the earlier messages. The server skips the rest of
those messages, and the supervisor reports the casts among them, in these cases:

- The time for callbacks is over, or the next callback would probably overrun it.
- The server must not work any more, as after a lost term. A server that has asked for its parent's
  exit as a message, for example by trapping exits, still handles its mailbox then, as in OTP.

A server without ``terminate`` and without casts has nothing to finish, and ends without all this.
"""

from math import inf
from typing import Any

from otpy._runtime._ending.deadline import ChildTime
from otpy._runtime._ending.term import has_lost_term
from otpy._runtime.process_state import Process


class OrderlyEnd:
    """The state of one server between the request to stop and its ``terminate``."""

    def __init__(
        self,
        proc: Process,
        reason: Any,
        time: ChildTime,
        has_terminate: bool,
        is_trapped: bool,
        has_own_drain: bool,
    ) -> None:
        self.proc = proc
        self.reason = reason
        self.is_trapped = is_trapped  # True if the server gets the request as an ``Exit``
        self.has_own_drain = has_own_drain  # True for a stage, which also has events to finish
        self.cutoff = time.terminate_by if has_terminate else time.end_by
        if not (time.drains or is_trapped):
            self.cutoff = time.began
        self._kill_at = time.until if has_terminate else inf
        self._began = time.began  # when the present callback began, as far as it is known
        self._duration = 0.0  # of the callback before it

    def is_over(self) -> bool:
        """Return whether the server must begin no further callback but ``terminate``."""
        if self.proc.node.clock.now() >= self.cutoff:
            return True
        return not (self.is_trapped or self.has_own_drain) and has_lost_term(self.proc)

    def admits_message(self) -> bool:
        """Return whether there is time for the message that the server has just taken."""
        now = self.proc.node.clock.now()
        duration = now - self._began
        # One slow callback says little about the next one, so it counts only if another like it
        # would leave no time at all for ``terminate``.
        usual = min(duration, self._duration)
        self._began, self._duration = now, duration
        if now + usual >= self.cutoff or now + duration >= self._kill_at:
            self.cutoff = min(self.cutoff, now)
        return not self.is_over()
