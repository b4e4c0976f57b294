"""Starting the mesh of a node."""

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from importlib import import_module
from pathlib import Path
from threading import Thread
from typing import Annotated, Any, Self, get_args

import msgspec
from msgspec.structs import replace

# Loaded for the callers of other nodes: a node runs a function only if it has loaded its module.
from otpy import rpc as _rpc  # noqa: F401  # pyright: ignore[reportUnusedImport]
from otpy._distribution._listing import CLUSTER_VARIABLE, Listing, spans_hosts
from otpy._distribution._machines.dialing import AutoConnect, bare, check_port, parsed_address
from otpy._distribution._unlisted import Unlisted
from otpy._distribution.cookie import (
    check_cookie,
    check_strength,
    secret_key,
    spellings,
    stored_cookie,
)
from otpy._distribution.discovery_thread import DiscoveryThread, check_strategies
from otpy._distribution.memory import MemoryTransport, Network, NetworkFinding
from otpy._distribution.mesh import Mesh
from otpy._distribution.strategies import Finding, LocalDirectory, Opens, Strategy
from otpy._distribution.transport import Handler, Timings, Transport
from otpy._runtime.arguments import check_flag, listed
from otpy._runtime.node import Node
from otpy._runtime.scheduler import start_thread
from otpy.terms.defaults import AUTO_CONNECT, NET_TICKTIME, PREVENT_OVERLAPPING_PARTITIONS
from otpy.terms.errors import BadArgument, NodeError, OtpyError
from otpy.terms.names import NODE_EXPECTED, is_node_name
from otpy.terms.texts import shown, type_name
from otpy.terms.values import Seconds, in_seconds

MAX_TICK = 3600.0  # seconds
DATABASE_TIME = 30.0  # seconds that a starting node waits for the database of ``cluster=``


class OtherNodes:
    """The options for nodes that speak another protocol: the base of ``otpy.beam.Beam``."""

    __slots__ = ()

    def make_mesh(self, *args: Any) -> Mesh:
        """Return a mesh that also reaches these nodes. The arguments are those of ``Mesh``."""
        raise NotImplementedError


class MeshOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``start_mesh``, documented there. ``NodeOptions`` adds the rest."""

    network: Network | None = None
    host: str | None = None
    port: int = 0
    cookie: str | None = None
    directory: str | Path | None = None
    discovery: Sequence[Strategy | Opens] | None = None
    cluster: Any = None
    cluster_name: str = ""
    net_ticktime: Annotated[float, "how long a silent node counts as alive"] = NET_TICKTIME
    auto_connect: Annotated[AutoConnect, "when the node connects by itself"] = AUTO_CONNECT
    refused: Iterable[str] = ()
    hidden: Annotated[bool, "share no names, locks and groups with other nodes"] = False
    inspects: bool = False
    # The node's default name without its process id and host: see ``_machines/base_names.py``.
    base_name: str | None = None
    prevent_overlapping_partitions: Annotated[bool, "keep connected nodes fully connected"] = (
        PREVENT_OVERLAPPING_PARTITIONS
    )
    beam: OtherNodes | None = None
    timings: Timings = msgspec.field(default_factory=Timings)
    is_service: bool = False  # whether the node starts as a service or as a script: see ``Role``
    seeks_port: bool = False  # whether to take the first free port from ``port`` upward
    # ``joining`` derives these three from ``cluster``.
    listing: Listing | None = None
    is_apart: bool = False
    ignores_cluster: bool = False

    def checked(self, name: str) -> Self:
        """Return the checked options, completed for a node called ``name``. Opens nothing.

        Raises ``BadArgument``, and ``NodeError`` for a name without a usable host.
        """
        if self.host is not None and not (isinstance(self.host, str) and self.host.strip()):
            raise BadArgument(
                f"host={shown(self.host)}; expected an address or a name of this machine"
            )
        check_port("port", self.port, 0)
        if self.cookie is not None:
            check_cookie(self.cookie)
        check_ticktime(self.net_ticktime)
        check_flag("hidden", self.hidden)
        if not isinstance(self.beam, OtherNodes | None):
            raise BadArgument(f"beam= is of type {type_name(self.beam)}; expected Beam(cookie=...)")
        check_flag("prevent_overlapping_partitions", self.prevent_overlapping_partitions)
        if self.auto_connect not in get_args(AutoConnect):
            expected = ", ".join(get_args(AutoConnect))
            raise BadArgument(f"auto_connect={shown(self.auto_connect)}; expected {expected}")
        strategies = self._strategies()
        host = name.split("@")[1] if self.host is None else bare(self.host)
        if self.network is None:
            _check_host(NodeError, f"the node's name {shown(name)}", name.split("@")[1])
            _check_host(BadArgument, f"host={shown(self.host)}", host)
            _host_to_announce(name, host)
        return replace(
            self,
            host=host,
            directory=None,
            discovery=None if self.network is not None else strategies,
            refused=_refused(self.refused),
        )

    def _strategies(self) -> Sequence[Strategy | Opens]:
        if self.discovery is None:
            return [LocalDirectory(self.directory)]
        if self.network is not None:
            raise BadArgument(
                "discovery= and network=: the nodes of a network find each other in it"
            )
        if self.directory is not None:
            raise BadArgument(
                "discovery= and directory=: give discovery=[LocalDirectory(directory), ...]"
            )
        return check_strategies(self.discovery)


def start_mesh(
    node: Node,
    *,
    network: Network | None = None,
    host: str | None = None,
    port: int = 0,
    cookie: str | None = None,
    directory: str | Path | None = None,
    discovery: Sequence[Strategy | Opens] | None = None,
    net_ticktime: Seconds = NET_TICKTIME,
    auto_connect: AutoConnect = AUTO_CONNECT,
    refused: Iterable[str] = (),
    hidden: bool = False,
    prevent_overlapping_partitions: bool = PREVENT_OVERLAPPING_PARTITIONS,
    timings: Timings | None = None,
) -> Mesh:
    """Connect a ``Node`` that you have created yourself to the nodes that discovery finds.

    The connections end with the node. This function does not read ``OTPY_CLUSTER``, and gives the
    node no ``Global`` names. The options are those of ``start_node``.

    A node that listens on all addresses, as with ``host="0.0.0.0"``, announces the part of its name
    after the ``@`` to the other nodes.

    With ``auto_connect="never"``, the node connects only by ``node.connect``. With "once", it does
    not reconnect after a session has ended. In both cases it still accepts connections, and takes
    no part in preventing overlapping partitions.

    Three options are for tests. ``refused`` names nodes that are cut off from the start. With a
    ``network``, the node connects only to the nodes of that network, in memory. ``timings`` is for
    otpy's own tests.

    Raises ``BadArgument``, ``AddressInUse``, ``NodeNameTaken`` and ``WeakCookie``. Raises
    ``NodeError`` if the node cannot listen on its address, read its cookie or open 24 more files.
    """
    options = MeshOptions(
        network=network,
        host=host,
        port=port,
        cookie=cookie,
        directory=directory,
        discovery=discovery,
        net_ticktime=in_seconds(net_ticktime),
        auto_connect=auto_connect,
        refused=refused,
        hidden=hidden,
        prevent_overlapping_partitions=prevent_overlapping_partitions,
        timings=timings or Timings(),
    )
    node.check()
    return open_mesh(node, options.checked(node.name))


def joining[Options: "MeshOptions"](
    name: str, options: Options, seconds: float = DATABASE_TIME
) -> AbstractContextManager[tuple[str, Options]]:
    """Return a context manager that yields the name and options with ``cluster=`` applied.

    The node waits up to ``seconds`` for the database. If the block raises, the database connection
    is closed.
    """
    if options.cluster is None:
        is_local = options.discovery is None and options.network is None
        ignores = is_local and spans_hosts(os.environ.get(CLUSTER_VARIABLE, ""))
        return nullcontext((name, replace(options, ignores_cluster=ignores)))
    setting = import_module("otpy._joining.setting")
    applied: AbstractContextManager[tuple[str, Options]] = setting.applied(name, options, seconds)
    return applied


def open_mesh(node: Node, options: MeshOptions) -> Mesh:
    if node.router is not None:
        raise NodeError(f"{node.name} has a mesh already")
    host = options.host or ""
    announced = _host_to_announce(node.name, host)
    finding: Finding
    transport: Callable[[Handler], Transport]
    if options.network is not None:
        finding = NetworkFinding(options.network)
        transport = partial(MemoryTransport, options.network)
        options = replace(options, host=announced)  # a node in memory has a single address
    elif (listing := options.listing) is not None:
        check_strength(options.cookie or "", host)
        finding, transport = listing, _sockets(node, options, [lambda: listing.secret])
    else:
        secret = stored_cookie() if options.cookie is None else options.cookie
        check_strength(secret, host)
        strategies = [*(options.discovery or ())]
        if not (options.hidden or any(isinstance(one, LocalDirectory) for one in strategies)):
            strategies.append(Unlisted())
        finding = DiscoveryThread(strategies, secret, node.clock)
        transport = _sockets(node, options, _keys_of(secret))
    kind = Mesh if options.beam is None else options.beam.make_mesh
    opened: list[Transport] = []

    def open_transport(handler: Handler) -> Transport:
        opened.append(transport(handler))
        return opened[0]

    try:
        mesh = kind(node, options, announced, finding, open_transport)
        if options.listing is not None:
            options.listing.mesh = mesh
        mesh.refused.update(dict.fromkeys(options.refused))
        mesh.start(options.port)
        node.router = mesh
    except BaseException:
        try:
            finding.close()
        finally:
            for one in opened:
                one.stop()
        raise
    return mesh


def _host_to_announce(name: str, host: str) -> str:
    """The host to announce for a node that listens on ``host``.

    An address such as "0.0.0.0" is replaced, because other nodes would connect to themselves.
    """
    if not _is_all(host):
        return host
    announced = name.partition("@")[2]
    if _is_all(announced):
        raise NodeError(
            f"{name} listens on {host}, and its name does not say where others reach it; "
            "expected an address or a host name after the @"
        )
    return announced


def _is_all(host: str) -> bool:
    address = parsed_address(host)
    return host == "*" if address is None else address.is_unspecified  # "*" is ZeroMQ's notation


def check_ticktime(tick: object) -> None:
    if isinstance(tick, bool) or not isinstance(tick, (int, float)) or not 0 < tick <= MAX_TICK:
        raise BadArgument(
            f"net_ticktime={shown(tick)}; expected seconds, above 0 and at most {MAX_TICK}"
        )


def _check_host(kind: type[OtpyError], what: str, host: str) -> None:
    """Raise ``kind`` for a host in brackets or with a port, which is the notation of addresses."""
    address, colon, port = host.rpartition(":")
    if "[" in host or "]" in host:
        raise kind(f"{what}: an IPv6 host stands without brackets here, and a port in port=")
    if colon and ":" not in address:
        raise kind(f"{what}: the port goes into port={port or '...'}, not behind the host")
    try:
        host.encode()
    except UnicodeEncodeError:
        raise kind(f"{what} is not valid Unicode; expected a host that can be read") from None


def _refused(names: Any) -> list[str]:
    given = listed("refused", names)
    for name in given:
        if not is_node_name(name):
            raise BadArgument(f"refused=[{shown(name):.80}]; expected {NODE_EXPECTED}")
    return given


def _keys_of(cookie: str) -> list[Callable[[], bytes]]:
    """Return a function for each spelling of a cookie that derives its secret key."""
    # Deriving the key takes longer than the rest of the node's start. It releases the GIL, so it
    # runs on a thread during the import below.
    deriving = Thread(target=secret_key, args=(cookie,), name="otpy-key", daemon=True)
    start_thread(deriving)
    import_module("otpy._distribution.zeromq")  # this takes 30 ms
    deriving.join()
    return [partial(secret_key, spelling) for spelling in spellings(cookie)]


def _sockets(
    node: Node, options: MeshOptions, keys: Sequence[Callable[[], bytes]]
) -> Callable[[Handler], Transport]:
    from otpy._distribution.zeromq import Wire

    return partial(Wire, node, options, keys)
