"""``election.once``: returned coroutines, code that outlasts its term, and long waits."""

import asyncio
import threading
from contextlib import suppress
from functools import partial

import pytest

from otpy import Global, StartError, StoreError, aio, election, process, supervisor
from otpy.election import _once
from otpy.runtime.reports import initial_call
from otpy.testing import eventually
from tests.election.test_elected_children import A, B, begin, migrate_async, migrating, of
from tests.election.test_elected_children import sim as sim
from tests.election.test_elected_children import store as store
from tests.simulations import simulated as simulated


class Migration:
    """A function that blocks until the test lets it end, in each form that ``once`` takes."""

    FORMS = ("plain", "coroutine", "returning")

    def __init__(self):
        self.runs = 0
        self.may_end = threading.Event()
        self.has_started = threading.Event()  # the supervisor has

    def plain(self):
        self.runs += 1
        self.may_end.wait()

    async def coroutine(self):
        await asyncio.to_thread(self.plain)

    def returning(self):
        return self.coroutine()

    def start(self, node, chosen, form="plain"):
        """Begin to start a tree; return the process that waits for it."""

        def run():
            with suppress(StartError):
                supervisor.start_link([election.once(chosen, getattr(self, form))])
                self.has_started.set()

        with node.attached():
            return process.spawn(run)


@pytest.fixture
def migrations(nodes, monkeypatch):
    """Two migrations, for nodes that report a wait and give up on a thread at once."""
    monkeypatch.setattr(_once, "LONG_WAIT", 0.0)
    monkeypatch.setattr(_once, "CAUSE_INTERVAL", 0.05)
    monkeypatch.setattr("otpy.runtime._term.HAND_OVER_TIME", 0.05)
    for node in nodes:
        node.orphan_grace = 0.05
    both = Migration(), Migration()
    yield both
    for one in both:
        one.may_end.set()


def cause(node):
    return "".join(one["text"] for one in node.problems.current() if one["kind"] == "start_waits")


def test_a_returned_coroutine_runs_in_the_term_and_is_cancelled_with_it(sim, store):
    async def migrate(steps):
        await aio.sleep(0)
        assert election.lease().valid()
        await migrate_async(steps)

    steps, _ = migrating(sim, store, lambda steps: migrate(steps), nodes=[A])
    store.server.delete("job")
    sim.let_pass(60)
    assert of(A, steps) == ["begins", "begins", "ends", "later child"]


def test_a_returned_coroutine_that_raises_fails_the_start(sim, store):
    async def migrate():
        raise LookupError("no such column")

    steps, [outcome] = migrating(sim, store, lambda _: migrate(), nodes=[A])
    assert "no such column" in str(outcome)
    assert steps == []


@pytest.mark.parametrize("fn", [process.sleep, partial(process.sleep)])
def test_the_task_has_the_name_of_the_users_function(sim, store, fn):
    child = election.once(store, fn, 20)
    begin(sim, A, child)
    assert child.id[-1] in map(initial_call, sim.nodes[A].procs.values())


@pytest.mark.parametrize("form", Migration.FORMS)
def test_a_migration_does_not_restart_beside_its_old_thread(nodes, migrations, form, caplog):
    caplog.set_level("INFO", "otpy.election")
    migration = migrations[0]
    chosen = election.Memory("job", election.MemoryServer(), ttl=5.0)
    migration.start(nodes[0], chosen, form)
    eventually(lambda: migration.runs)
    chosen.server.delete("job")
    eventually(lambda: "(resigned)" in caplog.text or migration.runs > 1)
    assert migration.runs == 1
    eventually(lambda: "has not stopped yet on this node" in cause(nodes[0]))
    migration.may_end.set()
    eventually(migration.has_started.is_set)
    assert migration.runs == 2


@pytest.mark.parametrize("chosen", [None, Global("m"), Global("m", quorum=2)])
def test_a_long_wait_is_a_problem_that_names_who_has_the_turn(sim, store, chosen):
    steps, _ = migrating(sim, chosen or store)
    sim.let_pass(5)
    assert cause(sim.nodes[A]) == cause(sim.nodes[B]) == ""
    sim.wait(lambda: steps)
    sim.let_pass(10)
    first, second = (A, B) if of(A, steps) else (B, A)
    assert cause(sim.nodes[first]) == ""
    assert cause(sim.nodes[second]).endswith(f"because {first} has the turn")
    sim.wait(lambda: of(second, steps))
    assert cause(sim.nodes[second]) == ""


def test_a_long_wait_names_a_missing_quorum(sim):
    migrating(sim, Global("m", quorum=5))
    sim.let_pass(15)
    assert "no quorum: it has quorum=5, and the nodes are a@sim, b@sim" in cause(sim.nodes[A])


def test_a_long_wait_after_a_lost_term_names_a_store_that_is_down(sim, store):
    def fail(*_):
        raise StoreError("it is down")

    migrating(sim, store, nodes=[A])
    store.server.take = store.server.keep = store.server.holding = fail
    sim.let_pass(30)
    assert "because its store cannot be used: it is down" in cause(sim.nodes[A])
