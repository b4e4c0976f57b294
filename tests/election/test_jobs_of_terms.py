"""A term that ends gracefully is kept until the jobs that it gave to a thread pool are finished."""

import gc
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

from otpy import Leader, Node, Task, election, global_, process, supervisor
from otpy._runtime._ending.origins import current_terms
from otpy.testing import eventually
from tests.election.fixtures import lose

LONG = 30.0  # seconds
TTL = 1.0  # seconds


class Scene:
    """A leader whose first term gives a pool two jobs, of which one waits in the queue."""

    def __init__(self, pool):
        self.pool = pool
        self.store = election.Memory("job", election.MemoryServer(), ttl=TTL)
        self.may_finish = threading.Event()
        self.terms = []
        self.jobs = []

    def submit(self):
        if not self.terms:
            [term] = current_terms()
            self.jobs = [self.pool.submit(self.job, term) for _ in range(2)]
            for job in self.jobs:
                term.add_job(job)
            self.terms.append(term)

    def job(self, term):
        self.may_finish.wait(LONG)
        return term.is_exclusive()

    def start(self, kind):
        scene = self

        class Billing(Leader, election=self.store, shutdown=0.1):
            def elected(self, state, lease):
                scene.submit()

        def work():
            scene.submit()
            process.receive()

        child = supervisor.child_spec((Task, work), election=self.store, shutdown=0.1)
        supervisor.start_link([Billing if kind == "leader" else child])
        return eventually(lambda: self.terms)[0]

    def outlast_the_lease(self, term):
        """Let the jobs finish once the lease would have expired; return whether they held it."""
        eventually(lambda: term.is_over)
        clock = term.holder.node.clock
        expired = clock.now() + 1.5 * TTL
        eventually(lambda: clock.now() > expired)
        assert election.leader(self.store) == term.holder.pid
        self.may_finish.set()
        return [job.result(LONG) for job in self.jobs]


@pytest.fixture
def scene():
    with ThreadPoolExecutor(1) as pool:
        made = Scene(pool)
        yield made
        made.may_finish.set()


@pytest.fixture
def other_node():
    with Node("other@127.0.0.1", orphan_grace=0.1) as made:
        global_.start(made)
        yield made


def stop_with_tree(node, scene, kind, seconds):
    """Start the leader on the node, and stop that on another thread; return the leader's term."""

    def host():
        with node.attached():
            scene.start(kind)
            node.stop(seconds)

    threading.Thread(target=host).start()
    return eventually(lambda: scene.terms)[0]


@pytest.mark.parametrize("kind", ["leader", "child"])
def test_a_stop_keeps_the_term_beyond_the_limits_of_the_child(node, other_node, scene, kind):
    term = stop_with_tree(other_node, scene, kind, LONG)
    assert scene.outlast_the_lease(term) == [True, True]
    other_node.wait(LONG)
    assert election.leader(scene.store) is None
    assert other_node.deadline.losses == []


@pytest.mark.parametrize("kind", ["leader", "child"])
def test_a_resignation_keeps_the_term(node, scene, kind):
    node.orphan_grace = LONG
    term = scene.start(kind)
    election.resign(term.holder.pid)
    assert scene.outlast_the_lease(term) == [True, True]
    eventually(lambda: not term.is_exclusive())


def test_the_deadline_cuts_jobs_off_in_time_to_give_the_lease_back(node, other_node, scene):
    other_node.orphan_grace = 0.003  # so its timer is the first to fire after the deadline
    stop_with_tree(other_node, scene, "leader", 2.0)
    other_node.wait(LONG)
    assert election.leader(scene.store) is None
    [loss] = other_node.deadline.losses
    assert "before 2 jobs" in loss


def test_a_lost_term_is_not_kept(node, scene):
    node.orphan_grace = LONG
    term = scene.start("leader")
    lose(scene.store)
    eventually(lambda: term.is_released)
    assert not any(job.done() for job in scene.jobs)


def test_a_term_forgets_its_finished_jobs(node, scene):
    scene.start("leader")
    jobs = weakref.WeakSet(scene.jobs)
    scene.jobs.clear()
    scene.may_finish.set()
    eventually(lambda: gc.collect() >= 0 and not jobs)
