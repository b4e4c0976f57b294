"""Keys in a horde that has members of otpy 0.3. A release that no longer meets those can drop this.

Those members know no shards. Each of their keys has an entry, and a node adds one only after all
others have agreed that the key is new. So while there is such a member:

1. Every key has an entry. Those that run without one get it, and go on running.
2. The owner of a shard asks the old members before it adds a key.
3. A server agrees to an old member's new key if it neither has the key nor is about to add it.
4. While any member is out of reach, it neither adds a key nor agrees to one.
5. Old members ignore parcels. So if all other servers stop, they keep their shards, and do not end
   before the keys of all parcels have entries (``_farewell.py``).

When the last old member has left, each key drops its entry at its next move or end.
"""

from typing import TYPE_CHECKING, Any

from otpy import gen_server
from otpy.distribution.handshake import SHARDS
from otpy.horde._horde import LOCATOR, Horde
from otpy.horde._machines.shards import shard_of
from otpy.runtime._current import current
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.horde._supervisor_server import State

NO_HORDE = ((), ())  # the vote of a node that does not run the horde


class OldMembers:
    """The old members that one server knows."""

    def __init__(self, state: "State") -> None:
        self.state, self.horde, self.node = state, state.horde, current().node
        self.pids: list[Pid] = []

    def remove_from(self, others: dict[Pid, object]) -> None:
        """Note which supervisors are old, and take them out of those that must grant shards."""
        router = self.node.router
        old, self.pids = self.pids, []
        for pid in others:
            if pid in old or (router is not None and router.lacks(pid.node, SHARDS)):
                self.pids.append(pid)
            elif router is None or not router.understands(pid.node, SHARDS):
                others[pid] = None  # it has just been disconnected, and may be old
        for pid in self.pids:
            del others[pid]

    def vote(self, identity: bytes, claimant: str) -> Any:
        """Return None to refuse a new key; else the members, and the events of the key's past."""
        state, horde = self.state, self.horde
        entry = horde.children.entry(identity)
        if (tenure := horde.keys.get(identity)) is not None and tenure.started_as is not None:
            state.keys.enter(tenure)  # before its turn
        has_key = state.keys.has(identity) and not (entry and entry.state == "given_up")
        is_packed = shard_of(identity) in horde.rows.parcel_counts
        may_have_key = is_packed or identity in state.finder.adding
        is_known = any(pid.node == claimant for pid in self.pids)
        if has_key or may_have_key or not is_known or horde.away(self.node.clock.now()):
            return None
        past = horde.replica.map.versions(identity)
        return _members(horde), [(one.replica, one.number) for one in past]


def objection(found: Horde, identity: bytes, old: list[Pid]) -> str | None:
    """Ask the old members whether a key is new; return why it must not be added, or None."""
    if not old:
        return None
    if away := found.away(current().node.clock.now()):
        return f"the node {away[0]}, which may have it, is out of reach"
    members, request = {*_members(found)}, ("claim", found.replica.name, identity)
    votes, refusing = gen_server.multi_call(LOCATOR, request, [pid.node for pid in old])
    seen = found.replica.map.seen
    for node, vote in votes:
        # The new entry must replace the ended one, which would win if the two were concurrent.
        if vote is None or not {*vote[0]} <= members or any(seen(x) < n for x, n in vote[1]):
            refusing.append(node)
    if not refusing and members >= {*_members(found)}:
        return None
    return f"{', '.join(refusing) or 'a new member'} must first agree that the key is new"


def _members(found: Horde) -> list[str]:
    return [current().node.name, *(one.node for one in found.members()[1:])]
