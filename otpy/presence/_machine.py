"""The entries of a presence tracker on one node, on top of a replicated map.

An *entry* says that a process is present in a topic under a key, and has metadata. Rules:

1. Only the node of a process writes its entries. ``local`` has those of this node's processes. If a
   change of another node contradicts it, the map is written again.
2. The entries of another node are *shown* while its tracker is within reach, and for
   ``ABSENCE_GRACE`` seconds after that. They are hidden at once if the node is known to have ended.
3. Hidden entries stay in the map, so that a node that returns has to send only what has changed.
   The tracker that started first deletes them if the node has ended, or after ``ABSENCE_TIMEOUT``
   seconds.

Work on the entries of a whole node is a generator. It yields after each ``ENTRIES_AT_ONCE``
entries, so that others can use the tracker between them.
"""

from collections.abc import Generator, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

import msgspec

from otpy._crdt._machines.replicated_map import Key, ReplicatedMap
from otpy.terms.pid import Creation, Pid
from otpy.terms.values import is_tuple

NOTHING: Any = object()
ABSENCE_GRACE = 5.0  # seconds for which the entries of a node that is out of reach stay visible
# Seconds for which the entries of a node that is out of reach are kept, in case it returns.
ABSENCE_TIMEOUT = 600.0
FORGOTTEN_AT_ONCE = 1000  # entries that ``forget`` deletes at most; one message names them all
ENTRIES_AT_ONCE = 200  # entries that are handled in a few milliseconds
Incarnation = tuple[int, int]  # when a node started, and its random bits
Row = tuple[Pid, Any, int]  # process, stored metadata, 0: a replica packs such rows into blocks
type Steps[T] = Generator[None, None, T]
Diff = dict[str, tuple[list[tuple[str | int, Any]], list[tuple[str | int, Any]]]]


