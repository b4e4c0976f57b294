"""Evaluating an expression on a node, as at a prompt there.

This gives no new power: whoever has the cookie can call any function of the node, ``eval`` too.
"""

import sys
from typing import Any

from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.terms.plain import error_name, sendable
from otpy.terms.texts import shown, text_of, traceback_of

LOG = logger("otpy.node")
MAX_TEXT = 100_000  # characters of a value


def evaluate(node: Node, expression: str, asker: str = "unknown") -> dict[str, Any]:
    """Return the ``value`` of an expression as ``repr`` gives it, or the ``traceback``.

    Loaded modules go by their names, and none is imported; ``node`` is the ``Node``. ``asker`` says
    who wants to know; the log of the node has both.
    """
    LOG.warning("%s: %s evaluates %s", node.name, asker, shown(expression))
    try:
        code = compile(expression.strip(), "<expression>", "eval")
        modules = {name: sys.modules[name] for name in _names_in(code) if name in sys.modules}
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
