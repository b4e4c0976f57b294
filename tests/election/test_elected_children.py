"""Any child under an election: ``child_spec(child, election=...)`` and ``election.once``."""

import asyncio
import threading
from functools import partial

import pytest

from otpy import (
    BadArgument,
    BadChildSpec,
    CallExit,
    GenServer,
    Global,
    NotRegistered,
    Ok,
    Reply,
    StartError,
    StoreError,
    Supervisor,
    Task,
    aio,
    dynamic_supervisor,
    election,
    gen_server,
    horde,
    partition_supervisor,
    process,
    self_pid,
    supervisor,
    sys,
    task,
)
from otpy._runtime.reports import initial_call
from otpy.supervisor import child_spec
from otpy.testing import eventually
from tests.helpers.simulations import begin
from tests.helpers.simulations import simulated as simulated

A, B = "a@sim", "b@sim"


class Doer(GenServer):
    def handle_call(self, fn, from_, state):
        return Reply(fn())

    def handle_cast(self, fn, state):
        fn()


class Isolated(Doer, isolated=True):
    pass


def facts():
    lease = election.lease()
    return lease.name, lease.token, lease.valid()


@pytest.fixture
def sim(simulated):
    return simulated(2)


@pytest.fixture
def store(sim):
    return election.Memory("job", election.MemoryServer(lambda: sim.elapsed))


def candidate(sim, node):
    return sim.call(node, supervisor.which_children, "tree")[0].pid


def test_calls_reach_the_child_and_each_term_has_a_greater_token(sim, store):
    for node in (A, B):
        begin(sim, node, child_spec(Doer, election=store))
    assert sim.call(B, election.call, store, facts) == ("job", 1, True)
    with pytest.raises(CallExit, match="standby"):
        sim.call(B, gen_server.call, candidate(sim, B), facts)
    sim.call(A, gen_server.cast, candidate(sim, A), election.resign)
    sim.let_pass(0.5)
    assert sim.call(A, election.call, store, facts) == ("job", 2, True)
    assert sim.call(A, election.call, store, self_pid).node == B


def test_the_lease_is_known_deep_in_a_tree_and_nowhere_else(sim, store):
    leases = []

    class Tree(Supervisor):
        def init(self, arg):
            deep = (Task, lambda: leases.append(task.await_(task.async_(election.lease))))
            return supervisor.init([deep])

    begin(sim, A, child_spec(Tree, election=store))
    sim.call(A, election.resign, candidate(sim, A))
    sim.let_pass(5)
    assert [(one.token, one.valid()) for one in leases] == [(1, False), (2, True)]
    with pytest.raises(NotRegistered, match=r"under no election.*start_supervised"):
        sim.call(A, election.lease)


def test_a_name_with_a_quorum_has_a_lease_too(sim):
    name = Global("job", quorum=[A, B])
    begin(sim, A, type("Job", (Doer,), {}, name=name))
    sim.let_pass(30)
    assert sim.call(A, gen_server.call, name, facts)[::2] == ("job", True)


def test_an_isolated_child_reads_its_lease(start_supervised):
    store = election.Memory("job", ttl=60)
    start_supervised(Isolated, election=store)
    assert election.call(store, facts, timeout=60) == ("job", 1, True)


@pytest.mark.parametrize("end", [election.resign, lambda pid: gen_server.stop(pid, timeout=20)])
def test_a_loop_on_the_lease_ends_when_its_task_is_stopped(start_supervised, end):
    began, ended = threading.Event(), threading.Event()

    def work():
        lease = election.lease()
        began.set()
        while lease.valid() and not ended.wait(0.001):
            pass
        ended.set()

    pid = start_supervised((Task, work), election=election.Memory("job", ttl=60), shutdown=60)
    assert began.wait(30)
    end(pid)
    has_ended = ended.wait(20)
    ended.set()
    assert has_ended


@pytest.mark.parametrize("fails", [False, True])
def test_a_task_that_ends_starts_again_after_pauses(sim, store, fails):
    runs = []

    async def listen():
        runs.append(sim.elapsed)
        assert not fails

    [tree] = begin(sim, A, child_spec((Task, listen), election=store))
    sim.let_pass(120)
    assert 5 < len(runs) < 30
    assert tree in sim.nodes[A].procs


@pytest.mark.parametrize("wrapper", ["lambda", "async def"])
def test_a_task_runs_the_coroutine_that_it_returns_until_its_term_ends(sim, store, wrapper):
    steps = []

    async def listen(url):
        steps.append((url, election.lease().token))
        try:
            await asyncio.sleep(1e6)
        finally:
            await asyncio.sleep(1)
            steps.append(self_pid().node)

    async def forgets_to_await():
        return listen("url")

    fn = (lambda: listen("url")) if wrapper == "lambda" else forgets_to_await
    for node in (A, B):
        begin(sim, node, child_spec((Task, fn), election=store))
    sim.let_pass(30)
    sim.call(A, supervisor.stop, "tree")
    sim.let_pass(5)
    assert steps == [("url", 1), A, ("url", 2)]


