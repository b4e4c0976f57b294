"""The interface between the mesh and its connections: see ``zeromq.py`` and ``memory.py``.

All methods but ``soon``, ``push`` and ``send`` are called on the transport's own thread, and so are
those of its ``Handler``. In a simulation that is the only thread.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

from otpy._distribution._machines.dialing import DIAL_AGAIN
from otpy.terms.data_class import DataClass
from otpy.terms.errors import NodeError

if TYPE_CHECKING:
    from otpy._distribution.outbox import Outbox, OutboxLock

MAX_FRAME = 256 * 1024  # bytes: a longer frame is refused, because no node sends one
READ_TURN_TIME = 0.005  # seconds of reading frames before other sockets and jobs have their turn


class NoNetlink(NodeError):
    """The program's sandbox keeps a node from listening, so a further attempt is of no use."""


class Link(Protocol):
    """An outgoing connection. It never reconnects, and it is closed once."""

    rid: bytes  # the id by which the other node knows the connection; new for each connection
    refused: bool  # true if the other host refused the connection, because no program listens there
    accepted: bool  # true once the other host has accepted the connection, before any handshake
    outbox: "Outbox"  # the signals, sent once the session is up; call ``Transport.push`` after use

    def control(self, data: bytes) -> None:
        """Send one control frame, before the queued signals."""

    def send_first(self, data: bytes) -> bool:
        """Send one small signal now if nothing is queued; return whether it was sent.

        That takes less time than the way through the outbox.
        """
        ...

    def send_after_turn(self, loop: Any) -> None:
        """Send the queue when the tasks that are ready on this thread's event loop have run."""

    def release(self) -> None:
        """Allow the outbox to be sent, because the session is up."""

    def allow_direct(self) -> None:
        """Allow the link to switch to a Unix socket when busy. The peer must support that."""

    def close(self) -> None:
        """Close the connection without a goodbye."""


class Handler(Protocol):
    def on_inbound(self, rid: bytes, data: bytes) -> None:
        """Handle a frame on a connection that another node opened."""

    def on_reply(self, link: Link, data: bytes) -> None:
        """Handle an answer on a connection that this node opened."""

    def closed(self, link: Link, refused: str) -> None:
        """Handle the loss of a connection that this node opened, after all frames before it.

        ``refused`` is the reason if the other node did not accept the connection, else empty.
        """

    def on_refusal(self, hosts: str, count: int, why: str) -> None:
        """Handle the refusal of connections that other hosts tried to open."""


class DirectReaders(Protocol):
    """The Unix sockets of incoming connections, by their ids: see ``_direct.py``."""

    def take_offer(self, rid: bytes, data: bytes) -> None: ...
    def switch(self, rid: bytes) -> None: ...
    def read_rest(self, rid: bytes) -> None: ...
    def close(self, rid: bytes) -> None: ...


class ExitWatch(Protocol):
    """Notices when the OS process of a peer on this host ends: see ``_exits.py``."""

    identity: str  # identifies this node's OS process, or is "" if peers cannot watch it

    def watch(self, node: str, identity: str, on_exit: Callable[[], None]) -> None:
        """Watch the OS process of a node, if possible. This replaces the node's earlier watch."""

    def forget(self, node: str) -> None:
        """Stop watching a node."""


class Transport(Protocol):
    @property
    def exit_watch(self) -> ExitWatch:
        """The object that notices when the OS process of a peer exits."""
        ...

    @property
    def readers(self) -> DirectReaders | None:
        """The Unix sockets of incoming connections; None in a simulation."""
        ...

    def bind(self, host: str, port: int) -> int:
        """Listen and return the port; 0 takes a free one. Raises ``AddressInUse``."""
        ...

    def start(self, name: str) -> None:
        """Start the transport's thread."""

    def stop(self, last: Callable[[], None] | None = None) -> None:
        """Run ``last`` on the transport's thread, send its frames, and close everything."""

    def soon(self, job: Callable[[], None]) -> None:
        """Run a job on the transport's thread."""

    def later(self, seconds: float, job: Callable[[], None]) -> None:
        """Run a job on the transport's thread after a delay."""

    def connect(self, address: str, lock: "OutboxLock") -> Link:
        """Open a connection to ``tcp://host:port``. ``lock`` is the lock of its outbox."""
        ...

    def push(self, link: Link) -> None:
        """Send the queued signals soon. Called from any thread."""

    def send(self, link: Link) -> None:
        """Send the queued signals now, on the calling thread if possible."""

    def answer(self, rid: bytes, data: bytes) -> None:
        """Send a control frame back on an incoming connection."""


class Timings(DataClass, frozen=True, kw_only=True):
    """The limits of one mesh. ``start_mesh`` takes others than the defaults, for tests."""

    connect_timeout: float = 5.0  # seconds that signals and callers wait for a session
    handshake_timeout: float = 3.0  # seconds that the handshake of a new link may take
    handshakes: int = 8  # links that a node opens at a time, unless something waits for them
    # Seconds for which this node tries to reach a node that only its peers have mentioned.
    mentioned_timeout: float = 300.0
    departed_nodes: int = 256  # nodes whose addresses are kept although nobody dials them
    members_interval: float = 30.0  # seconds between two reports of the connected nodes to peers
    dial_again: float = DIAL_AGAIN  # seconds between attempts to dial a node that drained
    refusal_pause: float = 2.0  # seconds between a refused connection and its log line
    # The remaining limits apply only with ``cluster=``.
    row_interval: float = 3.0  # seconds between two writes of the node's row
    table_grace: float = 10.0  # seconds for which the table may fail before that is reported
    # Seconds without a connection to a listed service before the node reports ``cluster_apart``. If
    # that service has died, its row is stale by then.
    apart_grace: float = 15.0
