"""The balancer: a process that takes part in spreading for all of a node's elections in one table.

It shares the kernel scheduler with the electors and their requesters, so none of them needs a lock.
"""

import math
from collections.abc import Hashable, Mapping
from typing import NamedTuple, Protocol

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.problems import Problem, duration_text
from otpy._runtime.spawning import launch
from otpy.election._answers import Row
from otpy.election._reports import LOG, cause_text
from otpy.election._spread.bids import PLANNED, PREFIX, node_of, wanted
from otpy.election.store import RowStore, StoreElection
from otpy.terms._doubling import Doubling
from otpy.terms.errors import StoreError
from otpy.terms.names import pid_to_stored
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

INTERVAL = 0.5  # seconds between two reads of the table
INTERVAL_PER_ELECTION = 0.0005  # seconds that each election adds, because it slows a read down
JITTER = 0.2  # the share by which an interval varies, so that two nodes do not keep colliding
REQUEST_TIMEOUT = 2.0  # seconds
REPORT_AFTER = 10.0  # seconds of failed writes after which the node reports them
# Seconds between two leaders that make way. If hundreds did so at once, each election would have no
# leader until the nodes had dealt with all the others.
MOVE_PAUSE = 0.005
BID_INTERVALS = 4  # intervals for which a bid lasts
GROWTH = 1.1  # the factor by which a node's candidates may grow in an interval once it has started
TRIAL_TIME = 10.0  # seconds after its start within which a worker's end counts against the node
FAILURE_PAUSES = Doubling(60.0, 3600.0)  # seconds in which a node bids for nothing after that
# A leader that has no ``spread=True`` ignores bids. After the first of these times, the bidder
# takes from other nodes instead, until that leader's term ends or the second time is over.
PATIENCE = 15.0
IGNORING_TIME = 300.0


class Elector(Protocol):
    name: str

    def may_lead(self) -> bool: ...
    def is_working(self) -> bool: ...
    def make_way(self, token: int) -> bool: ...


class Asked(NamedTuple):
    """When a bid became firm, and the term that it should end."""

    since: float
    holder: str
    token: int


class Balancers(dict[Hashable, "Balancer"]):
    """The balancers of one node, by table. They outlive restarts, to remember failures."""


def balancer_of(election: StoreElection) -> "Balancer":
    balancers = current().node.own(Balancers)
    key = election._otpy_address, getattr(election, "schema", None)
    if key not in balancers:
        balancers[key] = Balancer(key)
    return balancers[key]


