"""Waiting for room in a mailbox on another node: ``overflow="wait"`` between nodes.

The receiving node never stops reading, because that would stall all other traffic of the session.
Instead it gives the sending node *credit* for one address, and only the senders to that address
wait when it is used up.

| message                   | from     | meaning                                                   |
|---------------------------|----------|-----------------------------------------------------------|
| ("limits", pid, 0)        | receiver | this node has such mailboxes; its hello says so, too      |
| ("noted", pid, 0)         | sender   | the answer to that                                        |
| ("credit", address, n)    | receiver | send n more; follows the first message, and each "ask"    |
| ("ask", address, n)       | sender   | the credit is used up; n is 1 if it has had none yet      |
| ("unlimited", address, n) | receiver | there is no limit; n is ``ENDED``, ``FREE`` or ``VACANT`` |

Messages to a node without such mailboxes cost nothing. An address on another node gets
``FIRST_BURST`` messages on trust. Then its senders wait until that node has said whether it has a
limit, but for ``ANSWER_TIMEOUT`` at most, because a silent node must not stop the senders to a
process without one. Credit ends with its session.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._runtime._current import may_wait
from otpy._runtime.limits import Limit, LimitOptions, bypasses, check_can_wait, must_wait
from otpy._runtime.offload import wait_until
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.signals import Message
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LIMITS = "$mailbox_limits"  # the name to which these messages go
HAS_LIMITS = "$has_limits"  # the word in the hello of a node that has had such a mailbox
FIRST_BURST = 32  # messages to an address before it is known whether that has a limit
MAX_ADDRESSES = 10_000  # without credit, that are remembered for one node
ANSWER_TIMEOUT = 1.0  # seconds to wait for "noted", and to learn whether an address has a limit
# Why an address has no limit: its process has ended, has none, or nobody has the name yet. The last
# two answer an "ask".
ENDED, FREE, VACANT = 0, 1, 2
Waiters = OrderedDict[object, Callable[[], None]]


class Credit(msgspec.Struct, eq=False):
    """The messages that may still be sent to one address, and the senders that wait for more."""

    owner: Pid | None  # None until it is known whether the address has a limit
    due: float = 0.0  # when senders stop waiting to learn that
    left: int = 0
    asked: bool = False
    waiters: Waiters = msgspec.field(default_factory=Waiters)


class RemoteLimits:
    """The credit that this node has from others, and gives to them."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.credits: dict[Pid | At, Credit] = {}
        # The peers that have limits, with the messages sent to each address that has no credit.
        # The count is None if the address is known to have no limit.
        self.peers: dict[str, dict[Pid | At, int | None]] = {}
        self.has_limits = False
        self._unaware: set[str] = set()  # the peers that have not answered "limits"
        self._all_aware: Callable[[], None] | None = None
        self._lock = RLock()  # a leaf

    # The sending node.

    def may_be_limited(self, dest: Pid | At) -> bool:
        sent = self.peers.get(dest.node)
        return sent is not None and sent.get(dest, 0) is not None

    def is_full(self, dest: Any) -> bool:
        credit = self.credits.get(dest)
        return credit is not None and credit.left <= 0 and not self._is_overdue(credit)

    def _is_overdue(self, credit: Credit) -> bool:
        return credit.owner is None and self.node.clock.now() >= credit.due

    def take(self, me: Process, dest: Any, body: Any, deadline: float | None = None) -> bool:
        """Use credit for a message of the current process; return False if ``deadline`` passes."""
        if not self.may_be_limited(dest) or bypasses(body):
            return True
        credit = self.credits.get(dest)
        if credit is None:
            self._count(dest)
            return True
        with self._lock:
            found = credit.left > 0
            credit.left -= found
        self._ask(dest, credit)
        if found or not must_wait(me):
            return True
        if credit.owner is None:
            if self._is_overdue(credit) or not may_wait():  # ``Busy`` would be a guess
                return True
            if deadline is None or credit.due < deadline:
                has_credit = self._wait(me, dest, credit, credit.due)
                return has_credit or self.take(me, dest, body, deadline)
        check_can_wait(shown(dest))
        return self._wait(me, dest, credit, deadline)

    def _wait(self, me: Process, dest: Pid | At, credit: Credit, deadline: float | None) -> bool:
        """Wait for credit; return False if ``deadline`` has passed first."""
        key = object()

        def wait(done: Callable[[], None]) -> None:
            with self._lock:
                credit.waiters[key] = done
            self._hand_out(dest, credit)

        try:
            wait_until(me, wait, deadline)
        finally:
            with self._lock:
                found = credit.waiters.pop(key, None) is None
        return found

    def _count(self, dest: Pid | At) -> None:
        """Count a message to an unknown address. After the first burst, ask for credit."""
        due = self.node.clock.now() + ANSWER_TIMEOUT
        with self._lock:
            sent = self.peers.get(dest.node)
            if sent is None or dest in self.credits or (count := sent.get(dest, 0)) is None:
                return
            if count + 1 < FIRST_BURST:
                _remember(sent, dest, count + 1)
                return
            sent.pop(dest, None)
            credit = self.credits[dest] = Credit(None, due)
        self._ask(dest, credit)

    def _hand_out(self, dest: Pid | At, credit: Credit) -> None:
        """Wake as many waiters as there is credit for; all of them if the limit is gone."""
        woken: list[Callable[[], None]] = []
        with self._lock:
            while credit.waiters and (credit.left > 0 or self.credits.get(dest) is not credit):
                credit.left -= 1
                woken.append(credit.waiters.popitem(last=False)[1])
        for done in woken:
            done()
        self._ask(dest, credit)

    def _ask(self, dest: Pid | At, credit: Credit) -> None:
        with self._lock:
            if credit.left > 0 or credit.asked or self.credits.get(dest) is not credit:
                return
            credit.asked = True
        is_first = int(credit.owner is None)
        self._send(self.node.new_pid(), dest.node, self._session(dest.node), "ask", dest, is_first)

    def _end(self, dest: Pid | At, is_free: bool = False) -> None:
        with self._lock:
            credit = self.credits.pop(dest, None)
            if is_free and (sent := self.peers.get(dest.node)) is not None:
                _remember(sent, dest, None)
        if credit is not None:
            self._hand_out(dest, credit)

    def _peer_has_limits(self, peer: str) -> dict[Pid | At, int | None]:
        self.node.delivery.limited = True
        return self.peers.setdefault(peer, {})

    # The receiving node. ``Limit.remote`` has the session of each node and address with credit.

    def announce(self, me: Process, options: LimitOptions) -> None:
        """Notify the peers before ``me`` sets the node's first limit that makes senders wait."""
        if self.has_limits or options.overflow != "wait":
            return
        self.has_limits = True  # first, because ``began`` reads it when a peer has been added
        peers = [*filter(self.node.connections.is_otpy, list(self.node.peers))]
        self._unaware.update(peers)
        for peer in peers:
            self._notify(peer, "limits")

        def wait(done: Callable[[], None]) -> None:
            self._all_aware = done
            if not self._unaware:
                done()

        if self._unaware and may_wait() and (me.pooled or must_wait(me)):
            wait_until(me, wait, self.node.clock.now() + ANSWER_TIMEOUT)
        self._all_aware = None

    def _noted(self, peer: str) -> None:
        self._unaware.discard(peer)
        if not self._unaware and (done := self._all_aware) is not None:
            done()

    def arrived(self, limit: Limit, peer: str, address: Pid | At) -> None:
        """Give a node its first credit, because its first message has arrived."""
        session = self._session(peer)
        is_first = limit.overflow == "wait" and limit.remote.get((peer, address)) != session
        if is_first and self.node.connections.is_otpy(peer):
            self._grant(limit, peer, address, session, limit.size - limit.used)

    def _grant(self, limit: Limit, peer: str, address: Pid | At, session: int, count: int) -> None:
        limit.remote[peer, address] = session
        self._send(limit.proc.pid, peer, session, "credit", address, max(0, count))
        if not limit.proc.alive:  # ``closed`` may have missed this node
            self._send(limit.proc.pid, peer, session, "unlimited", address)

    def _asked(self, peer: str, address: Pid | At, is_first: bool) -> None:
        node, session = self.node, self._session(peer)
        pid = node.delivery.leads_to(address)
        proc = None if pid is None else node.procs.get(pid)
        limit = None if proc is None else proc.limit
        if limit is None or limit.overflow != "wait":
            why = VACANT if proc is None and type(address) is At else FREE
            self._send(node.new_pid(), peer, session, "unlimited", address, why)
        elif is_first:  # at once, because its senders do not wait long for the first answer
            self._grant(limit, peer, address, session, limit.size - limit.used)
        else:
            grant = partial(self._grant, limit, peer, address, session)
            limit.when_free((peer, address), grant, keep=False)

    def closed(self, limit: Limit) -> None:
        for (peer, address), session in limit.remote.copy().items():
            self._send(limit.proc.pid, peer, session, "unlimited", address)

    # Both.

    def began(self, peer: str) -> None:
        router = self.node.router
        if router is not None and router.understands(peer, HAS_LIMITS):
            self._peer_has_limits(peer)
        if self.has_limits and self.node.connections.is_otpy(peer):
            self._notify(peer, "limits")  # the hello may be older than the limit

    def forget(self, peer: str) -> None:
        """Drop the credit of a session that has ended, and let its waiters go on."""
        with self._lock:
            self.peers.pop(peer, None)
        for dest in list(self.credits):
            if dest.node == peer:
                self._end(dest)
        self._noted(peer)

    def handle(self, signal: Message) -> None:
        sender = signal.sender
        match signal.body:
            case (str("limits"), _, _):
                self._peer_has_limits(sender.node)
                self._notify(sender.node, "noted")
            case (str("noted"), _, _):
                self._noted(sender.node)
            case (str("ask"), Pid() | At() as address, int(is_first)):
                self._asked(sender.node, address, bool(is_first))
            case (str("credit"), Pid() | At() as address, int(count)):
                with self._lock:
                    self._peer_has_limits(sender.node).pop(address, None)
                    credit = self.credits.setdefault(address, Credit(sender))
                    credit.owner, credit.left, credit.asked = sender, count, False
                self._hand_out(address, credit)
            case (str("unlimited"), Pid() | At() as address, int(why)):
                known = self.credits.get(address)
                if known is not None and (why != ENDED or known.owner == sender):  # no successor's
                    self._end(address, is_free=why == FREE)
            case _:
                pass  # a later release has sent it

    def _notify(self, peer: str, what: str) -> None:
        pid = self.node.new_pid()
        self._send(pid, peer, self._session(peer), what, pid)

    def _session(self, peer: str) -> int:
        return self.node.connections.sessions.present(peer)

    def _send(
        self, sender: Pid, peer: str, session: int, what: str, address: Pid | At, count: int = 0
    ) -> None:
        router = self.node.router
        if router is not None and session == self._session(peer) and peer in self.node.peers:
            router.route(peer, Message(sender, At(LIMITS, peer), (what, address, count)), session)


def _remember(sent: dict[Pid | At, int | None], dest: Pid | At, count: int | None) -> None:
    """Store the count of an address. A full table starts anew, which costs each a round trip."""
    if len(sent) >= MAX_ADDRESSES and dest not in sent:
        sent.clear()
    sent[dest] = count
