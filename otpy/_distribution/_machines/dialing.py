"""The choice of the nodes to dial, from those that discovery found.

Rules. The choice is made anew at every tick, from the nodes that are found and connected at that
time, so no change can be missed. Discovery opens connections and never closes any.

A node that said goodbye because it drains is not dialed until a new incarnation of it says hello.
If discovery still finds the node, it is nevertheless dialed every ``dial_again`` seconds, and a new
incarnation answers with its hello. Otherwise a node that is restarted and finds no other node
itself would never be connected again.
"""

from collections.abc import Container, Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Literal

import msgspec

from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.names import is_node_name
from otpy.terms.pid import Creation
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

# The nodes to which a node may connect automatically: ``kernel``'s ``dist_auto_connect``.
#
# Rules. A node automatically dials the nodes that it finds or that peers report, those that it
# lost, and those that a message is sent to. This rule does not limit incoming connections. It does
# not limit explicit connects either, until the attempt is given up or the resulting session has
# ended.
#
# | how      | automatic connections                                           |
# |----------|-----------------------------------------------------------------|
# | "always" | to every node                                                   |
# | "once"   | to a node, until a session with it has ended                    |
# | "never"  | none                                                            |

AutoConnect = Literal["always", "once", "never"]
# Why there is no session with a node. "unanswered" means that nothing answered at the address, and
# "one_way" that the node answered but did not connect back. "declined" means that the node said
# goodbye, and "itself" that the address belongs to the dialing node.
Failure = Literal["unanswered", "one_way", "declined", "itself"]
MAX_NODES = 1000  # nodes accepted from discovery, because a malicious source may name any number
MAX_PORT = 65535
DIAL_AGAIN = 10.0  # seconds


class AutoConnecting(msgspec.Struct):
    """The ``AutoConnect`` rule of one node, applied to the names of other nodes."""

    how: AutoConnect = "always"
    asked: dict[str, None] = msgspec.field(default_factory=dict[str, None])
    barred: dict[str, None] = msgspec.field(default_factory=dict[str, None])

    def may(self, name: str) -> bool:
        if self.how == "always" or name in self.asked:
            return True
        return self.how == "once" and name not in self.barred

    def ask(self, name: str) -> None:
        """Allow an explicit connect to a node."""
        self.asked[name] = None

    def give_up(self, name: str) -> None:
        """End an explicit connect that has taken too long."""
        self.asked.pop(name, None)

    def down(self, name: str) -> None:
        self.asked.pop(name, None)
        if self.how == "once":
            self.barred[name] = None


class Entry(DataClass, frozen=True):
    """The address on which a node listens, and its OS process id (0 if not known).

    A ``hidden`` node is dialed only on request, never because discovery found it.
    """

    name: str
    host: str
    port: int
    pid: int = 0
    hidden: bool = False

    @property
    def address(self) -> str:
        """``tcp://host:port``."""
        return tcp(self.host, self.port)


def tcp(host: str, port: int) -> str:
    host = bare(host)
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"


def bare(host: str) -> str:
    """Return a host or the name of a node, without the brackets around an IPv6 host."""
    before, at, last = host.rpartition("@")
    if last.startswith("[") and last.endswith("]"):
        last = last[1:-1]
    return f"{before}{at}{last}"


def parsed_address(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def check_port(what: str, port: object, least: int = 1) -> None:
    if not is_whole(port, least) or port > MAX_PORT:
        raise BadArgument(f"{what}={shown(port)}; expected an int from {least} to {MAX_PORT}")


def wrong(entry: object) -> str | None:
    if not isinstance(entry, Entry):
        return f"{shown(entry):.80} is no Entry"
    if not is_node_name(entry.name):
        return f"{shown(entry.name):.80} is not a node's name"
    if not (isinstance(entry.host, str) and entry.host):
        return f"{shown(entry.host):.80} is not a host"
    if not is_whole(entry.port, 1) or entry.port > MAX_PORT:
        return f"{shown(entry.port):.80} is not a port"
    return None


def merged(answers: Iterable[Sequence[Entry]]) -> list[Entry]:
    """Merge the results of several strategies; the first entry for each node counts."""
    found: dict[str, Entry] = {}
    for answer in answers:
        for entry in answer:
            if len(found) < MAX_NODES:
                found.setdefault(entry.name, entry)
    return list(found.values())


class Left(msgspec.Struct):
    """An incarnation of a node that drained, and when the node may be dialed again."""

    incarnation: Creation
    again: float


class Dialing(msgspec.Struct):
    me: str
    draining: bool = False
    incarnations: dict[str, Creation] = msgspec.field(default_factory=dict[str, Creation])
    left: dict[str, Left] = msgspec.field(default_factory=dict[str, Left])
    dial_again: float = DIAL_AGAIN

    def wanted(self, found: Iterable[Entry], connected: Container[str], now: float) -> list[Entry]:
        wanted: list[Entry] = []
        for entry in found:
            if entry.hidden or entry.name == self.me or entry.name in connected:
                continue
            if self.may(entry.name, now):
                wanted.append(entry)
                if entry.name in self.left:
                    self.left[entry.name].again = now + self.dial_again
        return wanted

    def may(self, name: str, now: float) -> bool:
        left = self.left.get(name)
        return not self.draining and (left is None or left.again <= now)

    def goodbye(self, incarnation: Creation, now: float) -> None:
        """Handle the goodbye of a node that drains; a late one of an old incarnation is ignored."""
        known = self.incarnations.get(incarnation.node)
        if known is None or known.started <= incarnation.started:
            self.left[incarnation.node] = Left(incarnation, now + self.dial_again)

    def heard(self, incarnation: Creation) -> None:
        self.incarnations[incarnation.node] = incarnation
        left = self.left.get(incarnation.node)
        if left is not None and left.incarnation != incarnation:
            del self.left[incarnation.node]

    def forget(self, name: str) -> None:
        """Remove a node that does not come back under this name."""
        self.incarnations.pop(name, None)
        self.left.pop(name, None)