class Balancer:
    """What a node knows and wants. Elections are known by the name of their key in the store."""

    def __init__(self, key: Hashable) -> None:
        self.key = key
        self.node = current().node
        self.me = node_of(pid_to_stored(current().pid))
        self.pid: Pid | None = None
        self.stores: dict[Elector, RowStore] = {}
        self.last_count = 0  # of the elections that it could bid for at the latest read
        self.nodes = {self.me}  # those that lead or bid
        self.last_holders: dict[str, str] = {}
        self.led: dict[str, Elector] = {}
        self.taking: set[str] = set()  # the elections whose keys it is taking right now
        self.asked: dict[str, Asked] = {}
        self.trials: set[str] = set()  # the elections whose workers have only just moved here
        self.started_at: dict[str, float] = {}  # when it first saw that a worker had started
        self.failed: set[str] = set()
        self.pause = 0.0
        self.paused_until = -math.inf
        self.paused_by = ""  # the election whose worker has failed

    @property
    def interval(self) -> float:
        return INTERVAL + INTERVAL_PER_ELECTION * len(self.stores)

    @property
    def is_paused(self) -> bool:
        """True for some time after a worker has failed here."""
        return self.node.clock.now() < self.paused_until

    def delay(self, name: str, bidder: str | None) -> float:
        """Return the seconds for which the node leaves a free key to the others.

        A bidder comes first, and then the node that leads least, so that the election need not move
        again. A node on which a worker has failed comes last.
        """
        if self.is_paused:
            return 2 * self.interval
        if bidder == self.me:
            return 0.0
        staying = self.nodes - {self.last_holders.get(name)} | {self.me}
        share = max(1, len(self.stores) // len(staying))
        excess = max(0, len(self.led) + len(self.taking) + 1 - share)
        for_bidder = 0.0 if bidder is None else self.interval
        return for_bidder + self.interval * excess / (excess + 1)

    # What electors report.

    def add(self, elector: Elector, store: RowStore) -> None:
        self.stores[elector] = store
        if self.pid is None:
            self.pid = launch(current(), "kernel", self._run)[0].pid

    def remove(self, elector: Elector) -> None:
        del self.stores[elector]
        if not self.stores and self.pid is not None:
            process.exit(self.pid, KILL)
            self.pid, self.last_count = None, 0
            if not self.pause:
                del self.node.own(Balancers)[self.key]

    def term_began(self, elector: Elector) -> None:
        name = self.stores[elector].name
        self.led[name] = elector
        self.taking.discard(name)
        if self.asked.pop(name, None) is not None:
            self.trials.add(name)

    def term_ended(self, elector: Elector, has_failed: bool) -> None:
        """Note that a term is over. It ``has_failed`` if its own code has ended it."""
        name = self.stores[elector].name
        self.led.pop(name, None)
        self.started_at.pop(name, None)
        if name in self.trials and has_failed:
            self.failed.add(name)
            if not self.is_paused:
                self.pause = FAILURE_PAUSES.after(self.pause)
                self.paused_until = self.node.clock.now() + self.pause
                self.paused_by = elector.name
        self.trials.discard(name)

    # The process.

    def _run(self) -> None:
        clock = self.node.clock
        moves: list[tuple[Elector, int]] = []
        while True:
            until = clock.now() + self.interval * (1 + JITTER * (self.node.entropy.random() - 0.5))
            while moves and clock.now() < until:
                elector, token = moves.pop()
                if elector.make_way(token):
                    process.sleep(MOVE_PAUSE)
            process.sleep(max(0.0, until - clock.now()))
            self._report_pause()
            try:
                moves = self._balance(next(iter(self.stores.values())))
            except StoreError:  # the candidates' own requests fail too, and are reported
                moves = []

    def _report_pause(self) -> None:
        """Show the pause as a problem, because the node looks healthy while it leads nothing."""
        problem = Problem(self.node, LOG, "spread_paused", self.paused_by)
        if self.is_paused:
            problem.report(
                f"{self.node.name} asks for no more elections for {duration_text(self.pause)}, "
                f"because the leader of {self.paused_by!r} has ended soon after it moved here"
            )
        else:
            problem.clear(f"{self.node.name} asks for elections again")

    def _balance(self, store: RowStore) -> list[tuple[Elector, int]]:
        """Read the table, write this node's bids, and return the terms that others bid for."""
        names = {one.name for one in self.stores.values()}
        rows = store.read([*names, *(PREFIX + name for name in names)], REQUEST_TIMEOUT)
        held = {name: rows[name] for name in names if name in rows and rows[name].candidate}
        bids = {name: rows[PREFIX + name] for name in names if PREFIX + name in rows}
        holders = {name: node_of(row.candidate) for name, row in held.items()}
        bidders = {name: node_of(row.candidate) for name, row in bids.items()}
        self.nodes = {self.me, *holders.values(), *bidders.values()}
        self.last_holders = {
            name: holders.get(name, self.last_holders.get(name, "")) for name in names
        }
        is_proven = self._check_workers()
        chosen = self._choose(names, held, holders, bidders)
        standing = {name for name in chosen if bidders.get(name) == self.me}
        firm = standing if is_proven else self._trial_bids(standing, holders)
        tokens = dict.fromkeys(chosen, PLANNED)
        for name in firm & (held.keys() - self.led.keys()):
            tokens[name] = held[name].token
            self.asked.setdefault(name, Asked(self.node.clock.now(), holders[name], tokens[name]))
        withdrawn = {name for name, bidder in bidders.items() if bidder == self.me} - chosen
        self._write(store, tokens, withdrawn)
        return [
            (elector, bids[name].token)
            for name, elector in self.led.items()
            if name in bids and bidders[name] != self.me and name not in chosen
        ]

    def _check_workers(self) -> bool:
        """End the trials that have passed, and forget a pause once the workers run again.

        Return whether a worker has run since the last read.
        """
        now, is_proven = self.node.clock.now(), bool(self.started_at)
        for name, elector in self.led.items():
            if elector.is_working():
                self.started_at.setdefault(name, now)
        passed = {name for name, since in self.started_at.items() if now - since >= TRIAL_TIME}
        self.trials -= passed
        self.failed -= passed
        # Workers that have run all along prove nothing about the one that has failed. So unless it
        # works now, the pause must be over, and the node must have had time for further trials.
        is_settled = now >= self.paused_until + TRIAL_TIME and not (self.trials or self.asked)
        if passed and (is_settled or not self.failed):
            self.pause, self.paused_until = 0.0, -math.inf
        return is_proven

    def _choose(
        self,
        names: set[str],
        held: Mapping[str, Row],
        holders: Mapping[str, str],
        bidders: Mapping[str, str],
    ) -> set[str]:
        """Return the elections for which the node bids."""
        ready = {
            store.name
            for elector, store in self.stores.items()
            if store.name in names and elector.may_lead()
        }
        is_starting = len(ready) > GROWTH * self.last_count
        self.last_count = len(ready)
        ignoring = self._ignoring_nodes(held, bidders)
        if is_starting or self.is_paused:
            return set()
        movable = {name: holders.get(name) for name in ready if holders.get(name) not in ignoring}
        return wanted(self.me, movable, bidders, self.failed)

    def _ignoring_nodes(self, held: Mapping[str, Row], bidders: Mapping[str, str]) -> set[str]:
        """Forget the bids that are settled, and return the nodes that have ignored another."""
        now, nodes = self.node.clock.now(), set[str]()
        for name, asked in list(self.asked.items()):
            waited = now - asked.since
            is_open = name not in held or held[name].token == asked.token
            if is_open and PATIENCE < waited < IGNORING_TIME and name in held:
                nodes.add(asked.holder)
            elif not (is_open and waited <= PATIENCE and bidders.get(name) == self.me):
                del self.asked[name]
        return nodes

    def _trial_bids(self, standing: set[str], holders: Mapping[str, str]) -> set[str]:
        """Return one bid for each other node, because no worker has started on this one yet."""
        if self.led:
            return standing & self.asked.keys()
        by_preference = sorted(
            standing, key=lambda name: (name in self.asked, name not in self.failed, name)
        )
        last_by_holder = {holders.get(name): name for name in by_preference}
        return set(last_by_holder.values())

    def _write(self, store: RowStore, tokens: Mapping[str, int], withdrawn: set[str]) -> None:
        candidate, seconds = f"{self.me}/0", BID_INTERVALS * self.interval
        rows = {PREFIX + name: Row(candidate, PLANNED, 0.0) for name in withdrawn}
        for name, token in tokens.items():
            rows[PREFIX + name] = Row(candidate, token, seconds)
        problem = Problem(self.node, LOG, "spread_paused", "bids")
        try:
            if rows:
                store.write(rows, REQUEST_TIMEOUT)
        except StoreError as error:  # no candidate writes these rows, so none would report it
            problem.report(
                f"{self.node.name} cannot ask for its share of the elections, because it cannot "
                f"write the rows {PREFIX + '...'!r} in otpy_elections: {cause_text(error)}",
                after=REPORT_AFTER,
            )
        else:
            problem.clear(f"{self.node.name} asks for elections again")
