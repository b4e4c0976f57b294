"""Coroutines that are cancelled, raise, are killed before they begin or lose their event loop."""

import asyncio
import gc
import threading
from typing import Any

import pytest

from otpy import (
    Crash,
    Down,
    GenServer,
    GenStatem,
    Node,
    NoReply,
    Ok,
    aio,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy.testing import eventually

WAIT = 5.0


class Slow(GenServer[Any]):
    """Its ``init`` never returns."""

    def init(self, arg):
        arg.set()
        process.receive()


class AsyncSlow(GenServer[Any]):
    async def init(self, arg):
        arg.set()
        await asyncio.get_running_loop().create_future()


class SlowMachine(GenStatem[Any, Any]):
    callback_mode = "handle_event_function"

    def init(self, arg):
        arg.set()
        process.receive()


def slow_state(begun: threading.Event) -> Any:
    begun.set()
    process.receive()


def slow_child(begun: threading.Event) -> supervisor.ChildSpec:
    start = lambda: gen_server.start_link(Slow, begun, name="child")  # noqa: E731
    return supervisor.ChildSpec("child", (start, ()))


STARTS = {
    "start": lambda begun: aio.start(Slow, begun, name="slow"),
    "start_link": lambda begun: aio.start_link(Slow, begun, name="slow"),
    "start_monitor": lambda begun: aio.start_monitor(Slow, begun, name="slow"),
    "start of an async one": lambda begun: aio.start(AsyncSlow, begun, name="slow"),
    "gen_statem": lambda begun: aio.gen_statem.start(SlowMachine, begun, name="slow"),
    "agent.start": lambda begun: aio.agent.start(slow_state, begun, name="slow"),
    "agent.start_link": lambda begun: aio.agent.start_link(slow_state, begun, name="slow"),
    "supervisor": lambda begun: aio.supervisor.start_link(
        [slow_child(begun)], strategy="one_for_one", name="slow"
    ),
}


async def happened(event: threading.Event) -> None:
    assert await asyncio.to_thread(event.wait, WAIT)


@pytest.mark.parametrize("attached", [True, False])
@pytest.mark.parametrize("how", STARTS)
def test_a_cancelled_start_leaves_nothing(node: Node, how: str, attached: bool) -> None:
    before = set(node.procs)

    async def start(begun: threading.Event) -> None:
        if not attached:
            await STARTS[how](begun)
            return
        async with aio.attached(node) as me:
            try:
                await STARTS[how](begun)
            finally:  # while the process that started it lives on
                assert process.alive(me)
                free = [process.whereis(name) is None for name in ("slow", "child")]
                assert all(free) or how == "supervisor"  # whose child hears of the end by a link

    async def main() -> None:
        begun = threading.Event()
        starting = asyncio.create_task(start(begun))
        await happened(begun)
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting

    asyncio.run(main())
    eventually(lambda: set(node.procs) == before)
    assert process.whereis("slow") is process.whereis("child") is None


def test_a_coroutine_that_is_killed_before_its_first_step_does_not_run(node: Node) -> None:
    steps = []

    async def body() -> None:
        steps.append(1)

    async def kills() -> None:
        pids = [process.spawn(body) for _ in range(3)]  # on this loop, which is busy here
        for pid in pids:
            process.exit(pid, "kill")

    process.spawn_monitor(kills)
    assert process.receive(Down, timeout=WAIT).reason == "normal"
    asyncio.run_coroutine_threadsafe(asyncio.sleep(0), node.loop).result(WAIT)
    assert steps == []


# What is linked to a plain coroutine.


async def never() -> None:
    await asyncio.get_running_loop().create_future()


class Handler:
    """A plain coroutine that starts a task of its own and then does ``body``."""

    def __init__(self, body: Any) -> None:
        self.body = body
        self.begun = threading.Event()
        self.task: Any = None

    async def run(self) -> None:
        self.task = aio.task.async_(never)
        self.begun.set()
        await self.body()


def reason_of_end(handler: Handler, watch: Any) -> Any:
    return process.receive(Down, where=lambda down: down.ref == watch, timeout=WAIT).reason


@pytest.mark.parametrize("attached", [True, False])
def test_a_cancelled_coroutine_takes_its_tasks_with_it(node: Node, attached: bool) -> None:
    handler = Handler(never)

    async def block() -> None:
        async with aio.attached(node):
            await handler.run()

    async def main() -> None:
        request = asyncio.create_task(block() if attached else handler.run())
        await happened(handler.begun)
        box.append(process.monitor(handler.task.pid))
        request.cancel()  # as a web server does when the client hangs up
        with pytest.raises(asyncio.CancelledError):
            await request
        down = await aio.receive(Down, timeout=WAIT)
        assert down.reason == "shutdown"

    box: list[Any] = []
    asyncio.run(main())


@pytest.mark.parametrize("attached", [True, False])
def test_a_coroutine_that_raises_takes_its_tasks_with_it(node: Node, attached: bool) -> None:
    async def fails() -> None:
        raise ValueError("no")

    handler = Handler(fails)

    async def block() -> None:
        async with aio.attached(node):
            await handler.run()

    async def main() -> None:
        me = self_pid()  # this task is a process from here on
        assert process.alive(me)
        with pytest.raises(ValueError, match="no"):
            await asyncio.create_task(block() if attached else handler.run())
        process.monitor(handler.task.pid)
        eventually_dead = await aio.receive(Down, timeout=WAIT)
        assert eventually_dead.reason in ("noproc", Crash("ValueError", "no"))

    asyncio.run(main())


def test_a_coroutine_that_returns_ends_with_normal(node: Node) -> None:
    async def returns() -> None:
        pass

    handler = Handler(returns)

    async def main() -> None:
        await asyncio.create_task(handler.run())
        await asyncio.sleep(0)

    asyncio.run(main())
    eventually(lambda: handler.task.owner not in node.procs)
    assert process.alive(handler.task.pid)
    process.exit(handler.task.pid, "kill")


def test_asyncio_still_reports_an_exception_that_nobody_looked_at(node: Node) -> None:
    reported = []

    async def fails() -> None:
        self_pid()
        raise ValueError("unseen")

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append(context.get("exception")))
        asyncio.create_task(fails())  # noqa: RUF006 - nobody keeps it: that is the point
        async with asyncio.timeout(30):  # another thread of the node may still hold the task
            while not reported:
                await asyncio.sleep(0)
                gc.collect()

    asyncio.run(main())
    assert [str(error) for error in reported] == ["unseen"]


