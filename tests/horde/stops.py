"""Simulated trees with hordes, which stop while saved tasks run."""

import asyncio

from otpy import GenServer, Ok, gen_server, horde, process, supervisor
from otpy._host import WebHost
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy.testing import Simulation
from tests.horde.stored_shop import URL
from tests.horde.workers import Worker, World, running


def shop(name="carts", **options):
    return horde.child_spec(name=name, store=URL, **options)


def start_task(*args, name="carts", key="ann", **options):
    horde.call(name, (Worker, key), running(lambda _: horde.start_task(*args, **options)))


def attempted():
    return [value for _, value in World.attempts]


def seconds_to_stop(children, prepare, stop=supervisor.stop):
    def body():
        process.flag(trap_exit=True)
        tree = supervisor.start_link(children)
        prepare()
        process.sleep(0.01)
        began = process.monotonic_time()
        stop(tree)
        return round(process.monotonic_time() - began, 1)

    return Simulation(seed=1).run(body)


def with_deadline(seconds):
    host = WebHost(seconds, logger("otpy.asgi"))

    def stop(tree):
        host.note_start(tree)
        assert host.stop_tree(current().node, lambda: None, with_node=False)

    return stop


class Sibling(GenServer, green=True):
    """A child that calls a function when it stops."""

    def init(self, function):
        process.flag(trap_exit=True)
        return Ok(function)

    def terminate(self, reason, function):
        function()


def export(name, key):
    World.attempts.append((horde.task_id(), "export"))
    while True:
        horde.cast(name, (Progress, key), Progress.advance())
        World.finished.append("sent")
        process.sleep(0.05)


async def export_async(name, key):
    World.attempts.append((horde.task_id(), "export"))
    while True:
        horde.cast(name, (Progress, key), Progress.advance())
        World.finished.append("sent")
        await asyncio.sleep(0.05)


class Progress(Worker):
    """Is a little slower than the export, so it always has a cast to handle."""

    @gen_server.request
    def advance(self, notes):
        process.sleep(0.055)
        World.finished.append("handled")


def start_export(function, *receiver):
    request = running(lambda _: horde.start_task(function, *receiver))
    horde.call("carts", (Progress, "ann"), request)


def assert_all_progress_is_handled():
    assert World.finished.count("handled") == World.finished.count("sent") > 0
    assert attempted() == ["export"]


def end_by_signal(tree):
    process.exit(tree, "shutdown")
    process.sleep(10)
