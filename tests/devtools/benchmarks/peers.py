"""The candidates: the same work on otpy, Pykka and a bare asyncio actor."""

import asyncio
import queue as queues
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from typing import Any

import greenlet
import pykka

from otpy import GenServer, Node, NoReply, Ok, Pid, Reply, aio, gen_server, process, self_pid
from otpy._runtime._default import default_or_none, set_default_node


class Green(GenServer[int], green=True):
    def init(self, arg: int) -> Any:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: int) -> Any:
        return Reply(state)

    def handle_cast(self, request: Any, state: int) -> Any:
        return NoReply(state + 1)


class Empty(Green):
    def handle_cast(self, request: Any, state: int) -> Any:
        pass


class Thread(Green, green=False):
    pass


class Async(Green):
    async def handle_call(self, request: Any, from_: Any, state: int) -> Any:
        return Reply(state)


def on_node(body: Callable[[], float], green: bool, watchdog: bool = True) -> float:
    """Run a body as a process of a fresh node."""
    with Node("bench@127.0.0.1", watchdog=watchdog) as node, node.attached():
        if not green:
            return body()
        me = self_pid()
        process.spawn(lambda: process.send(me, body()), green=True)
        seconds: float = process.receive(float)
        return seconds


def on_plain_thread(body: Callable[[], float]) -> float:
    """Run a body on a thread that is not attached to a node, as most callers are not.

    Such a thread must look up its process for each request, which ``on_node`` would spare it.
    """
    before = default_or_none()
    with Node("bench@127.0.0.1") as node, ThreadPoolExecutor(1) as thread:
        set_default_node(node)
        try:
            return thread.submit(body).result()
        finally:
            set_default_node(before)


def timed(count: int, work: Callable[[], Any]) -> float:
    start = time.perf_counter()
    work()
    return (time.perf_counter() - start) / count


def _calls(cls: type[GenServer[int]], count: int) -> float:
    pid = gen_server.start(cls, 0)

    def work() -> None:
        for _ in range(count):
            gen_server.call(pid, "get")

    return timed(count, work)


def _casts(cls: type[GenServer[int]], count: int) -> float:
    pid = gen_server.start(cls, 0)

    def work() -> None:
        for _ in range(count):
            gen_server.cast(pid, "add")
        assert gen_server.call(pid, "get", timeout=60) == count

    return timed(count, work)


def _start_stop(cls: type[GenServer[int]], count: int) -> float:
    def work() -> None:
        for _ in range(count):
            gen_server.stop(gen_server.start_link(cls, 0))

    return timed(count, work)


def green_call(count: int) -> float:
    return on_node(lambda: _calls(Green, count), green=True)


def thread_call(count: int) -> float:
    return on_plain_thread(lambda: _calls(Thread, count))


def async_call(count: int) -> float:
    return on_node(lambda: _calls(Async, count), green=False)


def async_to_async_call(count: int) -> float:
    """Calls between two processes on the event loop of the node."""

    async def body(me: Pid) -> None:
        pid = await aio.start(Async, 0)
        start = time.perf_counter()
        for _ in range(count):
            await aio.call(pid, "get")
        process.send(me, (time.perf_counter() - start) / count)

    def run() -> float:
        process.spawn(body, self_pid())
        seconds: float = process.receive(float)
        return seconds

    return on_node(run, green=False)


def task_call(cls: type[GenServer[int]], attached: bool, count: int) -> float:
    """Calls from a coroutine, which is a process or has a temporary one for each call."""

    async def main(pid: Pid) -> float:
        async with aio.attached() if attached else nullcontext():
            start = time.perf_counter()
            for _ in range(count):
                await aio.call(pid, "x")
            return (time.perf_counter() - start) / count

    return on_node(lambda: asyncio.run(main(gen_server.start(cls, 0))), green=False)


def coroutine_call(count: int) -> float:
    return task_call(Green, True, count)


def bare_loop_call(count: int) -> float:
    """An event loop that hands futures to a thread: the least that such a call can cost."""
    asked: queues.SimpleQueue[asyncio.Future[None]] = queues.SimpleQueue()

    def serve(loop: asyncio.AbstractEventLoop) -> None:
        for _ in range(count):
            loop.call_soon_threadsafe(asked.get().set_result, None)

    async def main() -> float:
        loop = asyncio.get_running_loop()
        threading.Thread(target=serve, args=(loop,), daemon=True).start()
        start = time.perf_counter()
        for _ in range(count):
            asked.put(future := loop.create_future())
            await future
        return (time.perf_counter() - start) / count

    return asyncio.run(main())


