"""Runs the user's ``distribution`` function in a process, so that the supervisor never blocks."""

from collections.abc import Callable
from typing import Any

from otpy import process
from otpy._behaviours.child_spec import ChildSpec
from otpy._crdt._machines.replicated_map import Key
from otpy._runtime.reports import reason_of
from otpy.terms.messages import Down
from otpy.terms.pid import Ref
from otpy.terms.plain import reason_text
from otpy.terms.texts import shown

# Seconds that the ``distribution`` function may take for one batch of children.
CHOICE_TIMEOUT = 5.0
# Takes a child's specification and the names of the candidate nodes, and returns one of the names.
Function = Callable[[Any, list[str]], str]
Question = tuple[Key, ChildSpec, list[str]]
Answer = tuple[Key, str | None, str]  # the child, its chosen node or None, and the cause of a None


class Choosing:
    def __init__(self) -> None:
        # The children in each batch, by the monitor of the process that chooses their nodes.
        self.batches: dict[Ref, list[Key]] = {}
        self.keys: dict[Key, None] = {}

    def ask(self, function: Function, questions: list[Question]) -> None:
        """Call ``function`` for each question, in a new process."""
        keys = [key for key, _, _ in questions]
        pid, ref = process.spawn_monitor(_choose, function, questions)
        self.batches[ref] = keys
        self.keys.update(dict.fromkeys(keys))
        process.send_after(process.self_pid(), ("$kill", pid), CHOICE_TIMEOUT)

    def answers(self, down: Down) -> list[Answer]:
        keys = self.batches.pop(down.ref)
        for key in keys:
            self.keys.pop(key, None)
        match down.reason:
            case (str("chosen"), answers):
                return list(answers)
            case _:
                why = f"the distribution function gave no answer within {CHOICE_TIMEOUT:g} s"
                return [(key, None, why) for key in keys]


def _choose(function: Function, questions: list[Question]) -> None:
    process.exit(("chosen", [_answer(function, *question) for question in questions]))


def _answer(function: Function, key: Key, spec: ChildSpec, nodes: list[str]) -> Answer:
    try:
        node: Any = function(spec, list(nodes))
    except Exception as error:  # noqa: BLE001 - the child stays without a node, which is reported
        return key, None, f"the distribution function failed: {reason_text(reason_of(error))}"
    if node not in nodes:
        return key, None, f"the distribution function chose {shown(node)}, not one of {nodes}"
    return key, str(node), ""
