"""Async callbacks under ordinary decorators, and an async ``terminate`` in a plain class."""

import asyncio
from functools import wraps

import pytest

from otpy import (
    CallExit,
    GenServer,
    GenStatem,
    NoReply,
    Ok,
    StartError,
    agent,
    aio,
    gen_server,
    gen_statem,
    process,
    self_pid,
)
from otpy._simulation.scheduler import Simulation


def logged(method):
    return wraps(method)(lambda *args, **named: method(*args, **named))


def use_a_decorated_server(green):
    class Server(GenServer, green=green):
        @logged
        async def init(self, arg):
            return Ok(arg)

        @logged
        async def handle_cast(self, other, state):
            return NoReply(await aio.agent.get(other, abs))

        @gen_server.request(raises=ZeroDivisionError)
        @logged
        async def divide(self, state, by):
            await asyncio.sleep(0)
            return self_pid(), state / by

    other = agent.start_link(lambda: 6)
    pid = Server.start_link(0)
    gen_server.cast(pid, other)
    with pytest.raises(ZeroDivisionError):
        gen_server.call(pid, Server.divide(0))
    assert gen_server.call(pid, Server.divide(2)) == (pid, 3)
    gen_server.stop(pid)
    agent.stop(other)


@pytest.mark.parametrize("green", [False, True])
def test_the_callbacks_run_as_their_server(node, green):
    use_a_decorated_server(green)


def test_the_callbacks_run_in_a_simulation():
    Simulation(1).run(use_a_decorated_server, False)


def test_a_decorator_may_still_run_the_coroutine_itself(start_supervised):
    def blocking(method):
        return wraps(method)(lambda *args: asyncio.run(method(*args)))

    class Server(GenServer):
        @gen_server.request
        @blocking
        async def get(self, state):
            return 1

    assert gen_server.call(start_supervised(Server), Server.get()) == 1


def test_a_link_that_would_end_with_the_callback_is_refused(node):
    class Server(GenServer):
        @logged
        async def init(self, arg):
            return Ok(await aio.supervisor.start_link([]))

    with pytest.raises(StartError, match="separate process"):
        gen_server.start(Server, None)


class Starting(GenServer):
    @gen_server.request
    @logged
    async def start(self, state, awaits):
        started = aio.task.async_(abs, -1)
        return await aio.task.await_(started) if awaits else None, self_pid()


def await_tasks_in_a_callback():
    pid = Starting.start_link(None)
    for _ in range(50):  # a task may or may not have ended when its result arrives
        assert gen_server.call(pid, Starting.start(awaits=True)) == (1, pid)
    gen_server.stop(pid)


def test_a_callback_may_await_a_task_and_still_acts_for_its_server(node):
    await_tasks_in_a_callback()


def test_a_callback_may_await_a_task_in_a_simulation():
    Simulation(1).run(await_tasks_in_a_callback)


def test_a_task_whose_result_would_be_lost_is_refused(node):
    with pytest.raises(CallExit, match="separate process"):
        gen_server.call(gen_server.start(Starting, None), Starting.start(awaits=False))


def test_an_async_terminate_may_start_a_task(node):
    results = []

    class Server(GenServer):
        async def terminate(self, reason, state):
            results.append(await aio.task.await_(aio.task.async_(abs, -1)))

    gen_server.stop(gen_server.start(Server, None))
    assert results == [1]


def test_a_state_machine_may_have_them(node):
    class Machine(GenStatem, callback_mode="handle_event_function"):
        def init(self, test):
            return gen_statem.Ok("on", test)

        @logged
        async def handle_event(self, kind, content, state, test):
            return gen_statem.Stop("normal")

        async def terminate(self, reason, state, test):
            process.send(test, reason)

    gen_statem.cast(Machine.start_link(self_pid()), "go")
    assert process.receive(timeout=10) == "normal"


@pytest.mark.parametrize("green", [False, True])
def test_terminate_may_be_the_only_async_callback(node, green):
    class Server(GenServer, green=green):
        async def terminate(self, reason, reasons):
            await asyncio.sleep(0)
            reasons.append(reason)

    reasons = []
    gen_server.stop(Server.start_link(reasons))
    assert reasons == ["normal"]
