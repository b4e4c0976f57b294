"""A scheduler that outlives its term gets a warning, and correct programs get none."""

import asyncio
import gc
import itertools
import threading
import weakref
from contextlib import suppress
from contextvars import Context
from functools import partial

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    Pg,
    Supervisor,
    Task,
    aio,
    asgi,
    election,
    gen_server,
    process,
    start_node,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy.testing import eventually
from tests.election.fixtures import lose
from tests.election.leftover_scene import LONG, forever, scene_on, tick_forever

pytestmark = pytest.mark.otpy_leaves_processes


@pytest.fixture
def scene(node, caplog, monkeypatch):
    with scene_on(node, caplog, monkeypatch) as made:
        yield made


# Correct programs.


async def cancels_in_finally(scene):
    scene.start_scheduler()
    try:
        await forever()
    finally:
        scene.kept[0].cancel()


async def has_a_task_group(scene):
    async with asyncio.TaskGroup() as group:
        group.create_task(tick_forever())
        scene.started.set()


async def has_timeouts(scene):
    scene.started.set()
    async with asyncio.timeout(LONG):
        await asyncio.wait_for(tick_forever(), LONG)


async def cancels_its_timer(scene):
    loop = asyncio.get_running_loop()
    loop.call_later(LONG / 2, print, context=Context())  # the loop keeps the timers behind this one
    loop.call_later(LONG, print).cancel()
    scene.started.set()
    await forever()


async def uses_otpy(scene):
    class Silent(GenServer):
        async def handle_call(self, request, from_, state):
            scene.started.set()
            await forever()

    server = await aio.gen_server.start(Silent, None)  # without a link, so it outlives the term
    task.async_(aio.sleep, LONG)
    await asyncio.gather(aio.call(server, "hello", LONG), aio.sleep(LONG))


async def starts_a_lasting_process(scene):
    async def lasting():
        scene.start_scheduler()

    task.start(lasting)
    await forever()


async def starts_threads(scene):
    await asyncio.wrap_future(scene.pool.submit(int))
    await asyncio.to_thread(int)
    scene.started.set()
    await forever()


@pytest.mark.parametrize(
    "program",
    [
        cancels_in_finally,
        has_a_task_group,
        has_timeouts,
        cancels_its_timer,
        uses_otpy,
        starts_a_lasting_process,
        starts_threads,
    ],
)
def test_a_correct_program_gets_no_warning(scene, program):
    scene.stop(scene.elect((Task, partial(program, scene))))
    assert scene.warnings() == []


def test_a_task_may_end_within_the_grace_period(scene):
    async def fire_and_forget():
        scene.kept.append(asyncio.ensure_future(may_end.wait()))
        scene.started.set()
        await forever()

    may_end = asyncio.Event()
    scene.stop(scene.elect((Task, fire_and_forget)))
    eventually(lambda: scene.waiting)
    assert scene.grace > scene.node.orphan_grace
    scene.node.loop.call_soon_threadsafe(may_end.set)
    eventually(scene.kept[0].done)
    assert scene.warnings() == []


def test_the_work_of_the_next_term_is_no_leftover(scene):
    terms, starters = itertools.count(), []

    async def start():
        starters.append(current())
        scene.start_scheduler()

    async def job():
        if next(terms):
            task.start_link(start)
            await forever()

    scene.elect((Task, job), backoff=(0.01, 0.01))
    assert scene.started.wait(30)
    eventually(lambda: starters[0].body_over)
    assert scene.warnings() == []


def test_a_server_may_stop_its_scheduler_in_terminate(scene):
    class Jobs(GenServer):
        async def init(self, arg):
            process.flag(trap_exit=True)
            scene.start_scheduler()
            return Ok(None)

        async def terminate(self, reason, state):
            scene.kept[0].cancel()

    scene.stop(scene.elect(Jobs))
    assert scene.warnings() == []


def test_a_task_from_the_init_of_a_leader_belongs_to_no_term(scene):
    class Jobs(Leader, election=scene.store):
        async def init(self, arg):
            scene.kept.append(asyncio.ensure_future(tick_forever()))
            return Ok(None)

        async def elected(self, state, lease):
            scene.started.set()

    scene.stop(supervisor.start_link([Jobs]))
    assert scene.warnings() == []


def test_a_follower_may_have_tasks(scene):
    class Jobs(Leader, election=scene.store):
        async def elected(self, state, lease):
            lose(scene.store)

        async def surrendered(self, state):
            scene.start_scheduler()

    gen_server.start(Jobs, None)
    assert scene.started.wait(30)
    assert scene.warnings() == []


def test_code_that_ignores_its_cancellation_is_an_orphan_and_no_leftover(scene):
    async def deaf():
        scene.kept.append(asyncio.current_task())
        scene.started.set()
        while not is_over.is_set():
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(LONG)

    is_over = threading.Event()
    scene.node.orphan_grace = 0.05
    scene.stop(scene.elect((Task, deaf), shutdown=0.01))
    found = scene.warnings()
    is_over.set()
    assert found == []


def test_once_may_start_something_lasting(scene):
    async def connect():
        scene.start_scheduler()

    supervisor.start_link([election.once(scene.store, connect)])
    eventually(lambda: not scene.store.server.keys)
    assert scene.waiting == []


@pytest.mark.parametrize("database", ["postgres"])
def test_the_timers_of_a_shared_pool_are_no_leftovers(scene, database_servers, database):
    asyncpg = pytest.importorskip("asyncpg")
    url = database_servers(database).url()

    async def connect():
        return await asyncpg.create_pool(url, min_size=1)

    async def query():
        await pool.fetchval("SELECT 1")
        scene.started.set()
        await forever()

    pool = process.await_coroutine(connect())
    try:
        scene.stop(scene.elect((Task, query)))
        assert scene.warnings() == []
    finally:
        process.await_coroutine(pool.close())


