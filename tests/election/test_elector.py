"""The elector carries out what its machine decides, against a faulty store in virtual time.

``pure/test_every_order.py`` checks the decisions. These tests check the process around them.
"""

from dataclasses import dataclass

import pytest

from otpy import GenServer, Leader, StoreError, election, gen_server, process, supervisor, sys
from otpy._runtime._current import current
from otpy.election import Memory, MemoryServer
from otpy.election._elector import LAST_REQUESTS_TIME
from otpy.election._machine import MAX_DRIFT
from otpy.election._memory import MemoryStore
from tests.election.fixtures import lose
from tests.helpers.simulations import begin, node_names, problems
from tests.helpers.simulations import simulated as simulated

pytestmark = pytest.mark.always

A, B = node_names(2)
TTL = 5.0
LASTS = TTL * (1 - MAX_DRIFT)
HOUR = 3600.0


class Server(MemoryServer):
    def __init__(self, now):
        super().__init__(now)
        self.fault = None  # a function that runs before each request
        self.delay = 0.0  # seconds that each reply takes
        self.requests = []
        self.watches = 0


def faulty(method):
    def request(self, *args):
        server = self.server
        server.requests.append(method.__name__)
        if server.fault is not None:
            server.fault()
        answer = method(self, *args)
        process.sleep(server.delay)
        return answer

    return request


class FaultyStore(MemoryStore):
    acquire = faulty(MemoryStore.acquire)
    renew = faulty(MemoryStore.renew)
    release = faulty(MemoryStore.release)
    holder = faulty(MemoryStore.holder)


@dataclass(frozen=True)
class Faulty(Memory):
    def store(self, candidate, now):
        return FaultyStore(self, candidate, now)

    def watch(self, candidate, now):
        self.server.watches += 1
        return super().watch(candidate, now)


class WithoutTtl(Faulty):
    seconds = float("inf")


def silence():
    process.sleep(HOUR)


def refusal():
    raise StoreError("connection refused")


def slow_error():
    process.sleep(0.7)
    refusal()


def crash():
    process.exit(process.self_pid(), "kill")


class Job(Leader):
    def elected(self, received, lease):
        received.append(lease)

    def handle_info(self, message, received):
        received.append(message)

    def handle_cast(self, work, received):
        work()


@pytest.fixture
def sim(simulated):
    return simulated(2)


@pytest.fixture
def server(sim):
    return Server(sim.nodes[A].clock.boottime)


@pytest.fixture
def start(sim, server):
    """Start a candidate; return its pid, and the list that gets its leases and messages."""

    def start_on(node, kind=Faulty, **options):
        job = type("Job", (Job,), {}, election=kind("job", server, TTL), **options)
        leases = []
        pid = sim.call(node, gen_server.start, job, leases)
        sim.let_pass(0.01)
        return pid, leases

    return start_on


def test_a_lease_counts_from_the_request_however_slow_the_reply_is(sim, server, start):
    server.delay = 0.5
    _, (lease,) = start(A)
    for _ in range(3):
        assert lease.until == pytest.approx(server.keys["job"].until - TTL + LASTS, abs=1e-3)
        sim.let_pass(1.0)
    assert server.requests == ["acquire", "renew", "renew", "renew"]


def test_a_reply_that_waits_for_a_frozen_node_does_not_revive_its_lease(sim, server, start):
    _, (lease,) = start(A)
    server.delay = 0.5
    sim.wait(lambda: "renew" in server.requests)
    sim.pause(A)
    sim.let_pass(lease.until - server.now() + 0.1)
    sim.resume(A)
    sim.let_pass(0.01)
    assert not lease.valid()


@pytest.mark.parametrize("fault", [silence, refusal, crash])
def test_one_failed_renewal_does_not_cost_the_term(sim, server, start, fault):
    _, (lease,) = start(A)

    def once():
        server.fault = None
        fault()

    server.fault = once
    sim.let_pass(2 * TTL)
    assert lease.valid()


