"""Waiting for room in a mailbox on another node: ``overflow="wait"`` between nodes.

The receiving node never stops reading, because that would stall all other traffic of the session.
Instead it gives the sending node *credit* for one address, and only the senders to that address
wait when it is used up.

| message                   | from     | meaning                                                   |
|---------------------------|----------|-----------------------------------------------------------|
| ("credit", address, n)    | receiver | send n more; follows the first message, and each "ask"    |
| ("ask", address, 0)       | sender   | the credit is used up                                     |
| ("unlimited", address, n) | receiver | the process has ended; n is 1 in an answer to "ask"       |

So a process without a limit costs nothing. The price is that messages which were sent before the
first credit arrived exceed the limit. Credit ends with its session.
"""

import threading
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from otpy.runtime.limits import Limit, bypasses, check_can_wait, must_wait
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Process
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.signals import Message
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.runtime.node import Node

LIMITS = "$mailbox_limits"  # the name to which these messages go, and the word in a hello


class Credit:
    """The messages that may still be sent to one address, and the senders that wait for more."""

    __slots__ = ("asked", "left", "owner", "waiters")

    def __init__(self, owner: Pid) -> None:
        self.owner = owner
        self.left = 0
        self.asked = False
        self.waiters: OrderedDict[object, Callable[[], None]] = OrderedDict()


class RemoteLimits:
    """The credit that this node has from others, and gives to them."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.credits: dict[Pid | At, Credit] = {}
        self._lock = threading.RLock()  # a leaf

    # The sending node.

    def is_full(self, dest: Any) -> bool:
        """Return whether a message to ``dest`` would have to wait."""
        credit = self.credits.get(dest)
        return credit is not None and credit.left <= 0

    def take(self, me: Process, dest: Any, body: Any, deadline: float | None = None) -> bool:
        """Use credit for a message of the current process; return False if ``deadline`` passes."""
        credit = self.credits.get(dest)
        if credit is None or bypasses(body):
            return True
        with self._lock:
            found = credit.left > 0
            credit.left -= found
        self._ask(dest, credit)
        if found or not must_wait(me):
            return True
        check_can_wait(shown(dest))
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
        self._send(self.node.new_pid(), dest.node, self._session(dest.node), "ask", dest)

    def _end(self, dest: Pid | At) -> None:
        with self._lock:
            credit = self.credits.pop(dest, None)
        if credit is not None:
            self._hand_out(dest, credit)

    def forget(self, peer: str) -> None:
        """Drop the credit of a session that has ended, and let its waiters go on."""
        for dest in list(self.credits):
            if dest.node == peer:
                self._end(dest)

    # The receiving node. ``Limit.remote`` has the session of each node and address with credit.

    def arrived(self, limit: Limit, peer: str, address: Pid | At) -> None:
        """Give a node its first credit, because its first message has arrived."""
        if limit.overflow == "wait" and limit.remote.get((peer, address)) != self._session(peer):
            router = self.node.router
            if router is not None and router.understands(peer, LIMITS):
                self._grant(limit, peer, address, self._session(peer), limit.size - limit.used)

    def _grant(self, limit: Limit, peer: str, address: Pid | At, session: int, count: int) -> None:
        limit.remote[peer, address] = session
        self._send(limit.proc.pid, peer, session, "credit", address, max(0, count))
        if not limit.proc.alive:  # ``closed`` may have missed this node
            self._send(limit.proc.pid, peer, session, "unlimited", address)

    def _asked(self, peer: str, address: Pid | At) -> None:
        node, session = self.node, self._session(peer)
        pid = node.delivery.leads_to(address)
        proc = None if pid is None else node.procs.get(pid)
        limit = None if proc is None else proc.limit
        if limit is None or limit.overflow != "wait":
            self._send(node.new_pid(), peer, session, "unlimited", address, 1)
        else:
            grant = partial(self._grant, limit, peer, address, session)
            limit.when_free((peer, address), grant, keep=False)

    def closed(self, limit: Limit) -> None:
        """Notify the nodes that have credit for a process that it has ended."""
        for (peer, address), session in limit.remote.copy().items():
            self._send(limit.proc.pid, peer, session, "unlimited", address)

    # Both.

    def handle(self, signal: Message) -> None:
        """Handle a message of another node's ``RemoteLimits``."""
        sender = signal.sender
        match signal.body:
            case (str("ask"), Pid() | At() as address, int()):
                self._asked(sender.node, address)
            case (str("credit"), Pid() | At() as address, int(count)):
                self.node.delivery.limited = True
                with self._lock:
                    credit = self.credits.setdefault(address, Credit(sender))
                    credit.owner, credit.left, credit.asked = sender, count, False
                self._hand_out(address, credit)
            case (str("unlimited"), Pid() | At() as address, int(is_answer)):
                known = self.credits.get(address)
                if known is not None and (is_answer or known.owner == sender):  # not a successor's
                    self._end(address)
            case _:
                pass  # of a later release

    def _session(self, peer: str) -> int:
        return self.node.connections.sessions.present(peer)

    def _send(
        self, sender: Pid, peer: str, session: int, what: str, address: Pid | At, count: int = 0
    ) -> None:
        router = self.node.router
        if router is not None and session == self._session(peer) and peer in self.node.peers:
            router.route(peer, Message(sender, At(LIMITS, peer), (what, address, count)), session)
