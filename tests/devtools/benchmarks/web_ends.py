"""The programs of ``web.py`` and ``durable_web.py``: web servers, and the ends of a broadcast."""

import asyncio
import itertools
import json
import logging
import os
from contextlib import suppress
from functools import partial

import redis
import uvicorn
from fastapi import FastAPI
from redis.asyncio import Redis
from redis.commands.core import Script

from otpy import PubSub, ReceiveTimeout, aio, asgi, horde, process, pubsub
from otpy.testing import eventually
from tests.devtools.benchmarks.counters import Async, Green, Thread
from tests.devtools.benchmarks.key_costs_ends import PATIENT, Member, join

NEWS = {"user": "ann", "text": "hello", "at": 1.5}
SAVE = """
local stored = tonumber(redis.call('hget', KEYS[1], 'version') or 0)
if stored + 1 ~= tonumber(ARGV[2]) then return 0 end
redis.call('hset', KEYS[1], 'state', ARGV[1], 'version', ARGV[2])
return 1
"""


class Saved(Thread):
    """A key that is saved in Redis before each reply."""

    client: redis.Redis
    script: Script

    def load_state(self, key):
        state, version = self.client.hmget(f"saved {key}", "state", "version")
        return state and ([int(state)], int(version))

    def save_state(self, key, state, version):
        return self.script([f"saved {key}"], [state[0], version]) == 1


class OtherWorker(Member):
    """The only member of the horde "keys"."""

    def __init__(self, folder):
        super().__init__(folder, horde.child_spec(name="keys"))


class WebServer:
    """FastAPI under uvicorn. The path of a request names one of ``handlers``, and a key."""

    def __init__(self, handlers, lifespan):
        app = FastAPI(lifespan=lifespan)

        @app.post("/{handler}/{key}")
        async def count(handler: str, key: str) -> int:
            return await handlers[handler](key)

        self.server = uvicorn.Server(uvicorn.Config(app, "127.0.0.1", 0, log_level="error"))

    def run_on_main_thread(self):
        self.server.run()

    def port(self):
        eventually(lambda: self.server.started, PATIENT)
        return self.server.servers[0].sockets[0].getsockname()[1]

    def close(self):
        os._exit(0)


class Web(WebServer):
    """A web server. Its node is the only member of the horde "near", and no member of "keys"."""

    def __init__(self, folder, url):
        children = [horde.child_spec(name="near")]
        store, Saved.client = Redis.from_url(url), redis.Redis.from_url(url)
        save = store.register_script(SAVE)
        Saved.script = Saved.client.register_script(SAVE)

        async def empty(key):
            return 0

        async def checked(key):
            found = await store.hmget(f"plain {key}", "state", "version")
            return await save([f"plain {key}"], [int(one or 0) + 1 for one in found])

        async def call(name, cls, key):
            return await aio.horde.call(name, (cls, key), cls.add(1))

        handlers = {
            "empty": empty,
            "redis": store.incr,
            "checked": checked,
            "local-thread": partial(call, "near", Thread),
            "local-async": partial(call, "near", Async),
            "saved": partial(call, "near", Saved),
            "remote-thread": partial(call, "keys", Thread),
            "remote-async": partial(call, "keys", Async),
            "remote-green": partial(call, "keys", Green),
        }

        super().__init__(handlers, asgi.lifespan(children, node=partial(join, folder)))


class DurableWeb(WebServer):
    """A web server whose node is the only member of the horde ``name``: "local" or "remote"."""

    def __init__(self, folder: str, url: str, name: str) -> None:
        logging.disable(logging.WARNING)  # of ``fsync``

        async def call(place, cls, request, key):
            return await aio.horde.call(place, (cls, key), request(), PATIENT)

        handlers = {}
        for place in ("local", "remote"):
            for kind, cls in (("thread", Thread), ("async", Async)):
                handlers[f"{place}-{kind}-read"] = partial(call, place, cls, cls.read)
                handlers[f"{place}-{kind}-write"] = partial(call, place, cls, cls.add)
        children = [horde.child_spec(name=name, store=url)]
        super().__init__(handlers, asgi.lifespan(children, node=partial(join, folder)))


class Listeners(Member):
    """Tasks that wait for news, as the handlers of WebSockets do. The last one answers."""

    def __init__(self, folder, url, count):
        super().__init__(folder, (PubSub, {"name": "news"}))
        self.store, self.count = Redis.from_url(url, socket_timeout=None), count
        self.seen = itertools.count(1)
        process.await_coroutine(self._listen())

    async def _listen(self):
        queues = [asyncio.Queue() for _ in range(self.count)]
        channel = self.store.pubsub()
        await channel.subscribe("room")
        await channel.get_message(timeout=PATIENT)
        work = [self._greet(), self._read(channel, queues), *map(self._from_queue, queues)]
        self.tasks = asyncio.gather(*work, *(self._from_otpy() for _ in queues))
        await asyncio.sleep(0)  # each task subscribes in its first step

    async def _greet(self):
        async with aio.attached():
            pubsub.subscribe("news", "ping")
            while await aio.receive(str):
                pubsub.broadcast("news", "pong", "pong")

    async def _read(self, channel, queues):
        async for message in channel.listen():
            news = json.loads(message["data"])
            for queue in queues:
                queue.put_nowait(news)

    async def _from_queue(self, queue):
        while await queue.get():
            if next(self.seen) % self.count == 0:
                await self.store.publish("done", "done")

    async def _from_otpy(self):
        async with aio.attached():
            pubsub.subscribe("news", "room")
            while await aio.receive(dict):
                if next(self.seen) % self.count == 0:
                    pubsub.broadcast("news", "done", "done")


class Publisher(Member):
    """It sends the next news when all listeners have the last."""

    def __init__(self, folder, url):
        super().__init__(folder, (PubSub, {"name": "news"}))
        self.store = Redis.from_url(url)
        pubsub.subscribe("news", "pong")
        eventually(self._is_heard, PATIENT)

    def _is_heard(self):
        """A broadcast reaches another node only when the two pubsubs have met."""
        pubsub.broadcast("news", "ping", "ping")
        with suppress(ReceiveTimeout):
            return process.receive(str, timeout=0.1)

    def publish(self, way, count):
        process.await_coroutine({"otpy": self._by_otpy, "redis": self._by_redis}[way](count))

    async def _by_otpy(self, count):
        async with aio.attached():
            pubsub.subscribe("news", "done")
            for _ in range(count):
                pubsub.broadcast("news", "room", NEWS)
                await aio.receive(str, timeout=PATIENT)

    async def _by_redis(self, count):
        async with self.store.pubsub() as channel:
            await channel.subscribe("done")
            await channel.get_message(timeout=PATIENT)
            for _ in range(count):
                await self.store.publish("room", json.dumps(NEWS))
                assert await channel.get_message(timeout=PATIENT)
