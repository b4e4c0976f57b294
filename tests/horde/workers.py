"""Keys that run whatever a test gives them, and functions for their saved tasks."""

import asyncio
from functools import partial
from typing import ClassVar

import pytest

from otpy import GenServer, NoReply, Ok, gen_server, horde, process
from otpy._behaviours._methods import MethodCall
from otpy._distribution.codec import decode
from otpy.horde._routing.repeats import OWNER, TASK_COMMAND
from otpy.horde._storage.row_body import unpacked
from tests.horde.carts import Store
from tests.horde.key_shop import A, Shop
from tests.horde.stored_shop import URL, sql


class World:
    """What all simulated nodes share."""

    attempts: ClassVar[list] = []  # each has the task's id, and its value
    finished: ClassVar[list] = []
    callbacks: ClassVar[list] = []
    broken: ClassVar[set] = set()  # values for which ``work`` raises
    poison: ClassVar[set] = set()  # the same for ``Worker.note``


def work(value, seconds=0.0):
    World.attempts.append((horde.task_id(), value))
    process.sleep(seconds)
    if value in World.broken:
        raise ConnectionError(value)
    World.finished.append(value)
    return value


class Declined(Exception):
    pass


class Worker(GenServer, green=True):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def do(self, notes, number):
        return World.callbacks[number](notes)

    @gen_server.request(raises=Declined)
    def note(self, notes, value):
        if value == "declined":
            raise Declined(len(notes))
        notes.append(value)
        if value in World.poison:
            raise RuntimeError(value)
        return len(notes)

    @gen_server.request
    def failed(self, notes, error):
        notes.append(repr(error))

    @gen_server.request
    def pair(self, notes, first, second):
        notes.append((first, type(second).__name__))

    @gen_server.request
    def notes(self, notes):
        return notes

    def handle_call(self, request, from_, notes):
        if request == "pid":
            gen_server.reply(from_, process.self_pid())
        else:
            notes.append(request)
            process.spawn(reply_later, from_, len(notes))
        return NoReply()

    def handle_alarm(self, notes):
        notes.append("alarm")


def reply_later(from_, value):
    process.sleep(2)
    gen_server.reply(from_, value)


class ThreadWorker(Worker, green=False):
    pass


class AsyncWorker(Worker):
    async def init(self, key):
        await asyncio.sleep(0)
        return Ok([])


every_kind = pytest.mark.parametrize("cls", [Worker, ThreadWorker, AsyncWorker])


def running(callback):
    """Return the request that runs a function of the state as a callback."""
    World.callbacks.append(callback)
    return Worker.do(len(World.callbacks) - 1)


class Workshop(Shop):
    """A simulated cluster of such keys."""

    @property
    def node(self):
        return next(iter(self.sim.nodes), A)

    def do(self, callback, key="ann"):
        return self.call(self.node, running(callback), key)

    def start(self, *args, key="ann", **options):
        return self.do(lambda _: horde.start_task(*args, **options), key)

    def once(self, id_, request, node=A, key="ann", timeout=30.0):
        call = partial(horde.call, "carts", (self.cls, key), request, timeout, request_id=id_)
        return self.sim.call(node, call)

    def command(self, command, id_, key="ann"):
        request = MethodCall(OWNER, TASK_COMMAND, {"command": command, "id": id_}, [])
        return self.call(self.node, request, key)

    def body(self, key="ann"):
        rows = sql(self, f"SELECT state FROM otpy_keys WHERE key_text = '{key}'")
        return unpacked(rows[0][0], None) if rows else None

    def saved(self, key="ann"):
        """Return the state in a key's row, without waking the key."""
        body = self.body(key)
        return body and decode(body.state)

    def tasks(self, key="ann"):
        return [*self.body(key).books.tasks.values()]

    def after(self, seconds, key="ann"):
        self.sim.let_pass(seconds)
        return self.saved(key)

    def restart_all(self):
        nodes = list(self.sim.nodes)
        for node in nodes:
            self.sim.kill(node)
        for node in nodes:
            self.sim.restart(node)

    def hurry(self, rounds):
        """Skip so many pauses between attempts."""
        for _ in range(rounds):
            self.sim.jump_clock(400)
            self.sim.let_pass(2)


@pytest.fixture
def workshop():
    made = []

    def make(cls=Worker, seed=1, **options):
        made.append(Workshop(cls, seed, **{"store": URL, **options}))
        return made[-1]

    Store.reset()
    for shared in (World.attempts, World.finished, World.callbacks, World.broken, World.poison):
        shared.clear()
    yield make
    for one in made:
        one.sim.close()
