"""Deterministic ids for tasks that a key starts while it handles an outcome or a saved request.

Such a callback runs again if the database is restored from a backup. Its tasks must then get the
same ids, because other services use those ids as idempotency keys. Later releases must derive the
same ids too, so the input of the digest must never change.
"""

from collections import Counter
from hashlib import sha256
from uuid import UUID

import msgspec


class DerivedIds:
    """Makes task ids for one callback. ``cause`` is the id of the task or request it handles."""

    def __init__(self, cause: str) -> None:
        self.cause = cause
        self.counts = Counter[bytes]()

    def next(self, key: bytes, work: bytes) -> str:
        """Return the id for a task with the encoded ``work``. Identical tasks get distinct ids."""
        self.counts[work] += 1
        parts = "otpy task id 1", self.cause, key, work, self.counts[work]
        return str(UUID(bytes=sha256(msgspec.msgpack.encode(parts)).digest()[:16], version=4))
