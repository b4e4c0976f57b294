"""A node of the demo: an OS process that reports on stdout what it sees.

Each line on stdout is JSON: ``{"at": seconds, "node": ..., "event": ..., ...}``, where ``at`` is
the machine's monotonic clock. The commands on stdin are ``cut NODE`` and ``heal NODE``.
The node ends when its stdin is closed, so it never outlives the demo.
"""

import json
import os
import sys
import threading
from typing import Any

from otpy import global_, supervisor
from otpy._cluster.start import start_node
from otpy._distribution.mesh import Mesh
from otpy._runtime.node import Node
from otpy._system import clocks
from otpy.terms.defaults import SWITCH_INTERVAL
from otpy.terms.names import Global
from otpy.terms.pid import Pid
from otpy.tools.leader_worker import LeaderWorker

POLL_INTERVAL = 0.0005  # seconds between two polls of the leader
_out = threading.Lock()


def emit(node: Node, event: str, **data: Any) -> None:
    line = json.dumps({"at": clocks.monotonic(), "node": node.name, "event": event, **data})
    with _out:
        print(line, flush=True)


def watch(node: Node, done: threading.Event) -> None:
    """Report each change in this node's view of the leader or of the other nodes."""
    name = Global(LeaderWorker).name
    seen: tuple[Pid | None, list[str]] | None = None
    with node.attached():
        while not done.is_set():
            router = node.router
            view = (global_.whereis_name(name), sorted(router.nodes()) if router else [])
            if view != seen:
                seen = view
                leader = view[0]
                pid = None if leader is None else repr(leader)
                leader_node = None if leader is None else leader.node
                emit(node, "view", leader=leader_node, pid=pid, nodes=view[1])
            done.wait(POLL_INTERVAL)


def main(name: str, directory: str, cookie: str) -> None:
    sys.setswitchinterval(SWITCH_INTERVAL)
    done = threading.Event()
    with start_node(name, cookie=cookie, directory=directory) as node:
        watcher = threading.Thread(target=watch, args=(node, done), daemon=True)
        watcher.start()
        try:
            with node.attached():
                supervisor.start_link([(LeaderWorker, {})], strategy="one_for_one")
                assert isinstance(node.router, Mesh)
                for command, peer in map(str.split, sys.stdin):
                    change = node.router.cut if command == "cut" else node.router.heal
                    change(peer)
        finally:
            done.set()
            watcher.join()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], os.environ["OTPY_DEMO_COOKIE"])