def test_a_cancelled_multi_call_leaves_nothing(node: Node) -> None:
    asked = threading.Event()

    class Silent(GenServer[Any]):
        def init(self, arg):
            return Ok(arg)

        def handle_call(self, request, from_, state):
            asked.set()
            return NoReply()

    pid = gen_server.start_link(Silent, 0, name="silent")
    before = set(node.procs)

    async def main() -> None:
        async with aio.attached(node):
            request = asyncio.create_task(aio.multi_call("silent", 1, None, None))
            await happened(asked)
            request.cancel()
            with pytest.raises(asyncio.CancelledError):
                await request

    asyncio.run(main())
    eventually(lambda: set(node.procs) == before)
    eventually(lambda: not node.procs[pid].deferred)


# Event loops.


def left_behind(node: Node, body: Any) -> Any:
    """The pid of a process on a loop that was closed while it waited."""
    loop = asyncio.new_event_loop()
    box: list[Any] = []

    async def main() -> None:
        box.append(loop.create_task(body(box)))
        while len(box) < 2:
            await asyncio.sleep(0)

    loop.run_until_complete(main())
    loop.close()
    return box


def test_a_closed_loop_harms_neither_timers_nor_the_stop_of_the_node() -> None:
    async def waits(box: list[Any]) -> None:
        async with aio.attached(node) as me:
            box.append(me)
            await aio.receive()

    with Node("closed@127.0.0.1") as node, node.attached() as me:
        kept = [left_behind(node, waits) for _ in range(3)]
        process.send_after(kept[0][1], "wake", 0.001)
        process.monitor(kept[0][1])
        assert process.receive(Down, timeout=WAIT).reason == "killed"
        process.send_after(me, "the timers run", 0.001)
        assert process.receive(str, timeout=WAIT) == "the timers run"
        process.send(kept[1][1], "wake")
        eventually(lambda: kept[1][1] not in node.procs)
    assert kept[2][1] not in node.procs
    assert not node.kernel.thread.is_alive()


def test_an_async_process_receives_on_a_loop_whose_tasks_are_eager(node: Node) -> None:
    async def main() -> None:
        node.loop.set_task_factory(asyncio.eager_task_factory)  # type: ignore[attr-defined]

    async def body(parent: Any) -> None:
        process.send(parent, self_pid())
        process.send(parent, await aio.receive(timeout=WAIT))

    async def starts(parent: Any) -> None:
        process.spawn(body, parent)

    asyncio.run_coroutine_threadsafe(main(), node.loop).result(WAIT)
    process.spawn(starts, self_pid())
    pid = process.receive(timeout=WAIT)
    process.send(pid, "hello")
    assert process.receive(timeout=WAIT) == "hello"
