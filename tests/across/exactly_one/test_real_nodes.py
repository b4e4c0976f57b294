"""What a simulation cannot run: isolated servers, Pykka actors, real threads and PostgreSQL.

All jobs run side by side, so one event tests them all. They begin on ``a``, ``b`` stands by, and
``c`` completes the quorum.
"""

import time

import pytest

from otpy import process
from otpy.testing import Cluster, eventually
from otpy.testing._records import Records
from tests.across.exactly_one import real_jobs
from tests.across.exactly_one.real_jobs import ELECTED, NAMED, TTL

JOBS = (*ELECTED, *NAMED)
STREAK = 10  # the latest pieces of work of a job, by which the witness judges who works
GRACE = 5.0  # seconds within which a node that was frozen must have ended its jobs


class Witness:
    def __init__(self, path):
        self.path, self.of = str(path), Records(path).of

    def only_node(self, job, since):
        """Return the node on which one server and one task have done the latest work, or None."""
        latest = [one for one in self.of(job) if one.at > since][-STREAK:]
        workers = {(one.node, one.key, one.details["worker"]) for one in latest}
        if len(latest) < STREAK or sorted(role for _, role, _ in workers) != ["main", "task"]:
            return None
        return latest[0].node if len({one.node for one in latest}) == 1 else None

    def await_one(self, *nodes):
        since = time.monotonic()

        def one_works():
            found = {job: self.only_node(job, since) for job in JOBS}
            assert {*found.values()} <= {*nodes}, found
            return True

        eventually(one_works)

    def times(self, job, node):
        return [one.at for one in self.of(job) if one.node == node]

    def check_tokens(self):
        """Each token belongs to one node, and no lease is valid once a greater token is in use."""
        for job in ELECTED:
            work = sorted(self.of(job), key=lambda one: one.at)
            tokens = [one.details["token"] for one in work if one.details["valid"]]
            assert tokens == sorted(tokens), job
            assert tokens[0] < tokens[-1], job
            terms = {(one.details["token"], one.node) for one in work}
            assert len(terms) == len(dict(terms)), job


@pytest.fixture(scope="module")
def database(servers):
    return servers("postgres")


@pytest.fixture(scope="module")
def shared(database, otpy_fork_server, tmp_path_factory):
    options = {
        "lease_time": TTL,
        "net_ticktime": TTL,
        "state_dir": tmp_path_factory.mktemp("state"),
    }
    with Cluster(3, forks=otpy_fork_server, modules=[real_jobs], **options) as made:
        yield made


@pytest.fixture
def nodes(shared):
    """The shared cluster, whole and without children."""
    answers = zip(shared.nodes, shared.multicall(shared.nodes, process.self_pid), strict=True)
    shared.restart(*(node for node, (status, _) in answers if status != "ok"))
    yield shared
    print(shared.story())  # pytest shows it if the test has failed
    shared.multicall(shared.nodes, real_jobs.stop_tree)


@pytest.fixture
def witness(tmp_path):
    return Witness(tmp_path / "work")


@pytest.fixture
def jobs(nodes, database, witness):
    for node in "ab":
        nodes.call(node, real_jobs.start_jobs, witness.path, database.url(), timeout=60)
        witness.await_one("a")


@pytest.mark.parametrize("event", ["stop", "kill"])
def test_the_jobs_of_a_node_that_ends_move_and_never_overlap(jobs, nodes, witness, event):
    getattr(nodes, event)("a")
    witness.await_one("b")
    for job in JOBS:
        assert max(witness.times(job, "a")) < min(witness.times(job, "b")), job
    witness.check_tokens()


def test_a_node_that_was_frozen_ends_its_jobs_and_stands_by(jobs, nodes, witness):
    nodes.pause("a")
    try:
        witness.await_one("b")
    finally:
        nodes.resume("a")
    thawed = time.monotonic()
    nodes.whole()
    witness.await_one("b")
    for job in JOBS:
        assert max(witness.times(job, "a")) < thawed + GRACE, job
    nodes.call("b", real_jobs.stop_tree)
    witness.await_one("a")
    witness.check_tokens()


def test_nobody_works_without_the_database_and_one_node_afterwards(jobs, database, witness):
    def have_stopped():
        """Use a job that needs no database as the clock, so a slow node does not look idle."""
        last = max(witness.of(job)[-1].at for job in ELECTED)
        return witness.only_node("named pykka", since=last)

    database.kill()
    try:
        eventually(have_stopped)
    finally:
        database.start()
    witness.await_one("a", "b")
    witness.check_tokens()


def test_one_node_at_a_time_migrates_and_its_later_children_wait(nodes, database, witness):
    def steps(key):
        return [one for one in witness.of("migration") if one.key == key]

    def turn(number):
        return eventually(lambda: steps("begins")[number:])[0].node

    for node in "abc":
        nodes.call(node, real_jobs.begin_start_with_migration, witness.path, database.url())
    killed, killed_at = turn(0), time.monotonic()
    nodes.kill(killed)
    nodes.call(failing := turn(1), process.send, "migration", "raises")
    nodes.call(last := turn(2), process.send, "migration", "returns")
    eventually(lambda: steps("later child") and steps("start fails"))

    assert [(one.node, one.key) for one in witness.of("migration") if one.key != "start fails"] == [
        (killed, "begins"),
        *((failing, "begins"), (failing, "raises")),
        *((last, "begins"), (last, "returns"), (last, "later child")),
    ]
    assert steps("begins")[1].at > killed_at
    (failure,) = steps("start fails")
    assert failure.node == failing
    assert "the column exists already" in failure.details["text"]
