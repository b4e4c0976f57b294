"""The records that a horde's replicated map holds for keys, apart from full entries.

- A *parcel* holds keys of one shard that have stopped for a move, with their hand-offs. The owner
  of the shard takes them and deletes the record. Until then, the parcel outlives any single node.
- An *active* key is one that the owner of its shard starts again if its node is lost. Its record
  also says whether the key is in the horde's table, so that a key that was just deleted does not
  return.
- A *timed* key is one that a timer of its own keeps running past its ``idle_timeout``. Its next
  node needs to know this for rule 3 of ``failed_starts.py``. A key with an entry has this record,
  too.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

import msgspec

from otpy._crdt._machines.replicated_map import Key, ReplicatedMap
from otpy.horde._routing._machines.directory import shard_of
from otpy.terms.values import is_tuple

# A parcel, which is a group of moving keys, has the map key ``(PARCEL, unique value)``. The map's
# value holds the shard and the encoded keys.
PARCEL = "parcel"
ACTIVE = "active"  # an active key has the map key ``(ACTIVE, identity)``
TIMED = "timed"  # a timed key has the map key ``(TIMED, identity)``
# The map holds this value for an active key that is saved in the database, and True for any other
# active key.
STORED = "stored"


class Moved(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key that has stopped for a move, and has not started again yet.

    ``origin`` holds the name of its last node, and the reason why it left.
    """

    identity: bytes
    data: bytes | None  # the encoded state for the next process, if any
    is_unsaved: bool  # True if ``data`` has changes that are not in the store
    origin: tuple[str, str] | None
    held_by: str | None = None  # the node that stopped the key for lack of a quorum
    idle_for: float = 0.0  # seconds without a request before it stopped


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Moved]).decode


class KeyRecords:
    """One horde server's index of the parcels, active keys and timed keys in the map."""

    def __init__(self, replicated: ReplicatedMap) -> None:
        self.map = replicated
        self.parcels: dict[Key, int] = {}  # the shard of each parcel
        self.parcel_counts = Counter[int]()  # the number of parcels in each shard
        self.parcel_shards = 0  # one bit for each shard that has a parcel
        self.active: dict[bytes, bool] = {}  # for each active key, whether it is in the database
        self.timed = OrderedDict[bytes, None]()  # the timed keys; ``next_timed`` rotates them
        self.packing: dict[int, list[Moved]] = {}  # keys for the next ``write``, by shard
        self.packed_bytes = 0

    def changed(self, keys: Iterable[Key]) -> list[Key]:
        """Follow other nodes' changes to the map; return the map keys that are not records."""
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
        """Mark a key to be restarted if its node is lost; return whether the map has changed."""
        if self.active.get(identity) == is_stored:
            return False
        self.active[identity] = is_stored
        self.map.put((ACTIVE, identity), STORED if is_stored else True)
        return True

    def clear_active(self, identity: bytes) -> bool:
        if self.active.pop(identity, None) is None:
            return False
        self.map.delete((ACTIVE, identity))
        return True

    def set_timed(self, identity: bytes) -> bool:
        if identity in self.timed:
            return False
        self.timed[identity] = None
        self.map.put((TIMED, identity), True)
        return True

    def clear_timed(self, identity: bytes) -> bool:
        if identity not in self.timed:
            return False
        del self.timed[identity]
        self.map.delete((TIMED, identity))
        return True

    def next_timed(self, count: int) -> list[bytes]:
        batch = list(islice(self.timed, count))
        for identity in batch:
            self.timed.move_to_end(identity)
        return batch

    def pack(self, moved: Moved) -> None:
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
        if not shards & self.parcel_shards:  # the usual case, which needs no scan
            return
        for key in [key for key, shard in self.parcels.items() if shards >> shard & 1]:
            yield from self._read(key)
            self._forget_parcel(key)
            self.map.delete(key)

    def waiting(self) -> Iterator[Moved]:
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
