"""A leader with a backlog: no callback begins between the end of its term and ``surrendered``."""

import pytest

from otpy import (
    Leader,
    NoReply,
    Reply,
    StoreError,
    aio,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
    sys,
)
from otpy.election._memory import MemoryStore
from otpy.testing import eventually
from tests.election.simulated import KINDS, A, B, C, Cluster
from tests.helpers.simulations import simulated as simulated

JOBS = 600
JOB_TIME = 0.05  # seconds


def mailer(chosen, log, runs_as="thread", **options):
    """Return a leader that logs ``(node, what, whether it believes to lead)``."""

    class Mailer(Leader, election=chosen, name="mailer", green=runs_as == "green", **options):
        leads = False

        def note(self, what):
            log.append((self_pid().node, what, self.leads))

        def elected(self, state, lease):
            self.leads = True
            self.note("elected")

        def surrendered(self, state):
            self.leads = False
            self.note("surrendered")

        def handle_call(self, fn, from_, state):
            return Reply(fn())

        def handle_cast(self, job, state):
            if callable(job):
                return job()
            self.note(job)
            process.sleep(JOB_TIME)

        def handle_continue(self, step, state):
            self.note(step)
            process.sleep(JOB_TIME)
            return NoReply(continue_=step + 1) if step + 1 < JOBS else None

    class AsyncMailer(Mailer):
        async def surrendered(self, state):
            await aio.sleep(JOB_TIME)
            super().surrendered(state)

        async def handle_cast(self, job, state):
            if callable(job):
                return job()
            self.note(job)
            await aio.sleep(JOB_TIME)

    return AsyncMailer if runs_as == "async" else Mailer


def feed(*jobs):
    for job in jobs:
        gen_server.cast("mailer", job)


def of(node, log):
    return [(what, leads) for where, what, leads in log if where == node]


def jobs_of(node, log):
    return [what for what, _ in of(node, log) if isinstance(what, int)]


def backlog_warnings(caplog):
    return [one.getMessage() for one in caplog.records if "as a follower" in one.getMessage()]


@pytest.mark.parametrize("runs_as", ["thread", "green", "async"])
@pytest.mark.parametrize("kind", KINDS)
def test_surrendered_runs_next_after_resign(simulated, caplog, kind, runs_as):
    cluster, log = Cluster(simulated, kind), []
    for node in (A, B):
        cluster.start(node, mailer(cluster.election, log, runs_as))
    cluster.sim.call(A, feed, 0, election.resign, *range(1, JOBS))
    cluster.sim.let_pass(5)
    assert of(B, log) == [("elected", True)], "the successor does not wait for the backlog"
    cluster.sim.let_pass(JOBS * JOB_TIME)
    rest = [(job, False) for job in range(1, JOBS)]
    assert of(A, log) == [("elected", True), (0, True), ("surrendered", False), *rest]
    [warning] = backlog_warnings(caplog)
    assert f"{JOBS - 1} messages" in warning
    assert "Mailer" in warning


