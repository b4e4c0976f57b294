"""The reports of a horde's server about children that wait or fail, and about lost state.

Thousands of children may share a fate. So the log gets one line for each cause and second, with
their number and an example.
"""

import logging
from collections.abc import Callable

from otpy.crdt._machines.replicated_map import Key
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._children.events import child_text
from otpy.horde._members._machines.liveness import Liveness
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.problems import Problem
from otpy.runtime.unreadable import Unread
from otpy.terms.pid import Pid

LOG = logger("otpy.supervisor")
PROBLEM_DELAY = 2.0  # seconds for which children may fail or wait before that is a problem
RECOVERY_TIME = 3.0  # seconds without a failing child after which that problem ends
QUORUM_DELAY = 10.0  # seconds without a quorum before that is a problem
NO_PLACE = "no member within reach has room for it"


def counted(number: int) -> str:
    """Return "1 child" or "2 children"."""
    return f"{number} {'child' if number == 1 else 'children'}"


class Reports:
    """The reports of one server, whose process calls all methods."""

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
        self.not_chosen: dict[Key, str] = {}  # why the user's distribution has named no node
        self.failing_since = self.failed_at = float("-inf")
        self.lines: dict[tuple[int, str], tuple[int, str]] = {}  # the count and an example

    def lost(self, key: Key, why: str, level: int = logging.ERROR) -> None:
        """Count a child whose state is lost."""
        self.count(key, "has lost the state of %s, such as %s: " + why.replace("%", "%%"), level)

    def killed(self, key: Key) -> None:
        """Count a child that did not stop in time."""
        self.count(key, "has killed %s, such as %s: it did not stop in time", logging.ERROR)

    def count(self, key: Key, text: str, level: int = logging.WARNING) -> None:
        """Count a child for a line of the log, whose text takes the number and an example."""
        number, example = self.lines.get((level, text)) or (0, self._name(key))
        self.lines[level, text] = number + 1, example

    def flush(self) -> None:
        """Log what was counted. Each error is a loss."""
        lines, self.lines = self.lines, {}
        for (level, text), (number, example) in lines.items():
            line = f"{self.title} {text % (counted(number), example)}"
            if level >= logging.ERROR:
                self.deadline.report_loss(LOG, line)
            else:
                LOG.log(level, "%s", line)

    def _name(self, key: Key) -> str:
        entry = self.children.entry(key)
        known = entry is not None and entry.spec
        return child_text(self.children.spec(key, entry)) if entry and known else "an ended one"

    def check(self, members: list[Pid], now: float, cause: Callable[[Key], str | None]) -> None:
        """Update the problems, once per second. ``cause`` returns why a child cannot be read."""
        self.flush()
        self._check_unread(cause)
        if self.children.me not in self.children.leaving:  # its end reports what is lost
            self._check_unplaced(members)
        self._check_failing(members, now)

    def check_quorum(self, liveness: Liveness) -> None:
        """Report a horde that reaches too few nodes of its quorum."""
        if liveness.quorum is None or liveness.has_quorum():
            self.no_quorum.clear(f"{self.title} has its quorum again")
            return
        present = {one.node for one in liveness.members()}
        missing = [one for one in liveness.quorum if one not in present]
        self.no_quorum.report(
            f"{self.title} can run no children here: it needs more than half of the "
            f"{len(liveness.quorum)} nodes of its quorum (missing: {', '.join(missing)}). A quorum "
            "is for a fixed set of nodes, which keep their names",
            logging.ERROR,
            after=QUORUM_DELAY,
        )

    def _check_unread(self, cause: Callable[[Key], str | None]) -> None:
        """Report the children that this node has declined, and accept those it can read by now."""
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
