"""``terminate`` as a coroutine function, in servers that run on the event loop."""

import asyncio

import pytest

from otpy import (
    ChildSpec,
    Crash,
    Down,
    GenServer,
    GenStatem,
    Ok,
    Pid,
    ProcessExit,
    Stop,
    aio,
    gen_server,
    gen_statem,
    process,
    self_pid,
    supervisor,
)
from otpy._simulation.scheduler import Simulation


class Client(GenServer):
    """Has something to close that needs an ``await``."""

    async def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Stop(request, state, reply="last")

    async def terminate(self, reason, state):
        boss, seconds = state
        process.send(boss, ("closes", reason))
        await asyncio.sleep(seconds)
        process.send(boss, "closed")


class Failing(Client):
    async def terminate(self, reason, state):
        await asyncio.sleep(0)
        raise OSError("the line is down")


class Machine(GenStatem, callback_mode="handle_event_function"):
    async def init(self, arg):
        return gen_statem.Ok("open", arg)

    async def terminate(self, reason, state, data):
        await asyncio.sleep(0.01)
        process.send(data, (reason, state))


def messages():
    got = []
    while process.info(self_pid(), "message_queue_len") != {"message_queue_len": 0}:
        got.append(process.receive())
    return got


def stops():
    pid = gen_server.start(Client, (self_pid(), 0.01))
    gen_server.stop(pid, "enough")
    assert messages() == [("closes", "enough"), "closed"]


def replies_last():
    pid = gen_server.start(Client, (self_pid(), 0.01))
    assert gen_server.call(pid, "normal") == "last"
    assert messages() == [("closes", "normal"), "closed"]


def ends_with_a_machine():
    pid = gen_statem.start(Machine, self_pid())
    gen_statem.stop(pid)
    assert messages() == [("normal", "open")]


def is_killed_in_time():
    """Its supervisor gives a client half a second."""
    spec = ChildSpec("client", (gen_server.start_link, (Client, (self_pid(), 100.0))), shutdown=0.5)
    boss = supervisor.start_link([spec], strategy="one_for_one")
    (client,) = supervisor.which_children(boss)
    process.monitor(client.pid)
    supervisor.stop(boss)
    assert process.receive(Down).reason == "killed"
    assert messages() == [("closes", "shutdown")]


@pytest.mark.parametrize("scenario", [stops, replies_last, ends_with_a_machine, is_killed_in_time])
@pytest.mark.parametrize("seed", [None, 1, 2])
def test_a_process_that(node, scenario, seed):
    """It is awaited before the process ends."""
    if seed is None:
        scenario()
    else:
        Simulation(seed).run(scenario)


@pytest.mark.asyncio
async def test_a_task_that_enters_a_loop_closes_its_things_too(node):
    async with aio.attached():
        me = self_pid()

        async def enter():
            async with aio.attached():
                process.send(me, self_pid())
                await aio.gen_server.enter_loop(Client, (me, 0.01))

        task = asyncio.create_task(enter())
        pid = await aio.receive(Pid, timeout=5)
        assert await aio.call(pid, "normal") == "last"
        assert await aio.receive(timeout=5) == ("closes", "normal")
        assert await aio.receive(timeout=5) == "closed"
        with pytest.raises(ProcessExit):
            await task


def test_its_failure_is_the_reason_of_the_end(node, capture_reports):
    pid, ref = gen_server.start_monitor(Failing, None)
    gen_server.cast(pid, "unknown")
    assert process.receive(Down, timeout=5) == Down(ref, pid, Crash("OSError", "the line is down"))
    assert any("the line is down" in text for text in capture_reports.texts)