class EntryName(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The content of a key of the map. ``started``, ``bits`` and ``number`` are those of the pid.

    It has no node name, because a node may be known by another name elsewhere.
    """

    topic: str
    key: str | int
    started: int
    bits: int
    number: int


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(EntryName).decode


def entry_key(pid: Pid, topic: str, key: str | int) -> Key:
    return (_encode(EntryName(topic, key, pid.started, pid.bits, pid.number)),)


def read_key(key: Key) -> EntryName | None:
    if not is_tuple(key) or len(key) != 1 or type(key[0]) is not bytes:
        return None
    try:
        return _decode(key[0])
    except msgspec.MsgspecError:
        return None


@dataclass(slots=True)
class Remote:
    """The entries of one incarnation of another node."""

    node: str
    rows: dict[Key, Row] = field(default_factory=dict[Key, Row])
    shown: bool = False
    lost_at: float | None = None  # when its tracker was last seen to be out of reach
    ended: bool = False


class Presences:
    """The state machine of a presence tracker on one node.

    ``topics`` has the stored metadata of each visible process, by topic and key. Other threads may
    copy these dicts at any time.
    """

    def __init__(self, replicated: ReplicatedMap) -> None:
        self.map = replicated
        self.incarnation: Incarnation = (replicated.me.started, replicated.me.bits)
        self.topics: dict[str, dict[str | int, dict[Pid, Any]]] = {}
        self.local: dict[Key, Row] = {}
        self.held: dict[Pid, dict[Key, None]] = {}  # the keys of each process of this node
        self.remotes: dict[Incarnation, Remote] = {}
        self.reports = False  # whether ``diffs`` is wanted
        self.diffs: list[Diff] = []  # joins and leaves; none has two changes of the same entry
        self.changed_now: dict[Key, None] = {}  # the entries in the last diff

    # Processes of this node.

    def track(self, pid: Pid, topic: str, key: str | int, meta: Any) -> bool:
        made = entry_key(pid, topic, key)
        if made in self.local:
            return False
        self.held.setdefault(pid, {})[made] = None
        self._put(made, EntryName(topic, key, *self.incarnation, pid.number), (pid, meta, 0))
        return True

    def row(self, pid: Pid, topic: str, key: str | int) -> Row | None:
        return self.local.get(entry_key(pid, topic, key))

    def update(self, old: Row, topic: str, key: str | int, meta: Any) -> bool:
        """Replace the metadata of an entry; return False if ``old`` is no longer its row."""
        pid = old[0]
        made = entry_key(pid, topic, key)
        if self.local.get(made) is not old:
            return False
        self._put(made, EntryName(topic, key, *self.incarnation, pid.number), (pid, meta, 0))
        return True

    def _put(self, made: Key, name: EntryName, row: Row) -> None:
        self.local[made] = row
        self.map.put(made, row)
        self._show(made, name, row)

    def untrack(self, pid: Pid, topic: str, key: str | int) -> None:
        self._remove(pid, [entry_key(pid, topic, key)])

    def pid_down(self, pid: Pid) -> None:
        self._remove(pid, list(self.held.get(pid, ())))

    def _remove(self, pid: Pid, keys: list[Key]) -> None:
        for made in keys:
            row = self.local.pop(made, None)
            if row is None:
                continue
            held = self.held[pid]
            del held[made]
            if not held:
                del self.held[pid]
            self.map.delete(made)
            self._hide(made, row)

    def withdraw(self) -> None:
        """Delete the entries of this node from the map, because its tracker stops."""
        for made in self.local:
            self.map.delete(made)

    def restore(self) -> None:
        """Write the entries of this node that the map lacks, because its tracker is back."""
        for made in self.local:
            self._correct(made)

    def _correct(self, made: Key) -> None:
        row, versions = self.local.get(made), self.map.versions(made)
        if row is None:
            self.map.delete(made)
        elif len(versions) != 1 or versions[0].value is not row:
            self.map.put(made, row)

    # Other nodes.

    def changed(self, keys: Iterable[Key]) -> Steps[None]:
        """Read entries again that changes of other nodes have named."""
        for number, made in enumerate(dict.fromkeys(keys), 1):
            name = read_key(made)
            if name is not None:  # or it is one of a later release
                self._read(made, name)
            if not number % ENTRIES_AT_ONCE:
                yield

    def _read(self, made: Key, name: EntryName) -> None:
        incarnation = (name.started, name.bits)
        if incarnation == self.incarnation:
            self._correct(made)
            return
        rows = [one.value for one in self.map.versions(made) if _is_row(one.value, name)]
        remote = self.remotes.get(incarnation)
        if rows:
            row = rows[-1]
            if remote is None:
                remote = self.remotes[incarnation] = Remote(row[0].node)
            remote.rows[made] = row
            if remote.shown:
                self._show(made, name, row)
        elif remote is not None and made in remote.rows:
            row = remote.rows.pop(made)
            if remote.shown:
                self._hide(made, row)

    def refresh(self, trackers: Iterable[Pid], now: float) -> Steps[float | None]:
        """Show and hide the entries of other nodes; ``trackers`` are those within reach.

        Returns the seconds until this has to be done again, or None.
        """
        present = {(pid.started, pid.bits): pid.node for pid in trackers}
        nodes = set(present.values())
        for incarnation, node in present.items():
            remote = self.remotes.setdefault(incarnation, Remote(node))
            remote.lost_at = None
            if not remote.shown:
                remote.shown = True
                for number, (made, row) in enumerate(remote.rows.items(), 1):
                    self._show(made, _decode(made[0]), row)
                    if not number % ENTRIES_AT_ONCE:
                        yield
        waits: list[float] = []
        for incarnation, remote in list(self.remotes.items()):
            if incarnation in present:
                continue
            if remote.lost_at is None:
                remote.lost_at = now
            remote.ended = remote.ended or remote.node in nodes
            left = remote.lost_at + ABSENCE_GRACE - now
            if remote.shown and left > 0 and not remote.ended:
                waits.append(left)
            elif remote.shown:
                remote.shown = False
                for number, (made, row) in enumerate(remote.rows.items(), 1):
                    self._hide(made, row)
                    if not number % ENTRIES_AT_ONCE:
                        yield
            if not (remote.rows or remote.shown):
                del self.remotes[incarnation]
        return min(waits, default=None)

    def node_up(self, creation: Creation) -> None:
        """Note which incarnation of a node runs. Its earlier ones have ended."""
        for incarnation, remote in self.remotes.items():
            if remote.node == creation.node:
                remote.ended = incarnation != (creation.started, creation.bits)

    def node_ended(self, node: str) -> None:
        for remote in self.remotes.values():
            if remote.node == node:
                remote.ended = True

    def forget(self, now: float) -> None:
        """Delete entries of nodes that have ended or are away for long, as one tracker does."""
        left = FORGOTTEN_AT_ONCE
        for incarnation, remote in list(self.remotes.items()):
            if remote.lost_at is None or remote.shown:
                continue
            if remote.ended or now - remote.lost_at > ABSENCE_TIMEOUT:
                for made in list(islice(remote.rows, left)):
                    self.map.delete(made)
                    del remote.rows[made]
                    left -= 1
                if not remote.rows:
                    del self.remotes[incarnation]

    # The visible entries.

    def _show(self, made: Key, name: EntryName, row: Row) -> None:
        pid, meta, _ = row
        metas = self.topics.setdefault(name.topic, {}).setdefault(name.key, {})
        old = metas.get(pid, NOTHING)
        metas[pid] = meta
        if old is NOTHING:
            self._report(made, name, joins=[meta])
        elif old is not meta:
            self._report(made, name, joins=[meta], leaves=[old])

    def _hide(self, made: Key, row: Row) -> None:
        name = _decode(made[0])
        keys = self.topics[name.topic]
        metas = keys[name.key]
        self._report(made, name, leaves=[metas.pop(row[0])])
        if not metas:
            del keys[name.key]
            if not keys:
                del self.topics[name.topic]

    def size(self) -> int:
        remotes = [remote for remote in list(self.remotes.values()) if remote.shown]
        return len(self.local) + sum(len(remote.rows) for remote in remotes)

    # Reports.

    def _report(
        self, made: Key, name: EntryName, joins: Iterable[Any] = (), leaves: Iterable[Any] = ()
    ) -> None:
        if not self.reports:
            return
        if made in self.changed_now or not self.diffs:
            self.diffs.append({})
            self.changed_now.clear()
        self.changed_now[made] = None
        diff = self.diffs[-1].setdefault(name.topic, ([], []))
        for metas, found in zip(diff, (joins, leaves), strict=True):
            metas.extend((name.key, meta) for meta in found)

    def take_diffs(self) -> list[Diff]:
        diffs, self.diffs = self.diffs, []
        return diffs

    def everything(self) -> Diff:
        """Return a diff in which all visible entries join, and report changes from now on."""
        self.reports, self.diffs = True, []
        return {
            topic: ([(key, meta) for key, metas in keys.items() for meta in metas.values()], [])
            for topic, keys in self.topics.items()
        }


def _is_row(value: Any, name: EntryName) -> bool:
    return (
        is_tuple(value)
        and len(value) == 3
        and type(value[0]) is Pid
        and (value[0].started, value[0].bits, value[0].number)
        == (name.started, name.bits, name.number)
        and type(value[2]) is int
    )
