"""A part of ``mixed_shop``: a ``Command`` that a horde moves between nodes.

The program notes in a journal when it starts, and when it gets its stop signal.
"""

import re
from pathlib import Path

from mixed_shop import TIMEOUT

from otpy import Command, Pid, horde, node, supervisor
from otpy.horde import dynamic_supervisor
from tests.helpers.waiting import until

SCRIPT = """
trap 'echo stop >> "$JOURNAL"; exit' TERM
echo start >> "$JOURNAL"
while :; do sleep 0.2; done
"""
JOURNAL = "printer.txt"


def printer(folder: str):
    """The child spec. Because of ``env`` and ``cwd``, its id ends with a digest."""
    command = {"args": ["sh", "-c", SCRIPT], "env": {"JOURNAL": JOURNAL}, "cwd": folder}
    return supervisor.child_spec((Command, command), shutdown=TIMEOUT)


def join_printers() -> None:
    printers = horde.child_spec(name="printers")
    supervisor.start_child("shop", supervisor.child_spec(printers, id="printers"))


def leave_printers() -> None:
    supervisor.terminate_child("shop", "printers")


def rejoin_printers() -> None:
    supervisor.restart_child("shop", "printers")


def await_members(names: list[str]) -> None:
    until(lambda: dynamic_supervisor.members("printers") == sorted(names), TIMEOUT)


def start_printer(folder: str) -> None:
    Path(folder, JOURNAL).touch()
    dynamic_supervisor.start_child("printers", printer(folder), node=node.self_())


def await_printer(folder: str) -> tuple[str, int]:
    """Wait until the program runs; return its node, and how often it has been stopped."""
    journal = Path(folder, JOURNAL)
    until(lambda: journal.read_text().endswith("start\n"), TIMEOUT)
    assert re.fullmatch(r"(start\nstop\n)*start\n", journal.read_text())  # no runs have overlapped
    return until(node_of_printer, TIMEOUT), journal.read_text().count("stop")


def node_of_printer() -> str | None:
    for child in dynamic_supervisor.which_children("printers"):
        assert child.modules == (Command,)
        if isinstance(child.pid, Pid) and child.pid.node in dynamic_supervisor.members("printers"):
            return child.pid.node
    return None
