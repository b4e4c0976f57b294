"""The functions that a node has published for BEAM nodes, as agents run them.

``Agent.get(agent, Shop, :total, [1])`` of Elixir names a function. An agent of otpy runs the one
that ``Beam(functions={"Shop.total": total})`` has published under that name.
"""

from collections.abc import Callable
from typing import Any

from otpy.terms.values import is_list, is_tuple


class PublishedFunctions:
    def __init__(self) -> None:
        self.by_name: dict[tuple[Any, Any], Callable[..., Any]] = {}

    def find(self, asked: Any) -> tuple[Callable[..., Any], list[Any]] | str:
        """Return a function and its arguments, or the reason why it cannot run here."""
        if not is_tuple(asked) or len(asked) != 3 or not is_list(asked[2]):
            return (
                "Python cannot run a fun of Elixir; name a function that the node has published: "
                "Agent.get(agent, Module, :function, args)"
            )
        module, name, args = asked
        function = self.by_name.get((module, name))
        if function is None:
            return f"this node has not published {str(module).removeprefix('Elixir.')}.{name}"
        return function, args
