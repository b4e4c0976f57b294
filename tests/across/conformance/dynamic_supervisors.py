"""Starting a dynamic supervisor, and reading the states of its children."""

from typing import Any

from otpy import (
    Pid,
    dynamic_supervisor,
    process,
)
from tests.across.conformance.children import Door, down, gated, short, told
from tests.across.conformance.runner import Runner


def start(**options: Any) -> Pid:
    return dynamic_supervisor.start_link(**options)


def running(boss: Any) -> list[Any]:
    return [row.pid for row in dynamic_supervisor.which_children(boss)]


def restarting(run: Runner, **options: Any) -> tuple[Pid, Pid, Door]:
    """A supervisor with a child that ended and cannot start again; its old pid; its door."""
    door = Door()
    boss = start(max_restarts=1_000_000, **options)
    first = dynamic_supervisor.start_child(boss, gated(run, "a", door))
    assert short(told(1)) == ["start a"]
    door.open = False
    ref = process.monitor(first)
    process.exit(first, "kill")
    assert down(ref) == "killed"
    return boss, first, door
