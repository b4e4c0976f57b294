"""Discovery on the local network, by UDP broadcast or multicast."""

import ipaddress
import socket

from otpy._distribution._machines import gossip
from otpy._distribution._machines.dialing import Entry, check_port
from otpy._distribution.cookie import check_strength, gossip_key, spellings
from otpy._distribution.strategies import Here
from otpy._runtime.arguments import check_seconds
from otpy._runtime.logger import logger
from otpy._system.sockets import bind_to_group
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds, is_whole

LOG = logger("otpy.discovery")
# The number and the seconds of waits for datagrams in the first call of ``found``, because other
# nodes answer a new one at their next tick.
LISTENS, LISTEN = 6, 0.1
READS_PER_TURN = 2000  # datagrams read in one go, so that a flood does not block the thread forever
MAX_HOPS = 255


class Gossip:
    """A strategy that finds the nodes with the same cookie, address and port.

    ``address`` is a broadcast address or an IPv4 multicast group, by default that of libcluster.
    Multicast packets are sent by ``interface``, the address of a network interface of this machine,
    and pass fewer than ``ttl`` routers.

    A node announces itself every ``interval`` seconds, and at once when it finds a new node. A node
    expires after ``expire_after`` seconds without a packet. Packets are signed with a key derived
    from the cookie but not encrypted, so anyone on the network can read the nodes' names and
    addresses.

    Raises ``BadArgument``. The start of the node raises ``WeakCookie`` for a short cookie beyond
    loopback, and ``NodeError`` if the address cannot be used here.
    """

    def __init__(
        self,
        address: str = "233.252.1.32",
        port: int = 45892,
        *,
        interface: str = "0.0.0.0",
        ttl: int = 1,
        interval: Seconds = 1.0,
        expire_after: Seconds = 10.0,
    ) -> None:
        self.multicast = _ipv4("address", address).is_multicast
        _ipv4("interface", interface)
        check_port("port", port)
        if not is_whole(ttl, 0) or ttl > MAX_HOPS:
            raise BadArgument(f"ttl={shown(ttl)}; expected an int from 0 to {MAX_HOPS}")
        interval = check_seconds("interval", interval)
        expire_after = check_seconds("expire_after", expire_after)
        if not 0 < interval < expire_after:
            raise BadArgument(
                f"interval={interval!r}, expire_after={expire_after!r}; expected an interval "
                "above 0 and shorter than what is heard stays"
            )
        self.address, self.port = address, port
        self.interface, self.ttl = interface, ttl
        self.interval, self.expire_after = interval, expire_after

    def open(self, here: Here) -> "OpenGossip":
        """Open the socket of a node."""
        check_strength(here.cookie, self.address)
        return OpenGossip(self, here)

    def __repr__(self) -> str:
        return f"Gossip({self.address!r}, {self.port})"


def _ipv4(what: str, address: object) -> ipaddress.IPv4Address:
    try:
        return ipaddress.IPv4Address(text_of(address))
    except ValueError:
        raise BadArgument(f"{what}={shown(address):.80}; expected an IPv4 address") from None


class OpenGossip:
    def __init__(self, config: Gossip, here: Here) -> None:
        self.config = config
        self.clock = here.clock
        self.machine = gossip.Gossip(
            gossip_key(here.cookie),
            here.life,
            here.entry.host,
            here.entry.port,
            config.expire_after,
            here.entry.hidden,
            others=tuple(gossip_key(text) for text in spellings(here.cookie)[1:]),
        )
        self.due = float("-inf")
        self.complained = False  # true if a failure has been logged since the last announcement
        self.first = True
        self.socket = _socket(config)

    def found(self) -> list[Entry]:
        """The nodes whose packets arrived. Announces this node if that is due."""
        for _ in range(LISTENS if self.first else 1):
            if self.clock.now() >= self.due:
                self._say()
            self._receive(LISTEN if self.first else 0.0)
        self.first = False
        return self.machine.entries(self.clock.now())

    def _say(self, leaving: bool = False) -> None:
        self.due = self.clock.now() + self.config.interval
        packet = self.machine.say(leaving)
        try:
            self.socket.sendto(packet, (self.config.address, self.config.port))
        except OSError as error:  # such as a network that is down; datagrams may still arrive
            if not self.complained:
                self.complained = True
                me = self.machine.incarnation.node
                LOG.warning("%s: %r cannot announce this node: %s", me, self.config, error)
        else:
            self.complained = False

    def _receive(self, seconds: float) -> None:
        until = self.clock.now() + seconds
        for _ in range(READS_PER_TURN):
            self.socket.settimeout(max(0.0, until - self.clock.now()))
            try:
                # One byte more than allowed, so that a longer datagram is recognized.
                datagram = self.socket.recv(gossip.MAX_PACKET + 1)
            except BlockingIOError, TimeoutError:
                return
            if self.machine.receive(datagram, self.clock.now()):
                self.due = float("-inf")  # announce this node to the new one soon

    def leave(self) -> None:
        self._say(leaving=True)

    def close(self) -> None:
        """Close the socket. A call of ``found`` that is still running then fails unlogged."""
        self.complained = True
        self.socket.close()


def _socket(config: Gossip) -> socket.socket:
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # shared by this machine's nodes
        if config.multicast:
            interface = socket.inet_aton(config.interface)
            membership = socket.inet_aton(config.address) + interface
            made.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
            made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, interface)
            made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, config.ttl)
            made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 1)
        else:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        bind_to_group(made, config.address, config.port)
    except OSError as error:
        made.close()
        raise NodeError(f"{config!r} cannot be used here: {error}") from error
    return made
