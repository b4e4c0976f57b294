"""Asks the user's ``distribution`` function for a horde's server, which must not wait for it."""

from collections.abc import Callable
from typing import Any

from otpy import process
from otpy.behaviours.child_spec import ChildSpec
from otpy.crdt._machines.replicated_map import Key
from otpy.runtime.reports import reason_of
from otpy.terms.messages import Down
from otpy.terms.pid import Ref
from otpy.terms.plain import reason_text
from otpy.terms.texts import shown

CHOICE_TIMEOUT = 5.0  # seconds that the function may take for one batch of children
Function = Callable[[Any, list[str]], str]  # a child's specification, node names; returns one
Question = tuple[Key, ChildSpec, list[str]]
Answer = tuple[Key, str | None, str]  # the node, or else why there is none


class Choosing:
    """The questions of one server that have no answer yet."""

    def __init__(self) -> None:
        self.batches: dict[Ref, list[Key]] = {}  # by the monitor of the process that answers
        self.keys: dict[Key, None] = {}

    def ask(self, function: Function, questions: list[Question]) -> None:
        """Call the function in a process of its own. The server gets ``("$kill", pid)`` later."""
        keys = [key for key, _, _ in questions]
        pid, ref = process.spawn_monitor(_choose, function, questions)
        self.batches[ref] = keys
        self.keys.update(dict.fromkeys(keys))
        process.send_after(process.self_pid(), ("$kill", pid), CHOICE_TIMEOUT)

    def answers(self, down: Down) -> list[Answer]:
        """Return the answers with which such a process has ended."""
        keys = self.batches.pop(down.ref)
        for key in keys:
            self.keys.pop(key, None)
        match down.reason:
            case (str("chosen"), answers):
                return list(answers)
            case _:
                why = f"the distribution gave no answer within {CHOICE_TIMEOUT:g} s"
                return [(key, None, why) for key in keys]


def _choose(function: Function, questions: list[Question]) -> None:
    answers: list[Answer] = []
    for key, spec, nodes in questions:
        try:
            node: Any = function(spec, list(nodes))
        except Exception as error:  # noqa: BLE001 - the child waits, and a problem names the error
            answers.append((key, None, f"the distribution failed: {reason_text(reason_of(error))}"))
            continue
        if node in nodes:
            answers.append((key, str(node), ""))
        else:
            answers.append((key, None, f"the distribution chose {shown(node)}, not one of {nodes}"))
    process.exit(("chosen", answers))