@pytest.mark.parametrize("runs_as", ["thread", "green", "async"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_leader_that_was_frozen_does_not_work_beside_its_successor(simulated, kind, runs_as):
    cluster, log = Cluster(simulated, kind), []
    sim, cls = cluster.sim, mailer(cluster.election, log, runs_as)
    for node in (A, B):
        cluster.start(node, cls)
    sim.call(A, feed, *range(JOBS))
    sim.let_pass(1)
    sim.pause(A)
    sim.wait(lambda: of(B, log))
    sim.call(B, feed, *range(JOBS))
    resumed = len(log)
    sim.resume(A)
    if kind in ("global", "pg", "horde"):  # these have two leaders until the nodes meet again
        sim.wait(sim.meshed)
        sim.let_pass(1)
        resumed = len(log)
    sim.let_pass(JOBS * JOB_TIME + 1)
    leading = {node for node, what, leads in log[resumed:] if leads}
    assert len(leading) == 1
    assert leading == {B} or kind in ("global", "pg", "horde")
    assert jobs_of(A, log) == jobs_of(B, log) == list(range(JOBS))


@pytest.mark.parametrize("runs_as", ["thread", "green", "async"])
def test_a_leader_that_loses_its_store_does_not_work_beside_its_successor(
    simulated, monkeypatch, runs_as
):
    cluster, log = Cluster(simulated, "store"), []
    for node in (A, B):
        cluster.start(node, mailer(cluster.election, log, runs_as))
    renew = MemoryStore.renew

    def renew_except_on_a(store, session, timeout):
        if A in store.candidate:
            raise StoreError("the store is gone")
        return renew(store, session, timeout)

    cluster.sim.call(A, feed, *range(JOBS))
    monkeypatch.setattr(MemoryStore, "renew", renew_except_on_a)
    cluster.sim.let_pass(JOBS * JOB_TIME + 1)
    after_takeover = of(A, log[log.index((B, "elected", True)) :])
    assert after_takeover, "the backlog outlasts the term"
    assert not any(leads for _, leads in after_takeover)
    assert jobs_of(A, log) == list(range(JOBS))


def test_a_chain_of_continuations_goes_on_after_surrendered(simulated):
    cluster, log = Cluster(simulated, "store"), []
    for node in (A, B):
        cluster.start(node, mailer(cluster.election, log))
    cluster.sim.call(A, feed, lambda: NoReply(continue_=0), JOBS)
    cluster.sim.wait(lambda: len(log) > 10)
    cluster.sim.call(A, election.resign, "mailer")
    resigned = len(log)
    cluster.sim.let_pass(JOBS * JOB_TIME + 1)
    assert log[resigned] == (A, "surrendered", False)
    assert jobs_of(A, log) == list(range(JOBS + 1))


@pytest.mark.parametrize("kind", ["store", "quorum"])
def test_a_term_that_ends_behind_a_backlog_gets_no_callback(simulated, kind):
    cluster, log = Cluster(simulated, kind), []
    sim, cls = cluster.sim, mailer(cluster.election, log)
    for node in (A, B):
        cluster.start(node, cls)
    sim.call(B, feed, *range(JOBS))
    sim.call(A, supervisor.stop, "tree")
    sim.let_pass(2)
    assert sim.call(B, election.leader, cluster.election).node == B
    cluster.start(C, cls)
    sim.pause(B)
    sim.wait(lambda: of(C, log))
    sim.resume(B)
    sim.let_pass(JOBS * JOB_TIME)
    assert of(B, log) == [(job, False) for job in range(JOBS)]
    sim.call(C, supervisor.stop, "tree")
    sim.wait(lambda: ("elected", True) in of(B, log))


def test_a_waiting_call_for_the_leader_goes_to_the_successor(simulated, caplog):
    cluster, log = Cluster(simulated, "quorum"), []
    for node in (A, B):
        cluster.start(node, mailer(cluster.election, log))
    cluster.sim.call(A, feed, lambda: process.sleep(1), election.resign)
    assert cluster.sim.call(A, election.call, cluster.election, self_pid).node == B
    assert backlog_warnings(caplog) == []


def test_a_graceful_stop_lets_the_leader_finish_its_backlog(simulated, caplog):
    cluster, log = Cluster(simulated, "store"), []
    cluster.start(A, mailer(cluster.election, log))
    cluster.sim.call(A, feed, *range(20))
    cluster.sim.call(A, supervisor.stop, "tree")
    jobs = [(job, True) for job in range(20)]
    assert of(A, log) == [("elected", True), *jobs, ("surrendered", False)]
    assert backlog_warnings(caplog) == []


def test_a_suspended_leader_surrenders_first_when_it_resumes(simulated):
    cluster, log = Cluster(simulated, "store"), []
    cluster.start(A, mailer(cluster.election, log))
    cluster.sim.call(A, sys.suspend, "mailer")
    cluster.sim.call(A, feed, 0, 1)
    cluster.sim.call(A, election.resign, "mailer")
    cluster.sim.let_pass(0.5)
    assert of(A, log) == [("elected", True)]
    cluster.sim.call(A, sys.resume, "mailer")
    cluster.sim.let_pass(0.5)
    assert of(A, log)[1:] == [("surrendered", False), (0, False), (1, False)]


def test_a_full_mailbox_loses_nothing_at_the_end_of_a_term(simulated):
    cluster, log = Cluster(simulated, "store"), []
    for node in (A, B):
        cluster.start(node, mailer(cluster.election, log, max_queue=5))
    cluster.sim.call(A, feed, 0, election.resign, *range(1, 30))
    cluster.sim.let_pass(2)
    assert jobs_of(A, log) == list(range(30))
    assert of(A, log)[2] == ("surrendered", False)


@pytest.mark.parametrize("runs_as", ["thread", "green", "async"])
def test_surrendered_overtakes_the_backlog_on_a_real_node(start_supervised, runs_as):
    log = []
    start_supervised(mailer(election.Memory("job", ttl=60), log, runs_as))
    eventually(lambda: log)
    gen_server.call("mailer", lambda: feed(election.resign, 0, 1, 2))
    eventually(lambda: len(log) >= 5)
    assert [what for _, what, _ in log[:5]] == ["elected", "surrendered", 0, 1, 2]
