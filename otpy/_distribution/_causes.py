"""Explains why a node probably cannot reach another node. Everything here may block.

The cause follows from the way in which the latest attempt has failed, and from the addresses that
the two hosts have on this machine. Nothing is sent to the other node.
"""

import socket
from ipaddress import IPv4Address, IPv6Address, ip_address

from otpy._distribution._machines.base_names import short_name
from otpy._distribution._machines.dialing import Entry, Failure, parsed_address, tcp
from otpy._system.sockets import source_address

Address = IPv4Address | IPv6Address
RISK = "Until they connect, both may run a job of one Global name without a quorum"
NO_ANSWER = (
    "Nothing answers there. Check that the node runs, and that no firewall blocks the port. It may "
    "also listen only on loopback, if its own machine resolves its host name to such an address."
)


class Listener:
    """This node's announced entry and listening host, and its aliases in the discovery."""

    def __init__(self, entry: Entry, host: str, found: list[Entry]) -> None:
        self.entry = entry
        self.host = host
        self.address = _resolved(host)
        # Treat all entries on this host as this node's own, because a web worker finds only the
        # name and port of its host's first worker through DNS.
        own = [entry, *(one for one in found if one.host == entry.host)]
        self._roles = {_role(one) for one in own}
        self._aliases = [one for one in found if self._is_alias(one)]

    def _is_alias(self, entry: Entry) -> bool:
        """Return whether an entry stands for this node, at another address of this machine.

        A loopback address of the same IP version is not an alias, because it may belong to another
        node.
        """
        address = parsed_address(entry.host)
        if address is None or entry.host == self.entry.host or _role(entry) not in self._roles:
            return False
        return (not address.is_loopback or self._has_other_version(address)) and _is_local(address)

    def _has_other_version(self, address: Address) -> bool:
        return self.address is not None and address.version != self.address.version

    def is_duplicate(self, entry: Entry) -> bool:
        """Return whether an entry is only a second address of this node, or of another one.

        If the discovery lists this node with both an IPv4 and an IPv6 address, it is assumed to
        list every node that way.
        """
        if entry in self._aliases:
            return True
        address = parsed_address(entry.host)
        if address is None or not self._has_other_version(address):
            return False
        return any(ip_address(one.host).version == address.version for one in self._aliases)


def explain(me: Listener, peer: Entry, failure: Failure) -> str | None:
    """Return the warning about an unreachable peer, or None if ``peer`` is this node itself."""
    address = _resolved(peer.host)
    if failure == "itself" and not _is_wrongly_loopback(peer.host, address):
        return None
    own = _shown(me.host, me.entry.port, me.address)
    return (
        f"{me.entry.name}, which listens on {own}, cannot reach {peer.name} at "
        f"{_shown(peer.host, peer.port, address)}. {_cause(me, peer, address, failure)} {RISK}"
    )


def _cause(me: Listener, peer: Entry, address: Address | None, failure: Failure) -> str:
    if address is None:
        return f"The name {peer.host} does not resolve here. Correct it, or add it to DNS."
    if not _is_local(address) and (cause := _own_loopback(me)):
        return cause if failure == "one_way" else f"Nothing answers there. {cause}"
    if failure == "one_way":
        return (
            f"That node answers, but cannot connect back to {_shown(me.entry.host, me.entry.port)}"
            ". Check that this address leads here from its machine, and that no firewall blocks "
            "the port."
        )
    if _is_wrongly_loopback(peer.host, address):
        return (
            f"The name {peer.host} resolves to a loopback address here. If that node runs on "
            "another machine, correct the name in /etc/hosts or DNS; otherwise check that it runs."
        )
    if address.is_loopback and me.address is not None and not me.address.is_loopback:
        return (
            "Nothing answers at this loopback address. If that node runs on another machine, give "
            "it and the discovery an address of that machine; otherwise check that it runs."
        )
    return NO_ANSWER


def _own_loopback(me: Listener) -> str | None:
    """Return why other machines cannot reach this node, if that is because of loopback."""
    remedy = "give this node its machine's address in the network with --host or host="
    if me.address is not None and me.address.is_loopback:
        if parsed_address(me.host) is None and me.host != "localhost":
            return (
                f"Other machines cannot reach this node, because its host name {me.host} resolves "
                f"to a loopback address. Correct that in /etc/hosts, or {remedy}."
            )
        return f"Other machines cannot reach this node, because it listens on loopback; {remedy}."
    announced = parsed_address(me.entry.host)
    if me.entry.host == "localhost" or (announced is not None and announced.is_loopback):
        return (
            "Other machines cannot reach this node, because its name gives them the loopback "
            f"address {me.entry.host}; {remedy}."
        )
    return None


def misleading_name(host: str, peer_hosts: list[str]) -> str | None:
    """Return the cause if a node listens on loopback by accident, and a peer has another host."""
    if parsed_address(host) is not None or host == "localhost" or not _is_loopback(host):
        return None
    if all(map(_is_loopback, peer_hosts)):
        return None
    return (
        f"its host name {host} resolves to a loopback address, which other machines cannot reach. "
        "Correct that in /etc/hosts, or give this node its machine's address in the network with "
        "--host, OTPY_HOST or host="
    )


def _is_loopback(host: str) -> bool:
    return (address := _resolved(host)) is not None and address.is_loopback


def _is_wrongly_loopback(host: str, address: Address | None) -> bool:
    """Return whether a name other than localhost or this machine's own resolves to loopback."""
    is_name = parsed_address(host) is None and host not in ("localhost", socket.gethostname())
    return is_name and address is not None and address.is_loopback


def _role(entry: Entry) -> tuple[str, int]:
    return short_name(entry.name), entry.port


def _shown(host: str, port: int, address: Address | None = None) -> str:
    text = tcp(host, port).removeprefix("tcp://")
    return text if address is None or parsed_address(host) is not None else f"{text} ({address})"


def _resolved(host: str) -> Address | None:
    """Resolve a host as a node does, preferring IPv4. Return None if the lookup fails."""
    if (address := parsed_address(host)) is not None:
        return address
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, ValueError:  # ValueError means that the name cannot be encoded
        return None
    addresses = [ip_address(place[0]) for *_, place in found]
    return min(addresses, key=lambda address: address.version, default=None)


def _is_local(address: Address) -> bool:
    """Return whether an address belongs to this machine.

    The route to a local address has that same address as its source.
    """
    if address.is_loopback:
        return True
    try:
        return parsed_address(source_address(str(address))) == address
    except OSError:
        return False
