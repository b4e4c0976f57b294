"""The record of a machine's present work, which ``ra.key_metrics`` shows."""

from typing import Any

from otpy._distribution.codec import DecodeError, decode
from otpy.ra._machines.commands import read_command
from otpy.terms.texts import shown


class Activity:
    """The present work of a member's machine. Any thread may read it."""

    __slots__ = ("began", "failed", "settled", "slow", "stopped", "what")

    def __init__(self) -> None:
        self.what: Any = None  # an index with its entry, a function, or None
        self.began = 0.0
        self.slow: tuple[str, float] | None = None  # the latest that took long, and its seconds
        self.failed = "none"  # the latest command that failed, and why
        self.settled = -1  # the last entry that was applied; -1 as long as the cluster has format 1
        self.stopped: str | None = None  # why the member applies no commands

    def metrics(self, now: float) -> dict[str, Any]:
        """Return the present command or query, the latest that took long, and why it stands."""
        what, began = self.what, self.began
        busy = None if what is None else (activity_text(what), max(0.0, now - began))
        format_ = 1 if self.settled < 0 else 2
        return {"busy": busy, "slow": self.slow, "stopped": self.stopped, "format": format_}

    def note(self, what: Any, seconds: float) -> None:
        """Keep a command or query that took long."""
        self.slow = (activity_text(what), seconds)


def activity_text(what: Any) -> str:
    """Return a string that names a command or a query."""
    match what:
        case (int(index), bytes(data)):
            command = read_command(data)
            try:
                return f"the command {index}: {shown(decode(command.body), 200)}"
            except DecodeError as error:
                return f"the command {index}: {error}"
        case _:
            return f"the query {shown(what, 200)}"
