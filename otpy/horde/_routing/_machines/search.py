"""The search for a server's process: supervisors are asked in turn until one knows the answer.

A caller runs its own search. For a router, the gateway on one of the horde's nodes runs the search.

| answer | meaning |
|---|---|
| ``("found", pid)`` | the server runs as ``pid`` |
| ``("ask", server, servers)`` | ask the supervisor ``server``; ``servers`` own the shards |
| ``("absent",)`` | the server does not run, and was not to be started |
| ``("pending", why)`` | the server is not ready yet, so ask again |
| ``("failed", why, failure)`` | the start failed; ``failure`` is None if a retry may succeed |
"""

from typing import Any, Literal

from otpy.terms.pid import Pid

# Whether to start a server that is not running. With "alarm" or "deletion", the server is started
# only if it has a saved row.
Start = bool | Literal["alarm", "deletion"]
Answer = tuple[Any, ...]
# The most supervisors that one search asks. Two may refer to each other while a server moves.
MAX_HOPS = 4
STARTING = "its process is starting or moving"
ABSENT = ("absent",)
NO_ANSWER = ("failed", STARTING, None)
# The result of a deletion if the server crashed before it could delete itself.
CRASHED = ("crashed",)
TICK_INTERVAL = 0.05  # seconds between two checks of the servers for which requests wait
# The interval grows by this many seconds for each server for which requests wait, so that checking
# many servers takes only a small share of the time.
TICK_INTERVAL_PER_KEY = 0.0002


def tick_interval(keys: int) -> float:
    return TICK_INTERVAL + keys * TICK_INTERVAL_PER_KEY


class Search:
    """One search for a server's process, ignoring the pid ``dead``.

    ``server`` is the supervisor to ask next, or None when the search is over.
    """

    __slots__ = ("answer", "hops", "owners", "question", "server")

    def __init__(self, first: Pid | None, identity: bytes, dead: Pid | None, start: Start) -> None:
        self.server = first
        self.question = ("locate", identity, dead, start)
        self.answer: Answer = NO_ANSWER
        # The owners of the shards, according to the latest "ask" answer.
        self.owners: list[Pid] = []
        self.hops = 0

    def answered(self, answer: Answer) -> None:
        """Handle a supervisor's answer. Pass ``NO_ANSWER`` if the supervisor has ended."""
        self.hops += 1
        if answer[0] == "ask":
            self.server = answer[1] if self.hops < MAX_HOPS else None
            self.owners = answer[2]
        else:
            self.server = None
            self.answer = answer
