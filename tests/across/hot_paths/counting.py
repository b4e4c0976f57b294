"""Count the calls of otpy's functions on all threads. Times would vary with the load."""

import sys
import threading
from collections import Counter
from math import inf
from pathlib import Path

from otpy._runtime._current import current_or_none
from otpy._runtime.source_lines import OTPY
from otpy._runtime.tasks import TaskProcess

ROUNDS = 5
STEPS = 20  # operations of a round
UNCOUNTED = ("<genexpr>", "RLock.__enter__")  # only Python 3.14 needs the second one


def prolong_turn():
    """Keep the clock from ending the current process's turn, which adds calls on a slow machine.

    The turn still ends after a fixed number of messages.
    """
    proc = current_or_none()
    if isinstance(proc, TaskProcess):
        proc._turn_began = inf
    elif proc is not None and proc.sched is not None:
        proc.sched.turn_ends = proc.sched._next_poll = inf


class Calls:
    """Watches this thread, and those that start inside its block.

    A coroutine or a generator counts again whenever it resumes. A node's watchdog is left out,
    because its work grows with the time that a round takes.
    """

    def __init__(self):
        self._seen = None  # a list while a round runs
        self._rounds = []
        self._is_over = False

    def __enter__(self):
        threading.setprofile(self._begin_thread)
        sys.setprofile(self._note)
        return self

    def __exit__(self, *error):
        threading.setprofile(None)
        self._is_over = True

    def _begin_thread(self, frame, event, arg):
        is_watchdog = threading.current_thread().name.startswith("otpy-watchdog")
        sys.setprofile(None if is_watchdog else self._note)

    def _note(self, frame, event, arg):
        if self._is_over:
            sys.setprofile(None)
        elif event == "call" and (seen := self._seen) is not None:
            code = frame.f_code
            if code.co_filename.startswith(OTPY) and not code.co_qualname.endswith(UNCOUNTED):
                seen.append(code)
                prolong_turn()

    def steps(self):
        """Yield once for each operation."""
        for _ in range(ROUNDS):
            self._seen = []
            yield from range(STEPS)
            self._rounds.append(self._seen)
        self._seen = None

    def of_a_round(self):
        """Return the calls of the cheapest round, which has no first uses and no periodic work."""
        cheapest = min(self._rounds, key=len)
        # On a busy machine even that round has some periodic work, but far less often than steps.
        counts = Counter(cheapest)
        return [code for code in cheapest if counts[code] >= STEPS / 2]

    def check(self, budget):
        seen = self.of_a_round()
        each = len(seen) / STEPS
        details = "\n".join(
            f"{count / STEPS:5.1f} {Path(code.co_filename).name} {code.co_qualname}"
            for code, count in Counter(seen).most_common()
        )
        assert each <= budget, f"{each} calls, but the budget is {budget}:\n{details}"
        assert each > budget / 2, f"only {each} calls; lower the budget of {budget}"
