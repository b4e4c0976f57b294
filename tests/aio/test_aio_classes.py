"""The methods of otpy's classes that wait, in coroutines."""

import asyncio
import threading

import pytest

from otpy import (
    BadArgument,
    Cron,
    Down,
    Node,
    Presence,
    PubSub,
    WouldBlockLoop,
    aio,
    cron,
    ets,
    process,
    self_pid,
)

CHILDREN = {
    "Cron": (aio.Cron, {"crontab": [], "ledger": cron.MemoryLedger()}),
    "Presence": (aio.Presence, {"name": "users"}),
    "PubSub": (aio.PubSub, {"name": "news"}),
    "Table": (aio.ets.Table, {"name": "prices"}),
}


@pytest.mark.parametrize("name", CHILDREN)
def test_a_task_starts_a_child_class_and_is_linked_to_it(node, name):
    async def main():
        twin, arg = CHILDREN[name]
        pid = await twin.start_link(arg)
        assert self_pid() in process.info(pid, "links")["links"]
        ref = process.monitor(pid)
        process.unlink(pid)
        await aio.stop(pid)
        assert await aio.receive(Down, timeout=5) == Down(ref, pid, "normal")

    asyncio.run(main())


@pytest.mark.parametrize("base", [Cron, Presence, PubSub, ets.Table])
def test_a_subclass_is_started_by_a_supervisor_as_the_error_says(node, base):
    class Mine(base):
        pass

    async def main():
        arg = CHILDREN[base.__name__][1]
        with pytest.raises(WouldBlockLoop, match=r"^Mine.start_link .* aio.supervisor.start_link"):
            Mine.start_link(arg)
        tree = await aio.supervisor.start_link([(Mine, arg)], strategy="one_for_one")
        await aio.supervisor.stop(tree)

    asyncio.run(main())


def test_the_event_loop_runs_while_a_node_stops_and_while_a_task_waits_for_that():
    async def main():
        loop, hooked, go = asyncio.get_running_loop(), asyncio.Event(), threading.Event()

        def hook(reason, seconds):
            loop.call_soon_threadsafe(hooked.set)
            go.wait(seconds)

        node.before_stop(hook)
        waiting = asyncio.create_task(aio.Node.wait(node))
        stopping = asyncio.create_task(aio.Node.stop(node, 30.0, "enough"))
        await hooked.wait()
        assert await aio.Node.wait(node, 0.001) is None
        go.set()
        assert (await stopping, await waiting) == ([], "enough")
        assert await aio.Node.wait(node) == await aio.Node.wait(node, 0) == "enough"

    with Node() as node:
        asyncio.run(main())


def test_a_cancelled_wait_for_a_node_does_not_hold_up_the_end_of_the_event_loop(node):
    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(aio.Node.wait(node), 0.001)

    asyncio.run(main())


def test_an_async_process_stops_its_own_node():
    async def body():
        await aio.Node.stop(node, reason="from within")

    with Node() as node:
        node.run(process.spawn, body)
        assert node.wait(30.0) == "from within"


def test_a_wait_for_a_node_checks_its_arguments(node):
    for args in (("a@b",), (node, "soon")):
        with pytest.raises(BadArgument):
            asyncio.run(aio.Node.wait(*args))
