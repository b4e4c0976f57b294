"""Leased names: the candidate, which acquires and renews a lease.

Theory of operation. A *candidate* asks the granters of a quorum
(``global_/_machines/lease_granter.py``) to promise the name to its process. With a majority of
promises the process holds the lease. The candidate renews the lease well before it expires, and
steps down if it cannot.

*At most one process holds a lease.* The lease ends at ``sent + lease`` by the holder's clock, where
a majority was asked at ``sent`` or later. A granter's promise begins when the request arrives,
which is later, and lasts ``lease * (1 + EPSILON) / (1 - EPSILON)`` by the granter's clock. So while
the lease is valid, each granter of the majority refuses the name to other processes. That holds if
no clock's rate is off by more than EPSILON; at worst the holder's clock is slow by that much and
the granter's fast. Any two majorities share a granter, which promised the name to the second
process only after its promise to the first was over. Lost, late, duplicated and reordered messages
can prolong promises, but never leases. A granter that restarts first waits until the longest
promise has expired.

*Tokens.* A granter promises only tokens greater than any it promised before. So the shared granter
ensures that a later holder has a greater token, if it remembers its tokens across a restart.
Therefore the holder gets a fencing token only if a majority of its granters has a disk. A renewal
may need a greater token, because a granter may still have the token of a losing candidate; the
fencing token remains the first one.

*Members* change one node at a time. Majorities of two successive versions overlap, so the proof
above holds across them as it does within one version. The two phases of joint consensus are not
needed, and it does not matter which nodes have learned of the change yet. Two conditions remain:

- A version has one successor. The holder proposes it by Paxos, with its token as the ballot number.
  The promise of the token was the first phase. It showed the holder which successors the granters
  had accepted before, and the holder must propose the latest of these instead of its own. The
  successor is chosen when a majority of the old members has accepted it.
- No version is skipped. The holder proposes only when a majority of the granters, all with disks,
  has promised its token *under* the present version. From then on these granters refuse requests
  under the previous version, and no other process has a lease under that one.

| state   | event                        | next                                             |
|---------|------------------------------|--------------------------------------------------|
| waiting | the wait is over, or Free    | asking: Ask all granters, with a new token       |
| asking  | a majority Granted           | holding: Won                                     |
| asking  | no majority left, or timeout | waiting: Release all, wait for a random time     |
| asking  | Refused: stale members       | asking: Ask the new members                      |
| holding | 1/4 of the lease is over     | Ask all granters again                           |
| holding | a majority Granted again     | the lease is extended                            |
| holding | 1/10 of the lease is left    | ended: Lost, Release all                         |
| any     | end                          | ended: Release all                               |
"""

from typing import Any

import msgspec

from otpy.global_._machines.lease_granter import Send
from otpy.global_._machines.lease_messages import (
    BEHIND,
    HELD,
    MISCONFIGURATIONS,
    STALE,
    Accepted,
    Ask,
    Free,
    Granted,
    Propose,
    Quorum,
    Refused,
    Release,
    ToCandidate,
)
from otpy.terms._doubling import Doubling
from otpy.terms.pid import Pid

WAITING, ASKING, HOLDING, ENDED = "waiting", "asking", "holding", "ended"
# Fractions of the lease time.
RENEW_SHARE = 1 / 4  # the share of a lease between two renewals; also the timeout of an attempt
MARGIN_SHARE = 1 / 10  # left when the holder steps down
WAITS = Doubling(1 / 100, 1 / 5)  # limits of the random wait between two attempts
OVER = float("-inf")
LONGEST_MARGIN = 0.5  # seconds; an OS process gets no more after a lost term


def stop_margin(length: float) -> float:
    """Return the last seconds of a lease of this length, in which an OS process may clean up."""
    return min(LONGEST_MARGIN, MARGIN_SHARE * length)


