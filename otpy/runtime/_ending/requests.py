"""Records when a supervisor was asked to stop, and how long the requester will wait.

Unlike the program's deadline, this record enforces no limit. A horde further down the tree reads it
to decide how long it can wait for its tasks.
"""

from math import inf
from typing import NamedTuple

from otpy.runtime.process_state import Process, behaviour_of


class StopTime(NamedTuple):
    """The time at which a stop began and the time by which it must end, on the node's clock."""

    began: float
    until: float


class NotesStop:
    """A base class for servers that record when they were first asked to stop."""

    stop_request: StopTime | None = None


def note_stop_request(proc: Process | None, seconds: float | None) -> None:
    """Note that a process is about to be asked to stop within ``seconds``."""
    module = behaviour_of(proc).module
    if proc is not None and issubclass(type(module), NotesStop) and module.stop_request is None:
        now = proc.node.clock.now()
        module.stop_request = StopTime(now, inf if seconds is None else now + seconds)
