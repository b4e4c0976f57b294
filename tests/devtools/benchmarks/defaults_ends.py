"""The candidates of ``defaults.py``: the same counter, written in each of their ways."""

import asyncio
import os
import time
from contextlib import nullcontext

import pykka

from otpy import GenServer, NoReply, Reply, aio, asgi, gen_server

PATIENCE = 60  # seconds


class CallbackCounter(GenServer):
    def handle_call(self, request, from_, state):
        state[0] += request[1]
        return Reply(state[0])

    def handle_cast(self, request, state):
        state[0] += request[1]
        return NoReply(state)


class MethodCounter(GenServer):
    @gen_server.request
    def add(self, state, amount):
        state[0] += amount
        return state[0]


class AsyncCounter(GenServer):
    @gen_server.request
    async def add(self, state, amount):
        state[0] += amount
        return state[0]


class PykkaCounter(pykka.ThreadingActor):
    def __init__(self, state):
        super().__init__()
        self.state = state

    def on_receive(self, message):
        self.state[0] += message[1]
        return self.state[0]

    def add(self, amount):
        self.state[0] += amount
        return self.state[0]


class FromThread:
    """A candidate that the main thread uses."""

    def cpu_time(self, operation, count):
        began = time.process_time()
        getattr(self, operation)(count)
        return (time.process_time() - began) / count

    def close(self):
        os._exit(0)  # a graceful stop is not what these rows measure


class Callbacks(FromThread):
    server = CallbackCounter

    def __init__(self, idle_servers=0):
        self.pid = gen_server.start(self.server, [0])
        for _ in range(idle_servers):
            gen_server.start(self.server, [0])

    def call(self, count):
        for _ in range(count):
            gen_server.call(self.pid, ("add", 1), PATIENCE)

    def cast(self, count):
        for _ in range(count):
            gen_server.cast(self.pid, ("add", 1))
        self.call(1)

    def start_and_stop(self, count):
        for _ in range(count):
            gen_server.stop(gen_server.start(self.server, [0]))


class Methods(Callbacks):
    server = MethodCounter

    def call(self, count):
        for _ in range(count):
            gen_server.call(self.pid, MethodCounter.add(1), PATIENCE)

    def cast(self, count):
        for _ in range(count):
            gen_server.cast(self.pid, MethodCounter.add(1))
        self.call(1)


class Pykka(FromThread):
    def __init__(self):
        self.ref = PykkaCounter.start([0])

    def call(self, count):
        for _ in range(count):
            self.ref.ask(("add", 1))

    def cast(self, count):
        for _ in range(count):
            self.ref.tell(("add", 1))
        self.call(1)

    def start_and_stop(self, count):
        for _ in range(count):
            PykkaCounter.start([0]).stop()


class PykkaProxy(FromThread):
    """Pykka's counterpart of request methods."""

    def __init__(self):
        self.proxy = PykkaCounter.start([0]).proxy()

    def call(self, count):
        for _ in range(count):
            self.proxy.add(1).get()

    def cast(self, count):
        for _ in range(count):
            self.proxy.add.defer(1)
        self.call(1)

    def start_and_stop(self, count):
        for _ in range(count):
            PykkaCounter.start([0]).proxy().actor_ref.stop()


class FromCoroutine:
    """A candidate that an ordinary task uses, as the handler of a web request would."""

    def cpu_time(self, operation, count):
        async def main():
            async with self.surroundings():
                return await asyncio.create_task(self._cpu_time(operation, count))

        return asyncio.run(main())

    async def _cpu_time(self, operation, count):
        self.server = await self.start()
        began = time.process_time()
        await getattr(self, operation)(count)
        seconds = time.process_time() - began
        await self.stop(self.server)
        return seconds / count

    def surroundings(self):
        return nullcontext()

    async def start_and_stop(self, count):
        for _ in range(count):
            await self.stop(await self.start())


class TwoLoops(FromCoroutine):
    """Under plain ``asyncio.run``, the server runs on the node's loop, on another thread."""

    async def start(self):
        return await aio.gen_server.start(AsyncCounter, [0])

    async def stop(self, server):
        await aio.gen_server.stop(server)

    async def call(self, count):
        for _ in range(count):
            await aio.call(self.server, AsyncCounter.add(1), PATIENCE)

    async def cast(self, count):
        for _ in range(count):
            gen_server.cast(self.server, AsyncCounter.add(1))
        await self.call(1)


class OneLoop(TwoLoops):
    """Inside ``asgi.running``, the server shares the loop of its caller."""

    def surroundings(self):
        return asgi.running([])


class BareTask(FromCoroutine):
    """A task that reads a queue, without timeouts, links or supervision."""

    async def start(self):
        queue = asyncio.Queue()
        task = asyncio.create_task(self._serve(queue, [0]))
        await asyncio.sleep(0)  # it runs until it waits for a message
        return queue, task

    async def _serve(self, queue, state):
        while message := await queue.get():
            amount, answer = message
            state[0] += amount
            if answer is not None:
                answer.set_result(state[0])

    async def stop(self, server):
        queue, task = server
        queue.put_nowait(None)
        await task

    async def call(self, count):
        queue, _ = self.server
        for _ in range(count):
            answer = asyncio.get_running_loop().create_future()
            queue.put_nowait((1, answer))
            await answer

    async def cast(self, count):
        queue, _ = self.server
        for _ in range(count):
            queue.put_nowait((1, None))
        await self.call(1)
