"""Whole nodes never have two valid leases, also across a suspend of their machine.

``overlap_suite.py`` checks the stores. Here the store is correct, and everything above it is tried.
"""

import random
import time
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from otpy import Leader, StoreError, election, gen_server, process, self_pid
from otpy._runtime._current import current
from otpy._runtime._ending.term import may_work
from otpy._simulation.scheduler import NodeClock
from otpy.election import Memory, MemoryServer
from otpy.election._machine import MAX_DRIFT
from otpy.election._memory import MemoryStore
from otpy.testing import assert_receive
from tests.election.simulated import Cluster
from tests.helpers.simulations import node_names
from tests.helpers.simulations import simulated as simulated

pytestmark = [pytest.mark.always, pytest.mark.usefixtures("quiet_log")]

A, B = NODES = node_names(2)
TTL = 7.5  # above the default
STOPPED = 1e-9  # the rate of a clock that stands still
DELAYS = (*(0.0,) * 6, 0.03, 0.1, 0.3, 0.6, 1.2)  # ttls before and after each request


@pytest.fixture(autouse=True)
def _boottime_goes_on(monkeypatch):
    monkeypatch.setattr(NodeClock, "boottime", lambda clock: clock._base.time)


@contextmanager
def suspended(sim, node):
    """Stop a node with its timers and its monotonic clock. Only its ``boottime`` goes on."""
    sim.skew(node, STOPPED)
    sim.pause(node)
    yield
    sim.resume(node)
    sim.skew(node, 1.0)


class Server(MemoryServer):
    """Runs ``disturb`` before and after each request."""

    def disturb(self):
        pass


def disturbed(method):
    def request(self, *arguments):
        self.server.disturb()
        answer = method(self, *arguments)
        self.server.disturb()
        return answer

    return request


class DisturbedStore(MemoryStore):
    acquire = disturbed(MemoryStore.acquire)
    renew = disturbed(MemoryStore.renew)
    release = disturbed(MemoryStore.release)
    holder = disturbed(MemoryStore.holder)


@dataclass(frozen=True)
class Disturbed(Memory):
    def store(self, candidate, now):
        return DisturbedStore(self, candidate, now)


class Job(Leader):
    def elected(self, contest, lease):
        contest.terms.append(current().term)

    def handle_cast(self, work, contest):
        work()


class Contest:
    """Two nodes with a candidate each, and all the terms that have begun."""

    def __init__(self, sim):
        self.sim = sim
        self.server = Server(sim.sched.clock.now)
        self.job = type("Job", (Job,), {}, election=Disturbed("job", self.server, TTL))
        self.pids = {}
        self.terms = []
        self.ended = set()
        self.mistakes = []
        for node in NODES:
            self.start(node)

    def start(self, node):
        self.pids[node] = self.sim.call(node, gen_server.start, self.job, self)
        self.sim.let_pass(0.01)

    def cast(self, node, work):
        self.sim.call(node, gen_server.cast, self.pids[node], work)

    def note_mistakes(self):
        """Compare each term with the key. A process of the simulation may call this."""
        key, clock = self.server.holding("job"), self.sim.sched.clock
        now = clock.time
        for term in self.terms:
            lease = term.lease
            # SQLite grants a renewal without reading a locked row, so a late one must not count.
            if not lease.valid():
                self.ended.add(term)
            elif term in self.ended:
                self.mistakes.append(f"at {self.sim.elapsed}, {lease.token} is valid again")
            if key is not None and key.token == lease.token:
                if term.is_renewed_since(key.until - TTL + 1e-6):
                    self.mistakes.append(f"at {self.sim.elapsed}, {lease.token} claims a renewal")
                clock.time = key.until - TTL * MAX_DRIFT + 1e-6  # as if a suspend began now
            is_valid = lease.valid() or term.is_valid() or term.is_exclusive()
            if is_valid or max(lease.until, term.lease_end()) > clock.time:
                self.mistakes.append(f"at {self.sim.elapsed}, {lease.token} outlasts its key")
            clock.time = now

    def let_pass(self, ttls):
        for _ in range(10):
            self.sim.let_pass(ttls * TTL / 10)
            self.note_mistakes()
        assert not self.mistakes


@pytest.fixture
def contest(simulated):
    return Contest(simulated(2))


