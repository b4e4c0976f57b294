"""One poll of one page, which notes everything that it could not ask.

A page asks only through its ``Poll``. So no page has to remember to report a node that is silent or
has failed to answer, and each can tell "there is none" from "none was found".
"""

from collections.abc import Iterable
from typing import Any

from otpy._inspection.cluster import Answer
from otpy.observer._poller import ClusterPoller

SILENT = "silent"
# A node knows these questions only if it runs cron, or a horde with a store.
OPTIONAL = frozenset(("crons", "stored_classes", "stored_key"))


class Poll:
    """The questions for one update of a page. Several threads may ask at the same time."""

    def __init__(self, poller: ClusterPoller) -> None:
        self.poller = poller
        self.rows = poller.nodes()
        self.present: list[str] = [x["node"] for x in self.rows if x["silent_since"] is None]
        # The nodes whose answers are missing, with the first reason.
        self.failed = {x["node"]: SILENT for x in self.rows if x["silent_since"] is not None}

    def ask(
        self, question: str, of: Iterable[str] | None = None, costly: bool = False, **options: Any
    ) -> list[Answer]:
        """Ask these nodes, or all that answer, as ``ClusterPoller.ask`` does."""
        answers = self.poller.ask(question, self.present if of is None else of, costly, **options)
        for one in answers:
            if one["error"] and not (one["error"] == "unknown_question" and question in OPTIONAL):
                self.failed.setdefault(one["node"], one["error"])
        return answers

    def only(self, node: str) -> list[str]:
        """Return a list with the node that the visitor has chosen, or none if it is silent."""
        if node in self.present:
            return [node]
        self.failed[node] = SILENT
        return []

    def events(self) -> list[Answer]:
        """Return the latest events of all nodes, the newest first."""
        found = self.poller.events()
        for node, error in self.poller.events_failed().items():
            self.failed.setdefault(node, error)
        return found

    @property
    def reaches_nobody(self) -> bool:
        """True if no node answers. The nodes may have gone since they were last listed."""
        return all(self.failed.get(node) == "noconnection" for node in self.present)
