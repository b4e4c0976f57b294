"""The data that the supervisor, the runner and the processes of a child share on one node.

The runner, which is the child's parent, keeps a ``LocalChild`` in its process dictionary. The child
and its descendants look it up there to get the hand-off, and to record the names that they register
during the child's start.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from otpy._behaviours._loop import BehaviourLoop
from otpy._behaviours._machines.supervision import wants_restart
from otpy._behaviours._server_loop import Loop
from otpy._behaviours.child_spec import ChildSpec
from otpy._crdt._machines.replicated_map import Key
from otpy._runtime._current import current
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._ending.term import Term
from otpy._runtime.limits import detach_limit
from otpy._runtime.mailbox import count_messages
from otpy._runtime.process_state import Process
from otpy.horde._children._machines.entry_index import EntryIndex
from otpy.terms.pid import Pid

# The key of the ``LocalChild`` in the runner's process dictionary.
LOCAL_CHILD = "$horde.local_child"
# What to do after a failed restart: log it and retry, retry silently, or end the child.
AfterFailure = Literal["report", "retry", "finish"]


class ChildName(NamedTuple):
    """A name that a child has registered.

    ``key`` is in the form in which the registry stores it. ``via`` is True if the process was
    started under this name.
    """

    registry: str
    key: Key
    claim: bytes
    via: bool


@dataclass(slots=True, eq=False)
class LocalChild:
    """The runner and the child's processes write the record, and the supervisor reads it."""

    key: Key
    spec: ChildSpec
    index: EntryIndex = field(repr=False)
    name_epoch: int
    data: bytes | None = field(repr=False)  # the encoded hand-off, until the child has started
    handed_over: Any = field(repr=False)  # the decoded form of ``data``
    runner: Pid | None = None  # None if the supervisor itself is the child's parent
    pid: Pid | None = None  # the child's pid; up to date only while the runner is idle
    starting: bool = True  # True until the child's start function returns
    names: tuple[ChildName, ...] = ()
    refused: ChildName | None = None  # the name that the latest start failed to register
    is_dismissed: bool = False  # True once the supervisor has asked the child to stop for good
    born: float = 0.0  # when a child without a runner started, by the wall clock
    started_as: Pid | None = None  # the pid of a child without a runner, once it has started
    # Which process controls the child now: "runner", "server" (the supervisor), or None.
    _user: str | None = "runner"
    _lock: threading.Lock = field(default_factory=threading.Lock, repr=False)

    # Behaviour that subclasses may override.

    @property
    def may_block(self) -> bool:
        """True if the start function needs a thread."""
        return True

    @property
    def hands_off(self) -> bool:
        """True if the child takes a state along when it moves."""
        return any(hasattr(cls, "hand_off") for cls in self.spec.code)

    def left_behind(self) -> bytes | None:
        """Return any state that the child's exited process has left for the next process."""
        return None

    def wants_restart(self, reason: Any) -> bool:
        return wants_restart(self.spec.restart, reason)

    @property
    def has_asked_for_restart(self) -> bool:
        """True if the latest process exited in order to be restarted, which then needs no pause."""
        return False

    def after_failed_restart(self, reason: Any) -> AfterFailure:
        """Return what the runner does when a start other than the first has failed."""
        return "report"

    def count_messages(self) -> int:
        """Return how many messages would be dropped if the child were killed now."""
        pid = self.pid
        return 0 if pid is None else count_messages(current().node.procs.get(pid))

    def report_left_behind(self) -> None:
        """Log any state that is lost now that the runner has ended the child for good."""

    # Passing control of the child between the runner and the supervisor.

    def enter(self) -> bool:
        """Give the runner control of the child until ``leave``.

        Return False if the supervisor has taken control.
        """
        with self._lock:
            if self._user is None:
                self._user = "runner"
            return self._user == "runner"

    def leave(self, pid: Pid | None) -> None:
        """Record that the runner is idle. ``pid`` is None if the child is not running."""
        self.pid = pid
        self._user = None

    def take(self, pid: Pid | None) -> bool:
        """Give the supervisor control of the child for good, and return whether that succeeded.

        The runner must be idle, and ``pid`` must still be the child's pid.
        """
        with self._lock:
            if self._user is None and self.pid == pid:
                self._user = "server"
            return self._user == "server"


Outcome = Literal[
    "started",  # ``Report.value`` is the child's pid and its registered names
    "waits",  # the value is a text that says why the child is not running
    "paused",  # the child has exceeded ``max_restarts``; the value is its exit reason
    "contests",  # the value is the key of another child, which holds this child's name
    "finished",
    "failed",  # the value is the reason why the first start failed
    "gave_up",  # the value is the reason of the child's last failure
    "may_move",  # the value is True if the child agrees to move
]


@dataclass(frozen=True, slots=True)
class Report:
    """Tells the supervisor what has happened to a child.

    The sender is the child's runner, or the child itself if it has no runner.
    """

    local: LocalChild
    outcome: Outcome
    value: Any = None


class TermPerChild(Term):
    """Gives each child of a process its own ``Term``, which tracks the processes it links to."""

    __slots__ = ()

    def admit(self, starter: Process, proc: Process) -> None:
        if (outer := self.outer) is not None:
            outer.admit(starter, proc)
        proc.term = ChildTerm(proc, self.name)


class ChildTerm(Term):
    """The ``Term`` of one child of a horde.

    The child's process and its loop have parts that refer back to them, such as this term. These
    cycles are broken when the child has ended, because thousands of children may end at once, and
    after ``gc.freeze()`` the garbage collector would never free them.
    """

    __slots__ = ()

    def may_be_listener(self, proc: Process) -> bool:
        return proc is self.holder and proc.server is None  # the horde limits servers and tasks

    def remove(self, dead: Process) -> None:
        Term.remove(self, dead)
        self.code_is_over(dead, None)

    def code_is_over(self, dead: Process, server: object) -> None:
        if dead is not self.holder:
            return
        if isinstance(server, ChildLoop):
            server.break_cycles()
        # A killed child is announced before its body is over, and a child that lingers afterwards.
        has_body = dead.server is not None or dead.fn is not None
        if dead.ending.phase == "ended" and not has_body and not runs_code(dead):
            dead.term = self.outer
            detach_limit(dead)


class ChildLoop(Loop):
    """The loop of a child that holds its own ``LocalChild``, because it may have no runner."""

    __slots__ = ()

    def local_child(self) -> LocalChild:
        raise NotImplementedError

    def handed_over(self, default: Any) -> Any:
        """Return the moved or saved state, or ``default``.

        After this call, the server starts with whatever its ``init`` returns.
        """
        raise NotImplementedError

    def break_cycles(self) -> None:
        """Drop whatever refers back to this loop, because the process's body is over."""


def local_child_of(proc: Process) -> LocalChild | None:
    """Return the record of the child to which a process belongs, if there is one."""
    procs = proc.node.procs
    for one in (proc.pid, *proc.ancestors):
        above = procs.get(one) if isinstance(one, Pid) else None
        if above is not None and (dictionary := above.dictionary) and LOCAL_CHILD in dictionary:
            found: LocalChild = dictionary[LOCAL_CHILD]
            return found
        if above is not None and isinstance(loop := above.server, ChildLoop):
            return loop.local_child()
    return None


def callback(loop: Any, name: str) -> Callable[[Any], Any] | None:
    return None if loop is None else getattr(loop.module, name, None)


def is_standby(loop: Any) -> bool:
    """Return whether a server is waiting for its name to become free, and has not run ``init``."""
    return isinstance(loop, BehaviourLoop) and loop.standby is not None
