"""The timer behind the class option ``every``."""

from typing import Any, Final, NamedTuple

from otpy._behaviours._loop import OwnItem
from otpy._behaviours._singleton.ticks import TickLease
from otpy._runtime._ending.origins import ORIGIN, Origin
from otpy._runtime._ending.term import Term
from otpy._runtime._watch.stalls import STALL_TIME
from otpy._runtime.process_state import Process, is_task
from otpy.terms.backoff import FIRST_PAUSE, Backoff
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, in_seconds, is_seconds

PAUSE_SHARE = 0.1  # the first pause before a restart, as a share of the interval
LONGEST_FIRST_PAUSE = 60.0  # seconds
# After this many successful ticks, the next crash counts as a first failure again. A single tick
# would prove little, because every restart begins with a tick.
HEALTHY_TICKS = 3
STALL_INTERVALS = 10  # a tick that runs for this many intervals is reported as stalled
LONGEST_STALL_TIME = 3600.0  # seconds after which a tick is reported, whatever its interval
MIN_KEPT_TICKS = 1_000  # entries below which ``UnfinishedTicks`` is not pruned
# The default child options of a class with ``every=``. A failed job is retried after a pause, and a
# shutdown lets a running job finish.
TICKING_CHILD: Final[dict[str, Any]] = {"backoff": True, "shutdown": "infinity"}


class Tick(NamedTuple):
    interval: float
    returned: int  # the number of ticks that the process completed before this tick

    @property
    def backoff(self) -> Backoff | None:
        """The pauses of a server whose ticks keep failing; None for the usual ones."""
        pause = min(PAUSE_SHARE * self.interval, LONGEST_FIRST_PAUSE)
        return Backoff(pause) if pause > FIRST_PAUSE else None


class UnfinishedTicks:
    """The servers of a node that are in a tick, or have ended in one.

    Each start begins with a tick. So after two failed ticks in a row, a supervisor pauses for a
    time that depends on the interval. After any other crash the callers should not wait that long.
    """

    def __init__(self) -> None:
        self.ticks: dict[Pid, Tick] = {}
        self._prune_at = MIN_KEPT_TICKS

    def add(self, proc: Process, tick: Tick) -> None:
        """Note that a tick begins. Forget dead servers for which no supervisor has asked."""
        if len(self.ticks) >= self._prune_at:
            for pid in self.ticks.copy():
                if pid not in proc.node.procs:
                    self.ticks.pop(pid, None)
            self._prune_at = max(MIN_KEPT_TICKS, 2 * len(self.ticks))
        self.ticks[proc.pid] = tick


def stall_time(interval: float) -> float:
    """Return the seconds after which a tick that still runs is a problem."""
    return min(max(STALL_TIME, STALL_INTERVALS * interval), LONGEST_STALL_TIME)


def checked_interval(cls: type, every: Any) -> float:
    seconds = in_seconds(every)
    if not is_seconds(seconds) or seconds in (0, INFINITE):
        raise BadArgument(
            f"class {cls.__name__}: every={shown(every)}; expected seconds above 0, or a timedelta"
        )
    return float(seconds)


def missing_tick(cls: type) -> str:
    return f"{cls.__qualname__} has every=, but no handle_tick(self, state)"


class Ticker(OwnItem):
    """The ticks of one server, or of one term of a leader. It is its own timer's message."""

    __slots__ = ("due", "is_running", "lease", "proc", "returned", "term")
    callback = "handle_tick"

    def __init__(self, proc: Process, lease: TickLease | None) -> None:
        self.proc = proc
        self.lease = lease  # the lease in the cluster's database that each tick needs
        self.due = proc.node.clock.now()
        self.term: Term | None = None  # the term of that lease during a tick
        self.is_running = False  # True during a tick
        self.returned = 0  # the number of ticks that have completed without an exception
        proc.put(self)

    def __repr__(self) -> str:
        return "tick"

    def begin(self, interval: float) -> bool:
        """Note that a tick begins. Return False if it must wait for its lease."""
        proc = self.proc
        if self.lease is not None:
            if (term := self.lease.term_for(self)) is None:
                return False
            ORIGIN.set(Origin(proc, term))
            # The asyncio tasks that a call has started run during a tick, but do not belong to it.
            proc.tick_term = None if is_task(proc) else term
        self.is_running = True
        proc.node.own(UnfinishedTicks).add(proc, Tick(interval, self.returned))
        return True

    def resume(self) -> None:
        """Deliver the tick that has waited for its lease. Any thread may call this."""
        self.due = self.proc.node.clock.now()
        self.proc.node.delivery.put_message(self.proc.pid, self)

    def leave_term(self) -> None:
        """Keep the server's next callbacks out of the term of the latest tick."""
        if self.lease is not None:
            self.term = self.proc.tick_term = None
            ORIGIN.set(Origin(self.proc))

    def arm(self, interval: float) -> None:
        """Set the timer to the first tick that lies in the future."""
        node = self.proc.node
        self.leave_term()
        if self.is_running:
            self.returned += 1
        self.is_running = False
        node.own(UnfinishedTicks).ticks.pop(self.proc.pid, None)
        missed = max(0.0, node.clock.now() - self.due) // interval
        self.due += (missed + 1) * interval
        node.timers.arm(self.due, node.new_ref(), self.proc.pid, self)
