"""What the row about presence runs on its nodes."""

import time

from otpy import Presence, presence, process
from otpy._runtime._current import current
from otpy.presence._server import find

ROOM = "room"
POLL = 0.0002  # seconds
SEEN: dict[int, float] = {}  # of the one node in this OS process


class Users(Presence[None]):
    """The tracker."""


def trackers() -> int:
    """Return how many trackers are within reach."""
    return 1 + len(find(current().node, Users).replica.exchange.peers)


def join(number: int) -> float:
    """Track a new process, and return when that began."""
    pid = process.spawn(process.sleep, float("inf"), green=True)
    began = time.monotonic()
    presence.track(Users, pid, ROOM, number, {"device": "phone"})
    return began


def watch(number: int, comes: bool) -> None:
    """Begin to wait until a user comes or goes, in a process of its own."""
    SEEN.pop(number, None)
    process.spawn(_watch, number, comes)


def _watch(number: int, comes: bool) -> None:
    while bool(presence.get_by_key(Users, ROOM, number)) is not comes:
        process.sleep(POLL)
    SEEN[number] = time.monotonic()


def seen(number: int) -> float:
    """Return the instant at which this node has seen a watched change."""
    while number not in SEEN:
        process.sleep(POLL)
    return SEEN[number]
