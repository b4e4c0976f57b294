"""The result of ``node.view``: which nodes are connected, combined from each node's answer."""

from collections.abc import Mapping
from itertools import combinations, permutations

import msgspec

from otpy.terms.data_class import DataClass

Pair = tuple[str, str]


class NodeView(msgspec.Struct, frozen=True):
    hidden: bool
    visible: list[str]
    concealed: list[str]


Answers = dict[str, NodeView | None]  # None: the node did not answer


class View(DataClass, frozen=True):
    """The connections between nodes, as each node reports them. ``print`` it for a table.

    ``node`` asked. ``sees`` maps each node that answered to the nodes that it is connected to.
    ``silent`` has the connected nodes that did not answer in time, ``hidden`` the hidden nodes.
    """

    node: str
    sees: Mapping[str, frozenset[str]]
    silent: tuple[str, ...] = ()
    hidden: frozenset[str] = frozenset()

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes that were asked or that an answer mentions, sorted."""
        return sorted({*self.sees, *self.silent, *self.hidden}.union(*self.sees.values()))

    @property
    def missing(self) -> list[Pair]:
        """The pairs of visible nodes that are not connected, as at least one of them says."""
        return [
            (one, other)
            for one, other in combinations(self.nodes, 2)
            if not {one, other} & self.hidden
            and not self._says(one, other, True)
            and not self._says(other, one, True)
            and (one in self.sees or other in self.sees)
        ]

    @property
    def one_way(self) -> list[Pair]:
        """The pairs in which only the first node reports the other, although both answered.

        This can happen for a moment while a session begins or ends.
        """
        return [
            (one, other)
            for one, other in permutations(self.nodes, 2)
            if self._says(one, other, True) and self._says(other, one, False)
        ]

    @property
    def whole(self) -> bool:
        """True if all nodes answered and all visible ones are connected to each other."""
        return not self.silent and not self.missing and not self.one_way

    def _says(self, one: str, other: str, sees: bool) -> bool:
        return one in self.sees and (other in self.sees[one]) is sees

    def __str__(self) -> str:
        """Return a table with a row for each node, followed by the connections that are missing."""
        nodes = self.nodes
        width = max(map(len, nodes))
        places = [str(number) for number in range(1, len(nodes) + 1)]
        gap = len(places[-1])
        lines = [f"Who sees whom, as asked by {self.node}", ""]
        lines.append(" ".join([" " * (gap + 1 + width), *(place.rjust(gap) for place in places)]))
        for place, one in zip(places, nodes, strict=True):
            cells = [self._cell(one, other).rjust(gap) for other in nodes]
            row = " ".join([place.rjust(gap), one.ljust(width), *cells])
            lines.append(f"{row}  {self._remark(one)}".rstrip())
        problems = [
            *(f"{one} and {other} do not see each other" for one, other in self.missing),
            *(f"{one} sees {other}, which does not see it" for one, other in self.one_way),
        ]
        return "\n".join([*lines, *([""] if problems else []), *problems])

    def _cell(self, one: str, other: str) -> str:
        if one == other:
            return "."
        if one not in self.sees:
            return "?"
        if other in self.sees[one]:
            return "!" if self._says(other, one, False) else "x"
        return "-" if not {one, other} & self.hidden else " "

    def _remark(self, one: str) -> str:
        if one in self.silent:
            return "did not answer"
        if one not in self.sees:
            return f"not connected to {self.node}"
        return "hidden" if one in self.hidden else ""


def put_together(node: str, answers: Answers) -> View:
    answered = {name: view for name, view in sorted(answers.items()) if view is not None}
    hidden = {name for name, view in answered.items() if view.hidden}
    # A hidden connection of a visible node leads to a hidden node.
    hidden.update(*(view.concealed for view in answered.values() if not view.hidden))
    return View(
        node,
        {name: frozenset([*view.visible, *view.concealed]) for name, view in answered.items()},
        tuple(sorted(name for name, view in answers.items() if view is None)),
        frozenset(hidden),
    )