def test_a_returned_coroutine_fails_its_task_unless_the_owner_takes_it_as_the_result(node):
    async def fail():
        raise KeyError

    process.flag(trap_exit=True)
    task.start_link(lambda: fail())
    assert process.receive(timeout=30).reason.type == "KeyError"
    with pytest.raises(KeyError):
        asyncio.run(task.await_(task.async_(lambda: fail()), 30))


def test_no_child_starts_under_a_lease_that_has_ended_meanwhile(sim, store):
    tokens = []

    class Noting(GenServer):
        def init(self, arg):
            return Ok(tokens.append(election.lease().token))

    store.server.take("job", "another", 2)
    begin(sim, A, child_spec(Noting, election=store))
    sim.call(A, sys.suspend, candidate(sim, A))
    sim.wait(lambda: store.server.last_token == 2)
    store.server.delete("job")
    sim.let_pass(2)
    sim.call(A, sys.resume, candidate(sim, A))
    sim.let_pass(5)
    assert tokens == [3]


def test_crashes_count_in_the_supervisor_and_lost_terms_do_not(sim, store):
    [tree] = begin(sim, A, child_spec(Doer, election=store), max_restarts=0)
    store.server.delete("job")
    sim.let_pass(5)
    child = sim.call(A, election.call, store, self_pid)
    assert sim.call(A, election.call, store, facts)[1] == 2
    sim.call(A, process.exit, child, "boom")
    sim.wait(lambda: tree not in sim.nodes[A].procs)


def test_a_child_that_cannot_start_leaves_the_term_to_another_node(sim, store):
    class Picky(Doer, backoff=10):
        def init(self, arg):
            assert self_pid().node == B
            return Ok(arg)

    for node in (A, B):
        begin(sim, node, child_spec(Picky, election=store))
    assert sim.call(A, election.call, store, self_pid).node == B


@pytest.mark.parametrize("resigns", [False, True])
@pytest.mark.parametrize(("shutdown", "ends"), [(60, ["ends"]), (10, []), ("brutal_kill", [])])
def test_the_lease_lasts_while_the_child_uses_its_shutdown(sim, store, shutdown, ends, resigns):
    steps = []

    class Slow(GenServer):
        def init(self, arg):
            process.flag(trap_exit=True)
            return Ok(steps.append("begins"))

        def terminate(self, reason, state):
            process.sleep(30)
            steps.append("ends")

    for node in (A, B):
        begin(sim, node, child_spec(child_spec(Slow, election=store), shutdown=shutdown))
    if resigns:
        sim.call(A, election.resign, candidate(sim, A))
    else:
        sim.call(A, supervisor.stop, "tree")
    sim.let_pass(90)
    assert steps == ["begins", *ends, "begins"]


@pytest.mark.parametrize("is_lost", [False, True])
def test_only_after_a_lost_term_a_slow_child_holds_up_no_other(sim, store, is_lost):
    ended = []

    class Closing(GenServer):
        def init(self, seconds):
            process.flag(trap_exit=True)
            return Ok(seconds)

        def terminate(self, reason, seconds):
            process.sleep(seconds)
            ended.append(seconds)

    class Tree(Supervisor):
        def init(self, arg):
            return supervisor.init([child_spec((Closing, one), id=one) for one in (0, 0.05, 3)])

    begin(sim, A, child_spec(Tree, election=store))
    if is_lost:
        store.server.delete("job")
    else:
        sim.call(A, supervisor.stop, "tree")
    sim.let_pass(10)
    assert ended == ([0.05, 0, 3] if is_lost else [3, 0.05, 0])


def test_a_start_that_fails_after_its_term_is_logged(sim, store, caplog):
    class Late(GenServer):
        def init(self, arg):
            process.sleep(2)
            process.exit("no database")

    [tree] = begin(sim, A, child_spec(Late, election=store), max_restarts=0)
    store.server.delete("job")
    sim.let_pass(2)
    assert "no database" in caplog.text
    assert tree in sim.nodes[A].procs


def test_two_children_with_one_election_are_refused(sim, store, caplog):
    begin(sim, A, child_spec(Doer, election=store))
    sim.call(A, process.exit, candidate(sim, A), "kill")
    sim.let_pass(1)
    assert "the same election" not in caplog.text
    with pytest.raises(StartError, match="have the same election 'job'"):
        sim.call(A, supervisor.start_child, "tree", child_spec(GenServer, election=store))


