"""Local names, and the lookup of names of any kind."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from otpy._runtime._current import current
from otpy._runtime.arguments import checked_pid
from otpy._system.thread_locks import RLock
from otpy.terms._advice import NO_CLUSTER
from otpy.terms.errors import NameTaken, NoProcess, NotDistributed, NotRegistered
from otpy.terms.names import Global, Via, check_via, local_key
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process


class LocalNames:
    def __init__(self) -> None:
        self.lock = RLock()  # a signal handler may run while it is held
        self.table: dict[str, Pid] = {}

    def enter(self, name: object, proc: "Process", procs: "dict[Pid, Process]") -> None:
        """Add a new process and its name to the node's tables atomically. Raises ``NameTaken``.

        So a name never leads to a process that is not in the table, and a process that is killed
        at that moment releases its name.
        """
        key = local_key(name)
        with self.lock:
            holder = self.table.get(key)
            if holder is None:
                proc.name = key
                procs[proc.pid] = proc
                holder = self.table.setdefault(key, proc.pid)  # a signal handler may have taken it
            if holder != proc.pid:
                procs.pop(proc.pid, None)
                raise NameTaken(f"the name {shown(name)} belongs to {holder!r} already")

    def release(self, name: str, pid: Pid) -> None:
        with self.lock:
            if self.table.get(name) == pid:
                del self.table[name]

    def give(self, name: object, proc: "Process") -> str:
        """Register ``proc``; raises ``NameTaken`` if the name is taken or ``proc`` has a name.

        Return the name as the table has it.
        """
        key = local_key(name)
        with self.lock:
            if proc.name is not None:
                raise NameTaken(f"{proc.pid!r} is registered already, as {proc.name!r}")
            holder = self.table.setdefault(key, proc.pid)
            if holder != proc.pid:
                raise NameTaken(f"the name {shown(name)} belongs to {holder!r} already")
            proc.name = key
        return key

    def unregister(self, name: object, procs: "Mapping[Pid, Process]") -> None:
        with self.lock:
            pid = self.table.pop(local_key(name), None)
            if pid is None:
                raise NotRegistered(f"no process is registered as {shown(name)}")
            proc = procs.get(pid)
            if proc is not None:
                proc.name = None

    def whereis(self, name: object) -> Pid | None:
        return self.table.get(local_key(name))


def where(me: "Process", dest: Any) -> Pid | None:
    """Return the pid that holds a local, ``Global`` or ``Via`` name, or None.

    A pid is returned unchanged.
    """
    if isinstance(dest, Pid):
        return dest
    if isinstance(dest, Global):
        service = me.node.name_services.get("global")
        if service is None:
            raise not_distributed(dest, me.node)
        found: Pid | None = service.whereis_name(dest.name)
        return found
    if isinstance(dest, Via):
        try:
            located: Pid | None = dest.module.whereis_name(dest.key)
        except AttributeError:
            check_via(dest)
            raise
        return located
    return me.node.names.whereis(dest)


def register(pid: Pid, name: str | type) -> None:
    """Give a process of this node a local name.

    Raises ``NameTaken``, ``NotAName`` or ``NoProcess``.
    """
    node = current().node
    proc = node.procs.get(checked_pid(pid, "register"))
    if proc is None:
        raise NoProcess(f"cannot register {pid!r}: it is not a live process of {node.name}")
    key = node.names.give(name, proc)
    if not proc.alive:
        node.names.release(key, pid)


def unregister(name: str | type) -> None:
    """Release a local name. Raises ``NotRegistered``."""
    node = current().node
    node.names.unregister(name, node.procs)


def whereis(name: str | type) -> Pid | None:
    """Return the pid that holds a local name, or None."""
    return current().node.names.whereis(name)


def registered() -> list[str]:
    """Return the local names in use, sorted."""
    return sorted(current().node.names.table)


def not_distributed(name: Global, node: "Node") -> NotDistributed:
    needs = f"{shown(name)} needs a node of a cluster, and {node.name} is in none"
    if node.connections.why_local:
        return NotDistributed(f"{needs}: {node.connections.why_local}")
    return NotDistributed(f"{needs}. {NO_CLUSTER}")
