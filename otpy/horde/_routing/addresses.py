"""The two servers that a node starts on demand for keys, and the nodes that may have them."""

from contextlib import suppress
from typing import Any

from otpy.behaviours._internal_server import InternalServer
from otpy.behaviours._server_loop import Loop
from otpy.distribution._outdated import is_recent
from otpy.runtime.node import Node
from otpy.terms.errors import NameTaken
from otpy.terms.pid import Pid

ROUTER = "otpy_horde_router"  # on each node that sends requests
GATEWAY = "otpy_horde_locator"  # on each node that runs a horde


def start_on_demand(node: Node, name: str, server: type[InternalServer[Any]]) -> Pid:
    """Return a server that lives as long as its node, and start it if it is missing."""
    pid = node.names.table.get(name)
    if pid is None:
        node.on_demand[name] = node.clock.now()
        loop = Loop(server(), None, None, None, None)
        proc = node.unlisted("kernel", None, (), loop)  # no caller waits, and none is its ancestor
        loop.attach(proc)
        with suppress(NameTaken):  # another process was faster
            node.names.enter(name, proc, node.procs)
            proc.start()
        pid = node.names.table[name]
    return pid


def possible_hosts(node: Node) -> list[str]:
    """Return the connected nodes that can have a gateway: no outdated ones, and none of Erlang."""
    peers = () if node.router is None else node.router.nodes("all")
    return [peer for peer in peers if is_recent(node, peer)]
