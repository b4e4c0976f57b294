"""Finds request methods with ``read_only=True`` that change the state.

Checking each request would cost the time that ``read_only`` is meant to save. So a node checks only
the first request for each method. If that request changes the state, the node ignores the method's
``read_only`` from then on.
"""

from typing import Any

from otpy._behaviours._read_only import ReadOnlyCheck
from otpy._runtime._mistakes import warn_once
from otpy._runtime.node import Node


class TrustedReads(dict[tuple[type, str], bool]):
    """Whether each read-only method has left the state unchanged, by class and method name."""


class FirstRead(ReadOnlyCheck):
    """Checks that a read-only method leaves the state unchanged in its first run on this node."""

    def __init__(self, server: object, method: str, state: Any) -> None:
        super().__init__(server, method, state)
        self.key = type(server), method

    def finish(self, node: Node) -> bool:
        """Return whether the method has left the state alone, and remember that."""
        trusted = node.own(TrustedReads)
        if not self.has_changed(self.state):
            return trusted.setdefault(self.key, True)
        trusted[self.key] = False
        warn_once(node, "changed_read_only_state", self.complaint)
        return False
