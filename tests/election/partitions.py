"""Workers of partitions, and a witness of their terms. The latest release can run them too.

A worker's argument is a ``Partition``, whose ``report`` passes each ``Note`` on to the witness.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from otpy import GenServer, Leader, Ok, Supervisor, Task, election, pool, process, supervisor

TICK = 0.25  # seconds between two uses of a lease


class Note(NamedTuple):
    host: str
    name: str
    what: str  # "works", "job" or "ends"
    token: int
    at: float
    until: float  # the end of the lease


@dataclass(frozen=True)
class Partition:
    host: str
    name: str
    report: Callable[[Note], None]
    now: Callable[[], float]
    is_broken: bool = False

    def note(self, what, lease):
        at, until = self.now(), lease.until
        if not self.is_broken and (what == "ends" or lease.valid()):
            self.report(Note(self.host, self.name, what, lease.token, at, until))

    def begin(self, lease):
        if self.is_broken:
            raise RuntimeError("this release is broken")
        self.note("works", lease)


class Worker(GenServer, every=TICK):
    """The worker as a child with ``election=``."""

    def init(self, partition):
        process.flag(trap_exit=True)
        self.lease = election.lease()
        partition.begin(self.lease)
        return Ok(partition)

    def handle_tick(self, partition):
        partition.note("works", self.lease)

    def handle_cast(self, seconds, partition):
        process.sleep(seconds)
        partition.note("job", self.lease)

    def terminate(self, reason, partition):
        partition.note("ends", self.lease)


class LeadingWorker(Leader, every=TICK):
    """The worker as a ``Leader``."""

    def init(self, partition):
        return Ok(partition)

    def elected(self, partition, lease):
        self.lease = lease
        partition.begin(lease)

    handle_tick = Worker.handle_tick
    handle_cast = Worker.handle_cast

    def surrendered(self, partition):
        partition.note("ends", self.lease)


class IdleWorker(Worker, every=None):
    """A worker for measurements, which notes only the start and the end of its term."""


class AsyncWorker(GenServer, every=TICK):
    async def init(self, partition):
        return Worker.init(self, partition)

    async def handle_tick(self, partition):
        partition.note("works", self.lease)

    async def terminate(self, reason, partition):
        partition.note("ends", self.lease)


class AsyncLeadingWorker(Leader, every=TICK):
    async def init(self, partition):
        return Ok(partition)

    async def elected(self, partition, lease):
        LeadingWorker.elected(self, partition, lease)

    handle_tick = AsyncWorker.handle_tick

    async def surrendered(self, partition):
        partition.note("ends", self.lease)


class IsolatedWorker(Worker, isolated=True):
    pass


class Tree(Supervisor):
    def init(self, partition):
        return supervisor.init([(Worker, partition)])


def work(partition):
    lease = election.lease()
    try:
        while True:
            partition.note("works", lease)
            process.sleep(TICK)
    finally:
        partition.note("ends", lease)


async def work_async(partition):
    lease = election.lease()
    try:
        while True:
            partition.note("works", lease)
            await asyncio.sleep(TICK)
    finally:
        partition.note("ends", lease)


# Further kinds of child, which need a real node. Each function takes a partition.
OTHER_KINDS = {
    "supervisor": lambda partition: (Tree, partition),
    "task": lambda partition: (Task, partial(work, partition)),
    "async task": lambda partition: (Task, partial(work_async, partition)),
    "pool": lambda partition: pool.child_spec(Worker, partition, size=1),
    "isolated": lambda partition: (IsolatedWorker, partition),
}
KINDS = {
    "child": Worker,
    "idle child": IdleWorker,
    "leader": LeadingWorker,
    "async child": AsyncWorker,
    "async leader": AsyncLeadingWorker,
}


def child(kind, partition, elected, **options):
    """Return the specification of a worker of one of the ``KINDS`` or ``OTHER_KINDS``."""
    if kind in OTHER_KINDS:
        spec = OTHER_KINDS[kind](partition)
        return supervisor.child_spec(spec, id=partition.name, election=elected, **options)
    module = KINDS[kind]
    if issubclass(module, Leader):
        module = type(module.__name__, (module,), {}, election=elected)
    else:
        options["election"] = elected
    return supervisor.child_spec((module, partition), id=partition.name, **options)


@dataclass
class Term:
    host: str
    token: int
    began: float
    until: float
    has_ended: bool = False


class Witness:
    """Collects the terms of all partitions. ``poll`` returns notes that are not reported to it."""

    def __init__(self, poll=tuple):
        self.poll = poll
        self.terms = defaultdict(dict)  # by name, and then by host and token
        self.jobs = Counter()  # by host

    def report(self, note):
        new = Term(note.host, note.token, note.at, note.until)
        term = self.terms[note.name].setdefault((note.host, note.token), new)
        term.until = max(term.until, note.until)
        if note.what == "ends":
            term.until, term.has_ended = min(term.until, note.at), True
        if note.what == "job":
            self.jobs[note.host] += 1

    def histories(self, prefix="part"):
        """Return the terms of each election whose name begins with ``prefix``, in their order."""
        for note in self.poll():
            self.report(note)
        return {
            name: sorted(terms.values(), key=lambda term: (term.began, term.token))
            for name, terms in self.terms.items()
            if name.startswith(prefix)
        }

    def owners(self, prefix="part"):
        """Return the host of each election's latest term, unless that has ended in order."""
        latest = {name: terms[-1] for name, terms in self.histories(prefix).items()}
        return {name: term.host for name, term in latest.items() if not term.has_ended}

    def shares(self, prefix="part"):
        return Counter(self.owners(prefix).values())

    def is_even(self, hosts, count):
        """Return whether these hosts, and no others, share ``count`` partitions evenly."""
        shares = self.shares()
        own = [shares[host] for host in hosts]
        return sum(own) == count and max(own) - min(own) <= 1

    def count_terms(self, prefix="part"):
        return sum(map(len, self.histories(prefix).values()))

    def count_moves(self):
        """Return how often a partition has changed its host."""
        pairs = (pair for terms in self.histories().values() for pair in pairwise(terms))
        return sum(earlier.host != later.host for earlier, later in pairs)

    def overlaps(self):
        """Return the pairs of terms of which the later began too early, or has no greater token."""
        return [
            (name, earlier, later)
            for name, terms in self.histories("").items()
            for earlier, later in pairwise(terms)
            if later.began < earlier.until or later.token <= earlier.token
        ]
