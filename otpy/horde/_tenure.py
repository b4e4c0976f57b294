"""The data that the server, the runner and the processes of a child share on one node.

The runner keeps its ``Tenure`` in its process dictionary, where the child and its descendants find
it: for the hand-off, and because the names that they take during a start are those of the child.
"""

import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from otpy.behaviours.child_spec import ChildSpec
from otpy.crdt._machines.replicated_map import Key
from otpy.horde._machines.table import Table
from otpy.runtime.process_state import Process
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.horde._key_saving import Saving

TENURE = "$horde.tenure"  # the key in the runner's process dictionary


class ChildName(NamedTuple):
    """A key of a registry, in its stored form. ``via`` is True for the name of a process."""

    registry: str
    key: Key
    claim: bytes
    via: bool


@dataclass(slots=True, eq=False)
class Tenure:
    """A child on this node. The runner and the child's processes write it; the server reads it."""

    key: Key
    spec: ChildSpec
    table: Table = field(repr=False)
    name_epoch: int
    data: bytes | None = field(repr=False)  # the hand-off, until the child has started with it
    handed_over: Any = field(repr=False)  # its value
    runner: Pid | None = None  # a key may have none
    pid: Pid | None = None  # the pid of the child, while the runner is idle
    starting: bool = True  # until the start function returns
    names: tuple[ChildName, ...] = ()
    refused: ChildName | None = None  # the name that the latest start did not get
    saving: "Saving | None" = None  # the saves of the latest process of a key with a saved state
    is_dismissed: bool = False  # True once the server has asked it to stop for good
    # Only keys use these.
    born: float = 0.0  # when it started on this node, by the wall clock
    started_as: Pid | None = None  # the process of its latest start that the server knows
    start_error: Any = None  # the error of a start without a runner, if the exit reason differs
    is_active: bool = False  # True if it may have work without a request
    winner: Pid | None = None  # the process on another node for which it is dismissed
    _user: str | None = "runner"  # who acts on the child: "runner", "server", or nobody
    _lock: threading.Lock = field(default_factory=threading.Lock, repr=False)

    def unsaved(self) -> bytes | None:
        """Return a hand-off with the changes that the latest process of a key has not saved."""
        return None if self.saving is None else self.saving.hand_off()

    def enter(self) -> bool:
        """Let the runner act on the child until ``leave``, unless the server has taken it."""
        with self._lock:
            if self._user is None:
                self._user = "runner"
            return self._user == "runner"

    def leave(self, pid: Pid | None) -> None:
        """Note that the runner is idle, with a child that runs as ``pid`` or not at all."""
        self.pid = pid
        self._user = None

    def take(self, pid: Pid | None) -> bool:
        """Take the child permanently, if the runner is idle and ``pid`` is still the child's."""
        with self._lock:
            if self._user is None and self.pid == pid:
                self._user = "server"
            return self._user == "server"


Outcome = Literal[
    "started",  # the pid, and the names
    "waits",  # the cause, as text
    "paused",  # the reason; the child has exceeded ``max_restarts``
    "contests",  # the key of the child that holds the name
    "finished",
    "failed",  # the reason
    "gave_up",  # the reason
    "may_move",  # the child's answer to an offer
]


@dataclass(frozen=True, slots=True)
class Report:
    """A message to the server from a runner, or from a key that has none."""

    tenure: Tenure
    outcome: Outcome
    value: Any = None


def tenure_of(proc: Process) -> Tenure | None:
    """Return the record of the child to which a process belongs, if there is one."""
    procs = proc.node.procs
    for one in (proc.pid, *proc.ancestors):
        above = procs.get(one) if isinstance(one, Pid) else None
        if above is not None and above.dictionary and TENURE in above.dictionary:
            found: Tenure = above.dictionary[TENURE]
            return found
        of_key: Tenure | None = getattr(above and above.server, "tenure", None)
        if of_key is not None:
            return of_key
    return None


def callback(loop: Any, name: str) -> Callable[[Any], Any] | None:
    """Return an optional callback of the behaviour whose loop this is."""
    return getattr(getattr(loop, "module", None), name, None)


def is_standby(loop: Any) -> bool:
    """Return whether a behaviour waits for its name, and has not run its ``init`` yet."""
    return getattr(loop, "standby", None) is not None
