"""The rows that keys without an entry have in a horde's replicated map.

- A *parcel* has keys of one shard that have stopped for a move, with their hand-offs. The owner of
  the shard takes them and deletes the row. Until then, the parcel outlives any single node.
- An *active* key is one that the owner of its shard starts again if its node is lost. Its row also
  says whether the key is in the horde's table, so that a key that was just deleted does not return.
- A *timed* key is one that a timer of its own keeps running past its ``idle_timeout``. Its next
  node needs that for ``failed_starts.py``. A key with an entry has this row, too. It is a row of
  its own because otpy 0.5 passes unknown rows on, but would misread a new value in an active row.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

import msgspec

from otpy.crdt._machines.replicated_map import Key, ReplicatedMap
from otpy.horde._routing._machines.directory import shard_of
from otpy.terms.values import is_tuple

PARCEL = "parcel"  # begins the key of a row whose value is a shard and the encoded keys
ACTIVE = "active"  # begins the key of a row that ends with the identity of an active key
TIMED = "timed"  # the same for a timed key
STORED = "stored"  # the value of an active row for a key that is in the table; otherwise it is True


class Moved(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key between two processes. ``origin`` is its last node, and why it has left."""

    identity: bytes
    data: bytes | None  # the hand-off
    is_unsaved: bool  # True if that has changes which its store lacks
    origin: tuple[str, str] | None
    held_by: str | None = None  # the node that has stopped it for lack of a quorum


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Moved]).decode


class KeyRows:
    """The rows as one supervisor knows them."""

    def __init__(self, replicated: ReplicatedMap) -> None:
        self.map = replicated
        self.parcels: dict[Key, int] = {}  # the shard of each
        self.parcel_counts = Counter[int]()  # by shard
        self.parcel_shards = 0  # one bit for each shard that has a parcel
        self.active: dict[bytes, bool] = {}  # True for a key that is in the table
        self.timed = OrderedDict[bytes, None]()  # in the order of ``next_timed``
        self.packing: dict[int, list[Moved]] = {}  # by shard, until ``write``
        self.packed_bytes = 0

    def changed(self, keys: Iterable[Key]) -> list[Key]:
        """Read rows again that changes of other nodes have named; return the other keys."""
        others: list[Key] = []
        for key in keys:
            if not is_tuple(key) or key[0] not in (PARCEL, ACTIVE, TIMED):
                others.append(key)
            elif key[0] == TIMED:
                if self.map.versions(key):
                    self.timed[key[1]] = None
                else:
                    self.timed.pop(key[1], None)
            elif not (versions := self.map.versions(key)):
                self._forget_parcel(key)
                self.active.pop(key[1], None)
            elif key[0] == PARCEL:
                self._add_parcel(key, versions[0].value[0])
            else:
                self.active[key[1]] = versions[0].value == STORED
        return others

    def set_active(self, identity: bytes, is_stored: bool) -> bool:
        """Add or update the row of an active key; return whether that has changed the map."""
        if self.active.get(identity) == is_stored:
            return False
        self.active[identity] = is_stored
        self.map.put((ACTIVE, identity), STORED if is_stored else True)
        return True

    def clear_active(self, identity: bytes) -> bool:
        """Remove the row of an active key; return whether it had one."""
        if self.active.pop(identity, None) is None:
            return False
        self.map.delete((ACTIVE, identity))
        return True

    def set_timed(self, identity: bytes) -> bool:
        """Add the row of a timed key; return whether that has changed the map."""
        if identity in self.timed:
            return False
        self.timed[identity] = None
        self.map.put((TIMED, identity), True)
        return True

    def clear_timed(self, identity: bytes) -> bool:
        """Remove the row of a timed key; return whether it had one."""
        if identity not in self.timed:
            return False
        del self.timed[identity]
        self.map.delete((TIMED, identity))
        return True

    def next_timed(self, count: int) -> list[bytes]:
        """Return some timed keys. Repeated calls go through all of them in turn."""
        batch = list(islice(self.timed, count))
        for identity in batch:
            self.timed.move_to_end(identity)
        return batch

    def pack(self, moved: Moved) -> None:
        """Add a key to the next parcel of its shard."""
        self.packing.setdefault(shard_of(moved.identity), []).append(moved)
        self.packed_bytes += len(moved.data or b"")

    def write(self, unique: Callable[[], Any]) -> None:
        """Put the packed keys into the map. ``unique`` returns a value that no node has used."""
        packing = self.packing
        self.packing = {}
        self.packed_bytes = 0
        for shard, keys in packing.items():
            key = PARCEL, unique()
            self._add_parcel(key, shard)
            self.map.put(key, (shard, _encode(keys)))

    def take(self, shards: int) -> Iterator[Moved]:
        """Remove the parcels of a set of shards, and yield their keys."""
        if not shards & self.parcel_shards:  # the usual case, which needs no scan
            return
        for key in [key for key, shard in self.parcels.items() if shards >> shard & 1]:
            yield from self._read(key)
            self._forget_parcel(key)
            self.map.delete(key)

    def waiting(self) -> Iterator[Moved]:
        """Yield the keys of all parcels."""
        for key in self.parcels:
            yield from self._read(key)

    def _add_parcel(self, key: Key, shard: int) -> None:
        if key not in self.parcels:
            self.parcels[key] = shard
            self.parcel_counts[shard] += 1
            self.parcel_shards |= 1 << shard

    def _forget_parcel(self, key: Key) -> None:
        if (shard := self.parcels.pop(key, None)) is not None:
            self.parcel_counts[shard] -= 1
            if not self.parcel_counts[shard]:
                del self.parcel_counts[shard]
                self.parcel_shards &= ~(1 << shard)

    def _read(self, key: Key) -> list[Moved]:
        return _decode(self.map.versions(key)[0].value[1])
