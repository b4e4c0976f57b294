"""A child that is shut down in the instant in which it begins to wait ends at once, too."""

import asyncio
import threading

import pytest

from otpy import Down, GenServer, NoReply, Ok, aio, gen_server, process
from otpy._runtime._current import TASK_PROCESS, THREAD
from otpy._runtime.process_state import Leave
from otpy._runtime.threads import LockedProcess


async def receive_later():
    await aio.receive()


class Async(GenServer):
    def init(self, arg):
        return Ok(arg)

    async def handle_info(self, message, state):
        return NoReply()


def shut_down(proc, sender):
    signal = Leave(sender, proc.pid, "shutdown")
    teller = threading.Thread(target=proc.submit, args=(signal,))
    teller.start()
    teller.join()


@pytest.mark.parametrize(
    "start", [lambda: process.spawn(receive_later), lambda: gen_server.start(Async, 0)]
)
def test_a_shutdown_that_comes_as_a_task_begins_to_wait_is_heard(node, monkeypatch, start):
    me = process.self_pid()
    real, told = asyncio.BaseEventLoop.create_future, []

    def create_future(loop):
        proc = TASK_PROCESS.get()
        if proc is not None and not told:
            told.append(proc.pid)
            shut_down(proc, me)
        return real(loop)

    monkeypatch.setattr(asyncio.BaseEventLoop, "create_future", create_future)
    pid = start()
    process.monitor(pid)
    assert process.receive(Down, timeout=5.0).reason in ("shutdown", "noproc")
    assert told == [pid]


def test_a_shutdown_that_comes_as_a_wait_begins_is_heard(node, monkeypatch):
    me = process.self_pid()
    real, told = LockedProcess.deadline, []

    def set_deadline(proc, deadline):  # ``park`` does this between its first check and its lock
        real.__set__(proc, deadline)
        if proc.fn is process.receive and THREAD.proc is proc and not told:
            told.append(proc.pid)
            shut_down(proc, me)

    monkeypatch.setattr(LockedProcess, "deadline", property(real.__get__, set_deadline))
    pid, _ = process.spawn_monitor(process.receive)
    assert process.receive(Down, timeout=5.0).reason == "shutdown"
    assert told == [pid]
