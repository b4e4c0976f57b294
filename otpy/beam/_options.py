"""The options for connections with BEAM nodes."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from otpy.beam._functions import Published
from otpy.beam._tls import Tls
from otpy.distribution.mesh import Mesh
from otpy.distribution.start import OtherNodes
from otpy.runtime.arguments import check_flag, store_seconds
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_tuple, is_whole

LEAST_LIMIT = 128 * 1024  # bytes; a BEAM node sends longer messages in fragments of half of that


@dataclass(frozen=True, slots=True)
class BeamTimings:
    """The limits of the connections with BEAM nodes that otpy's tests change."""

    # Seconds that a handshake with a BEAM node may take, as on a BEAM. A message waits as long for
    # its connection.
    handshake_timeout: float = 7.0
    handshakes: int = 100  # handshakes that BEAM nodes may have open at the same time
    release_timeout: float = 1.0  # seconds for a BEAM node to report its release
    renewal_interval: float = 60.0  # seconds between two readings of the certificates
    # The longest time, in seconds, between two checks that all BEAM nodes know a name.
    check_interval: float = 1.0
    name_timeout: float = 10.0  # seconds in which a name must become known to all BEAM nodes


@dataclass(frozen=True, slots=True)
class Beam(OtherNodes):
    """The options for connections with BEAM nodes: ``start_node("py@127.0.0.1", beam=Beam(...))``.

    ``cookie`` is that of the BEAM nodes. Anyone who has it can run any code on each of them, so it
    is never otpy's own cookie, and never shown. ``epmd_port`` defaults to ``ERL_EPMD_PORT``, else
    4369. ``port`` is where this node accepts BEAM nodes: by default any free port, and the first
    free one of a range if it is a pair ``(first, last)``. A BEAM node that is silent for
    ``net_ticktime`` seconds counts as down; the setting should be the same on all nodes. A message
    of more than ``max_message`` bytes, at least 128 KiB, is dropped and logged. The unfinished
    messages of one node may together take four times as much, or 16 MiB if that is more. Beyond
    that, those that have stalled longest are dropped and logged.

    With ``tls`` all connections are encrypted, and both sides show a certificate. Without, the node
    listens on a loopback address and connects to such addresses only. ``allow_plain_tcp`` lifts
    this, for a network that nobody else can use.

    ``functions`` are those that BEAM nodes may call, by the names that they have in Elixir:
    ``{"Shop.price": price}`` is for ``:erpc.call(node, Shop, :price, [1])``, and ``":shop.price"``
    for a module of Erlang. Any other function is ``:notsup``. A published function runs in a
    process of its own: on a thread, or as a task if it is async. Elixir's ``Agent`` functions can
    run one on the state of a Python agent, as in ``Agent.get(agent, Shop, :price, [1])``.

    ``hidden`` is always True. A visible node could stop or split a healthy cluster, because
    ``global`` on the other nodes waits for the answers of each visible one.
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
        if self.epmd_port is not None and not (
            is_whole(self.epmd_port, 1) and self.epmd_port < 1 << 16
        ):
            raise BadArgument(f"epmd_port={shown(self.epmd_port)}; expected an int from 1 to 65535")
        ports_of(self.port)
        store_seconds(self, "net_ticktime")
        tick: Any = self.net_ticktime
        if isinstance(tick, bool) or not isinstance(tick, (int, float)) or not 0 < tick <= 3600:
            raise BadArgument(
                f"net_ticktime={shown(tick)}; expected seconds, above 0, at most 3600"
            )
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

    def make_mesh(self, *args: Any, **options: Any) -> Mesh:
        """Return the mesh of a node that has these options. ``start_node`` calls this."""
        from otpy.beam._mesh import MeshWithBeams  # that module imports this one

        return MeshWithBeams(*args, beam=self, **options)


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
