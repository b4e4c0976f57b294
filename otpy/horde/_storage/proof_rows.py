"""Temporary rows with which two nodes prove that they use the same database.

One node writes such a *proof*, and the other looks for it. A proof's identity has a string in place
of a class, so proofs never appear in the listing of a class.
"""

from otpy._distribution.codec import decode, encode_key, encode_stored
from otpy.gen_server import GenServer
from otpy.horde._storage.table import PARTS, StateRow, Table, Write

PROOF = "otpy proof"
LIFETIME = 20.0  # seconds after which a proof counts as abandoned, and may be deleted
MAX_ROWS = 100_000


def new_proof(wall: float, random: int) -> Write:
    tag = f"{random:032x}"
    row = StateRow(encode_stored(None), tag, None, 0)
    return Write(encode_key((PROOF, (int(wall), tag))), (GenServer, PROOF), None, row)


def is_proof(identity: bytes) -> bool:
    return bytes(PARTS.decode(identity)[1]) == encode_key(PROOF)


def removal(proof: Write) -> Write:
    assert proof.row is not None
    return proof._replace(expected=proof.row.tag, row=None)


def remove_leftovers(table: Table, wall: float) -> None:
    """Delete old proofs, which a node leaves behind if it is killed or loses the database."""
    for identity in table.keys(PROOF, None, MAX_ROWS):
        _, (written_at, _) = decode(identity)
        if abs(wall - written_at) > LIFETIME:
            table.remove(identity)
