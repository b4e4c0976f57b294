"""Changing a node for a person: stopping a process, and choosing what the node logs.

Each action is logged as a warning with ``asker``, who wants it. The answer has ``failed``: None, or
why nothing was done.
"""

import logging
from typing import Any

from otpy import process, sys
from otpy._inspection.finding import find
from otpy._inspection.rows import described
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.terms.errors import CallExit, ReceiveTimeout
from otpy.terms.messages import Down
from otpy.terms.plain import pid_text
from otpy.terms.reasons import KILL, SHUTDOWN

LOG = logger("otpy.node")
LEVELS = ("DEBUG", "INFO", "WARNING")  # above, the node would not log who changes it again
ANSWER_TIMEOUT = 3.0  # seconds in which a behaviour must end gracefully


def stop(node: Node, pid: str, kill: bool = False, asker: str = "unknown") -> dict[str, Any]:
    """Stop the process with the text ``pid`` gracefully, or kill it."""
    found = [proc for proc in find(node, pid) if pid_text(proc.pid) == pid]
    if not found:
        return {"failed": "it has ended"}
    (proc,) = found
    LOG.warning("%s: %s %s %s", node.name, asker, "kills" if kill else "stops", described(proc))
    if kill or proc.server is None:
        process.monitor(proc.pid)
        process.exit(proc.pid, KILL if kill else SHUTDOWN)
        try:
            process.receive(Down, timeout=ANSWER_TIMEOUT)
        except ReceiveTimeout:
            return {"failed": "it has got the exit signal, but still runs"}
        return {"failed": None}
    try:
        sys.terminate(proc.pid, SHUTDOWN, ANSWER_TIMEOUT)
    except CallExit as error:
        if isinstance(error, TimeoutError):  # the request still waits; observers know these words
            return {"failed": f"it did not end within {ANSWER_TIMEOUT:g} s"}
    return {"failed": None}


def log_level(node: Node, level: str, asker: str = "unknown") -> dict[str, Any]:
    """Set the level from which the program of the node logs: one of ``LEVELS``."""
    if level not in LEVELS:
        return {"failed": f"expected one of {', '.join(LEVELS)}"}
    LOG.warning("%s: %s sets the log level to %s", node.name, asker, level)
    logging.getLogger().setLevel(level)
    return {"failed": None}
