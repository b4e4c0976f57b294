"""Notice connected nodes that run the same entries on another ledger, and so run each slot again.

A node that is connected but not in this node's ledger is asked for its entries, as
``cron.entries`` would. Every release answers that.
"""

from collections.abc import Collection
from typing import Any

from otpy.behaviours import gen_server
from otpy.runtime import nodes, process
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.problems import Problem
from otpy.runtime.spawning import spawn
from otpy.terms.errors import OtpyError
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.values import is_mapping

LOG = logger("otpy.cron")
ANSWER = "peer_entries"

# Seconds.
ASK_INTERVAL = 30.0  # between two questions to a node
ASK_TIMEOUT = 10.0
JOIN_TIME = 1.5  # in which a node that has lost its rows joins the ledger again


class Peers:
    """The connected nodes of one ``Cron``, which is registered as ``name`` and has ``entries``."""

    def __init__(self, node: Node, name: Any, entries: Collection[str]) -> None:
        self.node = node
        self.name = name
        self.entries = entries
        self.problem = Problem(node, LOG, "cron_ledgers_differ", str(name))
        self.asked: dict[str, float] = {}  # when, by the node's clock
        self.shared: dict[str, str] = {}  # for each node an entry that both have

    def check(self, holders: Collection[str]) -> None:
        """Compare the connected nodes with the holders in the ledger."""
        known = {holder.rsplit("/", 2)[0] for holder in holders}
        absent = [one for one in nodes.list_() if one not in known]
        self.asked = {one: at for one, at in self.asked.items() if one in absent}
        self.shared = {one: entry for one, entry in self.shared.items() if one in absent}
        now = self.node.clock.now()
        for one in absent:
            if now >= self.asked.get(one, float("-inf")) + ASK_INTERVAL:
                self.asked[one] = now
                spawn(_ask, process.self_pid(), self.name, one, green=True, link=True)
        if not self.shared:
            self.problem.clear()
            return
        other, entry = min(self.shared.items())
        self.problem.report(
            f"{self.node.name}: {other} also has the cron entry {entry!r}, but is not in this "
            "node's ledger. Unless it cannot reach the ledger, it uses another one, and each slot "
            'runs on both nodes. Give all nodes the same one, such as {"ledger": '
            '"postgresql://..."}. If a job is meant to run on each node, give each Cron a '
            '"name" of its own',
            after=JOIN_TIME,
        )

    def answered(self, other: str, entries: Any) -> bool:
        """Note the entries of a node; return whether this node has one of them."""
        shared = [one for one in entries if one in self.entries] if is_mapping(entries) else []
        if shared:
            self.shared[other] = shared[0]
        else:
            self.shared.pop(other, None)
        return bool(shared)


def _ask(asker: Pid, name: Any, other: str) -> None:
    try:
        entries = gen_server.call(At(name, other), ("entries",), ASK_TIMEOUT)
    except OtpyError:  # it runs no such Cron, or has gone
        entries = None
    process.send(asker, (ANSWER, other, entries))
