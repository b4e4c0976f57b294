"""A candidate in an election that an outside store decides: what to ask it, and when.

The store lets its holder go ``ttl`` seconds after the last renewal, by its own clock. A term ends
earlier than that: ``ttl`` less a margin after the instant *before* that renewal was sent.

| state     | event                                    | what follows                           |
|-----------|------------------------------------------|----------------------------------------|
| following | it is time, or the key may be free       | ``Ask("acquire")``                     |
|           | the store shows this candidate as holder | ``Elected``; leading                   |
|           | another candidate holds the key          | the next ``acquire`` when it may end   |
|           | no answer                                | the next ``acquire`` after a pause     |
| leading   | it is time, or the key may be gone       | ``Ask("renew")``                       |
|           | renewed while the term lasts             | the term lasts longer                  |
|           | no answer                                | ``renew`` again, until the term ends   |
|           | no key, another holder, or time is up    | ``Ended``; leaving                     |
|           | the process resigns                      | ``Ended``; leaving                     |
|           | the process stalls                       | ``Ended``; leaving                     |
| leaving   | ``surrendered`` has returned             | ``Ask("release")``, then following     |
|           | it stalls, and the ttl is infinite       | ``Ask("release")``; still leaving      |
| any       | the process has ended                    | ``Ask("release")``, then over          |

A renewal that is answered after the end of the term does not revive it. The *session* is what the
candidate has in the store. Where the store cannot lose a holder, the ttl is infinite.
"""

from dataclasses import dataclass
from typing import Any, Literal

from otpy.terms._doubling import Doubling

# The fraction of the ttl by which a leader ends its term before its lease expires in the store.
# This margin is needed because the store's clock may run faster than the node's.
MAX_DRIFT = 0.02
RENEWALS_PER_TTL = 5  # requests within one ttl while all goes well
DEADLINES_PER_TTL = 3  # deadlines of requests that fit into one ttl
PAUSES = Doubling(0.1, 2.0)  # seconds between attempts while the store does not answer
RELEASE_TIME = 5.0  # seconds of attempts to give back the key of a process that has ended
RESIGNED_PAUSE = 1.0  # seconds in which another candidate can be elected

FOREVER = float("inf")

State = Literal["following", "leading", "leaving", "over"]
Request = Literal["acquire", "renew", "release"]
Why = Literal["resigned", "expired", "key_gone", "other_holder", "stopped", "stalled"]


@dataclass(frozen=True, slots=True)
class Ask:
    """A request that is due, and the seconds that its answer may take."""

    what: Request
    session: Any
    timeout: float


@dataclass(eq=False, slots=True)
class TermRecord:
    """A term of a leader. Other threads read ``until`` to learn whether it still lasts."""

    token: int | None
    until: float
    why: Why | None = None  # why the term has ended, or None while it lasts


Term = TermRecord  # its name in release 0.2, where this module was ``otpy.machines.election``


@dataclass(frozen=True, slots=True)
class Elected:
    """The candidate leads from now on."""

    term: TermRecord


@dataclass(frozen=True, slots=True)
class Ended:
    """The term is over; its process must be notified."""

    term: TermRecord
    why: Why


Effect = Elected | Ended


