"""The interfaces that a node depends on: clock, entropy, router, name services and owner."""

import random
from collections.abc import Callable
from typing import Any, Literal, Protocol

from otpy._system import clocks
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.signals import Signal

NodeType = Literal["visible", "hidden", "all"]  # how nodes are connected: OTP's ``node_type``
# A busy peer, or a peer with a process whose large message is on its way there.
Congested = str | tuple[str, Pid]


class Clock(Protocol):
    """A source of time in seconds. ``now`` and ``boottime`` are monotonic; ``wall`` is Unix time.

    ``boottime`` advances while the machine is suspended; ``now`` may not.
    """

    def now(self) -> float: ...
    def wall(self) -> float: ...
    def boottime(self) -> float: ...


class SystemClock:
    """The machine's clocks, which keep running while a test has frozen the time."""

    now = staticmethod(clocks.monotonic)
    wall = staticmethod(clocks.unix_time)
    boottime = staticmethod(clocks.boottime)


class Entropy(Protocol):
    """A source of randomness, such as ``random.SystemRandom()`` or ``random.Random(seed)``."""

    def random(self) -> float: ...
    def getrandbits(self, k: int, /) -> int: ...


class SystemEntropy:
    """Bits of the operating system, for identities and challenges, and floats for jitter.

    The floats need no system call. That would release the interpreter's lock, and the renewal of a
    lease would wait for it behind every thread that computes.
    """

    def __init__(self) -> None:
        self.random = random.Random().random
        self.getrandbits = random.SystemRandom().getrandbits


class Router(Protocol):
    """The connection to other nodes, installed by the mesh. Its methods may run on any thread."""

    def route(self, node: str, signal: Signal, session: int | None = None) -> None: ...
    def stream(self, sender: Pid, dest: Pid | At, cast: bool, body: Any) -> None: ...
    def stream_from_thread(self, sender: Pid, dest: Pid | At, cast: bool, body: Any) -> None: ...
    def send_now(self, sender: Pid, dest: Pid | At, data: bytes) -> None: ...
    def nodes(self, which: NodeType = "visible") -> list[str]: ...
    def understands(self, node: str, word: str) -> bool: ...
    def is_otpy(self, node: str) -> bool: ...
    def views(self, name: str, seconds: float, done: Callable[[dict[str, Any]], None]) -> None: ...
    def reach(self, node: str, done: Callable[[bool], None], asked: bool = False) -> None: ...
    def leave(self, node: str, done: Callable[[bool], None]) -> None: ...
    def when_free(self, who: Congested, callback: Callable[[], None]) -> None: ...
    def drain(self) -> None: ...
    def stop(self) -> None: ...


class NameService(Protocol):
    """OTP's four ``via`` callbacks and ``monitor_name``, for one kind of name.

    ``register_or_monitor(name, pid, ref)`` calls ``register_name``, and ``monitor_name`` if that
    returns False. The two are atomic, so a holder's death cannot fall between them.

    ``leased(quorum)`` returns the service for names with a quorum.

    ``whereis_name`` never returns a process whose death this node has been notified of. A service
    registers in ``Delivery.death_listeners`` to be notified before any process is.
    """

    scope: Literal["node", "cluster"]

    def register_name(self, name: Any, pid: Pid) -> bool: ...
    def register_or_monitor(self, name: Any, pid: Pid, ref: Ref) -> bool: ...
    def unregister_name(self, name: Any) -> None: ...
    def whereis_name(self, name: Any) -> Pid | None: ...
    def send(self, name: Any, message: Any) -> Pid: ...
    def monitor_name(self, name: Any, pid: Pid, ref: Ref) -> None: ...
    def leased(self, quorum: tuple[str, ...] | int) -> "NameService": ...


class Owner:
    """The code that provides a node to other threads, and stops it before the program ends."""

    outage: str | None = None  # why the owner's supervision tree is down, or None if it is not

    def wait_for_tree(self) -> None:
        """Block a thread that wants to use the node while the owner's tree is still starting."""
