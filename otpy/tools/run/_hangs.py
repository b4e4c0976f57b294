"""Finds out where a program hangs, for the guardian's line when systemd's watchdog fires.

Unless a unit has ``KillMode=mixed``, systemd sends SIGABRT to all of its processes at once, and the
program is gone before the guardian could ask it. So the guardian examines a silent program shortly
before the watchdog fires, and says nothing if the program recovers.
"""

from math import inf

from otpy._system import clocks
from otpy._system.signal_states import is_suspended
from otpy.tools.run._stack_reader import OMISSION, StackReader
from otpy.tools.run.stacks import NO_PLACE, suspects

# A program sends two signs of life within ``WatchdogSec``. It is examined after this many of these
# intervals without one.
SILENT_INTERVALS = 1.6
MAX_LATENESS = 1.0  # seconds; a guardian that wakes up later than that was paused itself


class Countdown:
    """Follows the timer of systemd's watchdog, which runs between "ready" and "stopping"."""

    def __init__(self, interval: float | None) -> None:
        self.due = inf  # when to examine the silent programs
        self._seconds = inf if interval is None else interval * SILENT_INTERVALS
        self._runs = False

    def note(self, state: str) -> None:
        """Note a state that systemd is sent."""
        if state in ("READY=1", "STOPPING=1"):
            self._runs = state == "READY=1"
        elif state != "WATCHDOG=1":
            return
        self.due = clocks.monotonic() + self._seconds if self._runs else inf

    def expires(self) -> bool:
        """Return True, once, when the watchdog is about to fire."""
        now = clocks.monotonic()
        if now < self.due:
            return False
        # After a pause of the whole service, the programs have had no time to give a sign of life.
        was_paused = now > self.due + MAX_LATENESS
        self.due = now + self._seconds if was_paused else inf
        return not was_paused


class Hang:
    """What the guardian knows about the time since a program's last sign of life."""

    def __init__(self, pid: int, stacks: StackReader) -> None:
        self.is_examined = False
        self.cause = ""  # if it is known without the stacks
        self._pid = pid
        self._stacks = stacks

    def forget(self) -> None:
        """Note a sign of life."""
        self.is_examined, self.cause = False, ""

    def examine(self) -> None:
        """Begin to find out what the program does, without waiting for it."""
        self.is_examined = True
        if is_suspended(self._pid):
            self.cause = "it is suspended, as by SIGSTOP"
        elif not self.cause:
            self._stacks.ask()

    def finding(self) -> str:
        """Return the result of ``examine``, for a program that is about to be ended."""
        if self.cause:
            return self.cause
        stacks = self._stacks.answer()
        if not stacks:
            return "it did not answer the request for its stacks"
        unseen: list[str] = []
        if stacks.endswith(OMISSION):
            all_stacks = self._stacks.ask_each_thread()
            unseen = [] if all_stacks else ["in a thread that is older than the newest 100"]
            stacks += f"\n{all_stacks}"
        return "; or ".join([*suspects(stacks), *unseen]) or NO_PLACE
