"""The witness of the matrix. It records work that is done, and knows nothing about names."""

from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

PERIOD = 0.25  # seconds between two pieces of work of one worker
WINDOW = 4 * PERIOD  # seconds over which the witness judges who works


class Planted(Exception):
    """The crash that a test has asked for."""


@dataclass(eq=False)
class Worker:
    """One source of work, such as a timer or a loop, from one start or election on.

    Each of the workers of a child has a ``role`` of its own.
    """

    witness: "Witness"
    node: str
    role: str
    began: float
    lease: Any = None
    times: list[float] = field(default_factory=list)
    last_valid: float = float("-inf")  # the time of the last work with a valid lease
    must_raise: bool = False
    must_return: bool = False

    def work(self):
        if self.must_raise:
            self.must_raise = False
            raise Planted
        self.times.append(self.witness.now())
        if self.lease is not None and self.lease.valid():
            self.last_valid = self.times[-1]

    def is_steady(self, since, until):
        """Return whether it has worked once in each period of this time."""
        times = [since, *(time for time in self.times if time > since), until]
        gaps = [later - earlier for earlier, later in pairwise(times)]
        return max(gaps) < 1.1 * PERIOD and min(gaps[1:-1]) > 0.9 * PERIOD

    def __repr__(self):
        last = f"{self.times[-1]:.3f}" if self.times else "never"
        return f"{self.role} on {self.node} (began {self.began:.3f}, last work {last})"


class Witness:
    def __init__(self, now):
        self.now = now
        self.workers = []

    def new_worker(self, node, role, lease=None):
        self.workers.append(Worker(self, node, role, self.now(), lease))
        return self.workers[-1]

    def working(self, seconds=WINDOW):
        """Return the workers that have done anything in the last ``seconds``."""
        since = self.now() - seconds
        return [one for one in self.workers if one.times and one.times[-1] > since]

    def only_node(self, roles, nodes, seconds=WINDOW):
        """Return the one of ``nodes`` that has done all work of the last ``seconds``, or None.

        Each role must have had one worker, which has neither paused nor worked at twice the rate.
        """
        workers = [one for one in self.working(seconds) if one.node in nodes]
        is_steady = all(one.is_steady(self.now() - seconds, self.now()) for one in workers)
        is_complete = sorted(one.role for one in workers) == sorted(roles)
        is_alone = len({one.node for one in workers}) == 1
        return workers[0].node if is_steady and is_complete and is_alone else None

    def successions(self):
        """Yield each worker that has worked, with the first later one that replaces it."""
        for index, old in enumerate(self.workers):
            for new in self.workers[index + 1 :]:
                if old.times and (new.node != old.node or new.role == old.role):
                    yield old, new
                    break
