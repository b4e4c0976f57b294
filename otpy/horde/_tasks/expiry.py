"""Removes old receipts from the archive.

The receipt of a saved request must last however long its sender is down. So it begins to expire
only when the sender's row, which may be in another database, no longer has that request.
"""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial

from otpy.horde._routing.table_questions import ask_table
from otpy.horde._storage import archive
from otpy.horde._storage._machines.books import Sender
from otpy.horde._storage.queue import TableQueue
from otpy.runtime._current import current
from otpy.terms.errors import OtpyError, StoreError

PAGE = 500
QUESTION_TIME = 5.0  # seconds in which the horde of a sender must answer


def expire_receipts(queue: TableQueue) -> None:
    """Delete or renew all expired receipts. After a database error, the next call does the rest."""
    wall = queue.node.clock.wall()
    count = PAGE
    with suppress(StoreError):
        while count == PAGE:
            count, holds = queue.query(partial(archive.expire, wall=wall, limit=PAGE))
            pending = _pending(hold.sender for hold in holds.values() if hold)
            released = [
                row
                for row, hold in holds.items()
                if hold and hold.sender in pending and hold.request_id not in pending[hold.sender]
            ]
            held = sorted(holds.keys() - released)
            if holds:
                queue.query(partial(archive.renew, wall=wall, held=held, released=released))


def _pending(senders: Iterable[Sender]) -> dict[Sender, list[str]]:
    """Return the ids of each sender's pending requests, omitting senders that cannot be read."""
    by_horde: dict[str, list[bytes]] = {}
    for horde, identity in dict.fromkeys(senders):
        by_horde.setdefault(horde, []).append(identity)
    pending: dict[Sender, list[str]] = {}
    for horde, identities in by_horde.items():
        with suppress(OtpyError):
            found = ask_table(current(), horde, QUESTION_TIME, "request_ids", identities)
            for identity, ids in zip(identities, found, strict=True):
                if ids is not None:
                    pending[horde, identity] = ids
    return pending