def test_a_requester_that_has_died_is_replaced_at_once(sim, server, start):
    start(A)
    server.fault = crash
    sim.let_pass(1.0)  # until just after the first renewal
    assert server.requests == ["acquire", "renew", "renew"]


def test_each_outage_replaces_the_watcher_once(sim, server, start):
    start(A)
    for outages in (1, 2):
        for fault in (refusal, None):
            server.fault = fault
            sim.let_pass(TTL)
        assert server.watches == 1 + outages


def test_nothing_of_an_elector_outlives_its_candidate(sim, start):
    before = {*sim.nodes[A].procs}
    pid, _ = start(A)
    sim.call(A, gen_server.stop, pid)
    sim.let_pass(1.0)
    assert {*sim.nodes[A].procs} == before
    assert not list(sim.nodes[A].listings["election"](False))


def stop_node(sim, node):
    """Stop a node gracefully, and return the seconds that this took."""
    sim.nodes[node].halt("normal", 8.0)
    return sim.wait(lambda: sim.nodes[node].state == "stopped")


def test_a_node_that_stops_after_its_leader_still_gives_the_key_back(sim, server, start):
    pid, _ = start(A)
    server.fault = lambda: process.sleep(0.3)
    sim.call(A, gen_server.stop, pid)
    sim.let_pass(0.01)
    stop_node(sim, A)
    assert server.holding("job") is None


def test_a_node_that_stops_gives_back_the_key_that_its_follower_has_just_won(sim, server, start):
    rival, _ = start(B)
    start(A)
    server.delay = 0.3
    sim.call(B, gen_server.stop, rival)
    sim.wait(lambda: server.last_token == 2)
    stop_node(sim, A)
    assert server.holding("job") is None


@pytest.mark.parametrize(("outage", "seconds"), [(0.0, LAST_REQUESTS_TIME), (2 * TTL, 0.0)])
def test_a_silent_store_hardly_delays_the_stop_of_a_follower(sim, server, start, outage, seconds):
    start(B)
    server.fault = silence
    start(A)
    sim.let_pass(outage)
    assert stop_node(sim, A) < seconds + 0.5


@pytest.mark.parametrize(("has_isolated_task", "margin"), [(False, 0.0), (True, 0.5)])
def test_a_term_ends_on_time_while_a_request_hangs(sim, server, start, has_isolated_task, margin):
    pid, (lease,) = start(A)

    def mark_term():  # a simulation has no OS processes
        current().term.has_isolated_task = has_isolated_task

    sim.call(A, gen_server.cast, pid, mark_term)
    server.fault = silence
    sim.let_pass(lease.until - margin - server.now() - 0.01)
    assert lease.valid()
    sim.let_pass(0.02)
    assert lease.until == float("-inf")


def test_a_leader_keeps_its_term_only_while_it_answers_probes(sim, start):
    pid, (lease,) = start(A, stall_limit=2.0)
    sim.let_pass(2 * TTL)
    assert lease.valid()
    sim.call(A, sys.suspend, pid)
    sim.let_pass(TTL)
    assert not lease.valid()


@pytest.mark.parametrize("outage", [silence, refusal, slow_error, crash])
def test_a_former_leader_that_hangs_leaves_the_key_to_others(sim, server, start, outage):
    pid, leases = start(A)
    sim.call(A, gen_server.cast, pid, lambda: process.sleep(10 * TTL))
    server.fault = outage
    sim.let_pass(2 * TTL)
    assert "election_store" in problems(sim, A)
    server.fault = None
    sim.let_pass(2 * TTL)
    assert server.holding("job") is None
    assert "election_store" not in problems(sim, A)

    successor, (lease,) = start(B)
    assert lease.valid()
    sim.call(B, gen_server.stop, successor)
    sim.wait(lambda: len(leases) == 2)  # once its callback has returned, it may lead again


