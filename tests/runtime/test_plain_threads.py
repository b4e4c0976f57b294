"""A thread that otpy did not start finds its process quickly, but only while it may use it."""

import asyncio
import itertools
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from otpy import Down, ProcessExit, WouldBlockLoop, gen_server, process, self_pid
from otpy._runtime.threads import put_from

FORKING = """
import ctypes, os, sys
from otpy import NodeForked, gen_server, self_pid

sys.setswitchinterval(1000)  # a child without hooks would hand the GIL to a thread that it lacks
me = self_pid()
gen_server.cast(me, "in the parent")
if {fork}():
    os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
try:
    gen_server.cast(me, "in the child")
except NodeForked:
    os._exit(0)
os._exit(1)
"""


@pytest.fixture
def on_thread(node):
    with ThreadPoolExecutor(1) as thread:
        yield lambda *job: thread.submit(*job).result(60)


def test_a_killed_process_raises_once_and_is_then_replaced(on_thread):
    first = on_thread(self_pid)
    assert on_thread(self_pid) == first
    process.exit(first, "kill")
    with pytest.raises(ProcessExit):
        on_thread(self_pid)
    assert on_thread(self_pid) != first


def test_a_task_on_the_thread_is_another_process_and_may_not_block(on_thread):
    async def main():
        with pytest.raises(WouldBlockLoop):
            gen_server.call(own, "anything")
        return self_pid()

    own = on_thread(self_pid)
    assert on_thread(asyncio.run, main()) != own
    assert on_thread(self_pid) == own


@pytest.mark.parametrize("step", range(5))
def test_no_message_follows_the_down_of_a_sender_that_is_killed_meanwhile(node, on_thread, step):
    me, sender, steps = self_pid(), on_thread(self_pid), itertools.count()

    def kill_at_step(frame, event, arg):
        if frame.f_code is not put_from.__code__:
            return None
        # While the sender holds the receiver's lock, the ``Down`` has to wait for it.
        if not node.procs[me].lock._is_owned() and next(steps) == step:
            with ThreadPoolExecutor(1) as killer:
                killer.submit(process.exit, sender, "kill").result(60)
        return kill_at_step

    def send():
        sys.settrace(kill_at_step)
        with suppress(ProcessExit):
            process.send(me, "last words")

    process.monitor(sender)
    on_thread(send)
    process.exit(sender, "kill")
    assert isinstance(process.info(me, "messages")["messages"][-1], Down)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="the system cannot fork")
@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_a_fork_is_noticed_even_if_it_runs_no_hooks_of_python(fork):
    subprocess.run([sys.executable, "-c", FORKING.format(fork=fork)], timeout=120, check=True)
