"""Four programs of the Savina suite, written once and run on each runtime; seconds for a message.

``savina.exs`` has them for the BEAM. A program gets ``spawn(handler)``, ``send(actor, message)``,
``done()`` and the number of its messages. It starts its actors, and returns the function that
sets them going.
"""

import asyncio
import random
import shutil
import threading
import time
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pykka

from otpy import GenServer, Node, Ok, gen_server
from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import Talker

SCRIPT = str(Path(__file__).with_name("savina.exs"))
BATCH = 240  # messages; each program divides a multiple of it evenly among its actors


def ring(spawn, send, done, size):
    """One token passes round 100 actors."""

    def link(index):
        return lambda left: send(actors[(index + 1) % 100], left - 1) if left else done()

    actors = [spawn(link(index)) for index in range(100)]
    return lambda: send(actors[0], size)


def counting(count, then):
    def handle(_):
        nonlocal count
        count -= 1
        if not count:
            then()

    return handle


def fork_join(spawn, send, done, size):
    """One actor deals out messages to 60, which report when they have all."""
    sink = spawn(counting(60, done))
    actors = [spawn(counting(size // 60, lambda: send(sink, 0))) for _ in range(60)]
    source = spawn(lambda _: [send(one, 0) for _ in range(size // 60) for one in actors])
    return lambda: send(source, 0)


def chameneos(spawn, send, done, size):
    """100 actors meet in pairs through one mall. A meeting takes four messages."""
    waiting, left, gone = None, size // 4, 0

    def mall(who):
        nonlocal waiting, left, gone
        if not left:
            gone += 1
            if gone == 100:
                done()
        elif waiting is None:
            waiting = who
        else:
            send(actors[waiting], ("meet", who))
            waiting, left = None, left - 1

    def creature(me):
        def handle(message):
            if message[0] == "meet":
                send(actors[message[1]], ("change", me))
            send(the_mall, me)

        return handle

    the_mall, actors = spawn(mall), [spawn(creature(me)) for me in range(100)]
    return lambda: [send(one, ("go", 0)) for one in actors]


def big(spawn, send, done, size):
    """Each of 120 actors pings others at random, and waits for each pong."""
    sink = spawn(counting(120, done))

    def actor(me):
        left, draw = size // 240, random.Random(me).random

        def handle(message):
            nonlocal left
            if message[0] == "ping":
                send(actors[message[1]], ("pong", me))
            elif left:
                left -= 1
                send(actors[int(draw() * 120)], ("ping", me))
            else:
                send(sink, 0)

        return handle

    actors = [spawn(actor(me)) for me in range(120)]
    return lambda: [send(one, ("pong", 0)) for one in actors]


class Thread(GenServer):
    def init(self, handler):
        return Ok(handler)

    def handle_cast(self, message, handler):
        handler(message)


class Green(Thread, green=True):
    pass


class Async(Thread):
    async def handle_cast(self, message, handler):
        handler(message)


class Actor(pykka.ThreadingActor):
    def __init__(self, handler):
        super().__init__()
        self.on_receive = handler


def timed(program, spawn, send, size):
    ended = threading.Event()
    go = program(spawn, send, ended.set, size)
    began = time.perf_counter()
    go()
    assert ended.wait(120)
    return (time.perf_counter() - began) / size


def on_otpy(server, program, size):
    with Node() as node, node.attached():
        return timed(program, partial(gen_server.start, server), gen_server.cast, size)


def on_pykka(program, size):
    started = []

    def spawn(handler):
        started.append(Actor.start(handler))
        return started[-1]

    try:
        return timed(program, spawn, pykka.ActorRef.tell, size)
    finally:
        for actor in started:
            actor.stop()


def on_asyncio(program, size):
    async def serve(inbox, handler):
        while True:
            handler(await inbox.get())

    async def main():
        ended, tasks = asyncio.Event(), []

        def spawn(handler):
            inbox = asyncio.Queue()
            tasks.append(asyncio.create_task(serve(inbox, handler)))
            return inbox

        go = program(spawn, asyncio.Queue.put_nowait, ended.set, size)
        await asyncio.sleep(0)
        began = time.perf_counter()
        go()
        await ended.wait()
        return (time.perf_counter() - began) / size

    return asyncio.run(main())


RUNTIMES = {  # and the batches of a round
    "otpy green": (partial(on_otpy, Green), 500),
    "otpy async": (partial(on_otpy, Async), 100),
    "otpy thread": (partial(on_otpy, Thread), 50),
    "Pykka": (on_pykka, 50),
    "asyncio actor": (on_asyncio, 200),
}


def savina(plan: Plan) -> list[Figure]:
    made, absent = [], beam.absent(plan)
    with ExitStack() as stack:
        if not absent:
            node = stack.enter_context(closing(Talker([shutil.which("elixir"), SCRIPT])))
        for program in (ring, fork_join, chameneos, big):
            row = f"savina, {program.__name__}"
            candidates = {
                name: partial(run, program, BATCH * max(1, int(batches * plan.share)))
                for name, (run, batches) in RUNTIMES.items()
            }
            if not absent:
                candidates["BEAM"] = partial(node.ask, program.__name__)
            found = figures(row, "op", alternate(candidates, plan.rounds))
            if absent:
                found.append(Figure(row, "BEAM", "op", skipped=absent))
            judge(found, "otpy green", Reach("<= 0.5 x Pykka", 0.5, "Pykka"))
            made += found
    return made
