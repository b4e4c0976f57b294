"""A clock that a test puts forward, for what a node does only after a while."""

from otpy._runtime.ports import SystemClock


class ClockAhead(SystemClock):
    """The machine's clock, so many seconds ahead: ``Node(name, clock=ClockAhead())``."""

    ahead = 0.0

    def now(self) -> float:
        """Return the time in seconds."""
        return SystemClock.now() + self.ahead


class ManualClock(SystemClock):
    """A clock that only the test advances, so that the machine's load cannot end a turn."""

    time = 0.0

    def now(self) -> float:
        """Return the time in seconds."""
        return self.time
