"""The counters of one node, which are added up where things happen."""

from collections import OrderedDict
from typing import TYPE_CHECKING, Any, Literal

from otpy._system.thread_locks import RLock
from otpy.runtime.mailbox import count_messages
from otpy.runtime.reports import class_of
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.runtime.process_state import Process

# The number of killed processes whose counts of dropped messages are kept. The limit is needed
# because some counts are never collected by a supervisor.
MAX_KILLED = 10_000


class Traffic:
    """The bytes that were sent to another node and received from it, without pings."""

    __slots__ = ("received", "sent")

    def __init__(self) -> None:
        self.sent = self.received = 0


class Counts:
    """Counters of a node, since its start.

    A process counts the messages that it handles in its own record, ``handled``.
    """

    def __init__(self) -> None:
        self._lock = RLock()  # a destructor may end a process, too
        self.handled: dict[Any, int] = {}  # messages, by the class of processes that have ended
        self.crashes = 0
        self.call_timeouts = 0
        self.restarts = 0
        self.restarted: dict[Pid, Any] = {}  # the ``Child`` of each process that was restarted
        self.traffic: dict[str, Traffic] = {}  # by the name of the other node
        # The number of unhandled messages that each killed process had in its mailbox.
        self._dropped: OrderedDict[Pid, int] = OrderedDict()

    def add(self, counter: Literal["crashes", "call_timeouts", "restarts"]) -> None:
        """Add one to a counter that any thread may raise."""
        with self._lock:
            setattr(self, counter, getattr(self, counter) + 1)

    def killed(self, proc: "Process") -> None:
        """Count the messages in the mailbox of a process that is being killed."""
        # A process without links or monitors has no supervisor that could report the count.
        if proc.links or proc.monitored_by:
            self.keep_dropped(proc.pid, count_messages(proc))

    def keep_dropped(self, pid: Pid, count: int) -> None:
        """Record how many messages a dead process left unhandled, for its supervisor's report."""
        if count:
            with self._lock:
                self._dropped[pid] = self._dropped.get(pid, 0) + count
                if len(self._dropped) > MAX_KILLED:
                    self._dropped.popitem(last=False)

    def take_dropped(self, pid: Pid) -> int:
        """Return and forget the number of messages that a dead process left unhandled."""
        with self._lock:
            return self._dropped.pop(pid, 0)

    def ended(self, proc: "Process") -> None:
        """Add the messages of a process that has ended."""
        kind = class_of(proc)
        with self._lock:
            try:
                self.handled[kind] = self.handled.get(kind, 0) + proc.handled
            except BaseException:  # noqa: BLE001 - the hash of a class may run user code
                self.handled[None] = self.handled.get(None, 0) + proc.handled
