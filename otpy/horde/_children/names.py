"""Keeps the names in the entries of running children equal to those in the registries.

An entry has the names that its child took when it started, and they stay reserved while the child
is away. A running child may give one up. An entry that remains from otpy 0.2 has no names, so each
node looks them up for itself.
"""

from collections.abc import Iterable

from otpy.crdt._machines.replicated_map import Key
from otpy.horde._children._machines.entries import claim
from otpy.horde._children._machines.supervisor import Children
from otpy.horde._children.local_child import LocalChild
from otpy.horde._registry.server import Registries
from otpy.runtime.node import Node
from otpy.terms.pid import Pid


class ChildNames:
    """The names of the children of one server, whose process calls all methods."""

    def __init__(self, node: Node, children: Children) -> None:
        self.node = node
        self.children = children
        self.registries = node.own(Registries)
        self.unregistered = 0  # the count of the registries at the last check
        self.suspects: dict[Key, None] = {}  # children that lacked a name at the last check

    def learn(self, keys: Iterable[Key]) -> None:
        """Look up the names of those of the children whose entries come from otpy 0.2."""
        children = self.children
        for key in keys:
            pid = children.last_pid.get(key)
            if pid is not None and children.lacks_facts(key) and (names := self._held_by(pid)):
                children.learn_names(key, names)

    def _held_by(self, pid: Pid) -> tuple[bytes, ...]:
        names: list[bytes] = []
        for name, registry in list(self.registries.table.items()):
            with registry.replica.lock:
                keys = registry.names.keys_of(pid)
            names += [claim(name, key) for key in keys]
        return tuple(names)

    def check(self, local_children: dict[Key, LocalChild]) -> None:
        """Update the names, once per second. A name counts as given up at the second check."""
        tables = list(self.registries.table.values())
        unregistered = sum(one.names.unregistered for one in tables)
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
            held = [one for one in names if self.registries.whereis(node, one.registry, one.key)]
            if len(held) == len(names) or local.starting or pid is None or pid not in node.procs:
                continue
            if key in suspects:
                local.names = tuple(held)
                children.started(key, pid, tuple(one.claim for one in held))
            else:
                self.suspects[key] = None
