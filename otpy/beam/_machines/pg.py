"""Groups that this node shares with ``pg`` on BEAM nodes.

The table and the rules are those of ``pg.py``. Erlang's ``pg`` differs in four ways:

1. It does not greet hidden nodes, so this node greets it, and does so until it has answered.
2. It answers each ``discover`` with a ``sync`` of all its groups, and expects the same.
3. It ends when it gets what it does not expect: an unknown message, or a ``leave`` for a group in
   which it knows no process of this node. Then its own members are missing on every node. So a
   ``join`` or ``leave`` is sent only to a ``pg`` that has got a ``sync`` before, and all messages
   are made by ``term_of``.
4. The pid of a restarted ``pg`` may sort before that of its predecessor.
"""

from typing import Any, Final, Self

import msgspec

from otpy.beam._machines.etf import decode, encode, exact
from otpy.pg._machine import (
    Discovery,
    Effects,
    Entry,
    Groups,
    Join,
    Leave,
    Message,
    Peer,
    Send,
    Sizes,
    Sync,
    Unwatch,
    Watch,
)
from otpy.terms.atom import Atom
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_tuple

CAST: Final = Atom("$gen_cast")
DISCOVER, SYNC, JOIN, LEAVE = Atom("discover"), Atom("sync"), Atom("join"), Atom("leave")


class GroupName:
    """The name of a group: any term. ``:users`` and ``"users"`` are two groups."""

    __slots__ = ("exact", "value")

    def __init__(self, value: Any) -> None:
        self.value = value
        self.exact = exact(value)

    @classmethod
    def of(cls, value: Any, what: str) -> Self:
        """Return a user's name as it would come back from a BEAM node. ``what`` is for errors."""
        term = decode(encode(value, what))
        try:
            return cls(term)
        except TypeError:
            text = f"{what} {shown(value):.80}; expected a value that has a hash"
            raise BadArgument(text) from None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, GroupName) and self.exact == other.exact

    def __hash__(self) -> int:
        return hash(self.exact)

    def __repr__(self) -> str:
        return repr(self.value)


class ToPg(msgspec.Struct, frozen=True):
    """A message for ``pg`` on a BEAM node. Other code cannot send to that name."""

    term: tuple[Any, ...]


def term_of(message: Message) -> ToPg:
    """Return a message of the machine as Erlang's ``pg`` expects it."""
    me = message.pid
    match message:
        case Discovery():
            return ToPg((DISCOVER, me))
        case Sync(_, _, _, entries):
            groups = [(key.value, _pids(me, numbers)) for key, numbers in entries]
            return ToPg((CAST, (SYNC, me, groups)))
        case Join(_, key, numbers):
            return ToPg((JOIN, me, key.value, _pids(me, numbers)))
        case Leave(_, keys, numbers):
            return ToPg((LEAVE, me, _pids(me, numbers), [key.value for key in keys]))


def _pids(me: Pid, numbers: list[int]) -> list[Pid]:
    return [Pid(me.started, me.node, me.bits, number) for number in numbers]


def read(term: Any) -> Message | None:
    """Return the message that a ``pg`` has sent, or None if the term is not valid.

    Since OTP 26 a ``discover`` may also contain the version of the protocol.
    """
    match term:
        case ("discover", Pid() as peer) | ("discover", Pid() as peer, _):
            return Discovery(peer)
        case ("sync", Pid() as peer, [*groups]):
            entries = [_entry(peer, group) for group in groups]
            good = [entry for entry in entries if entry is not None]
            return Sync(peer, True, True, good)
        case ("join", Pid() as peer, group, pids):
            entry = _entry(peer, (group, pids))
            return None if entry is None else Join(peer, *entry)
        case ("leave", Pid() as peer, pids, [*groups]):
            keys = [name for name in map(_name, groups) if name is not None]
            return Leave(peer, keys, _numbers(peer, pids))
        case _:
            return None


def _name(group: Any) -> GroupName | None:
    try:
        return GroupName(group)
    except TypeError:  # it contains an object without a hash
        return None


def _entry(peer: Pid, group: Any) -> Entry | None:
    if not is_tuple(group) or len(group) != 2:
        return None
    name = _name(group[0])
    return None if name is None else (name, _numbers(peer, group[1]))


def _numbers(peer: Pid, pids: Any) -> list[int]:
    listed = pids if is_list(pids) else [pids]
    return [
        pid.number
        for pid in listed
        if type(pid) is Pid and pid.node == peer.node and pid.bits == peer.bits
    ]


class BeamGroups(Groups):
    """The machine of one scope that this node shares with BEAM nodes."""

    sizes = Sizes(groups=1 << 60, members=1 << 60)  # a ``sync`` is one message

    def message(self, message: Message) -> Effects:
        """Handle a message of ``pg`` on a BEAM node, as returned by ``read``."""
        peer = self.peers.get(message.pid.node)
        if isinstance(message, Sync) and (peer is None or peer.pid != message.pid):
            return self._meet(message.pid) + super().message(message)
        return super().message(message)

    def _discovered(self, pid: Pid) -> Effects:
        peer = self.peers.get(pid.node)
        if peer is None or peer.pid != pid:
            return [*self._meet(pid), Send(pid, Discovery(self.pid))]
        return self._all_groups(peer)

    def _meet(self, pid: Pid) -> Effects:
        """Add a peer, in place of its predecessor, and send it all groups of this node."""
        before = self.peers.get(pid.node)
        effects: Effects = []
        if before is not None:
            effects += [Unwatch(before.pid), *self.peer_down(before.pid)]
        peer = self.peers[pid.node] = Peer(pid, sync_begun=True)
        return [*effects, Watch(pid), *self._all_groups(peer)]

    def _all_groups(self, peer: Peer) -> Effects:
        peer.unsent = list(self.counts)
        return self._piece(peer, True)

    def unmet(self, nodes: list[str]) -> list[str]:
        return [node for node in nodes if node not in self.peers]
