"""Detects a term in SQLite that ends far in the future, although no leader renews it.

The end of a term is a time of the host's clock. If the host boots with an earlier time, the term of
its dead leader therefore lasts until the clock has caught up. But the term of a live leader with a
long ttl looks the same, and the database does not record the ttl. So a follower waits for a
renewal:

- A live leader renews after a fifth of its ttl, and may wait another fifth for the write lock. So
  it has always renewed before half of the remaining time has passed.
- If the term began before the host booted, or the database was written in the future, the
  remaining time says nothing about the ttl. A follower that has seen no renewal yet then waits only
  for its own ttl.
"""

from collections.abc import Callable

FAR_TTLS = 2  # a term ends far in the future if more than so many of the follower's ttls are left
RENEWAL_SHARE = 0.5  # the share of a term's remaining time within which a live leader renews it


class Renewals:
    """The renewals that one follower has seen. All times are in seconds."""

    def __init__(self, ttl: float) -> None:
        self._ttl = ttl
        self._record: object = None  # what the database said about the term at the latest read
        self._due = 0.0  # the monotonic time by which a live leader has changed that record

    def is_overdue(
        self, record: object, left: float, now: float, is_suspect: Callable[[], bool]
    ) -> bool:
        """Note a read, and return whether its term ends far in the future and is not renewed.

        ``record`` changes with each renewal, and the term ends in ``left`` seconds. ``is_suspect``
        returns whether there is a sign that ``left`` says nothing about the leader's ttl.
        """
        is_far = left > FAR_TTLS * self._ttl
        if record != self._record:
            is_misleading = self._record is None and is_far and is_suspect()
            self._due = now + (self._ttl if is_misleading else left * RENEWAL_SHARE)
            self._record = record
        return is_far and now > self._due
