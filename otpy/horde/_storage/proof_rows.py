"""The rows by which two nodes find out whether they have the same database.

Their identities have a string in place of a class, so no listing of a class has them.
"""

from otpy.distribution.codec import decode, encode_key, encode_stored
from otpy.gen_server import GenServer
from otpy.horde._storage.table import PARTS, Row, Table, Write

PROOF = "otpy proof"
LIFETIME = 20.0  # seconds after which a row counts as left behind
MAX_ROWS = 100_000


def new_proof(wall: float, random: int) -> Write:
    """Return the write that adds a row."""
    tag = f"{random:032x}"
    row = Row(encode_stored(None), tag, None, 0)
    return Write(encode_key((PROOF, (int(wall), tag))), (GenServer, PROOF), None, row)


def is_proof(identity: bytes) -> bool:
    """Return whether a row belongs to a proof, not to a key."""
    return bytes(PARTS.decode(identity)[1]) == encode_key(PROOF)


def removal(proof: Write) -> Write:
    """Return the write that removes a row again."""
    assert proof.row is not None
    return proof._replace(expected=proof.row.tag, row=None)


def remove_leftovers(table: Table, wall: float) -> None:
    """Remove the rows of nodes that were killed, or lost the database, during a proof."""
    for identity in table.keys(PROOF, None, MAX_ROWS):
        _, (written_at, _) = decode(identity)
        if abs(wall - written_at) > LIFETIME:
            table.remove(identity)
