"""The search for the process of a key: a question goes from server to server until one answers.

A caller runs it itself. For a router, the gateway of a node of the horde does.

| answer                        | meaning                                                       |
|-------------------------------|---------------------------------------------------------------|
| ``("found", pid)``            | the process runs                                              |
| ``("ask", server, servers)``  | another server knows; ``servers`` are the owners of shards    |
| ``("absent",)``               | there is none, and none was to be created                     |
| ``("pending", why)``          | not yet: ask again                                            |
| ``("failed", why, failure)``  | it did not start; ``failure`` is None if that may pass        |
"""

from typing import Any, Literal

from otpy.terms.pid import Pid

# Whether a key without a process starts. For an alarm or a deletion, only one with a row does.
Start = bool | Literal["alarm", "deletion"]
Answer = tuple[Any, ...]
MAX_HOPS = 4  # servers that are asked in a row; two may point at each other while a key moves
STARTING = "its process is starting or moving"
ABSENT = ("absent",)
NO_ANSWER = ("failed", STARTING, None)
CRASHED = ("crashed",)  # the failure of a deletion whose process has ended before it could act
TICK_INTERVAL = 0.05  # seconds between two checks of the keys for which somebody waits
TICK_INTERVAL_PER_KEY = 0.0002  # further seconds, so that the checks take a small share of the time


def tick_interval(keys: int) -> float:
    """Return the seconds until the next check of so many keys that wait."""
    return TICK_INTERVAL + keys * TICK_INTERVAL_PER_KEY


class Search:
    """One search for a pid other than ``dead``. It is over when ``server`` is None."""

    __slots__ = ("answer", "hops", "owners", "question", "server")

    def __init__(self, first: Pid | None, identity: bytes, dead: Pid | None, start: Start) -> None:
        self.server = first
        self.question = ("locate", identity, dead, start)
        self.answer: Answer = NO_ANSWER
        self.owners: list[Pid] = []  # as the last server that passed the question on knew them
        self.hops = 0

    def answered(self, answer: Answer) -> None:
        """Handle the answer of ``server``, which is ``NO_ANSWER`` if that has ended."""
        self.hops += 1
        if answer[0] == "ask":
            self.server = answer[1] if self.hops < MAX_HOPS else None
            self.owners = answer[2]
        else:
            self.server = None
            self.answer = answer
