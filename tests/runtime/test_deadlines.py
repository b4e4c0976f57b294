"""Timers and time-outs that are far away take no memory once their process has ended."""

import asyncio

from otpy import CallTimeout, GenServer, Ok, aio, gen_server, process
from otpy._runtime import scheduler, timers
from otpy._runtime.tasks import ARM_DELAY
from tests.runtime.limited import Thread, paused

FAR = 3600.0  # seconds


class Session(GenServer, green=True):
    def init(self, arg):
        return Ok(arg, timeout=FAR)


def test_the_time_outs_of_servers_that_have_ended_are_forgotten(node):
    living = [gen_server.start_link(Session, None) for _ in range(100)]
    for _ in range(5 * scheduler.MAX_DEADLINES):
        gen_server.stop(gen_server.start(Session, None))
    kept = {proc.pid for _, _, proc in node.user.heap}
    assert kept.issuperset(living)
    assert len(kept) < 3 * scheduler.MAX_DEADLINES


def test_the_timers_of_processes_that_have_ended_are_forgotten(node):
    for _ in range(10 * timers.MAX_CANCELLED_TIMERS):
        pid = gen_server.start(Session, None)
        process.send_after(pid, "late", FAR)
        gen_server.stop(pid)
    assert len(node.timers.heap) < 3 * timers.MAX_CANCELLED_TIMERS


def test_a_time_out_is_kept_while_others_are_forgotten(node):
    waiting = [process.spawn(expire, process.self_pid(), green=True) for _ in range(50)]
    for _ in range(2 * scheduler.MAX_DEADLINES):
        gen_server.stop(gen_server.start(Session, None))
    assert {process.receive(timeout=60) for _ in waiting} == set(waiting)


def expire(parent):
    process.sleep(0.5)
    process.send(parent, process.self_pid())


def test_the_calls_of_plain_tasks_share_a_timer_and_still_time_out(node):
    async def handler(pid):
        loop, timers = asyncio.get_running_loop(), []
        call_at = loop.call_at
        loop.call_at = lambda *args, **options: timers.append(args) or call_at(*args, **options)
        calls = [aio.call(pid, number, 4 * ARM_DELAY) for number in range(20)]
        waiting = asyncio.gather(*calls, return_exceptions=True)
        await asyncio.sleep(0)
        assert len(timers) == 1
        return await waiting

    pid = gen_server.start_link(Thread, None)
    with paused(pid):
        errors = asyncio.run(handler(pid))
    assert {type(error) for error in errors} == {CallTimeout}
