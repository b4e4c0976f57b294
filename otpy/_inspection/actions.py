"""Acting on a node for a person: stopping a process, setting the log level, evaluating code.

Each action is logged as a warning that names the person, ``asker``. The answers of ``stop`` and
``log_level`` have the key ``failed``, which is None or says why nothing was done.
"""

import logging
from sys import modules as loaded
from typing import Any

from otpy import process, sys
from otpy._inspection.finding import find
from otpy._inspection.rows import described
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.terms.errors import CallExit, ReceiveTimeout
from otpy.terms.messages import Down
from otpy.terms.plain import error_name, pid_text, sendable
from otpy.terms.reasons import KILL, SHUTDOWN
from otpy.terms.texts import shown, text_of, traceback_of

LOG = logger("otpy.node")
LEVELS = ("DEBUG", "INFO", "WARNING")  # above, the node would not log who changes it again
MAX_TEXT = 100_000  # characters of a value
ANSWER_TIMEOUT = 3.0  # seconds in which a behaviour must end gracefully


def stop(node: Node, pid: str, kill: bool = False, asker: str = "unknown") -> dict[str, Any]:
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
    if level not in LEVELS:
        return {"failed": f"expected one of {', '.join(LEVELS)}"}
    LOG.warning("%s: %s sets the log level to %s", node.name, asker, level)
    logging.getLogger().setLevel(level)
    return {"failed": None}


def evaluate(node: Node, expression: str, asker: str = "unknown") -> dict[str, Any]:
    """Return the ``value`` of an expression as ``repr`` gives it, or the ``traceback``.

    Loaded modules go by their names, and none is imported; ``node`` is the ``Node``. This gives no
    new power, because whoever has the cookie can call any function of the node, ``eval`` too.
    """
    LOG.warning("%s: %s evaluates %s", node.name, asker, shown(expression))
    try:
        code = compile(expression.strip(), "<expression>", "eval")
        modules = {name: loaded[name] for name in _names_in(code) if name in loaded}
        value: Any = eval(code, {"node": node, **modules})
    except BaseException as error:  # noqa: BLE001 - the caller gets it
        error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
        return {
            "value": None,
            "raised": f"{error_name(error)}: {text_of(error)}",
            "traceback": sendable(traceback_of(error)),
        }
    return {"value": sendable(shown(value, MAX_TEXT)), "raised": None, "traceback": None}


def _names_in(code: Any) -> set[str]:
    """Return all names in an expression, also in functions inside it."""
    found = set(code.co_names)
    for constant in code.co_consts:
        if hasattr(constant, "co_names"):
            found |= _names_in(constant)
    return found
