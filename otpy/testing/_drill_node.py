"""The part of a drill that runs on a node: it starts the application, and ends with it."""

import functools
import inspect
import logging
import os
import threading
from typing import Any, NoReturn

from otpy import process
from otpy._cluster.ready import join_cluster
from otpy._runtime._current import current
from otpy._runtime.logger import LOG_THREAD
from otpy._runtime.node import Node
from otpy.peer._loading import load
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.texts import shown, text_of
from otpy.testing._cluster_node import save_coverage, start_tree
from otpy.testing._records import record

LOG = logging.getLogger("otpy.drill")
LOGGED = "logged warning"  # the kind of the records of warnings and errors
JOIN_TIMEOUT = 60.0  # seconds that a node waits for ``min_nodes``
LOG_TIMEOUT = 1.0  # seconds for log handlers at the end


class WitnessHandler(logging.Handler):
    def emit(self, record_: logging.LogRecord, /) -> None:  # pyright: ignore[reportIncompatibleMethodOverride]
        try:
            record(LOGGED, level=record_.levelname, text=self.format(record_))
        except Exception:  # noqa: BLE001 - as in every handler: logging must not raise
            self.handleError(record_)


def start(module: str, file: str | None, name: str, min_nodes: int) -> None:
    """Start the tree ``name`` of a module, as ``otpy run`` does, and return when it is up."""
    logging.getLogger().addHandler(WitnessHandler(logging.WARNING))
    try:
        tree: Any = functools.reduce(getattr, name.split("."), load(module, file))
        if min_nodes > 1:
            join_cluster(min_nodes, JOIN_TIMEOUT)
        if inspect.isroutine(tree):
            tree = tree()
        top = start_tree(tree, {})
    except Exception as error:
        LOG.critical("%s:%s did not start: %s", module, name, text_of(error), exc_info=True)
        raise
    process.spawn(_end_with, top)


def _end_with(top: Pid) -> None:
    node = current().node
    process.monitor(top)
    down: Down = process.receive(Down)
    if node.readiness.phase == "ready":
        LOG.critical("the tree has ended by itself: %s", shown(down.reason))
        threading.Thread(target=_exit, args=(node,)).start()  # the node's stop kills this process


def _exit(node: Node) -> NoReturn:
    node.stop()
    save_coverage()
    LOG_THREAD.settle(LOG_TIMEOUT)
    os._exit(1)
