"""The options for connections with BEAM nodes."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from otpy._distribution._machines.dialing import check_port
from otpy._distribution.mesh import Mesh
from otpy._distribution.start import OtherNodes, check_ticktime
from otpy._runtime.arguments import check_flag, store_seconds
from otpy.beam._functions import Published
from otpy.beam._tls import Tls
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_tuple, is_whole

LEAST_LIMIT = 128 * 1024  # bytes; a BEAM node sends longer messages in fragments of half of that


@dataclass(frozen=True, slots=True)
class BeamTimings:
    """The limits of the connections with BEAM nodes that otpy's tests change."""

    # Seconds that a handshake with a BEAM node may take; Erlang has the same limit. This also
    # limits how long a message waits for its connection to open.
    handshake_timeout: float = 7.0
    handshakes: int = 100  # handshakes that BEAM nodes may have open at the same time
    release_timeout: float = 1.0  # seconds for a BEAM node to report its release
    renewal_interval: float = 60.0  # seconds between two readings of the certificates
    # The longest time, in seconds, between two checks that all BEAM nodes know a name.
    check_interval: float = 1.0
    name_timeout: float = 10.0  # seconds in which a name must become known to all BEAM nodes


@dataclass(frozen=True, slots=True)
class Beam(OtherNodes):
    """The options for connections with Erlang and Elixir nodes, which are called BEAM nodes here.

    Pass them as in ``start_node("py@127.0.0.1", beam=Beam(cookie="secret"))``.

    - ``cookie``: the shared secret of the BEAM nodes. Anyone who has it can run any code on those
      nodes, so it is separate from otpy's own cookie, and otpy never shows it.
    - ``tls``: encrypts all connections, and makes both sides present a certificate. Without it, the
      node listens on a loopback address, and connects only to such addresses.
    - ``allow_plain_tcp``: lifts that restriction, for a network that nobody else can use.
    - ``port``: where this node accepts BEAM nodes; by default any free port. With a pair
      ``(first, last)``, the node takes the first free port of that range.
    - ``epmd_port``: the port of EPMD, Erlang's directory of nodes; by default the value of
      ``ERL_EPMD_PORT``, or else 4369.
    - ``net_ticktime``: the seconds after which a silent BEAM node counts as down. Use the same
      value on all nodes.
    - ``max_message``: the size in bytes above which a message is dropped and logged. The limit must
      be at least 128 KiB.
    - ``hidden``: always True. A visible node could stall or split a healthy cluster, because
      Erlang's ``global`` waits for the answers of every visible node.

    ``functions`` lists the Python functions that BEAM nodes may call, under their names in Elixir.
    For example, ``{"Shop.price": price}`` allows ``:erpc.call(node, Shop, :price, [1])``. For an
    Erlang module, write ``":shop.price"``. A call of any other function fails with ``:notsup``.
    Each call runs in a process of its own, on a thread or, for an async function, as an asyncio
    task. Elixir can also apply a listed function to the state of a Python ``Agent``, as in
    ``Agent.get(agent, Shop, :price, [1])``.
    """

    cookie: str = field(repr=False)
    epmd_port: int | None = None
    net_ticktime: Seconds = 60.0
    max_message: int = 64 << 20
    allow_plain_tcp: bool = False
    functions: Mapping[str, Callable[..., Any]] = field(default_factory=dict[str, Any])
    hidden: bool = True
    tls: Tls | None = None
    port: int | tuple[int, int] | None = None
    timings: ClassVar[BeamTimings] = BeamTimings()

    def __post_init__(self) -> None:
        cookie: object = self.cookie
        if not isinstance(cookie, str) or not 0 < len(cookie) <= 255 or not cookie.isascii():
            raise BadArgument("Beam(cookie=...): expected 1 to 255 ASCII characters")
        if self.epmd_port is not None:
            check_port("epmd_port", self.epmd_port)
        ports_of(self.port)
        store_seconds(self, "net_ticktime")
        check_ticktime(self.net_ticktime)
        if not is_whole(self.max_message, LEAST_LIMIT):
            raise BadArgument(
                f"max_message={shown(self.max_message)}; expected bytes, at least {LEAST_LIMIT}"
            )
        check_flag("allow_plain_tcp", self.allow_plain_tcp)
        check_flag("hidden", self.hidden)
        if not self.hidden:
            raise BadArgument("hidden=False: a visible node can stop or split a healthy cluster")
        tls: object = self.tls
        if not (tls is None or isinstance(tls, Tls)):
            raise BadArgument(f"tls={shown(tls)}; expected Tls(ca=..., cert=..., key=...)")
        if tls is not None and self.allow_plain_tcp:
            raise BadArgument("allow_plain_tcp= and tls=: expected one of them")
        Published(self.functions)

    def make_mesh(self, *args: Any) -> Mesh:
        """Return the mesh of a node that has these options. ``start_node`` calls this."""
        from otpy.beam._mesh import MeshWithBeams  # that module imports this one

        return MeshWithBeams(self, *args)


def ports_of(port: object) -> range:
    """Return the ports to try for the option ``port``. Raises ``BadArgument``."""
    if port is None:
        return range(1)  # the system chooses for 0
    ends = port if is_tuple(port) else (port, port)
    if not (len(ends) == 2 and is_whole(ends[0], 1) and is_whole(ends[1], ends[0])) or (
        ends[1] >= 1 << 16
    ):
        raise BadArgument(
            f"port={shown(port)}; expected an int from 1 to 65535, or the first and the last of a "
            "range"
        )
    return range(ends[0], ends[1] + 1)
