"""Translating the pids of a node that was named after its first processes had started.

Pids and references are values, so on their own node they keep the node's first name
(``Node.original_identity``), "nonode@nohost". Other nodes need the present name to reach the node.
The mesh of a renamed node therefore writes the present name into outgoing pids and references, and
restores the first name in its own ones that come back.

Pids must sort equally on all nodes. They are sorted by the start time of their node, and by its
name only if two nodes started in the same millisecond. A renamed node refuses connections of nodes
with its own start time, because their pids would sort differently on the two nodes.

Only a renamed node searches each of its messages for pids.
"""

from typing import TYPE_CHECKING, Any

import msgspec

from otpy._distribution.codec.format import PID, REF, Buffer
from otpy._distribution.frames import PAYLOAD, Stream, encode_signal_apart
from otpy._distribution.routing import Routing
from otpy._runtime.node import Node
from otpy.terms.names import At
from otpy.terms.pid import Creation, Pid, Ref
from otpy.terms.signals import CastSignal, Message, Signal

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

# Index of the node's name in a packed pid or reference, after the tag and ``started``.
NAME_INDEX = 2


class Renamer:
    """Translates pids and references of a renamed node.

    ``original`` is the node's incarnation under its first name. ``name`` is the name that other
    nodes know.
    """

    def __init__(self, original: Creation, name: str) -> None:
        self.original = original
        self.name = name

    # Out.

    def encode(self, signal: Signal) -> list[Buffer]:
        """Return ``encode_signal_apart`` of the translated signal. Raises ``NotSendable``."""
        payload = PAYLOAD.get(type(signal))
        changed: dict[str, Any] = {}
        for field in signal.__struct_fields__:
            value = getattr(signal, field)
            if field != payload and isinstance(value, (Pid, Ref)):
                changed[field] = self.outward(value)
        return encode_signal_apart(msgspec.structs.replace(signal, **changed), self.outward)

    def outward(self, term: Any) -> Any:
        """The pid or reference with the name that other nodes know; any other value unchanged."""
        if isinstance(term, (Pid, Ref)) and term.node == self.original.node:
            return msgspec.structs.replace(term, node=self.name)
        return term

    # In.

    def homeward(self, term: Any) -> Any:
        """The received pid or reference with the node name that it has on this node."""
        if self._ours(term.node, term.started, term.bits):
            return msgspec.structs.replace(term, node=self.original.node)
        return term

    def inward(self, held: Signal | Stream) -> None:
        """Restore the first name in this node's own pids in a signal that is still packed."""
        for field in held.__struct_fields__:
            value = getattr(held, field)
            if isinstance(value, (Pid, Ref)):
                msgspec.structs.force_setattr(held, field, self.homeward(value))
            elif type(value) is list:
                packed: list[Any] = value  # pyright: ignore[reportUnknownVariableType]
                # The bodies of a stream are values side by side, without a tag before them.
                values: list[Any] = packed if isinstance(held, Stream) else [packed]
                for item in values:
                    if type(item) is list:
                        self._packed_inward(item)  # pyright: ignore[reportUnknownArgumentType]

    def _packed_inward(self, packed: list[Any]) -> None:
        left: list[list[Any]] = [packed]
        while left:
            items = left.pop()
            if len(items) > NAME_INDEX + 1 and (items[0] == PID or items[0] == REF):
                if self._ours(items[NAME_INDEX], items[NAME_INDEX - 1], items[NAME_INDEX + 1]):
                    items[NAME_INDEX] = self.original.node
            else:
                nested: list[Any] = [item for item in items if type(item) is list]
                left.extend(nested)

    def _ours(self, node: Any, started: Any, bits: Any) -> bool:
        original = self.original
        return bool(node == self.name and started == original.started and bits == original.bits)


class RenamedRouting(Routing):
    def send_now(self, sender: Pid, dest: Pid | At, data: bytes) -> None:
        self.stream(sender, dest, False, data)

    def stream(self, sender: Pid, dest: Pid | At, cast: bool, body: Any) -> None:
        make = CastSignal if cast else Message
        self.route(dest.node, make(sender, dest, body))


def routing_of(mesh: "Mesh") -> tuple[Routing, Renamer | None]:
    node = mesh.node
    if node.original_identity == node.creation:
        return Routing(mesh), None
    routing, renamer = RenamedRouting(mesh), Renamer(node.original_identity, node.name)
    routing.encode = renamer.encode
    routing.barred_start = node.original_identity.started
    return routing, renamer


def latest_incarnation(node: Node) -> Creation:
    """The incarnation of a node with the time at which its distribution started.

    A node that restarts its distribution stays the same incarnation. Discovery needs the later
    time to recognize the latest start.
    """
    made = node.creation
    return Creation(max(made.started, int(node.clock.wall() * 1000)), made.node, made.bits)