def empty_green_cast(count: int) -> float:
    """Casts whose callback does nothing, so that the scheduler's reading of the clock shows."""

    def body() -> float:
        pid = gen_server.start(Empty, 0)

        def work() -> None:
            for _ in range(count):
                gen_server.cast(pid, None)
            gen_server.call(pid, "get", timeout=60)

        return timed(count, work)

    return on_node(body, green=True)


def green_cast(count: int) -> float:
    return on_node(lambda: _casts(Green, count), green=True)


def thread_cast(count: int) -> float:
    return on_plain_thread(lambda: _casts(Thread, count))


def green_start_stop(count: int) -> float:
    return on_node(lambda: _start_stop(Green, count), green=True)


def thread_start_stop(count: int) -> float:
    return on_plain_thread(lambda: _start_stop(Thread, count))


class Plain(pykka.ThreadingActor):
    def __init__(self) -> None:
        super().__init__()
        self.state = 0

    def on_receive(self, message: Any) -> Any:
        if message == "add":
            self.state += 1
        return self.state


def pykka_call(count: int) -> float:
    ref = Plain.start()

    def work() -> None:
        for _ in range(count):
            ref.ask("get")

    seconds = timed(count, work)
    ref.stop()
    return seconds


def bare_threads_call(count: int) -> float:
    """Two threads that do nothing but wake each other: the least that such a call can cost."""
    asked, answered = threading.Lock(), threading.Lock()
    asked.acquire()
    answered.acquire()

    def serve() -> None:
        for _ in range(count):
            asked.acquire()
            answered.release()

    def work() -> None:
        for _ in range(count):
            asked.release()
            answered.acquire()

    threading.Thread(target=serve, daemon=True).start()
    return timed(count, work)


def bare_greenlets_call(count: int) -> float:
    """Two greenlets that switch to each other; one of them runs the server's callback."""
    server, caller = Green(), greenlet.getcurrent()

    def serve(request: str) -> None:
        while True:
            request = caller.switch(server.handle_call(request, None, 0).reply)

    def work() -> None:
        serving = greenlet.greenlet(serve)
        for _ in range(count):
            serving.switch("get")

    return timed(count, work)


def bare_queue_cast(count: int) -> float:
    """A queue that is filled, and then emptied into the server's callback."""
    server, queue = Green(), deque[str]()

    def work() -> None:
        for _ in range(count):
            queue.append("add")
        state = 0
        while queue:
            state = server.handle_cast(queue.popleft(), state).state

    return timed(count, work)


def async_cast(count: int) -> float:
    return on_node(lambda: _casts(Async, count), green=False)


def async_start_stop(count: int) -> float:
    return on_node(lambda: _start_stop(Async, count), green=False)


def pykka_cast(count: int) -> float:
    ref = Plain.start()

    def work() -> None:
        for _ in range(count):
            ref.tell("add")
        assert ref.ask("get") == count

    seconds = timed(count, work)
    ref.stop()
    return seconds


def pykka_start_stop(count: int) -> float:
    def work() -> None:
        for _ in range(count):
            Plain.start().stop()

    return timed(count, work)


async def _actor(queue: "asyncio.Queue[tuple[Any, asyncio.Future[int] | None]]") -> None:
    state = 0
    while True:
        message, future = await queue.get()
        if message == "add":
            state += 1
        if future is not None:
            future.set_result(state)


def _on_loop(body: Callable[[Any], Coroutine[Any, Any, float]]) -> float:
    async def main() -> float:
        queue: asyncio.Queue[tuple[Any, asyncio.Future[int] | None]] = asyncio.Queue()
        task = asyncio.create_task(_actor(queue))
        seconds = await body(queue)
        task.cancel()
        return seconds

    return asyncio.run(main())


def asyncio_start_stop(count: int) -> float:
    async def body(_: Any) -> float:
        start = time.perf_counter()
        for _ in range(count):
            task = asyncio.create_task(_actor(asyncio.Queue()))
            await asyncio.sleep(0)  # it runs until its first get
            task.cancel()
            await asyncio.wait([task])
        return (time.perf_counter() - start) / count

    return _on_loop(body)


async def _ask(queue: Any) -> int:
    future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    queue.put_nowait(("get", future))
    return await future


def asyncio_call(count: int) -> float:
    async def body(queue: Any) -> float:
        start = time.perf_counter()
        for _ in range(count):
            await _ask(queue)
        return (time.perf_counter() - start) / count

    return _on_loop(body)


def asyncio_cast(count: int) -> float:
    async def body(queue: Any) -> float:
        start = time.perf_counter()
        for _ in range(count):
            queue.put_nowait(("add", None))
        assert await _ask(queue) == count
        return (time.perf_counter() - start) / count

    return _on_loop(body)
