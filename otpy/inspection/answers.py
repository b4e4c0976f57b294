"""The function that a node calls on another one to inspect it.

``erpc.call(node, answer, question, options)`` returns a dict. Nodes of several versions form one
cluster, so ``answer`` and its arguments never change: a later version adds questions and options. A
node ignores an option that it does not know, and answers an unknown question with an ``error``.
"""

import os
from collections.abc import Callable
from importlib import import_module
from typing import Any, Literal, NamedTuple

from otpy.runtime._current import current
from otpy.runtime.process_state import Process
from otpy.terms.pid import Pid

# Modules of this package and their functions. A node loads them when it is first asked, because
# most nodes start without being inspected. Subjects add theirs to ``Subjects``.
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


class TaskLoad(NamedTuple):
    """The saved tasks of one function on one node."""

    running: int
    waiting: int
    overdue: float  # the seconds for which the oldest waiting one has been due


class Subjects:
    """What the subjects of one node add to its inspection and its metrics."""

    def __init__(self) -> None:
        self.questions: dict[str, Callable[..., dict[str, Any]]] = {}
        self.details: dict[str, Callable[[Process], Any]] = {}  # for a process, by key
        self.owner_of_table: Callable[[str], Pid | None] = lambda name: None
        self.key_classes: set[tuple[str, str]] = set()  # hordes and classes whose ids are keys
        self.on_time: list[Callable[[str, type, float], None]] = []  # they must not wait
        self.on_task: list[Callable[[str, tuple[str, str], float], None]] = []  # nor must these
        self.task_loads: dict[Pid, Callable[[], dict[tuple[str, str], TaskLoad]]] = {}  # by horde

    def time(self, what: Literal["save", "alarm_late"], cls: type, seconds: float) -> None:
        """Give the metrics a time of a key. An event would cost a green process another thread."""
        for observe in self.on_time:
            observe(what, cls, seconds)

    def note_task(self, what: str, labels: tuple[str, str], seconds: float) -> None:
        """Tell the metrics how "late" an attempt of a saved task is, or how it has ended."""
        for observe in self.on_task:
            observe(what, labels, seconds)


def answer(question: str, options: dict[str, Any]) -> dict[str, Any]:
    """Answer a question about the node of the current process. Called through ``erpc``."""
    node = current().node
    if question not in QUESTIONS and question not in node.own(Subjects).questions:
        return {"error": "unknown_question"}
    from inspect import signature  # takes 7 ms, and most nodes are asked nothing

    function = node.own(Subjects).questions.get(question) or _loaded(*QUESTIONS[question])
    known = signature(function).parameters
    found = function(node, **{key: value for key, value in options.items() if key in known})
    return {"node": node.name, "os_pid": os.getpid(), **found}


def _loaded(module: str, name: str) -> Callable[..., dict[str, Any]]:
    function: Callable[..., dict[str, Any]] = getattr(
        import_module(f"otpy.inspection.{module}"), name
    )
    return function