@pytest.mark.parametrize("busy", [0.0, 3.0, HOUR])
@pytest.mark.parametrize("fault", [silence, slow_error])
def test_a_renewal_that_fails_during_a_resignation_does_not_undo_it(
    sim, server, start, fault, busy
):
    pid, leases = start(A)
    _, next_leases = start(B)
    server.fault = fault
    sim.wait(lambda: "renew" in server.requests)
    server.fault = None

    def resign_and_go_on():
        election.resign()
        process.sleep(busy)

    sim.call(A, gen_server.cast, pid, resign_and_go_on)
    waited = sim.wait(lambda: bool(next_leases), TTL)
    assert waited > min(busy, 3.0) - 0.1
    assert len(leases) == 1


def test_a_withdrawal_that_was_given_up_leaves_the_next_term_alone(sim, server, start):
    rival, _ = start(B)
    _, leases = start(A)
    sim.nodes[A].readiness.enter("draining")

    def slow_lookup():
        if server.requests[-1] == "holder":
            server.fault = None
            process.sleep(TTL)

    server.fault = slow_lookup
    sim.call(B, gen_server.stop, rival)
    sim.wait(lambda: server.fault is None)
    sim.nodes[A].readiness.enter("ready")
    sim.let_pass(2 * TTL)
    assert [lease.valid() for lease in leases] == [True]


def test_a_lone_elected_child_starts_again_after_its_hanging_process_was_killed(sim, server):
    ticks = []

    class Report(GenServer, every=HOUR):
        def handle_tick(self, state):
            ticks.append(election.lease())
            process.sleep(HOUR)

    begin(sim, A, supervisor.child_spec(Report, election=Faulty("job", server, TTL)))
    server.fault = silence
    sim.let_pass(2 * TTL)
    server.fault = None
    sim.wait(lambda: len(ticks) == 2)
    assert [lease.valid() for lease in ticks] == [False, True]


def test_a_leader_without_a_ttl_notices_a_loss_that_overtakes_its_grant(sim, server, start):
    server.delay = 2.0
    _, leases = start(A, WithoutTtl)
    sim.call(A, lose, WithoutTtl("job", server))
    sim.let_pass(4.0)
    assert [lease.valid() for lease in leases] == [False]


def test_an_observer_and_the_log_learn_of_each_term(sim, start, caplog):
    caplog.set_level("INFO", "otpy.election")
    pid, _ = start(A)
    _, changes = start(B, candidate=False)
    sim.call(A, election.resign, pid)
    sim.let_pass(TTL)
    assert [change.leader for change in changes] == [pid, None, pid]
    assert [one.message for one in caplog.records if one.name == "otpy.election"] == [
        "a@sim leads 'job' with token 1",
        "a@sim no longer leads 'job' (resigned)",
        "a@sim leads 'job' with token 2",
    ]


@pytest.mark.parametrize("has_led", [False, True])
def test_a_candidate_that_starts_during_a_drain_gets_only_one_chance(sim, server, start, has_led):
    sim.nodes[A].readiness.enter("draining")
    leader, _ = start(A if has_led else B)
    if has_led:
        sim.call(A, election.resign, leader)
    else:
        start(A)
        sim.call(B, gen_server.stop, leader)
    sim.let_pass(2 * TTL)
    assert server.last_token == 1


@pytest.mark.parametrize("earlier_term", ["own", "another's", None])
def test_a_crash_in_elected_spares_the_tree_only_at_a_takeover(sim, server, start, earlier_term):
    class Broken(Leader, election=Faulty("job", server, TTL)):
        def elected(self, state, lease):
            if earlier_term == "own" and lease.token == 1:
                return election.resign()
            server.fault = slow_release  # so the restarted candidate meets this one's key
            raise KeyError("FEED_URL")

    def slow_release():
        process.sleep(0.5 if server.requests[-1] == "release" else 0.0)

    rival = start(B)[0] if earlier_term == "another's" else None
    begin(sim, A, Broken, max_restarts=0 if earlier_term else 1)
    if rival is not None:
        sim.call(B, gen_server.stop, rival)
    sim.let_pass(TTL)
    assert server.fault is slow_release
    assert bool(sim.call(A, process.whereis, "tree")) == bool(earlier_term)