def test_a_dict_under_a_dynamic_supervisor_gets_its_extra_arguments(node):
    store = election.Memory("job", ttl=60)
    tree = dynamic_supervisor.start_link(extra_arguments=[Doer])
    child = {"id": 1, "start": (gen_server.start_link, (None,)), "election": store}
    dynamic_supervisor.start_child(tree, child)
    assert election.call(store, facts) == ("job", 1, True)
    dynamic_supervisor.stop(tree)
    assert eventually(lambda: election.leader(store) is None)


def test_combinations_that_cannot_work_are_refused(start_supervised):
    job = Global("job")
    with pytest.raises(BadChildSpec, match=r"expected an election such as election\.in_database"):
        child_spec(Doer, election="job")
    with pytest.raises(BadChildSpec, match="cannot be temporary"):
        child_spec(Doer, election=job, restart="temporary")
    with pytest.raises(BadChildSpec, match="keep one of the two"):
        child_spec(type("Job", (Doer,), {}, name=job), election=job)
    with pytest.raises(BadArgument, match=r"child_spec\(Jobs, election="):
        type("Jobs", (Supervisor,), {}, election=job)
    elected = child_spec(Doer, election=job)
    assert child_spec(elected, election=None) == child_spec(Doer)
    start_supervised(horde.child_spec(name="horde"))
    with pytest.raises(BadChildSpec, match="on one node already"):
        horde.dynamic_supervisor.start_child("horde", elected)
    with pytest.raises(BadChildSpec, match="many partitions"):
        partition_supervisor.start_link(name="parts", child_spec=elected)


# ``election.once``.


def migrate(steps):
    steps.append((self_pid().node, "begins"))
    process.sleep(20)
    steps.append((self_pid().node, "ends"))


async def migrate_async(steps):
    steps.append((self_pid().node, "begins"))
    await asyncio.sleep(20)
    steps.append((self_pid().node, "ends"))


def migrating(sim, chosen, fn=migrate, nodes=(A, B)):
    steps = []
    later = (Task, lambda: steps.append((self_pid().node, "later child")))
    return steps, [begin(sim, node, election.once(chosen, fn, steps), later) for node in nodes]


def of(node, steps):
    return [what for where, what in steps if where == node]


@pytest.mark.parametrize("fn", [migrate, migrate_async])
@pytest.mark.parametrize("chosen", [None, Global("m"), Global("m", quorum=2), election.Pg("m")])
def test_one_node_at_a_time_runs_the_function_before_its_later_children(sim, store, chosen, fn):
    steps, _ = migrating(sim, chosen or store, fn)
    sim.let_pass(90)
    assert of(A, steps) == of(B, steps) == ["begins", "ends", "later child"]
    assert [what for _, what in steps if what != "later child"] == ["begins", "ends"] * 2
    assert sim.call(A, supervisor.which_children, "tree") == []


def test_a_function_that_raises_fails_the_start(sim, store):
    steps, [first, second] = migrating(sim, store, lambda _: 1 / (self_pid().node == B))
    assert "ZeroDivisionError" in str(first)
    assert second[0].node == B
    assert steps == [(B, "later child")]


def test_the_next_node_goes_on_when_one_dies(sim, store):
    steps, _ = migrating(sim, store)
    sim.kill(A)
    sim.let_pass(60)
    assert steps == [(A, "begins"), (B, "begins"), (B, "ends"), (B, "later child")]


def test_a_function_that_loses_its_term_runs_again(sim, store):
    steps, _ = migrating(sim, store, nodes=[A])
    store.server.delete("job")
    sim.let_pass(60)
    assert of(A, steps) == ["begins", "begins", "ends", "later child"]


def test_a_supervisor_that_waits_for_its_turn_ends_with_its_parent(sim, store):
    steps, _ = migrating(sim, store)
    tree = sim.call(B, process.whereis, "tree")
    sim.call(B, process.exit, sim.nodes[B].procs[tree].server.parent, "kill")
    assert sim.wait(lambda: tree not in sim.nodes[B].procs) < 1
    sim.let_pass(60)
    assert of(B, steps) == []


@pytest.mark.parametrize("fn", [migrate, migrate_async])
def test_a_stop_lets_the_function_finish_and_starts_nothing_more(sim, store, fn, caplog):
    steps, _ = migrating(sim, store, fn)
    tree = sim.call(A, process.whereis, "tree")
    sim.call(A, process.exit, sim.nodes[A].procs[tree].server.parent, "kill")
    sim.let_pass(60)
    assert steps == [(A, "begins"), (A, "ends"), (B, "begins"), (B, "ends"), (B, "later child")]
    assert tree not in sim.nodes[A].procs
    assert "failed to start" not in caplog.text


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