class Won(msgspec.Struct):
    """The process holds the name.

    ``token`` is None if too few granters have a disk, or if the quorum has a size but no members.
    """

    token: int | None


class Lost(msgspec.Struct):
    """The process no longer holds the name, because it could not renew the lease."""


class Refusals(msgspec.Struct):
    """An attempt has failed."""

    why: dict[str, str]  # by node; a node that is missing here has not answered


class Misconfigured(msgspec.Struct):
    """A granter refuses because its settings, given in ``refused``, differ: waiting cannot help."""

    node: str
    refused: Refused


class Changed(msgspec.Struct):
    """The quorum has new members from now on."""

    quorum: Quorum


Effects = list[Send | Won | Lost | Refusals | Misconfigured | Changed]


class Candidate:
    """A process that wants or holds a name. ``until`` is when its lease ends.

    ``now`` is the node's clock, which its granter uses too; ``draw`` is a random number from 0
    to 1. Call ``tick`` at ``wake``, and at any other time if in doubt. ``highest`` is the greatest
    token that an earlier candidate of the node asked for. This candidate uses greater ones, so it
    cannot mistake an answer to the earlier candidate for its own.
    """

    def __init__(
        self,
        node: str,
        name: Any,
        pid: Pid,
        quorum: Quorum,
        lease: float,
        peers: tuple[str, ...] = (),
        highest: int = 0,
    ) -> None:
        self.node = node
        self.name = name
        self.pid = pid
        self.quorum = quorum
        self.lease = lease
        self.peers = dict.fromkeys(peers)
        self.state = WAITING
        self.wake = OVER
        self.until = OVER
        self.token = 0  # the token in the latest requests
        self.first = 0  # the token with which the attempt began
        self.fenced = False  # True if ``first`` is a fencing token
        self.highest = highest  # the greatest token seen
        self.asked = OVER
        self.granted: dict[str, Granted] = {}
        self.refused: dict[str, Refused] = {}
        self.backoff = WAITS.first
        self.places: list[str] = []  # the granters asked last
        self.wish: tuple[str, ...] | None = None  # members requested by ``change``
        self.proposal: tuple[str, ...] | None = None  # members proposed with this token
        self.accepted: dict[str, None] = {}
        self.misconfigured: dict[tuple[str, str], None] = {}

    # Events.

    def node_up(self, peer: str, now: float, draw: float) -> None:
        """Add a node that came up, and try again soon, because there may be a majority now."""
        self.peers[peer] = None
        self._soon(now, draw)

    def node_down(self, peer: str) -> None:
        """Remove a node that went down. Its promises remain valid."""
        self.peers.pop(peer, None)

    def tick(self, now: float, draw: float) -> Effects:
        if now < self.wake:
            return []
        match self.state:
            case "waiting":
                return self._attempt(now)
            case "asking":
                return self._give_up(now, draw)
            case "holding":
                return self._lose() if self._over(now) else self._renew(now)
            case _:
                return []

    def message(self, sender: str, message: ToCandidate, now: float, draw: float) -> Effects:
        if self.state == ENDED:
            return []
        if self.state == HOLDING and self._over(now):
            return self._lose()  # even if this would renew it: others may have seen it expire
        match message:
            case Granted():
                return self._granted(sender, message, now, draw)
            case Refused():
                return self._refused(sender, message, now, draw)
            case Accepted():
                return self._accepted(sender, message, now)
            case Free():
                self._soon(now, draw)
                return self._once_more(sender, now)

    def end(self) -> Effects:
        """Give up the name, because the process has ended or no longer wants it."""
        return self._stop() if self.state != ENDED else []

    def change(self, members: tuple[str, ...], now: float) -> Effects | str:
        """Propose new members; ``Changed`` follows when they are chosen.

        If that is not possible, return the reason: "not_holder"; "no_members" if the quorum has a
        size but no members; "not_one" if the members do not differ by exactly one node; "busy"
        during another change; "no_token" if there is no fencing token, see ``Won``.
        """
        if self.state != HOLDING or self._over(now):
            return "not_holder"
        if not self.quorum.members:
            return "no_members"
        if not self.quorum.one_apart(members):
            return "not_one"
        if self.proposal is not None or self.wish is not None:
            return "busy"
        if not self.fenced:
            return "no_token"
        self.wish = members  # proposed now, or when a majority has answered under these members
        return self._decide()

    # An attempt.

    def _granters(self) -> list[str]:
        return [*self.quorum.members] or [self.node, *self.peers]

    def reachable(self) -> list[str]:
        places = self._granters()
        return [place for place in places if place == self.node or place in self.peers]

    def _soon(self, now: float, draw: float) -> None:
        if self.state == WAITING:
            self.wake = min(self.wake, now + self.backoff * self.lease * draw)

    def _attempt(self, now: float) -> Effects:
        if len(self.reachable()) < self.quorum.majority:
            self.wake = now + self.lease * RENEW_SHARE
            return [Refusals({})]
        self.highest = self.token = self.first = max(self.highest, self.token) + 1
        self.state = ASKING
        self.granted, self.refused = {}, {}
        effects = self._ask(now)
        self.wake = now + self.lease * RENEW_SHARE
        return effects

    def _ask(self, now: float) -> Effects:
        self.asked = now
        ask = Ask(self.name, self.pid, self.token, self.quorum, self.lease, now)
        self.places = self.reachable()
        return [Send(place, ask) for place in self.places]

    def _give_up(self, now: float, draw: float) -> Effects:
        """End a failed attempt, and release its promises, because another process may need them."""
        silent = len(self.places) - len(self.granted) - len(self.refused)
        missing = self.quorum.majority - len(self.granted) - silent  # promises needed from refusers
        waits = sorted(map(self._wait_after, self.refused.values()))
        wait = waits[missing - 1] if 0 < missing <= len(waits) else 0.0
        if not self.granted:
            self.backoff = WAITS.first
        elif silent:
            self.backoff = WAITS.longest  # after a timeout, all rivals give up at the same time
        else:
            self.backoff = WAITS.after(self.backoff)
        self.wake = now + min(wait, 2 * self.lease) + self.backoff * self.lease * draw
        self.state = WAITING
        why = Refusals({place: refused.why for place, refused in self.refused.items()})
        return [why, *self._release()]

    def _wait_after(self, refused: Refused) -> float:
        """Return the seconds for which it is of no use to ask this granter again."""
        return self.lease * RENEW_SHARE if refused.why in MISCONFIGURATIONS else refused.wait

    def _once_more(self, sender: str, now: float) -> Effects:
        """Ask a granter again in the same attempt, because the name that it refused is free now.

        Otherwise two candidates, each with a promise that the other needs, wait for the same
        silent granter, give up one after the other, and collide again.
        """
        refused = self.refused.get(sender)
        if self.state != ASKING or refused is None or refused.why != HELD:
            return []
        del self.refused[sender]
        ask = Ask(self.name, self.pid, self.token, self.quorum, self.lease, now)
        return [Send(sender, ask)]

    def _release(self) -> Effects:
        release = Release(self.name, self.pid, self.token)
        places = dict.fromkeys(self.places + self._granters())
        return [Send(place, release) for place in places if place not in self.refused]

    # Answers.

    def _granted(self, sender: str, granted: Granted, now: float, draw: float) -> Effects:
        before = self.granted.get(sender)
        if (
            self.state == WAITING
            or granted.pid != self.pid
            or not self.first <= granted.token <= self.token
            or granted.version != self.quorum.version
            or sender not in self.places
            or granted.sent > now
            or (before is not None and before.sent > granted.sent)
        ):
            return []
        self.granted[sender] = granted
        if len(self.granted) < self.quorum.majority:
            return []
        sent = sorted((one.sent for one in self.granted.values()), reverse=True)
        self.until = max(self.until, sent[self.quorum.majority - 1] + self.lease)
        if self.state == ASKING:
            return self._win(now, draw)
        self._set_wake()
        return self._decide()

    def _win(self, now: float, draw: float) -> Effects:
        if self._over(now):
            self.until = OVER
            return self._give_up(now, draw)
        self.state = HOLDING
        self.refused = {}
        self._set_wake()
        self.backoff = WAITS.first
        self.fenced = self._stands()
        return [Won(self.token if self.fenced else None), *self._decide()]

    def _refused(self, sender: str, refused: Refused, now: float, draw: float) -> Effects:
        self.highest = max(self.highest, refused.highest)
        if refused.pid != self.pid or refused.token != self.token or self.state == WAITING:
            return []
        if refused.why == STALE and refused.quorum.version > self.quorum.version:
            return self._adopt(refused.quorum, now)
        effects = self._misconfiguration(sender, refused)
        if self.state == ASKING and sender not in self.granted:
            self.refused[sender] = refused
            if len(self.places) - len(self.refused) < self.quorum.majority:
                effects += self._give_up(now, draw)
        elif self.state == HOLDING and refused.why == BEHIND:
            self.token = self.highest = self.highest + 1  # with the next renewal
            self.proposal, self.accepted = None, {}
        return effects

    def _misconfiguration(self, sender: str, refused: Refused) -> Effects:
        key = sender, refused.why
        if refused.why not in MISCONFIGURATIONS or key in self.misconfigured:
            return []
        self.misconfigured[key] = None
        return [Misconfigured(sender, refused)]

    # Holding.

    def _over(self, now: float) -> bool:
        return now >= self.until - self.lease * MARGIN_SHARE

    def _set_wake(self) -> None:
        self.wake = min(
            self.asked + self.lease * RENEW_SHARE, self.until - self.lease * MARGIN_SHARE
        )

    def _renew(self, now: float) -> Effects:
        effects = self._ask(now)
        self._set_wake()
        return [*effects, *self._propose()]

    def _lose(self) -> Effects:
        return [Lost(), *self._stop()]

    def _stop(self) -> Effects:
        self.until = OVER  # before any other process can learn that the promises are released
        asked, self.state = self.state != WAITING, ENDED
        self.wake = -OVER
        return self._release() if asked else []

    # Other members.

    def _stands(self) -> bool:
        """Return whether a majority, all with disks, promised this token under these members."""
        able = [one for one in self.granted.values() if one.durable and one.token == self.token]
        return bool(self.quorum.members) and len(able) >= self.quorum.majority

    def _decide(self) -> Effects:
        """Propose members, once per token: those that granters accepted last, or else ``wish``."""
        if self.proposal is not None or not self._stands():
            return []
        pending = [one.pending for one in self.granted.values() if one.pending is not None]
        self.proposal = max(pending).members if pending else self.wish
        return self._propose()

    def _propose(self) -> Effects:
        if self.proposal is None:
            return []
        propose = Propose(self.name, self.pid, self.token, self.quorum.version, self.proposal)
        return [Send(place, propose) for place in self._granters()]

    def _accepted(self, sender: str, accepted: Accepted, now: float) -> Effects:
        mine = (self.pid, self.token, self.quorum.version)
        if (accepted.pid, accepted.token, accepted.version) != mine or self.proposal is None:
            return []
        if sender in self.quorum.members:
            self.accepted[sender] = None
        if len(self.accepted) < self.quorum.majority:
            return []
        return self._adopt(self.quorum.next(self.proposal), now)

    def _adopt(self, quorum: Quorum, now: float) -> Effects:
        """Switch to a later version. Promises made under the old one no longer count."""
        self.quorum = quorum
        self.granted, self.accepted = {}, {}
        self.proposal = self.wish = None
        again = self._attempt(now) if self.state == ASKING else self._renew(now)
        return [Changed(quorum), *again]