# Schedulers that are left behind.


async def returns(scene):
    scene.start_scheduler()


async def crashes(scene):
    scene.start_scheduler()
    raise ValueError("after the start")


async def resigns(scene):
    scene.start_scheduler()
    election.resign()
    await forever()


async def waits(scene):
    scene.start_scheduler()
    await forever()


def expected(code, left="the task tick_forever", outcome="over"):
    return (
        f"The term of 'job' is {outcome}, but otpy cannot stop what has begun during it: a task or "
        f"timer of asyncio. {code.__module__}.{code.__qualname__} has left {left} behind. If"
    )


@pytest.mark.parametrize("program", [returns, crashes, resigns, waits])
@pytest.mark.parametrize("kind", ["store", "global", "pg"])
def test_a_scheduler_is_reported_however_the_term_ends(scene, program, kind):
    chosen = {"store": scene.store, "global": Global("job"), "pg": Pg("job")}[kind]
    tree = scene.elect((Task, partial(program, scene)), chosen)
    if program is waits:
        scene.stop(tree)
    [text] = scene.warnings()
    assert text.startswith(expected(program))


def test_a_lost_term_is_called_lost(scene):
    scene.elect((Task, partial(waits, scene)))
    assert scene.started.wait(30)
    lose(scene.store)
    [text] = scene.warnings()
    assert text.startswith(expected(waits, outcome="lost"))


def test_each_kind_of_child_is_named(scene):
    def returns_a_coroutine():
        return returns(scene)

    def awaits_a_coroutine():
        process.await_coroutine(returns(scene))

    class Server(GenServer):
        async def init(self, arg):
            scene.start_scheduler()
            return Ok(None)

    class Tree(Supervisor):
        def init(self, arg):
            children = [(Task, returns_a_coroutine), Server]
            children.append(supervisor.child_spec((Task, awaits_a_coroutine), id="second"))
            return supervisor.init(children)

    tree = scene.elect(Tree)
    eventually(lambda: len(scene.kept) == 3)
    scene.stop(tree)
    [text] = scene.warnings()
    for code in (returns_a_coroutine, awaits_a_coroutine, Server):
        assert f"{code.__qualname__} has left the task tick_forever behind." in text


def test_a_leader_that_ends_has_left_the_tasks_of_its_term(scene):
    class Jobs(Leader, election=scene.store):
        async def elected(self, state, lease):
            scene.start_scheduler()

    scene.stop(supervisor.start_link([Jobs]))
    [text] = scene.warnings()
    assert text.startswith(expected(Jobs))


def test_a_timer_is_named(scene):
    async def schedule():
        asyncio.get_running_loop().call_later(LONG, partial(print, object()))

    scene.elect((Task, schedule))
    [text] = scene.warnings()
    assert text.startswith(expected(schedule, "the timer builtins.print"))


def test_a_scheduler_that_is_a_process_of_its_own_is_found(scene):
    async def poll():
        async with aio.attached():
            await aio.receive()

    async def schedule():
        scene.kept.append(asyncio.ensure_future(poll()))

    scene.elect((Task, schedule))
    [text] = scene.warnings()
    assert text.startswith(expected(schedule, f"the task {poll.__qualname__}"))


def test_the_grace_period_begins_when_a_slow_child_has_ended(scene):
    async def slow():
        try:
            await waits(scene)
        finally:
            early.extend(scene.waiting)  # the term is already closed, but this member still runs

    early = []
    scene.stop(scene.elect((Task, slow)))
    assert len(scene.warnings()) == 1
    assert early == []


def test_many_restarts_cause_one_warning(scene):
    scene.elect((Task, partial(returns, scene)), backoff=(0.01, 0.01))
    assert len(scene.warnings(terms=5)) == 1
    assert not any(work.done() for work in list(scene.kept))


def test_a_long_term_keeps_none_of_its_ended_tasks(scene):
    async def short():
        ended.append(weakref.ref(current()))

    def job():
        task.await_(task.async_(short))
        process.receive()

    def is_freed():
        gc.collect()
        return ended and ended[0]() is None

    ended = []
    scene.elect((Task, job))
    eventually(is_freed)


def test_a_scheduler_on_the_loop_of_a_web_server_is_reported(scene):
    async def serve():
        spec = supervisor.child_spec((Task, partial(returns, scene)), election=scene.store)
        async with asgi.running([spec], node=scene.node):
            return await aio.blocking(scene.warnings)

    process.await_coroutine(asyncio.sleep(0))  # so that the node has a loop of its own, too
    [text] = asyncio.run(serve())
    assert text.startswith(expected(returns))


def test_a_name_with_a_quorum_has_the_warning_without_any_election(tmp_path, caplog, monkeypatch):
    class Jobs(GenServer, name=Global("job", quorum=["a@127.0.0.1"])):
        async def init(self, scene):
            scene.start_scheduler()
            return Ok(None)

    options = {"cookie": "of this test", "directory": str(tmp_path), "lease_time": 1.0}
    with (
        start_node("a@127.0.0.1", **options) as node,
        node.attached(),
        scene_on(node, caplog, monkeypatch) as scene,
    ):
        supervisor.start_link([(Jobs, scene)])
        assert scene.started.wait(30)
        process.exit(gen_server.whereis(Global("job")), ("lease_lost", "job"))
        [text] = scene.warnings()
    assert text.startswith(expected(Jobs, outcome="lost"))
