"""Discovery by gossip: nodes announce their addresses in authenticated datagrams.

A packet is a mark, an HMAC-SHA256 and a MessagePack array. It has the incarnation of its node and a
sequence number. A node accepts a packet only if the HMAC is made with the shared key, and if the
packet is newer than the latest one of its node. So an attacker without the key cannot forge
packets. A replayed packet has no effect while the node's latest packet is remembered. After that, a
replay can only make us dial an address where no node, or another node, answers.

| packet                          | effect                                                   |
|---------------------------------|----------------------------------------------------------|
| a newer one                     | the node has this address for ``expire_after`` seconds   |
| a newer one of a leaving node   | the node has no address any more                         |
| any other                       | none                                                     |
"""

import hashlib
import hmac

import msgspec

from otpy._distribution._machines.dialing import Entry, wrong
from otpy.terms.pid import Creation

MARK = b"otpy gossip 1\n"
MAC_BYTES = 32  # bytes
MAX_PACKET = 1024  # bytes; a name and a host have at most 255 each
MAX_NODES = 1000  # nodes that are remembered


class Packet(msgspec.Struct, frozen=True, array_like=True):
    """An announcement: the node's incarnation, the packet's number in it, and the address."""

    name: str
    started: int
    bits: int
    number: int
    host: str
    port: int
    leaving: bool
    hidden: bool = False


_decode = msgspec.msgpack.Decoder(Packet).decode


class LastPacket(msgspec.Struct):
    packet: Packet
    when: float


class Gossip(msgspec.Struct):
    """The machine of one node. ``expire_after`` is in seconds.

    All nodes share ``key``, except those whose cookie is spelled differently: their keys are in
    ``others``.
    """

    key: bytes
    incarnation: Creation
    host: str
    port: int
    expire_after: float
    hidden: bool = False
    number: int = 0
    others: tuple[bytes, ...] = ()
    heard: dict[str, LastPacket] = msgspec.field(default_factory=dict[str, LastPacket])

    def say(self, leaving: bool = False) -> bytes:
        self.number += 1
        me = self.incarnation
        words = Packet(
            me.node,
            me.started,
            me.bits,
            self.number,
            self.host,
            self.port,
            leaving,
            self.hidden,
        )
        data = msgspec.msgpack.encode(words)
        return MARK + self._mac(data, self.key) + data

    def _mac(self, data: bytes, key: bytes) -> bytes:
        return hmac.digest(key, MARK + data, hashlib.sha256)

    def receive(self, datagram: bytes, now: float) -> bool:
        """Handle a datagram; return whether it announces an unknown node or a new incarnation."""
        packet = self._read(datagram)
        if packet is None or packet.name == self.incarnation.node:
            return False
        before = self.heard.get(packet.name)
        if before is not None and _order(packet) <= _order(before.packet):
            return False
        if before is None and len(self.heard) >= MAX_NODES:
            del self.heard[min(self.heard, key=lambda name: self.heard[name].when)]
        self.heard[packet.name] = LastPacket(packet, now)
        new = before is None or before.packet.bits != packet.bits or self._over(before, now)
        return new and not packet.leaving

    def _read(self, datagram: bytes) -> Packet | None:
        if len(datagram) > MAX_PACKET or not datagram.startswith(MARK):
            return None
        mac, data = datagram[len(MARK) : len(MARK) + MAC_BYTES], datagram[len(MARK) + MAC_BYTES :]
        keys = (self.key, *self.others)
        if not any(hmac.compare_digest(mac, self._mac(data, key)) for key in keys):
            return None
        try:
            packet = _decode(data)
        except msgspec.MsgspecError:
            return None  # authentic, but of another version
        return packet if wrong(_entry(packet)) is None else None

    def _over(self, heard: LastPacket, now: float) -> bool:
        return heard.packet.leaving or now - heard.when >= self.expire_after

    def entries(self, now: float) -> list[Entry]:
        fresh = [heard for _, heard in sorted(self.heard.items()) if not self._over(heard, now)]
        return [_entry(heard.packet) for heard in fresh]


def _order(packet: Packet) -> tuple[int, int, int]:
    return packet.started, packet.bits, packet.number


def _entry(packet: Packet) -> Entry:
    return Entry(packet.name, packet.host, packet.port, hidden=packet.hidden)
