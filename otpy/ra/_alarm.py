"""A single timer for all the deadlines of a process."""

import math

from otpy import process
from otpy._runtime._current import current
from otpy.terms.pid import Ref


class Alarm:
    """Sends the current process a message at the earliest time that was set.

    ``least`` is the shortest delay in seconds.
    """

    __slots__ = ("at", "least", "me", "message", "ref")

    def __init__(self, message: str, least: float = 0.0) -> None:
        self.message, self.least, self.me = message, least, current()
        self.at = math.inf
        self.ref: Ref | None = None

    def set(self, at: float) -> None:
        """See to it that the message arrives at a time, or earlier."""
        if at < self.at:
            self.cancel()
            after = max(self.least, at - self.me.node.clock.now())
            self.at, self.ref = at, process.send_after(self.me.pid, self.message, after)

    def cancel(self) -> None:
        if self.ref is not None:
            process.cancel_timer(self.ref)
        self.reset()

    def reset(self) -> None:
        """Forget the timer, whose message has arrived."""
        self.at, self.ref = math.inf, None
