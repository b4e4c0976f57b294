"""A supervisor's reports about children that wait or fail, and about lost state.

The same thing may happen to thousands of children at once. The log therefore gets at most one line
per second for each cause, with the number of children and one example.
"""

import logging
from collections.abc import Callable

from otpy._behaviours._supervision.dropped_casts import DroppedCasts, report_dropped_casts
from otpy._crdt._machines.replicated_map import Key
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import dropped_text
from otpy._runtime.problems import Problem
from otpy._runtime.unreadable import Unread
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._children.events import child_text
from otpy.horde._children.local_child import LocalChild
from otpy.horde._members._machines.liveness import Liveness
from otpy.terms.pid import Pid

LOG = logger("otpy.supervisor")
PROBLEM_DELAY = 2.0  # seconds for which children may fail or wait before a problem is reported
RECOVERY_TIME = 3.0  # seconds without a failing child until ``horde_children_fail`` is cleared
QUORUM_DELAY = 10.0  # seconds without a quorum before ``horde_no_quorum`` is reported
NO_PLACE = "no reachable node can take the child; add a node, or check max_children and set_members"


def counted(number: int) -> str:
    return f"{number} {'child' if number == 1 else 'children'}"


class Reports:
    """The log lines and problems of one supervisor. Only the supervisor's process uses this."""

    def __init__(self, name: str, children: Children) -> None:
        node = current().node
        self.name = name
        self.children = children
        self.deadline = node.deadline
        self.title = f"the horde {name}"
        text = f"{self.title} has children that do not run, because no node can read them"
        self.unread: Unread[Key] = Unread(
            Problem(node, LOG, "horde_children_wait", name), text, logging.ERROR
        )
        self.failing = Problem(node, LOG, "horde_children_fail", name)
        self.unplaced = Problem(node, LOG, "horde_children_unplaced", name)
        self.no_quorum = Problem(node, LOG, "horde_no_quorum", name)
        # For each child, why the user's distribution function has not chosen a node.
        self.not_chosen: dict[Key, str] = {}
        self.failing_since = self.failed_at = float("-inf")
        # The pending log lines by level and text. Each has its number of children, an example,
        # and the number of messages that were dropped with these children.
        self.lines: dict[tuple[int, str], tuple[int, str, int]] = {}
        self.dropped_casts: DroppedCasts = []  # of the children that have stopped in order

    def lost(self, key: Key, why: str, level: int = logging.ERROR, dropped: int = 0) -> None:
        text = "has lost the state of %s, such as %s: " + why.replace("%", "%%")
        self.count(key, text, level, dropped)

    def killed(self, key: Key, dropped: int) -> None:
        text = "has killed %s, such as %s: the child did not stop in time"
        self.count(key, text, logging.ERROR, dropped)

    def count(self, key: Key, text: str, level: int = logging.WARNING, dropped: int = 0) -> None:
        """``text`` has one ``%s`` for the number of children and one for an example."""
        number, example, earlier = self.lines.get((level, text)) or (0, self._name(key), 0)
        self.lines[level, text] = number + 1, example, earlier + dropped

    def stopped(self, local: LocalChild) -> None:
        """Add a child that has stopped as it was asked to the pending line about dropped casts."""
        if casts := current().node.counts.take_dropped(local.pid).casts:
            self.dropped_casts.append((local.spec, casts))

    def flush_dropped_casts(self) -> None:
        dropped, self.dropped_casts = self.dropped_casts, []
        if dropped:
            report_dropped_casts(repr(self.name), dropped)

    def flush(self) -> None:
        """Write the pending log lines. Errors are also recorded as lost work of the node."""
        lines, self.lines = self.lines, {}
        for (level, text), (number, example, dropped) in lines.items():
            line = f"{self.title} {text % (counted(number), example + dropped_text(dropped))}"
            if level >= logging.ERROR:
                self.deadline.report_loss(LOG, line)
            else:
                LOG.log(level, "%s", line)

    def _name(self, key: Key) -> str:
        entry = self.children.entry(key)
        if entry is None or not entry.spec:
            return "a child that has since ended"
        return child_text(self.children.spec(key, entry))

    def check(self, members: list[Pid], now: float, cause: Callable[[Key], str | None]) -> None:
        """Called once a second. ``cause`` returns why a child cannot be decoded, or None."""
        self.flush()
        self._check_unread(cause)
        # A stopping supervisor skips these steps, because it logs its losses once, at its end.
        if self.children.me not in self.children.leaving:
            self._check_unplaced(members)
            self.flush_dropped_casts()
        self._check_failing(members, now)

    def check_quorum(self, liveness: Liveness) -> None:
        if liveness.quorum is None or liveness.has_quorum():
            self.no_quorum.clear(f"{self.title} has its quorum again")
            return
        present = {one.node for one in liveness.members()}
        missing = [one for one in liveness.quorum if one not in present]
        self.no_quorum.report(
            f"{self.title} can run no children here: it needs more than half of the "
            f"{len(liveness.quorum)} nodes of its quorum (missing: {', '.join(missing)}). Start "
            "or reconnect the missing nodes under these names, because a quorum is for a fixed "
            "set of nodes",
            logging.ERROR,
            after=QUORUM_DELAY,
        )

    def _check_unread(self, cause: Callable[[Key], str | None]) -> None:
        """Report the children that this node cannot decode, and accept any that it now can."""
        children = self.children
        unread = self.unread
        free = children.owned.get(None, ())
        declined = {key: None for key in free if children.me in children.entries[key][1].declined}
        for key in [key for key in unread.causes if key not in declined]:
            unread.discard(key)
        for key in declined:
            if key in unread:
                continue
            if (why := cause(key)) is None:
                children.accept(key)
            else:
                unread.add(key, why)
        for key in unread.retry(cause):
            children.accept(key)

    def _check_unplaced(self, members: list[Pid]) -> None:
        free = self.children.owned.get(None, {})
        self.not_chosen = {key: why for key, why in self.not_chosen.items() if key in free}
        homeless = [key for key in self.children.homeless(members) if key not in self.unread]
        causes = {**dict.fromkeys(homeless, NO_PLACE), **self.not_chosen}
        for key, why in causes.items():
            text = f"{self.title} has no node for {counted(len(causes))}, such as {self._name(key)}"
            self.unplaced.report(f"{text}: {why}", logging.ERROR, after=PROBLEM_DELAY)
            return
        self.unplaced.clear(f"{self.title} has placed all its children")

    def _check_failing(self, members: list[Pid], now: float) -> None:
        children = self.children
        is_first = children.me == min(members)
        failing = [
            (key, entry)
            for key in children.failing
            if (entry := children.entries[key][1]).owner == children.me
            or (is_first and entry.state == "given_up" and entry.owner not in members)
        ]
        if failing:
            key, entry = failing[0]
            fate = "was given up" if entry.state == "given_up" else "is tried again after pauses"
            self.failed_at = now
            if not self.failing.is_open:
                self.failing_since = now
            self.failing.report(
                f"{self.title} cannot run {counted(len(failing))}, such as {self._name(key)}, "
                f"which {fate}: {entry.facts.failure or 'it crashed too often'}. "
                "horde.dynamic_supervisor.failing_children lists them",
                logging.ERROR,
                after=PROBLEM_DELAY,
            )
        elif now - self.failed_at >= RECOVERY_TIME or now - self.failing_since < PROBLEM_DELAY:
            self.failing.clear(f"the children of {self.title} have stopped failing")
