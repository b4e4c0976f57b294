"""The counters of one node, which are added up where things happen."""

from collections import OrderedDict
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from otpy._runtime.mailbox import count_casts, count_messages
from otpy._runtime.reports import class_of
from otpy._system.thread_locks import RLock
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_shutdown

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process

# The number of dead processes whose counts of dropped messages are kept. The limit is needed
# because some counts are never collected by a supervisor.
MAX_DEAD = 10_000


class Dropped(NamedTuple):
    """What a dead process has left unhandled.

    ``messages`` includes the casts. It is counted only after a kill, because the other messages of
    a server that crashes or stops are no silent loss: a caller gets an error, and a timer is
    obsolete.
    """

    messages: int = 0
    casts: int = 0

    def plus(self, other: "Dropped") -> "Dropped":
        """Return the sum, for a process that ends together with its child."""
        casts = self.casts + other.casts
        if not (self.messages or other.messages):
            return Dropped(0, casts)
        return Dropped(max(self) + max(other), casts)


class Traffic(msgspec.Struct, eq=False):
    """The bytes that were sent to another node and received from it, without pings."""

    sent: int = 0
    received: int = 0


class Counts:
    def __init__(self) -> None:
        self._lock = RLock()  # a destructor may end a process, too
        self.handled: dict[Any, int] = {}  # messages, by the class of processes that have ended
        self.crashes = 0
        self.call_timeouts = 0
        self.restarts = 0
        self.restarted: dict[Pid, Any] = {}  # the ``Child`` of each process that was restarted
        self.traffic: dict[str, Traffic] = {}  # by the name of the other node
        self.dropped: OrderedDict[Pid, Dropped] = OrderedDict()  # read it with ``take_dropped``

    def add(self, counter: Literal["crashes", "call_timeouts", "restarts"]) -> None:
        """Add one to a counter that any thread may raise."""
        with self._lock:
            setattr(self, counter, getattr(self, counter) + 1)

    def count_dropped(self, proc: "Process", may_be_killed: bool) -> None:
        # A process without links or monitors has no supervisor that could report the count.
        if proc.links or proc.monitored_by:
            messages = count_messages(proc) if may_be_killed else 0
            has_crashed = not (may_be_killed or is_shutdown(proc.reason))
            self.keep_dropped(proc.pid, Dropped(messages, count_casts(proc, has_crashed)))

    def keep_dropped(self, pid: Pid, dropped: Dropped) -> None:
        """Record what a dead process left unhandled, for its supervisor's report."""
        if any(dropped):
            with self._lock:
                before = self.dropped.get(pid, Dropped())
                self.dropped[pid] = before.plus(dropped)
                if len(self.dropped) > MAX_DEAD:
                    self.dropped.popitem(last=False)

    def take_dropped(self, pid: Pid | None) -> Dropped:
        with self._lock:
            return Dropped() if pid is None else self.dropped.pop(pid, Dropped())

    def ended(self, proc: "Process") -> None:
        kind = class_of(proc)
        with self._lock:
            try:
                self.handled[kind] = self.handled.get(kind, 0) + proc.handled
            except BaseException:  # noqa: BLE001 - the hash of a class may run user code
                self.handled[None] = self.handled.get(None, 0) + proc.handled
