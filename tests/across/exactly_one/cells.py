"""The axes of the matrix, and which of their combinations exist."""

import itertools
import random
from collections import defaultdict
from functools import cache
from typing import NamedTuple

import otpy
from otpy import election, horde, ra
from otpy.election._names import GlobalElection

# The values of two axes, each with the class of otpy that it tests. ``test_axes.py`` compares them
# with the classes that exist.
CHILDREN = {
    "server": otpy.GenServer,
    "ticker": otpy.GenServer,
    "statem": otpy.GenStatem,
    "stage": otpy.GenStage,
    "agent": otpy.Agent,
    "task": otpy.Task,
    "supervisor": otpy.Supervisor,
    "nested_tree": otpy.Supervisor,
    "dynamic_supervisor": otpy.DynamicSupervisor,
    "task_supervisor": otpy.TaskSupervisor,
    "partition_supervisor": otpy.PartitionSupervisor,
    "consumer_supervisor": otpy.ConsumerSupervisor,
    "pool": otpy.GenServer,
}
ELECTIONS = {
    "global": GlobalElection,
    "quorum": GlobalElection,
    "pg": election.Pg,
    "horde": horde.Horde,
    "raft": ra.Raft,
    "store": election.Memory,
}
EXCLUSIVE = ("quorum", "raft", "store")  # these promise at most one, even in a split
AXES = {
    "child": tuple(CHILDREN),
    "exits": ("plain", "trapping"),
    "linked": ("alone", "linked_task"),
    "runs_as": ("thread", "green", "async"),
    "made_by": ("name", "horde_child", "named_horde_child", "leader", "child_spec"),
    "elected_by": tuple(ELECTIONS),
    "event": (
        *("simultaneous_start", "resignation", "normal_end", "crash", "process_kill"),
        *("graceful_stop", "node_kill", "freeze", "split", "silent_split", "outage"),
    ),
}


class Cell(NamedTuple):
    child: str
    exits: str
    linked: str
    runs_as: str
    made_by: str
    elected_by: str
    event: str

    def __str__(self):
        return "-".join(self)

    @property
    def traps(self):
        return self.exits == "trapping"

    @property
    def has_task(self):
        return self.linked == "linked_task"

    @property
    def is_green(self):
        return self.runs_as == "green"

    @property
    def is_named(self):
        return self.made_by in ("name", "named_horde_child")

    @property
    def stops_work_at_once(self):
        """Whether a loser's own work ends with its term, even if it traps exits."""
        has_leased_name = (self.made_by, self.elected_by) == ("name", "quorum")
        is_held_back = has_leased_name and self.child in ("server", "statem", "stage")
        return self.child == "ticker" or is_held_back

    @property
    def is_in_horde(self):
        return self.made_by in ("horde_child", "named_horde_child")


def why_left_out(cell):
    """Return why nobody can write this combination, or None."""
    if cell.made_by == "leader" and cell.child not in ("server", "ticker", "task"):
        return "a Leader is a server, which works by timers, ticks or tasks"
    if cell.is_in_horde and cell.elected_by not in ("horde", "quorum"):
        return "a horde places its children itself, with or without a quorum"
    if cell.event == "resignation" and cell.made_by not in ("leader", "child_spec"):
        return "only a candidate can resign; any other holder ends instead"
    if cell.event == "outage" and cell.elected_by not in EXCLUSIVE:
        return "this election needs neither a store nor a majority"
    return None


def refusal(cell):
    """Return a pattern of the error with which otpy refuses to start this cell, or None."""
    if cell.is_named and cell.child == "task":
        return "takes no option name="
    reasons = []
    if cell.made_by == "name" and cell.elected_by in ("pg", "raft", "store"):
        reasons.append(r"expected (None, )?a str, a class, Global\(")
    if cell.child == "agent" and cell.runs_as == "async":
        reasons.append("an agent calls its functions and awaits none")
    return "|".join(reasons) or None


@cache
def all_cells():
    """Return every cell. A refused child meets no event but its start."""
    cells = itertools.starmap(Cell, itertools.product(*AXES.values()))
    written = (cell for cell in cells if not why_left_out(cell))
    return [cell for cell in written if cell.event == "simultaneous_start" or not refusal(cell)]


def pairs_of(cell):
    """Return the pairs of a cell's values. No value is on two axes."""
    return itertools.combinations(cell, 2)


@cache
def pairwise(seed=1):
    """Return few cells that have every pair of values.

    A refused cell proves nothing about its other values, so it counts only for the pairs that no
    running cell has.
    """
    draw, chosen, covered = random.Random(seed), [], set()
    for refused in (False, True):
        having = defaultdict(list)
        for cell in all_cells():
            if bool(refusal(cell)) == refused:
                for pair in pairs_of(cell):
                    having[pair].append(cell)
        for pair in sorted(having, key=lambda pair: len(having[pair])):
            if pair not in covered:
                candidates = draw.choices(having[pair], k=60)
                chosen.append(max(candidates, key=lambda one: len({*pairs_of(one)} - covered)))
                covered.update(pairs_of(chosen[-1]))
    return chosen
