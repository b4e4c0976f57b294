"""The ids of tasks that the outcome of another task, or a saved request, starts.

Such a step runs again if the database is restored from a backup. Its tasks must then get the same
ids, because other services know those as idempotency keys. Nodes of later releases must derive the
same ids, too, so the input of the digest is a stored format.
"""

from collections import Counter
from hashlib import sha256
from uuid import UUID

import msgspec


class DerivedIds:
    """The ids of one step. ``cause`` is the id of the task or saved request that it handles."""

    def __init__(self, cause: str) -> None:
        self.cause = cause
        self.counts = Counter[bytes]()

    def next(self, key: bytes, work: bytes) -> str:
        """Return an id for a key's encoded work. Equal work gets another id each time."""
        self.counts[work] += 1
        parts = "otpy task id 1", self.cause, key, work, self.counts[work]
        return str(UUID(bytes=sha256(msgspec.msgpack.encode(parts)).digest()[:16], version=4))
