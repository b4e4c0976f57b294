"""The format of a bid, and the choice of the elections for which a node bids."""

from collections.abc import Collection, Mapping

from otpy._runtime.arguments import check_flag
from otpy.election.store import LONGEST_NAME
from otpy.terms.errors import BadArgument

# A bid's row is named after its election. It has a candidate of the bidder. The token of a firm
# bid is that of the term that should end, so a bid that its node has left behind ends no other.
PREFIX = "otpy spread "
PLANNED = 0  # the token of a bid that is not firm


def check_spread(what: str, name: str, spread: bool) -> bool:
    check_flag(f"{what}: spread", spread)
    if spread and len(name.encode()) > (longest := LONGEST_NAME - len(PREFIX)):
        raise BadArgument(f"{what}: with spread=True, a name may have at most {longest} bytes")
    return spread


def node_of(candidate: str) -> str:
    """Return the run of a node to which a candidate belongs (see ``pid_to_stored``)."""
    return candidate.rpartition("/")[0] or candidate


def wanted(
    me: str,
    holders: Mapping[str, str | None],
    bidders: Mapping[str, str],
    failed: Collection[str] = (),
) -> set[str]:
    """Return the elections for which the node ``me`` should bid.

    ``holders`` has the leading node of each election that may move, and ``bidders`` the node that
    bids for it. The node takes from whoever has most, until nobody has two more than itself. So
    each move makes the shares more even, and the moves come to an end. An election without a leader
    counts as this node's, because it may soon be. Those in ``failed`` are chosen last.
    """
    names = {name for name, holder in holders.items() if not holder and bidders.get(name) == me}
    shares: dict[str, list[str]] = {me: []}
    for name, holder in holders.items():
        bidder = bidders.get(name, me)
        owner = bidder if bidder != me else holder or me  # another node's bid counts as won
        shares.setdefault(owner, []).append(name)

    def cost(name: str) -> tuple[bool, bool, bool, bool, str]:
        """Prefer what is here already, then the earlier choice, then what must move anyway."""
        bidder = bidders.get(name)
        return holders[name] != me, name in failed, bidder != me, bidder is None, name

    count = len(shares.pop(me))
    others = [sorted(share, key=cost, reverse=True) for share in shares.values()]
    while others and (most := max(map(len, others))) >= count + 2:
        largest = (share for share in others if len(share) == most)
        names.add(min(largest, key=lambda share: cost(share[-1])).pop())
        count += 1
    return names
