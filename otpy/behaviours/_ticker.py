"""The timer behind the class option ``every``."""

from typing import Any, Final

from otpy.behaviours._loop import OwnItem
from otpy.runtime.process_state import Process
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, in_seconds, is_seconds

# The defaults of such a class: a job that fails is tried again later, and one that runs may finish.
TICKING_CHILD: Final[dict[str, Any]] = {"backoff": True, "shutdown": "infinity"}


def checked_interval(cls: type, every: Any) -> float:
    """Return the option in seconds. Raises ``BadArgument``."""
    seconds = in_seconds(every)
    if not is_seconds(seconds) or seconds in (0, INFINITE):
        raise BadArgument(
            f"class {cls.__name__}: every={shown(every)}; expected seconds above 0, or a timedelta"
        )
    return float(seconds)


class Ticker(OwnItem):
    """The ticks of one server, or of one term of a leader. It is its own timer's message."""

    __slots__ = ("due", "proc")
    callback = "handle_tick"

    def __init__(self, proc: Process) -> None:
        self.proc = proc
        self.due = proc.node.clock.now()
        proc.put(self)

    def __repr__(self) -> str:
        return "tick"

    def arm(self, interval: float) -> None:
        """Set the timer to the first tick that lies in the future."""
        node = self.proc.node
        missed = max(0.0, node.clock.now() - self.due) // interval
        self.due += (missed + 1) * interval
        node.timers.arm(self.due, node.new_ref(), self.proc.pid, self)
