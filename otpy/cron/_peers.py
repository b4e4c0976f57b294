"""Notice connected nodes that run the same entries on another ledger, and so repeat each slot."""

from collections.abc import Collection
from typing import Any

from otpy import erpc, process
from otpy._inspection.answers import answer
from otpy._runtime import nodes
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import Problem
from otpy._runtime.spawning import spawn
from otpy.terms._doubling import Doubling
from otpy.terms.errors import OtpyError
from otpy.terms.pid import Pid

LOG = logger("otpy.cron")
ANSWER = "peer_entries"
LEAVING = ("draining", "stopping")

INTERVALS = Doubling(30.0, 3600.0)  # seconds between two questions to a node while all is well
ASK_TIMEOUT = 10.0  # seconds
JOIN_TIME = 1.5  # seconds in which a node that has lost its rows joins the ledger again

MAX_ENTRIES = 10_000  # entries of an answer


class Peers:
    """The connected nodes of one ``Cron``, which has the name ``name`` and ``entries``."""

    def __init__(self, node: Node, name: str, entries: Collection[str]) -> None:
        self.node = node
        self.entries = entries
        self.problem = Problem(node, LOG, "cron_ledgers_differ", name)
        self.asking: dict[str, tuple[float, float]] = {}  # when next, and the interval after that
        self.shared: dict[str, str] = {}  # for each node an entry that both have

    def check(self, holders: Collection[str]) -> None:
        """Compare the connected nodes with the holders in the ledger."""
        known = {holder.rsplit("/", 2)[0] for holder in holders}
        absent = [one for one in nodes.list_() if one not in known]
        self.asking = {one: times for one, times in self.asking.items() if one in absent}
        self.shared = {one: entry for one, entry in self.shared.items() if one in absent}
        now = self.node.clock.now()
        for one in absent:
            at, interval = self.asking.get(one, (now, INTERVALS.first))
            if at <= now and self.entries:
                self.asking[one] = now + interval, INTERVALS.after(interval)
                spawn(_ask, process.self_pid(), one, green=True, link=True)
        if not self.shared:
            self.problem.clear()
            return
        other, entry = min(self.shared.items())
        self.problem.report(
            f"{self.node.name}: {other} also has the cron entry {entry!r}, but uses another "
            "ledger, so each slot runs on both nodes. If OTPY_CLUSTER names a database and a "
            "deploy is under way, finish it, which merges the hosts' files. Otherwise give all "
            'nodes the same ledger, such as {"ledger": "postgresql://..."}; the stored entries, '
            "pauses and history of one that you give up are left behind. If a job is meant to run "
            "on each node, put the node's name into that of the entry",
            after=JOIN_TIME,
        )

    def answered(self, other: str, entries: list[str]) -> bool:
        """Note the entries of a node; return whether this node has one of them."""
        shared = next((one for one in entries if one in self.entries), None)
        if shared is None:
            self.shared.pop(other, None)
            return False
        self.shared[other] = shared
        self.asking[other] = self.node.clock.now() + INTERVALS.first, INTERVALS.first
        return True


def _ask(asker: Pid, other: str) -> None:
    options = {"kind": "cron", "most": MAX_ENTRIES}
    items: list[dict[str, Any]]
    try:
        items = erpc.call(other, answer, "names", options, timeout=ASK_TIMEOUT).get("items", [])
        if items and erpc.call(other, answer, "node", {}, timeout=ASK_TIMEOUT)["state"] in LEAVING:
            items = []  # a node that stops leaves its ledger before it disconnects
    except OtpyError:  # it has gone, or is of a version without cron
        return
    process.send(asker, (ANSWER, other, [one["name"] for one in items if not one.get("silent")]))
