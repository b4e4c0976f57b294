"""The comparison of the members' states after the same entry.

The first row that applies counts:

| the own state differs from                          | finding      | because                    |
|-----------------------------------------------------|--------------|----------------------------|
| one whose unconfirmed commands are older, or none   | "other_code" | the answers came from it   |
| the leader's, unless that is in doubt               | "differs"    | only one state may answer  |

No majority overrules the leader, because it may have ignored a command that the leader has
answered. But a query may have changed the leader's state. So a state that no majority has is *in
doubt* until the leader has checked it by a replay, and has begun another round.

A command is *unconfirmed* in a state if it was applied with other code than that of the leader that
took it. It is confirmed when the state equals one in which it is not unconfirmed, or the states of
all members. Snapshots and checkpoints keep this, so a restart with the leader's code hides nothing.

Members whose classes have different fields compare the fields that all of them have. If the digests
of a round cover different fields, nobody is judged, and the next round leaves those out. Such a
round confirms nothing that depends on a field which was left out.

A member that has stopped for its state is a *suspect* after a restart, because the answers came
from another state. So is a new member. Its digest counts against no member that is not a suspect,
even if it leads or other suspects agree with it. It is cleared when it has the state of such a
member, or of all members.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import ClassVar, Literal

import msgspec

Finding = Literal["differs", "other_code"]
Unconfirmed = dict[bytes, int]  # by the digest of a leader's code: the last such command


class Digest(msgspec.Struct, frozen=True, array_like=True):
    """The digest of a member's state after an entry, and what is needed to judge it."""

    index: int
    content: bytes
    fields: tuple[str, ...] = ()  # the fields that went into ``content``
    code: bytes = b""
    suspect: bool = False
    unconfirmed: Unconfirmed = {}
    round: int = 0  # counted by the leader
    leave_out: tuple[str, ...] = ()  # the fields that the leader has excluded from this round
    whole: bool = True  # the state has none of them
    checked: bool = False  # the leader has just checked its state by a replay
    __released_fields__: ClassVar[int] = 9


def unconfirmed_in_all(states: Iterable[Unconfirmed]) -> Unconfirmed:
    first, *others = states
    return {
        code: min([index, *(one[code] for one in others)])
        for code, index in first.items()
        if all(code in one for one in others)
    }


class Comparison:
    """The digests of the latest round in which members have compared their states."""

    __slots__ = ("digests", "index", "round")

    def __init__(self) -> None:
        self.index = self.round = 0
        self.digests: dict[str, Digest] = {}

    def precedes(self, digest: Digest) -> bool:
        return (digest.index, digest.round) > (self.index, self.round)

    def add(self, member: str, digest: Digest) -> None:
        if self.precedes(digest):
            self.index, self.round, self.digests = digest.index, digest.round, {}
        if (digest.index, digest.round) == (self.index, self.round):
            self.digests[member] = digest

    def uncommon_fields(self) -> set[str]:
        """Return the fields that some digests cover, and others do not."""
        counts = Counter(name for one in self.digests.values() for name in set(one.fields))
        return {name for name, count in counts.items() if count < len(self.digests)}

    def finding(self, me: str, leader: str | None, majority: int, complete: bool) -> Finding | None:
        """Return what is wrong with the own state. ``complete``: no further digest is expected."""
        own = self.digests.get(me)
        if own is None or not self.can_judge(complete):
            return None
        if own.suspect and (witness := self.witness(leader)) is not None:
            return None if witness.content == own.content else "differs"
        best = self._best(suspects=own.suspect)
        if me not in best:
            return "other_code"
        if leader is None or leader not in best or self.doubts(leader, majority):
            return None
        return None if best[leader].content == own.content else "differs"

    def doubts(self, leader: str, majority: int) -> bool:
        """Return whether the leader has to check its state before others take it."""
        leaders = self.digests[leader]
        equal = sum(one.content == leaders.content for one in self.digests.values())
        return not leaders.checked and equal < min(majority, len(self.digests))

    def agree(self, members: Collection[str]) -> bool:
        contents = {one.content for one in self.digests.values()}
        return len(contents) == 1 and self.digests.keys() >= set(members)

    def can_judge(self, complete: bool) -> bool:
        """Return whether the digests are comparable, and no missing one can overrule them."""
        final = complete or not any(one.unconfirmed for one in self.digests.values())
        return final and not self.uncommon_fields()

    def witness(self, leader: str | None) -> Digest | None:
        """Return the digest that a suspect has to match: if possible that of the leader."""
        best = self._best(suspects=False)
        return best.get(leader or "") or next(iter(best.values()), None)

    def _best(self, suspects: bool) -> dict[str, Digest]:
        counted = {name: one for name, one in self.digests.items() if suspects or not one.suspect}
        last: dict[bytes, int] = {}
        for content in {one.content for one in counted.values()}:
            equal = (one.unconfirmed for one in counted.values() if one.content == content)
            last[content] = max(unconfirmed_in_all(equal).values(), default=0)
        oldest = min(last.values(), default=0)
        return {name: one for name, one in counted.items() if last[one.content] == oldest}

    def confirmed(self, me: str, members: Collection[str]) -> Unconfirmed:
        """Return those of the own unconfirmed commands that this round confirms."""
        own = self.digests[me]
        equal = {
            name: one.unconfirmed
            for name, one in self.digests.items()
            if one.whole and (one.content, one.fields) == (own.content, own.fields)
        }
        if equal.keys() >= set(members):
            return own.unconfirmed
        remaining = unconfirmed_in_all([own.unconfirmed, *equal.values()])
        return {code: index for code, index in own.unconfirmed.items() if code not in remaining}