@pytest.mark.parametrize("ttls", [0.5, 0.82, 1.5])  # 0.82 ends a lease, but not its next renewal
@pytest.mark.parametrize("moment", ["between requests", "before a request", "before its reply"])
@pytest.mark.parametrize("what", ["grant", "renewal"])
def test_a_lease_counts_the_time_of_a_suspend(contest, what, moment, ttls):
    sim, steps = contest.sim, []

    def hold_up():
        if current().node.name == A:
            steps.append(None)
            process.sleep(0.1)

    if what == "grant":
        for node in (B, A):
            sim.call(node, gen_server.stop, contest.pids[node])
        contest.let_pass(0.1)
    contest.server.disturb = hold_up
    if what == "grant":
        sim.call(A, process.spawn, gen_server.start, contest.job, contest)
    if moment == "between requests":
        sim.let_pass(0.5)
    else:
        sim.wait(lambda: len(steps) == (1 if moment == "before a request" else 2))
    with suspended(contest.sim, A):
        if what == "grant":
            contest.start(B)
        contest.let_pass(ttls)
    contest.let_pass(0.1)
    contest.let_pass(2.0)
    assert sum(term.lease.valid() for term in contest.terms) == 1


def test_a_leader_surrenders_before_its_first_message_after_a_suspend(contest):
    (term,), worked = contest.terms, []
    contest.cast(A, lambda: process.sleep(0.1))
    contest.cast(A, lambda: worked.append(term.has_surrendered))
    with suspended(contest.sim, A):
        contest.let_pass(1.5)
    contest.let_pass(0.1)
    assert worked == [True]
    assert [term.lease.valid() for term in contest.terms] == [False, True]


@pytest.mark.parametrize("kind", ["quorum", "raft", "store"])
def test_a_lease_ends_before_the_successor_of_a_suspended_node_begins(simulated, kind):
    cluster, leases = Cluster(simulated, kind), []
    sim = cluster.sim

    class Report(Leader, election=cluster.election):
        def elected(self, state, lease):
            leases.append((lease, any(earlier.valid() for earlier, _ in leases)))

    for node in NODES:
        sim.call(node, gen_server.start, Report, None)
        sim.wait(lambda: bool(leases))
    with suspended(sim, A):
        sim.wait(lambda: len(leases) == 2)
    sim.let_pass(1.0)
    (first, _), (second, has_overlapped) = leases
    assert (has_overlapped, first.valid(), second.valid()) == (False, False, True)
    assert second.token > first.token


@pytest.mark.parametrize(
    "url", ["sqlite:///shop.db", "postgresql://127.0.0.1/db", "mysql://127.0.0.1/db"]
)
@pytest.mark.parametrize("is_function", [False, True])
def test_the_store_of_a_url_gets_the_ttl_of_its_elector(url, is_function):
    if url.startswith("mysql"):
        pytest.importorskip("pymysql")
    chosen = election.in_database("job", (lambda: url) if is_function else url, TTL)
    assert chosen._resolved().seconds == chosen.seconds == TTL


@pytest.mark.linux
def test_a_real_node_reads_the_clock_that_counts_a_suspend(node, monkeypatch, tmp_path):
    read, slept, me = time.clock_gettime, 0.0, self_pid()

    def clock_gettime(clock):
        return read(clock) + (slept if clock == time.CLOCK_BOOTTIME else 0.0)

    class Report(Leader, election=election.in_database("job", tmp_path / "shop.db", 600)):
        def elected(self, state, lease):
            process.send(me, (lease, current()))

    monkeypatch.setattr(time, "clock_gettime", clock_gettime)
    pid = gen_server.start(Report, None)
    lease, leader = assert_receive(tuple, timeout=30)
    assert lease.valid()
    slept = 600.0
    assert not lease.valid()
    assert not may_work(leader)
    gen_server.stop(pid)


@pytest.mark.parametrize("seed", range(8))
def test_no_lease_outlasts_its_key_whatever_happens(contest, seed):
    sim, draw = contest.sim, random.Random(seed)

    def disturb():
        contest.note_mistakes()
        process.sleep(draw.choice(DELAYS) * TTL)
        if draw.random() < 0.1:
            raise StoreError("the connection was reset")

    def resign_slowly():
        election.resign()
        process.sleep(draw.choice(DELAYS) * TTL)

    contest.server.disturb = disturb
    for _ in range(40):
        node, ttls = draw.choice(NODES), draw.choice((0.1, 0.5, 1.1))
        match draw.choice(["suspend", "resign", "hang", "shutdown", "kill", "drain", "wait"]):
            case "suspend":
                with suspended(sim, node):
                    contest.let_pass(ttls)
            case "resign":
                contest.cast(node, resign_slowly)
            case "hang":
                contest.cast(node, lambda: process.sleep(TTL))
            case "shutdown" | "kill" as reason:
                sim.call(node, process.exit, contest.pids[node], reason)
                contest.start(node)
            case "drain":
                sim.nodes[node].readiness.enter("draining")
                contest.let_pass(ttls)
                sim.nodes[node].readiness.enter("ready")
        contest.let_pass(ttls)
    tokens = [term.lease.token for term in contest.terms]
    assert len(tokens) > 2
    assert tokens == sorted(set(tokens))
