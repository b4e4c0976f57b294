"""Keeps the names in the entries of running children in step with the registries.

An entry lists the names that its child registered during its start, and these stay reserved while
the child moves or restarts. If a running child unregisters a name, the entry must be updated.
"""

from otpy._crdt._machines.replicated_map import Key
from otpy._runtime.node import Node
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._children.local_child import LocalChild
from otpy.horde._registry.server import Registries


class ChildNames:
    """The registered names of one supervisor's children.

    Only the supervisor's process uses this.
    """

    def __init__(self, node: Node, children: Children) -> None:
        self.node = node
        self.children = children
        self.registries = node.own(Registries)
        self.unregistered = 0  # how many names had been unregistered at the last check
        self.suspects: dict[Key, None] = {}  # children that were missing a name at the last check

    def check(self, local_children: dict[Key, LocalChild]) -> None:
        """Remove from the entries any name that was missing at two consecutive checks.

        Called once per second.
        """
        registries = list(self.registries.by_name.values())
        unregistered = sum(one.names.unregistered for one in registries)
        before, self.suspects = self.suspects, {}
        if before or unregistered != self.unregistered:
            self._check_own(local_children, before)
        self.unregistered = unregistered

    def _check_own(self, local_children: dict[Key, LocalChild], suspects: dict[Key, None]) -> None:
        children = self.children
        node = self.node
        for key in children.settled():
            local = local_children[key]
            pid = children.here[key].pid
            names = local.names
            held = [one for one in names if self.registries.whereis(one.registry, one.key)]
            if len(held) == len(names) or local.starting or pid is None or pid not in node.procs:
                continue
            if key in suspects:
                local.names = tuple(held)
                children.started(key, pid, tuple(one.claim for one in held))
            else:
                self.suspects[key] = None