class Candidate:
    """A process that wants to be the leader. Its elector makes one request at a time."""

    def __init__(self, ttl: float, now: float) -> None:
        self.ttl = ttl
        self.state: State = "following"
        self.term: TermRecord | None = None
        self.session: Any = None
        self.due = now  # when the next request is due
        self.failures = 0  # requests without an answer since the last one that had one
        self.is_stalled = False  # True if the key is released without waiting for ``surrendered``
        self.has_changed = False  # True if the holder may have changed since the last request
        self.pause = 0.0  # seconds between this term and the next attempt
        self.not_before = now  # when the next attempt may be made
        # After the process has ended, the time at which to stop trying to release the key. The key
        # then expires by itself.
        self.last_try = FOREVER

    @property
    def lasts(self) -> float:
        """The length of a term after a renewal."""
        return self.ttl * (1 - MAX_DRIFT)

    @property
    def timeout(self) -> float:
        """The seconds that the answer to a request may take."""
        return self.ttl / DEADLINES_PER_TTL

    @property
    def wake(self) -> float:
        """The time at which something is due next."""
        return min(self.due, self.term.until) if self.term is not None else self.due

    def next(self, now: float) -> Ask | None:
        """Return the request that is due now, or None."""
        if now < self.due:
            return None
        self.has_changed = False
        limit = self.timeout
        if self.state == "following":
            return Ask("acquire", self.session, limit)
        if self.state == "leading" and self.term is not None:
            return Ask("renew", self.session, max(0.0, min(limit, self.term.until - now)))
        return Ask("release", self.session, limit)

    # Answers.

    def acquired(self, sent: float, token: int | None, session: Any, now: float) -> list[Effect]:
        """The store has shown this candidate as the holder."""
        self.failures = 0
        self.session = session
        if self.state != "following":
            return []
        if now >= sent + self.lasts:  # the answer came too late: another may hold the key by now
            self.state, self.due = "leaving", now
            return []
        self.state = "leading"
        self.term = TermRecord(token, sent + self.lasts)
        self.due = sent + self.ttl / RENEWALS_PER_TTL
        return [Elected(self.term)]

    def refused(self, again: float, session: Any, now: float) -> None:
        """Another candidate holds the key; it may be free in ``again`` seconds."""
        self.failures = 0
        self.session = session
        if self.state == "following":
            self.due = now if self.has_changed else now + max(0.0, min(again, self.ttl))

    def renewed(self, sent: float, now: float) -> list[Effect]:
        """The store has renewed the key for this candidate."""
        term = self.term
        if self.state != "leading" or term is None:
            return []
        if now >= term.until:
            return self._end("expired")
        self.failures = 0
        term.until = max(term.until, sent + self.lasts)
        self.due = max(now, sent + self.ttl / RENEWALS_PER_TTL)
        return []

    def lost(self, why: Why, now: float) -> list[Effect]:
        """The store says that this candidate does not hold the key."""
        return self._end(why) if self.state == "leading" else []

    def released(self, now: float) -> None:
        """The candidate has nothing in the store any more."""
        self.failures = 0
        self.session = None
        if self.state == "leaving" and self.is_stalled:
            self.due = FOREVER  # until ``surrendered``
        elif self.state == "leaving":
            self.state = "following"
            self.due = self.not_before = now + self.pause

    def failed(self, now: float, draw: float) -> list[Effect]:
        """A request had no usable answer. ``draw`` is a random number from 0 to 1."""
        self.failures += 1
        if self.state == "leading":
            # Another endpoint may answer at once. After that the store may need a moment.
            wait = min(self.ttl / (4 * RENEWALS_PER_TTL), PAUSES.longest)
            self.due = now if self.failures == 1 else now + wait * (0.5 + draw)
            return self.tick(now)
        wait = min(self.ttl, PAUSES.doubled(self.failures))
        self.due = now + wait * (0.5 + draw)
        if self.state == "leaving" and not self.is_stalled:  # the key is free when its time is up
            self.state, self.session = "following", None
        elif self.state == "over" and now >= self.last_try:
            self.session = None
        return []

    # What happens meanwhile.

    @property
    def over(self) -> bool:
        """True if the process has ended and nothing of it is left in the store."""
        return self.state == "over" and self.session is None

    def tick(self, now: float) -> list[Effect]:
        """End the term if its time is up."""
        if self.state == "leading" and self.term is not None and now >= self.term.until:
            return self._end("expired")
        return []

    def changed(self, now: float) -> None:
        """The holder of the key may have changed."""
        if self.state == "leading":
            self.due = min(self.due, now)
        elif self.state == "following":
            self.has_changed = True
            self.due = min(self.due, max(now, self.not_before))

    def resign(self, now: float) -> list[Effect]:
        """End the term, because its process wants that."""
        if self.state != "leading":
            return []
        effects = self._end("resigned")
        self.pause = RESIGNED_PAUSE
        return effects

    @property
    def can_stall(self) -> bool:
        """True if the candidate would keep the key for as long as its process does not react."""
        waits = self.state == "leaving" and self.due == self.ttl == FOREVER
        return self.state == "leading" or (waits and not self.is_stalled)

    def stall(self, now: float) -> list[Effect]:
        """End the term, because its process does not react; release a key that never expires."""
        effects = self._end("stalled") if self.state == "leading" else []
        if self.can_stall:
            self.is_stalled, self.due = True, now
        return effects

    def surrendered(self, now: float) -> None:
        """The process knows that its term is over, and has finished what belongs to it."""
        self.is_stalled = False
        if self.state == "leaving":
            self.due = now

    def stop(self, now: float) -> None:
        """The process has ended, and its code has stopped."""
        if self.term is not None:
            self.term.until = -FOREVER
            self.term = None
        self.state = "over"
        self.due = now
        self.last_try = now + min(self.ttl, RELEASE_TIME)

    def _end(self, why: Why) -> list[Effect]:
        term, self.term = self.term, None
        assert term is not None
        # Set ``why`` before ``until``, so that a thread that sees the term end also sees why.
        term.why = why
        term.until = -FOREVER
        self.state = "leaving"
        self.due = FOREVER  # until ``surrendered``
        self.failures = 0
        self.pause = 0.0
        return [Ended(term, why)]
