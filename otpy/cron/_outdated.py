"""Notice running nodes of otpy 0.2 in the ledger, beside which this version starts no jobs.

Such a node has a row in ``otpy_cron_node`` but no crontab. That alone proves nothing: the node may
be dead, or it may be a later one that was taken for dead and now finishes its jobs before it stops.

So the roster adds a *probe*, which looks like a dead node with a crontab. With each sign of life,
0.2 deletes the rows of dead nodes, but leaves their links to crontabs, of which it knows nothing.
Later versions delete both. A node without a crontab is *outdated* once it has renewed its row and
only the link of the probe is left.

All later releases write the same rows about themselves, so none of them is refused.
"""

from collections.abc import Mapping
from logging import ERROR

from otpy.distribution._outdated import refusal
from otpy.runtime.problems import Problem

PROBE = "@probe"  # the name of the probe as a holder


class OutdatedNodes:
    """The holders that are known to be outdated. It is true while there are any."""

    def __init__(self) -> None:
        self._holders: set[str] = set()
        self._alive_until: Mapping[str, int] = {}

    def __bool__(self) -> bool:
        return bool(self._holders)

    def update(self, alive_until: Mapping[str, int], is_probe_split: bool) -> None:
        """Take up the rows of the nodes that have no crontab."""
        before, self._alive_until = self._alive_until, alive_until
        self._holders.intersection_update(alive_until)
        if is_probe_split:
            self._holders.update(
                holder
                for holder, until in alive_until.items()
                if before.get(holder, until) != until
            )

    def report(self, problem: Problem) -> None:
        """State the refusal as a lasting problem, or clear that."""
        me = problem.node.name
        if self._holders:
            why = refusal(min(self._holders).rsplit("/", 2)[0], "a ledger of cron")
            problem.report(f"{me}: cron starts no jobs here, because {why}", ERROR)
        else:
            problem.clear(f"{me}: no outdated node uses the ledger of cron any more")
