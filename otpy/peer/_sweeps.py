"""Killing all descendants of an OS process, and naming those that survive. Linux only."""

import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from otpy._system import clocks, descendants, processes
from otpy._system.journal import print_to_stderr

KILL_TIMEOUT = 2.0  # seconds for killed processes to end
REFUSAL_TIMEOUT = 0.1  # seconds in which a process that may not be killed can follow its parent
SWEEP_INTERVAL = 0.001  # seconds between two steps


class Survivor(NamedTuple):
    """An OS process that could not be killed. ``name`` has no arguments, and thus no secrets."""

    pid: int
    name: str
    is_refused: bool


class Sweep:
    """The kill of the descendants of ``root``, which adopts orphans and reaps none during a step.

    It takes several steps, because a process may fork just before it is killed. ``spares`` selects
    children of ``root`` that are left alone with all their descendants.
    """

    def __init__(self, root: int, spares: Callable[[int], bool] = lambda _: False) -> None:
        self._root = root
        self._spares = spares
        self._began = clocks.monotonic()

    def step(self) -> list[Survivor] | None:
        """Kill what still runs. Return the survivors, or None if another step is needed."""
        age = clocks.monotonic() - self._began
        left = descendants.below(self._root, self._spares)
        refused = {pid for pid in left if not descendants.send(pid, signal.SIGKILL)}
        if left and age < (REFUSAL_TIMEOUT if refused.issuperset(left) else KILL_TIMEOUT):
            return None
        return [Survivor(pid, processes.name_of(pid), pid in refused) for pid in left]

    def finish(self) -> list[Survivor]:
        while (survivors := self.step()) is None:
            time.sleep(SWEEP_INTERVAL)
        return survivors


def survivors_text(survivors: Sequence[Survivor], starter: str | None = None) -> str:
    """Return the report of the processes that ``starter`` has left running."""
    named = ", ".join(f"{one.pid} ({one.name or 'unknown'})" for one in survivors)
    what = f"OS process {named}" if len(survivors) == 1 else f"OS processes {named}"
    origin = f" of {starter}" if starter else ""
    text = f"could not end {what}{origin}, which may run beside a successor"
    if any(one.is_refused for one in survivors):
        return f"{text}: permission denied. Run otpy as the program's user, not around sudo"
    return f"{text}: SIGKILL had no effect within {KILL_TIMEOUT:g} s"


def print_survivors(survivors: Sequence[Survivor]) -> None:
    """Report survivors in place of a node that cannot log them."""
    if survivors:
        with suppress(OSError):  # the reader may have ended with the node
            print_to_stderr(f"otpy {survivors_text(survivors)}")
