"""The agreement on which node adds a new key to a horde, so that no key starts twice.

A node that finds no child for a key *claims* the key: it asks all other nodes that may run the
horde, and adds the child only if all agree. Rules:

1. A node refuses if it knows a child with the key. So a node that has just joined, and knows no
   child yet, starts no second one.
2. Of two open claims the one of the node with the smaller name goes on, and the other one fails. A
   claim that has succeeded refuses all others until its child has been added.
3. While a member is out of reach and does not count as ended, both sides could add the key. Only
   the side of the key's *home* may: the member that comes first in the key's order of nodes.
4. A node also refuses while a node is out of reach to whose claim it has recently agreed.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from otpy.horde._machines.entries import score
from otpy.horde._machines.routes import Key

AGREEMENT_KEPT_TIME = 60.0  # seconds for which a node remembers that it has agreed to a claim


@dataclass(slots=True, eq=False)
class Claim:
    """The attempt of this node to add a key."""

    key: Key
    asked: set[str]
    unanswered: set[str]


class Claims:
    """The claims of one node, and those of others to which it has agreed."""

    def __init__(self) -> None:
        self.open: dict[Key, Claim] = {}
        self.agreed: dict[Key, tuple[str, float]] = {}  # the claimant and the time, oldest first

    def obstacle(self, key: Key, members: Collection[str], away: Collection[str]) -> str | None:
        """Return the node out of reach that may have added the key, or None."""
        if not away:
            return None
        home = max([*members, *away], key=lambda node: score(key[1], node))
        claimant = self.agreed.get(key, (None,))[0]
        return home if home in away else claimant if claimant in away else None

    def begin(self, key: Key, nodes: Iterable[str]) -> Claim:
        """Open a claim. It has succeeded when no node is ``unanswered``."""
        asked = set(nodes)
        claim = self.open[key] = Claim(key, asked, set(asked))
        return claim

    def counts(self, claim: Claim) -> bool:
        """Return whether a claim is still open."""
        return self.open.get(claim.key) is claim

    def agree(self, claim: Claim, node: str, members: Iterable[str]) -> list[str]:
        """Record that a node agrees; return those of its ``members`` that must be asked, too."""
        more = [one for one in members if one not in claim.asked]
        claim.asked.update(more)
        claim.unanswered.update(more)
        claim.unanswered.discard(node)
        return more

    def close(self, key: Key) -> None:
        """End a claim, because it has failed or its child has been added."""
        self.open.pop(key, None)

    def vote(self, key: Key, me: str, claimant: str, now: float) -> bool:
        """Return whether the claim of another node may go on. If so, this node's own one fails."""
        own = self.open.get(key)
        if own is not None and (not own.unanswered or me < claimant):
            return False
        self.close(key)
        self.agreed.pop(key, None)
        self.agreed[key] = claimant, now
        while now - self.agreed[oldest := next(iter(self.agreed))][1] > AGREEMENT_KEPT_TIME:
            del self.agreed[oldest]
        return True
