"""The comparison of the members' states after the same entry.

| the own state differs from                             | finding    | because                   |
|--------------------------------------------------------|------------|---------------------------|
| that of a leader with other code                       | "differs"  | the leader gave the       |
|                                                        |            | answers                   |
| that of a majority with the same code                  | "outvoted" | they go on without it     |
| the leader's, and no majority has one state            | "differs"  | only one state may answer |

States whose classes have different fields are not compared.

A member that has stopped for its state is a *suspect* after a restart, because the answers came
from another state. Its digest counts against no member that is not a suspect, even if it leads or
other suspects agree with it. It is cleared when it has the state of such a member.
"""

from collections import Counter
from typing import Literal

import msgspec

Finding = Literal["differs", "outvoted"]


class Digest(msgspec.Struct, frozen=True, array_like=True):
    """The digests of a member's state after an entry, of the classes in it, and of its code."""

    index: int
    content: bytes | int
    classes: bytes = b""
    code: bytes = b""
    suspect: bool = False


class Comparison:
    """The digests of the latest entry after which members have compared their states."""

    __slots__ = ("digests", "index")

    def __init__(self) -> None:
        self.index = 0
        self.digests: dict[str, Digest] = {}

    def add(self, member: str, digest: Digest) -> None:
        """Note the digest of a member."""
        if digest.index > self.index:
            self.index, self.digests = digest.index, {}
        if digest.index == self.index:
            self.digests[member] = digest

    def finding(self, me: str, leader: str | None, majority: int, complete: bool) -> Finding | None:
        """Return what is wrong with the own state. ``complete``: no further digest is expected."""
        own = self.digests.get(me)
        if own is None:
            return None
        alike = {name: one for name, one in self.digests.items() if one.classes == own.classes}
        if own.suspect and (witness := self.witness(me, leader)) is not None:
            return None if witness.content == own.content else "differs"
        if not own.suspect:
            alike = {name: one for name, one in alike.items() if not one.suspect}
        leaders = own if leader is None else alike.get(leader, own)
        if leaders.code == own.code:
            contents = Counter(one.content for one in alike.values() if one.code == own.code)
            common, count = contents.most_common(1)[0]
            if count >= majority:
                return None if common == own.content else "outvoted"
            if not complete:
                return None
        return None if leaders.content == own.content else "differs"

    def witness(self, me: str, leader: str | None) -> Digest | None:
        """Return the digest that a suspect has to match: if possible that of the leader."""
        classes = self.digests[me].classes
        ranked = sorted(self.digests.items(), key=lambda item: item[0] != leader)
        return next((one for _, one in ranked if one.classes == classes and not one.suspect), None)
