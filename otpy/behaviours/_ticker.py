"""The timer behind the class option ``every``."""

from typing import Any

from otpy.behaviours._loop import OwnItem
from otpy.runtime._stalls import STALL_TIME
from otpy.runtime.process_state import Process
from otpy.terms.backoff import FIRST_PAUSE
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, in_seconds, is_seconds

PAUSE_SHARE = 0.1  # of the interval: the first pause before a restart
LONGEST_FIRST_PAUSE = 60.0  # seconds
STALL_INTERVALS = 10  # after which a tick is a problem
LONGEST_STALL_TIME = 3600.0  # seconds after which any tick is one


def ticking_child(interval: float) -> dict[str, Any]:
    """Return the defaults of such a class: a job that fails is retried, one that runs may finish.

    Each start begins with a tick, so the pause before a restart depends on the interval.
    """
    pause = min(PAUSE_SHARE * interval, LONGEST_FIRST_PAUSE)
    return {"backoff": pause if pause > FIRST_PAUSE else True, "shutdown": "infinity"}


def stall_time(interval: float) -> float:
    """Return the seconds after which a tick that still runs is a problem."""
    return min(max(STALL_TIME, STALL_INTERVALS * interval), LONGEST_STALL_TIME)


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

    __slots__ = ("due", "is_running", "proc")
    callback = "handle_tick"

    def __init__(self, proc: Process) -> None:
        self.proc = proc
        self.due = proc.node.clock.now()
        self.is_running = False  # True during a tick
        proc.put(self)

    def __repr__(self) -> str:
        return "tick"

    def arm(self, interval: float) -> None:
        """Set the timer to the first tick that lies in the future."""
        node = self.proc.node
        self.is_running = False
        missed = max(0.0, node.clock.now() - self.due) // interval
        self.due += (missed + 1) * interval
        node.timers.arm(self.due, node.new_ref(), self.proc.pid, self)
