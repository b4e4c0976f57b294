"""The stored digest of a member's state, and its comparison with the state after a replay.

The file has ``HEADER``, the length and the CRC-32 of the rest, and a ``StateRecord`` in
MessagePack. It is overwritten in place and not synced, so it delays no answer. An older record is
still true, and one that is missing, torn or of another version claims nothing.
"""

import zlib
from collections.abc import Collection
from struct import Struct

import msgspec

from otpy._distribution.codec import DecodeError, common_fingerprint
from otpy._distribution.codec.naming import loaded, names_of, oldest
from otpy.ra._machines.messages import pack

HEADER = b"otpy raft digest 1\n"
SEAL = Struct("<II")


class StateRecord(msgspec.Struct, frozen=True):
    """The digest of the state after a command. The names of the fields belong to the format."""

    lineage: str  # that of the cluster's uid
    index: int
    term: int
    code: bytes  # the digest of the release that has made the state
    by_leader: bool  # the member led in ``term``, so callers got their answers from this state
    fields: tuple[str, ...]  # the classes and fields that went into ``content``
    content: bytes

    @staticmethod
    def decode(data: bytes) -> "StateRecord | None":
        start = len(HEADER) + SEAL.size
        if not data.startswith(HEADER) or len(data) < start:
            return None
        length, checksum = SEAL.unpack_from(data, len(HEADER))
        body = data[start : start + length]  # the end of a longer record may follow
        if len(body) != length or zlib.crc32(body) != checksum:
            return None
        try:
            return _read_record(body)
        except msgspec.DecodeError:
            return None

    def encode(self) -> bytes:
        body = pack(self)
        return HEADER + SEAL.pack(len(body), zlib.crc32(body)) + body

    def contradicts(self, state: object) -> bool:
        """Return whether a state certainly differs from the recorded one. Raises as ``digest_of``.

        Fields that the record lacks are left out. If this release lacks a class or field of the
        record, it cannot compute that digest, and so nothing is certain.
        """
        fields, content = digest_of(state)
        if added := set(fields).difference(self.fields):
            fields, content = digest_of(state, added)
        if content == self.content:
            return False
        missing = set(self.fields).difference(fields)
        return not any(self._is_removed(name, fields) for name in missing)

    def _is_removed(self, name: str, present: Collection[str]) -> bool:
        """Return whether a class or field is gone from the code, and not merely from the state."""
        owner = name.rpartition(".")[0]
        if owner in self.fields:
            return owner in present
        try:
            return oldest(names_of(loaded(name))) != name  # the name may be an alias now
        except DecodeError:
            return True


_read_record = msgspec.msgpack.Decoder(StateRecord).decode


def digest_of(state: object, leave_out: Collection[str] = ()) -> tuple[tuple[str, ...], bytes]:
    """Return the classes and fields in a state, and its digest. Raises ``NotSendable``."""
    return common_fingerprint(state, leave_out, loose_dicts=True)
