"""The tasks of one event loop share a wake-up when other threads end their waits."""

import asyncio
import sys
from contextlib import closing
from contextvars import ContextVar

import pytest

from otpy import aio, process
from otpy.testing import eventually

OWN = ContextVar("own")


class Loop(asyncio.SelectorEventLoop):
    """A loop that counts its wake-ups. It stands still while a test sends."""

    wake_ups, interrupts = 0, False

    def call_soon_threadsafe(self, *args, **options):
        if self.interrupts:
            self.interrupts = False
            raise KeyboardInterrupt
        self.wake_ups += 1
        return super().call_soon_threadsafe(*args, **options)

    def receivers(self, node, count):
        """Start tasks that each call the function that they receive; return pids and tasks."""
        pids = []

        async def receiver(number):
            OWN.set(number)
            async with aio.attached(node) as pid:
                pids.append(pid)
                return (await aio.receive())()

        tasks = [self.create_task(receiver(number)) for number in range(count)]
        self.run_until_complete(asyncio.sleep(0))
        return pids, tasks

    def results(self, tasks):
        return self.run_until_complete(asyncio.wait_for(asyncio.gather(*tasks), 30))


@pytest.fixture
def loop():
    with closing(Loop()) as made:
        yield made


def test_many_tasks_take_one_wake_up_and_run_in_order_each_in_its_context(node, loop):
    for wake_ups in (1, 2):
        (pids, tasks), order = loop.receivers(node, 5), []
        for pid in reversed(pids):
            process.send(pid, lambda order=order: order.append(OWN.get()))
        loop.results(tasks)
        assert (order, loop.wake_ups) == ([4, 3, 2, 1, 0], wake_ups)


def test_a_task_that_exits_or_is_cancelled_holds_up_no_other(node, loop):
    pids, (exiting, cancelled, last) = loop.receivers(node, 3)
    for pid, work in zip(pids, (sys.exit, OWN.get, OWN.get), strict=True):
        process.send(pid, work)
    cancelled.cancel()
    with pytest.raises(SystemExit):
        loop.run_forever()
    assert loop.results([last]) == [2]
    assert isinstance(exiting.exception(), SystemExit)


def test_a_sender_that_is_interrupted_does_not_block_later_wake_ups(node, loop):
    pids, tasks = loop.receivers(node, 2)
    loop.interrupts = True
    with pytest.raises(KeyboardInterrupt):
        process.send(pids[0], OWN.get)
    process.send(pids[1], OWN.get)
    assert loop.results(tasks) == [0, 1]


def test_a_process_ends_if_its_loop_was_closed_with_a_wake_up_on_its_way(node, loop):
    loop.set_exception_handler(lambda *_: None)  # asyncio reports the unfinished tasks
    pids, tasks = loop.receivers(node, 2)
    process.send(pids[0], OWN.get)
    loop.close()
    process.send(pids[1], OWN.get)
    eventually(lambda: pids[1] not in node.procs)
    for task in tasks:
        task.get_coro().close()
