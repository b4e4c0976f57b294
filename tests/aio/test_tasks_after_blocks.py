"""The tasks, callbacks and threads of an ``aio.attached()`` block go on when the block ends."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from functools import partial

import pytest

from otpy import (
    GenServer,
    Leader,
    Node,
    Ok,
    ProcessExit,
    PubSub,
    Task,
    aio,
    gen_server,
    process,
    pubsub,
    self_pid,
    supervisor,
)
from otpy._runtime._current import current
from otpy._runtime.tasks import TaskProcess
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import Simulation, assert_receive, eventually
from tests.helpers.logs import warnings_in

WAIT = 60.0


@pytest.fixture(params=["a plain thread", "a process's thread"])
def run(request, node):
    """Runs a coroutine function as a task that is no process, on a thread of that kind."""
    with ThreadPoolExecutor(1) as thread:
        if request.param == "a plain thread":
            yield lambda main: thread.submit(asyncio.run, main()).result()
        else:
            yield lambda main: asyncio.run(main())


async def outcome(work):
    try:
        return work()
    except ProcessExit as exit_:
        return exit_


async def later(go, work):
    await go.wait()
    return await outcome(work)


async def in_task(go, work):
    await go.wait()
    work()


async def in_thread(go, work):
    await go.wait()
    await asyncio.to_thread(work)


async def in_callback(go, work):
    done = asyncio.get_running_loop().create_future()
    waiting = asyncio.create_task(go.wait())
    waiting.add_done_callback(lambda _: work())
    waiting.add_done_callback(done.set_result)
    await done


async def by_return(begin):
    async with aio.attached():
        begin()


async def by_error(begin):
    with suppress(ConnectionError):
        async with aio.attached():
            begin()
            raise ConnectionError


async def by_cancellation(begin):
    with suppress(TimeoutError):
        async with asyncio.timeout(0), aio.attached():
            begin()
            await aio.receive()


async def stream(begin):
    async with aio.attached():
        begin()
        yield "first word"


async def by_closing_a_stream(begin):
    async with aclosing(stream(begin)) as words:
        await anext(words)


async def by_closing_a_stream_in_another_task(begin):
    """This is what asyncio does with the generator that a web server has dropped."""
    words = stream(begin)
    await asyncio.ensure_future(anext(words))
    await asyncio.ensure_future(words.aclose())


async def by_ending_two_blocks(begin):
    async with aio.attached():
        await asyncio.create_task(by_return(begin))


@pytest.mark.every_case
@pytest.mark.parametrize("place", [in_task, in_thread, in_callback])
@pytest.mark.parametrize(
    "end",
    [
        by_return,
        by_error,
        by_cancellation,
        by_closing_a_stream,
        by_closing_a_stream_in_another_task,
        by_ending_two_blocks,
    ],
)
def test_work_goes_on_however_its_block_has_ended(run, start_supervised, end, place):
    start_supervised((PubSub, {"name": "news"}))
    pubsub.subscribe("news", "ann")

    async def main():
        go, begun = asyncio.Event(), []
        work = partial(pubsub.broadcast, "news", "ann", "last word")
        await end(lambda: begun.extend([self_pid(), asyncio.create_task(place(go, work))]))
        block, turn = begun
        await aio.blocking(eventually, lambda: not process.alive(block), WAIT)
        go.set()
        await turn

    run(main)
    assert_receive("last word")


def test_a_task_can_become_a_process_after_its_block(run):
    async def echo(go):
        await go.wait()
        process.send(self_pid(), "hi")
        return await aio.receive(timeout=WAIT)

    async def main():
        go = asyncio.Event()
        async with aio.attached():
            turn = asyncio.create_task(echo(go))
        go.set()
        return await turn

    assert run(main) == "hi"


def test_a_task_stays_on_the_node_of_its_block(run):
    async def main():
        go = asyncio.Event()
        async with aio.attached(other):
            turn = asyncio.create_task(later(go, self_pid))
        go.set()
        return await turn

    with Node("other@127.0.0.1") as other:
        assert run(main).node == other.name


@pytest.mark.parametrize("max_queue", [None, 10])
@pytest.mark.parametrize("green", [False, True])
@pytest.mark.parametrize("how", ["send", "cast", "broadcast"])
def test_a_thread_completes_the_send_in_which_its_block_ends(
    run, start_supervised, how, green, max_queue
):
    class Listener(GenServer, green=green, max_queue=max_queue):
        def init(self, test):
            pubsub.subscribe("news", "ann")
            return Ok(test)

        def handle_info(self, message, test):
            process.send(test, message)

        handle_cast = handle_info

    start_supervised((PubSub, {"name": "news"}))
    listener = start_supervised((Listener, self_pid()))
    send = {
        "send": partial(process.send, listener),
        "cast": partial(gen_server.cast, listener),
        "broadcast": partial(pubsub.broadcast, "news", "ann"),
    }[how]
    is_sending, has_ended = threading.Event(), threading.Event()

    def pause_after_lookup(frame, event, result):
        if event == "return" and frame.f_code is current.__code__:
            assert isinstance(result, TaskProcess) or has_ended.is_set()
            is_sending.set()
            assert has_ended.wait(WAIT)

    def work():
        sys.setprofile(pause_after_lookup)
        try:
            send("word")
        finally:
            sys.setprofile(None)

    async def main():
        async with aio.attached():
            turn = asyncio.create_task(asyncio.to_thread(work))
            assert await asyncio.to_thread(is_sending.wait, WAIT)
        has_ended.set()
        await turn

    run(main)
    assert_receive("word")


@pytest.mark.parametrize("how", ["kill", "link"])
def test_the_task_of_a_killed_block_gets_process_exit(run, how):
    async def main():
        go = asyncio.Event()
        with suppress(ProcessExit):
            async with aio.attached() as pid:
                turn = asyncio.create_task(later(go, self_pid))
                if how == "kill":
                    process.spawn(process.exit, pid, "kill")
                else:
                    process.spawn_link(lambda: process.exit(self_pid(), "broken"))
                await aio.receive(timeout=WAIT)
        go.set()
        return await turn

    assert run(main).reason == ("killed" if how == "kill" else "broken")


class Heartbeat:
    """Records as whom a task from an ended block acts each second, until it gets an exit."""

    def __init__(self):
        self.pids = []
        self.has_exited = False

    async def begin(self):
        await asyncio.create_task(by_return(self._create_task))

    def _create_task(self):
        self.task = asyncio.create_task(self._beat())

    async def _beat(self):
        while not self.has_exited:
            await asyncio.sleep(1)
            pid = await outcome(self_pid)
            self.has_exited = isinstance(pid, ProcessExit)
            self.pids += [] if self.has_exited else [pid]


class Feed(GenServer):
    async def init(self, heartbeat):
        await heartbeat.begin()
        return Ok(None)


@pytest.mark.parametrize("end", [gen_server.stop, lambda pid: process.exit(pid, "kill")])
def test_a_task_acts_for_the_server_around_its_block_until_that_ends(end):
    def body():
        heartbeat = Heartbeat()
        server = gen_server.start(Feed, heartbeat)
        process.sleep(2.5)
        end(server)
        process.sleep(2)
        assert (heartbeat.pids, heartbeat.has_exited) == ([server, server], True)

    Simulation(seed=1).run(body)


@pytest.mark.parametrize("kind", ["leader", "elected child"])
def test_a_task_gets_process_exit_when_the_term_around_its_block_has_ended(kind):
    def body():
        store, heartbeats = MemoryServer(process.monotonic_time), []
        leads = Memory("feed", server=store, ttl=6)

        async def begin():
            heartbeats.append(Heartbeat())
            await heartbeats[-1].begin()

        class Leading(Leader, election=leads):
            async def elected(self, state, lease):
                await begin()

        async def child():
            await begin()
            await aio.receive()

        elected = supervisor.child_spec((Task, child), election=leads)
        supervisor.start_link([Leading if kind == "leader" else elected])
        process.sleep(3.5)
        assert heartbeats[0].pids
        assert not heartbeats[0].has_exited
        store.delete("feed")
        process.sleep(20)
        assert [one.has_exited for one in heartbeats] == [True, False]

    Simulation(seed=1).run(body)


def test_a_crash_of_the_server_around_a_block_warns_of_its_task(caplog, node):
    async def read():
        await asyncio.Event().wait()

    class Reader(GenServer):
        async def init(self, readers):
            block = by_return(lambda: readers.append(asyncio.create_task(read())))
            await asyncio.create_task(block)
            return Ok(None)

    readers = []
    process.exit(gen_server.start(Reader, readers), "kill")
    eventually(lambda: any("read, which it created" in x for x in warnings_in(caplog)), WAIT)
    node.loop.call_soon_threadsafe(readers[0].cancel)
