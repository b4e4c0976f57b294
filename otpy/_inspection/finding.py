"""Finding a process of a node by the text that a person types.

| text                            | finds                                          |
|---------------------------------|------------------------------------------------|
| ``b.40``, ``b@10.0.0.2.40``     | the process with this number, alive or dead    |
| ``orders``, ``shop:Orders``     | the process with this name, local or global,   |
|                                 | or the owner of the table with this name       |
| ``ann``, ``'7'``                | all processes with this key                    |
| ``Orders``, ``shop.Orders``     | all processes of this class                    |
"""

from collections.abc import Callable
from typing import Any

from otpy._inspection._key_labels import has_key, key_from, label_of, label_of_process
from otpy._inspection.answers import Subjects
from otpy._inspection.rows import in_parts, living, process_class_text
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.reports import key_of, stands_for_another
from otpy.terms.secrets import HIDDEN

PROCESSES_AT_ONCE = 1_000  # processes that are read in one go, in about a millisecond
MAX_MATCHES = 100  # processes that are found


def number_of(node: Node, text: str) -> int | None:
    """Return the number in the text of a pid, if the process belongs to this node; else None."""
    place, dot, number = text.strip("<>").rpartition(".")
    names = (node.name, node.original_identity.node)
    here = place in names or place in [name.partition("@")[0] for name in names]
    return int(number) if dot and here and number.isdecimal() else None


def find(node: Node, text: str) -> list[Process]:
    """Return the living processes that a string stands for: ``MAX_MATCHES`` at most."""
    number = number_of(node, text)
    named = _named(node, text) if number is None else None
    if named is not None:
        return [named]
    known: dict[int, bool] = {}  # by class, because many processes have the same one
    found: list[Process] = []
    key = key_from(text)
    for part in in_parts(living(node), PROCESSES_AT_ONCE):
        for proc in part:
            if number is not None:
                if proc.pid.number == number:
                    return [proc]
                continue
            own = key_of(proc)
            is_quoted = own == key and label_of_process(proc) == label_of(key)
            if (
                own == text
                or is_quoted
                or (HIDDEN in (own or "") and has_key(proc, key))
                or is_of_class(proc, known, lambda name: name == text or name.endswith(f".{text}"))
            ):
                found.append(proc)
    return found[:MAX_MATCHES]


def _named(node: Node, text: str) -> Process | None:
    pid = node.names.table.get(text)
    service = node.name_services.get("global")
    if pid is None and service is not None:
        pid = service.whereis_name(text)
    if pid is None:
        pid = node.own(Subjects).owner_of_table(text)
    return None if pid is None else node.procs.get(pid)


def is_of_class(proc: Process, known: dict[int, bool], fits: Callable[[str], bool]) -> bool:
    """Return whether the class of a process fits; ``known`` keeps the answer for its class."""
    server: Any = proc.server
    module: object = None if server is None else server.module
    kind = proc.fn if server is None else type(module)
    found = known.get(id(kind))  # not the class itself, whose hash may run user code
    if found is None:
        text = process_class_text(proc)
        found = text is not None and fits(text)
        if server is None or not stands_for_another(kind):
            known[id(kind)] = found
    return found
