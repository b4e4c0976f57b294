"""Keeps registries and hordes apart from their replicas on nodes whose otpy is too old.

1. A server does not start while a connected outdated node runs a server of the same name. That
   halts a deploy which skips a release, before the children are lost with the last old node.
2. A server never greets or answers an outdated replica. So neither counts the other as a member,
   and neither hands it a child.
3. A server that is greeted by an outdated replica keeps running, and reports a problem until that
   replica is gone. It does not count the replica as lost, because it may learn of the replica's
   children from a node whose release lies between the two.
"""

import logging
from typing import Any

from otpy import erpc, process
from otpy.crdt._machines.messages import Received
from otpy.crdt._machines.replicated_map import Key
from otpy.crdt.replica import Replica
from otpy.distribution._outdated import is_outdated, is_recent, refusal
from otpy.runtime.logger import logger
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import Process
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref

LOG = logger("otpy.horde")
LOOKUP_TIMEOUT = 5.0  # seconds in which an outdated node must say whether it runs the server


class HordeReplica(Replica):
    """A replica that refuses peers with too old an otpy. ``title`` names it in messages."""

    def __init__(self, me: Process, name: str, title: str) -> None:
        super().__init__(me, name)
        self.title = title
        self.refused: dict[Ref, Pid] = {}  # the outdated replicas, by their monitors
        self.problem = Problem(me.node, LOG, "horde_outdated_node", name)

    def start_refusal(self) -> str | None:
        """Return why the server must not start, or None. This blocks to ask the outdated nodes."""
        node = self.me.node
        peers = [peer for peer in node.connections.visible() if is_outdated(node, peer)]
        if not peers:
            return None
        answers = erpc.multicall(peers, process.whereis, self.name, timeout=LOOKUP_TIMEOUT)
        for peer, (outcome, pid) in zip(peers, answers, strict=True):
            if outcome == "ok" and pid is not None:
                self._notify(pid)
                return refusal(peer, self.title)
            if outcome != "ok" and is_outdated(node, peer):
                return (
                    f"{refusal(peer, self.title)}. That node did not say whether it runs a horde "
                    "or registry of this name"
                )
        return None

    def refusal(self) -> str | None:
        """Return the message about an outdated replica within reach, or None if there is none."""
        nodes = self.exchange.refused
        return refusal(min(nodes), self.title) if nodes else None

    def handle(self, message: Any) -> list[Key] | None:
        if isinstance(message, Down) and message.ref in self.refused:
            del self.refused[message.ref]
            self._report()
            return []
        return super().handle(message)

    def _greet(self, node: str) -> None:
        # Skip outdated nodes. The test also skips a node that has just disconnected, but that node
        # is contacted again when it reconnects.
        if is_recent(self.me.node, node):
            super()._greet(node)

    def _apply(self, message: Received, connected: bool, now: float) -> list[Key]:
        pid = message.pid
        if not (connected and is_outdated(self.me.node, pid.node)):
            return super()._apply(message, connected and is_recent(self.me.node, pid.node), now)
        self.refused[process.monitor(pid)] = pid
        self._report()
        self._notify(pid)
        return []

    def _notify(self, pid: Pid) -> None:
        """Send the refusal to an outdated server, which logs any message that it does not know."""
        process.send(pid, f"{self.me.node.name} refuses this node: {refusal(pid.node, self.title)}")

    def _report(self) -> None:
        with self.lock:
            self.exchange.refuse(self.refused.values())
        if (text := self.refusal()) is None:
            self.problem.clear(f"no connected node runs {self.title} on an outdated otpy any more")
        else:
            text += ". Until then, a name or a child may exist on both sides"
            self.problem.report(text, logging.ERROR)
