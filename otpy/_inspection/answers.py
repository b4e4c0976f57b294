"""The function that a node calls on another one to inspect it.

``erpc.call(node, answer, question, options)`` returns a dict. Nodes of several versions form one
cluster, so ``answer`` and its arguments never change: a later version adds questions and options. A
node ignores an option that it does not know, and answers an unknown question with an ``error``.
"""

import os
from collections.abc import Callable
from importlib import import_module
from typing import Any, Literal, NamedTuple

from otpy._runtime._current import current
from otpy._runtime.process_state import Process
from otpy.terms.pid import Pid

# Maps each question to the module and the function of this package that answer it. The modules are
# imported on first use, because most nodes start without being inspected. Other parts of otpy
# register their questions in ``Subjects``.
QUESTIONS = {
    "node": ("overview", "overview"),
    "processes": ("processes", "processes"),
    "process": ("details", "details"),
    "tree": ("tree", "tree"),
    "names": ("names", "names"),
    "events": ("statistics", "events"),
    "history": ("statistics", "history"),
    "totals": ("statistics", "totals"),
    "trace": ("tracing", "trace"),
    "eval": ("actions", "evaluate"),
    "stop": ("actions", "stop"),
    "log_level": ("actions", "log_level"),
    "addresses": ("overview", "addresses"),
    "web_server": ("web_server", "web_server"),
}


class TaskLoad(NamedTuple):
    """How many saved tasks of one function are running and waiting on one node."""

    running: int
    waiting: int
    overdue: float  # seconds since the oldest waiting task became due


class Subjects:
    """The hooks by which parts of otpy, such as hordes, extend a node's inspection and metrics."""

    def __init__(self) -> None:
        self.questions: dict[str, Callable[..., dict[str, Any]]] = {}
        # Extra fields for the details of a process, each with the function that computes its value.
        self.details: dict[str, Callable[[Process], Any]] = {}
        self.owner_of_table: Callable[[str], Pid | None] = lambda name: None
        # The (horde, class) pairs whose children are started by key. The metrics label such a child
        # with its class instead of its id, because ids come from the application's data.
        self.key_classes: set[tuple[str, str]] = set()
        # The listeners that ``time`` and ``note_task`` call. A listener must not block.
        self.on_time: list[Callable[[str, type, float], None]] = []
        self.on_task: list[Callable[[str, tuple[str, str], float], None]] = []
        # Maps the pid of each horde to a function that counts the horde's tasks on this node.
        self.task_loads: dict[Pid, Callable[[], dict[tuple[str, str], TaskLoad]]] = {}

    def time(self, what: Literal["save", "alarm_late"], cls: type, seconds: float) -> None:
        """Tell the metrics how long a horde's save took, or how late an alarm was.

        This is a direct call, because a green process would need another thread to emit an event.
        """
        for observe in self.on_time:
            observe(what, cls, seconds)

    def note_task(self, what: str, labels: tuple[str, str], seconds: float) -> None:
        """Tell the metrics that an attempt of a saved task has begun or ended.

        At the start, ``what`` is "late", and ``seconds`` is the attempt's delay. At the end,
        ``what`` is the outcome, and ``seconds`` is the attempt's duration.
        """
        for observe in self.on_task:
            observe(what, labels, seconds)


def answer(question: str, options: dict[str, Any]) -> dict[str, Any]:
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
        import_module(f"otpy._inspection.{module}"), name
    )
    return function
