"""What the tests of presence run on their nodes."""

from otpy import Presence, node, presence, process
from otpy._runtime._current import current
from otpy.presence._server import find

ROOM = "room"
DIFFS = []  # what this node's ``Users`` was called with
JOINED = []  # the processes that ``join`` has started


class Users(Presence, green=True):
    """Keeps each diff; fails if somebody called "crash" joins."""

    def handle_diff(self, diff, state):
        DIFFS.append(diff)
        if any(key == "crash" for joins, _ in diff.values() for key, _ in joins):
            raise RuntimeError("it was told to crash")


def diffs():
    """Return the diffs since the last call."""
    found = DIFFS[:]
    del DIFFS[: len(found)]
    return found


def join(key, meta=None, topic=ROOM):
    """Track a new process, and return it."""
    pid = process.spawn(process.sleep, float("inf"), green=True)
    JOINED.append(pid)
    presence.track(Users, pid, topic, key, meta)
    return pid


def end_all():
    """End the processes that ``join`` has started."""
    for pid in JOINED:
        leave(pid)
    JOINED.clear()


def leave(pid):
    process.exit(pid, "kill")


def present(topic=ROOM):
    """Return the metadata of each key."""
    return {key: one["metas"] for key, one in presence.list_(Users, topic).items()}


def tracker():
    """Return the tracker's server."""
    return process.whereis(Users)


def kill_tracker():
    pid = tracker()
    process.exit(pid, "kill")
    return pid


def trackers():
    """Return how many trackers are within reach."""
    return 1 + len(find(current().node, Users).replica.exchange.peers)


def disconnect(other):
    return node.disconnect(other)
