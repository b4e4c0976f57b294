"""The axes of the check, and which of their combinations exist."""

import fnmatch
import itertools
import random
from functools import cache
from typing import NamedTuple

ELECTED = (
    *("leader", "server", "trapping_server", "ticker", "statem", "stage", "task"),
    *("supervisor", "pool", "actor"),
)
GLOBAL = ("global_server", "global_trapping_server", "global_supervisor")
QUORUM = ("quorum_server", "quorum_trapping_server")
CHILDREN = (*ELECTED, *GLOBAL, *QUORUM)
EXECUTORS = ("thread", "green", "async", "isolated")
DOINGS = {
    "idle": "waits between two pieces of work",
    "init": "is held in init, or in elected",
    "callback": "is held in a tick, or in the callback of a timer",
    "offloaded": "waits for process.blocking or asyncio.to_thread, whose function is held",
    "backlog": "is held in a cast, while casts, calls and a timer's message wait",
    "hanging": "is held in a callback beyond all of otpy's limits, and has a listener",
    "terminate": "has stopped by itself, and is held in terminate",
    "timers": "has a loop of send_after and continue_, and one of send_interval",
    "thread": "has started a plain thread, which is held",
    "job": "has given an executor a job, which is held",
    "task": "has a linked task that works in a loop",
    "trapping_task": "has a linked task that works in a loop, and ignores exit signals",
    "held_task": "has a linked task that is held",
    "listener": "has a linked task that works in a loop, and never waits in otpy",
    "query": "has written a row, and waits in the next query of that transaction",
}
HELD = tuple(doing for doing, text in DOINGS.items() if "held" in text or doing == "query")
PAIRED = ("lost_key", "outage", "freeze", "resignation", "deploy", "crash")
SINGLE = (*PAIRED, "kill", "holder_kill", "node_kill", "lost_name", "split")
ENDINGS = (*SINGLE, *map("+".join, itertools.product(PAIRED, repeat=2)))
# No successor waits after these endings.
LOSSES = ("lost_key", "outage", "freeze", "node_kill", "lost_name", "split")
FOLLOWERS = ("other", "same")
LARGEST_PLAY = 100  # cells; with more, a node on a busy machine cannot renew its leases in time


class Cell(NamedTuple):
    child: str
    executor: str
    doing: str
    ending: str
    follower: str

    def __str__(self):
        return "-".join(self)

    @property
    def endings(self):
        return self.ending.split("+")

    @property
    def family(self):
        return "elected" if self.child in ELECTED else self.child.partition("_")[0]

    @property
    def traps(self):
        return "trapping" in self.child

    @property
    def needs_postgres(self):
        """True also for jobs of executors, which otpy sees only through the fence."""
        has_job = self.doing == "job" or (self.doing, self.executor) == ("offloaded", "async")
        return (
            self.family == "global" or self.doing == "query" or has_job or "outage" in self.endings
        )


def name_of(number):
    """Return the name of the election of a play's cell."""
    return f"cell {number}"


def why_left_out(cell):
    """Return why this combination cannot exist, or None."""
    child, doing, endings = cell.child, cell.doing, cell.endings
    is_named = cell.family != "elected"
    has_holder = child != "leader" and (not is_named or child == "global_supervisor")
    rules = {
        "a Pykka actor is a thread": child == "actor" and cell.executor != "thread",
        "an isolated child is a plain server or task, wherever in a tree it runs": (
            cell.executor == "isolated" and child not in ("server", "task", "global_server")
        ),
        "a thread blocks by itself": doing == "offloaded"
        and cell.executor not in ("green", "async"),
        "a task is one function, which has no mailbox, timers or other callbacks": (
            child == "task" and doing in ("init", "backlog", "terminate", "timers")
        ),
        "only a candidate can resign": is_named and "resignation" in endings,
        "a candidate has no name to lose": not is_named and "lost_name" in endings,
        "a split needs two nodes, does not concern a store, and is the outage of a quorum": (
            "split" in endings and (cell.family, cell.follower) != ("global", "other")
        ),
        "the holder is the working process, so this is the ending kill": (
            "holder_kill" in endings and not has_holder
        ),
        "a callback that never returns does not raise": doing == "hanging" and "crash" in endings,
        "a quorum has no key, and no fence for a query or a thread": (
            cell.family == "quorum" and ("lost_key" in endings or doing in ("query", "thread"))
        ),
        "a Global server has a term only in its ticks, and a thread outlasts a tick": (
            cell.family == "global" and doing == "thread"
        ),
        "a Global server has no key before its init has returned": (
            cell.family == "global" and doing == "init" and endings[0] == "lost_key"
        ),
    }
    return next((why for why, applies in rules.items() if applies), None)


@cache
def all_cells():
    axes = CHILDREN, EXECUTORS, DOINGS, ENDINGS, FOLLOWERS
    cells = itertools.starmap(Cell, itertools.product(*axes))
    return [cell for cell in cells if not why_left_out(cell)]


def matching(*patterns):
    """Return the cells whose names match one of these patterns of the shell."""
    by_name = {str(cell): cell for cell in all_cells()}
    names = (name for pattern in patterns for name in fnmatch.filter(by_name, pattern))
    return [by_name[name] for name in dict.fromkeys(names)]


def in_groups(cells):
    """Divide cells into groups that can share their nodes, because they meet the same events."""
    groups = {}
    for cell in cells:
        groups.setdefault((cell.ending, cell.follower, cell.family), []).append(cell)
    return list(groups.values())


def in_plays(cells, seed=0):
    """Divide large groups further. Shuffle them, so that any part of a run is a fair sample."""
    draw, plays = random.Random(seed), []
    for group in in_groups(cells):
        draw.shuffle(group)
        count = -(-len(group) // LARGEST_PLAY)
        plays += [group[first::count] for first in range(count)]
    return draw.sample(plays, len(plays))


def sample(cells, groups, size, seed):
    """Draw so many groups of cells, and ``size`` cells of each."""
    draw, found = random.Random(seed), in_groups(cells)
    chosen = draw.sample(found, min(groups, len(found)))
    return [cell for group in chosen for cell in draw.sample(group, min(size, len(group)))]
