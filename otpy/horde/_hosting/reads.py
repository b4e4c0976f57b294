"""Which methods with ``read_only=True`` a node trusts.

Checking each request would cost what the declaration saves. So a node checks only the first one
for each method. A method that has changed the state is saved like any other from then on.
"""

from typing import Any

from otpy.behaviours._read_only import ReadOnlyCheck
from otpy.runtime._mistakes import warn_once
from otpy.runtime.node import Node


class TrustedReads(dict[tuple[type, str], bool]):
    """Whether a method has left the state alone, by its class and name."""


class FirstRead(ReadOnlyCheck):
    """The check of a method that this node has not run yet."""

    def __init__(self, server: object, method: str, state: Any) -> None:
        super().__init__(server, method, state)
        self.key = type(server), method

    def finish(self, node: Node) -> bool:
        """Return whether the method has left the state alone, and remember that."""
        trusted = node.own(TrustedReads)
        if not self.has_changed(self.state):
            return trusted.setdefault(self.key, True)
        trusted[self.key] = False
        warn_once(node, self.complaint)
        return False
