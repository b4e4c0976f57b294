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
        """Remove from the entries any name that was missing at two checks, a second apart."""
        unregistered = sum(one.names.unregistered for one in list(self.registries.by_name.values()))
        suspects, self.suspects = self.suspects, {}
        if not suspects and unregistered == self.unregistered:
            return
        self.unregistered = unregistered
        for key in self.children.settled():
            local = local_children[key]
            pid = self.children.here[key].pid
            names = local.names
            held = [one for one in names if self.registries.whereis(one.registry, one.key)]
            if len(held) == len(names) or local.starting or pid not in self.node.procs:
                continue
            if key in suspects:
                local.names = tuple(held)
                self.children.started(key, pid, tuple(one.claim for one in held))
            else:
                self.suspects[key] = None
