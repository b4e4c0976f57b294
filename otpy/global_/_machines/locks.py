"""Locks over a set of nodes: OTP's ``global:set_lock``.

Theory of operation. Each node has its own table, and a lock on several nodes is a lock in the
table of each. A client takes the lock on one node after the other, in sorted order, so two clients
with the same nodes compete on the first one. After a refusal the client releases the locks that
this attempt took, and only these, waits for a random time and starts again.

The table (``Locks``). A lock belongs to a requester id, and one or more processes hold it for that
requester:

| event    | effect                                                                 |
|----------|------------------------------------------------------------------------|
| Take     | "taken" if the lock is free or belongs to the same requester; "held"   |
|          | if this process already holds it; otherwise "refused"                  |
| GiveBack | release the process's hold, however often the process took the lock    |
| PidDown  | release all locks of the process                                       |
| NodeDown | release all locks of the node's processes                              |

The client (``LockClient``). Each ``set_lock`` has its own, and each event has one effect:

| event                         | effect                                                  |
|-------------------------------|---------------------------------------------------------|
| Begin, Due                    | Ask the first node                                      |
| LockAnswer, not "refused"     | Ask the next node; Done(True) after the last            |
| "refused", or Returned        | Return the lock to the last node where it was taken     |
| the same, with no lock left   | Wait; Done(False) when no retry is left                 |
"""

from typing import Any

import msgspec

from otpy.terms._doubling import Doubling
from otpy.terms.node_messages import Unwatch as Unwatch
from otpy.terms.node_messages import Watch as Watch
from otpy.terms.patterns import guarded
from otpy.terms.pid import Pid
from otpy.terms.values import same

WAITS = Doubling(0.01, 8.0)  # limits of the random wait between two attempts, in seconds
TAKEN, HELD, REFUSED, GONE = "taken", "held", "refused", "gone"


# The table of one node.


class Take(msgspec.Struct):
    """Take the lock for ``requester`` in ``pid``; ``Reply(request, answer)`` follows."""

    request: Any
    resource: Any
    requester: Any
    pid: Pid


class GiveBack(msgspec.Struct):
    """Release the lock that ``pid`` holds; ``Reply(request, None)`` follows."""

    request: Any
    resource: Any
    requester: Any
    pid: Pid


class PidDown(msgspec.Struct):
    """A monitored process ended, or its node cannot be reached."""

    pid: Pid


class NodeDown(msgspec.Struct):
    """The session with a node ended."""

    peer: str


class Reply(msgspec.Struct):
    """The answer to a request."""

    request: Any
    value: str | None


TableEvent = Take | GiveBack | PidDown | NodeDown
TableEffect = Reply | Watch | Unwatch
TableEffects = list[TableEffect]


class HeldLock(msgspec.Struct):
    """A lock: the requester that owns it, and the processes that hold it for the requester."""

    requester: Any
    pids: dict[Pid, None]


class Locks(msgspec.Struct):
    """The locks of one node."""

    table: dict[Any, HeldLock] = msgspec.field(default_factory=dict[Any, HeldLock])
    held_by: dict[Pid, dict[Any, None]] = msgspec.field(default_factory=dict[Pid, dict[Any, None]])

    def handle(self, event: TableEvent) -> TableEffects:
        """Apply an event, and return its effects."""
        match event:
            case Take():
                return self._take(event)
            case GiveBack(request, resource, requester, pid):
                kept = guarded(resource)
                held = self.table.get(kept)
                freed: TableEffects = []
                if held is not None and pid in held.pids and same(held.requester, requester):
                    freed = self._leave(kept, pid)
                return [*freed, Reply(request, None)]
            case PidDown(pid):
                return self._gone(pid)
            case NodeDown(peer):
                pids = [pid for pid in self.held_by if pid.node == peer]
                return [effect for pid in pids for effect in self._gone(pid)]

    def _take(self, event: Take) -> TableEffects:
        pid = event.pid
        kept = guarded(event.resource)
        held = self.table.get(kept)
        if held is None:
            held = self.table[kept] = HeldLock(event.requester, {})
        elif not same(held.requester, event.requester):
            return [Reply(event.request, REFUSED)]
        elif pid in held.pids:
            return [Reply(event.request, HELD)]
        held.pids[pid] = None
        taken: TableEffects = [Reply(event.request, TAKEN)]
        if pid not in self.held_by:
            taken.insert(0, Watch(pid))
        self.held_by.setdefault(pid, {})[kept] = None
        return taken

    def _leave(self, resource: Any, pid: Pid) -> TableEffects:
        held, mine = self.table[resource], self.held_by[pid]
        del held.pids[pid], mine[resource]
        if not held.pids:
            del self.table[resource]
        if mine:
            return []
        del self.held_by[pid]
        return [Unwatch(pid)]

    def _gone(self, pid: Pid) -> TableEffects:
        effects: TableEffects = []
        for resource in list(self.held_by.get(pid, ())):
            effects += self._leave(resource, pid)
        return effects


# The client.


class Begin(msgspec.Struct):
    """Start the first attempt, on these nodes."""

    places: list[str]


class LockAnswer(msgspec.Struct):
    """A node's answer: "taken", "held", "refused", or "gone" when it cannot be reached."""

    node: str
    answer: str


class Returned(msgspec.Struct):
    """A node has released the lock, or cannot be reached."""

    node: str


class Due(msgspec.Struct):
    """The wait is over; start another attempt on these nodes, which may have changed."""

    places: list[str]


class Ask(msgspec.Struct):
    """Ask this node for the lock; ``LockAnswer`` is the answer."""

    node: str


class Return(msgspec.Struct):
    """Release the lock on this node; ``Returned`` is the answer."""

    node: str


class Wait(msgspec.Struct):
    """Wait until this instant, then send ``Due``."""

    until: float


class Done(msgspec.Struct):
    """End; ``ok`` is True if the lock is taken on all nodes."""

    ok: bool


ClientEvent = Begin | LockAnswer | Returned | Due
ClientEffect = Ask | Return | Wait | Done


class LockClient(msgspec.Struct):
    """A ``set_lock``; ``retries`` is the number of attempts that may follow the first."""

    retries: float = float("inf")
    places: list[str] = msgspec.field(
        default_factory=list[str]
    )  # still to be asked, the next one last
    taken: list[str] = msgspec.field(default_factory=list[str])  # by this attempt
    wait: float = WAITS.first

    def handle(self, event: ClientEvent, now: float, draw: float) -> ClientEffect:
        """Return the next step; ``now`` is in seconds, ``draw`` a random number from 0 to 1."""
        match event:
            case Begin(places) | Due(places):
                self.places = sorted(dict.fromkeys(places), reverse=True)
                self.taken = []
                return self._next()
            case LockAnswer(node, answer):
                if answer == REFUSED:
                    return self._back(now, draw)
                if answer == TAKEN:
                    self.taken.append(node)
                return self._next()
            case Returned():
                return self._back(now, draw)

    def _next(self) -> ClientEffect:
        return Ask(self.places.pop()) if self.places else Done(True)

    def _back(self, now: float, draw: float) -> ClientEffect:
        if self.taken:
            return Return(self.taken.pop())
        if self.retries <= 0:
            return Done(False)
        self.retries -= 1
        until = now + self.wait * draw
        self.wait = WAITS.after(self.wait)
        return Wait(until)
