"""The function that a node calls on another one to inspect it.

``erpc.call(node, answer, question, options)`` returns a dict. Nodes of several versions form one
cluster, so ``answer`` and its arguments never change: a later version adds questions and options. A
node ignores an option that it does not know, and answers an unknown question with an ``error``.
"""

import os
from collections.abc import Callable
from importlib import import_module
from typing import Any

from otpy.runtime._current import current

# Modules of this package and their functions. A node loads them when it is first asked, because
# most nodes start without being inspected. Subjects add theirs to ``Node.questions``.
QUESTIONS = {
    "node": ("overview", "overview"),
    "processes": ("processes", "processes"),
    "process": ("details", "details"),
    "tree": ("tree", "tree"),
    "names": ("names", "names"),
    "events": ("figures", "events"),
    "history": ("figures", "history"),
    "totals": ("figures", "totals"),
    "trace": ("tracing", "trace"),
    "eval": ("evaluation", "evaluate"),
    "stop": ("actions", "stop"),
    "log_level": ("actions", "log_level"),
    "addresses": ("addresses", "addresses"),
    "web_server": ("web_server", "web_server"),
}


def answer(question: str, options: dict[str, Any]) -> dict[str, Any]:
    """Answer a question about the node of the current process. Called through ``erpc``."""
    node = current().node
    if question not in QUESTIONS and question not in node.questions:
        return {"error": "unknown_question"}
    from inspect import signature  # takes 7 ms, and most nodes are asked nothing

    function = node.questions.get(question) or _loaded(*QUESTIONS[question])
    known = signature(function).parameters
    found = function(node, **{key: value for key, value in options.items() if key in known})
    return {"node": node.name, "os_pid": os.getpid(), **found}


def _loaded(module: str, name: str) -> Callable[..., dict[str, Any]]:
    function: Callable[..., dict[str, Any]] = getattr(
        import_module(f"otpy.inspection.{module}"), name
    )
    return function
