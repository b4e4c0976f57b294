"""A supervised coroutine that is shut down ends with "shutdown", and nothing is logged."""

import asyncio
import logging

import pytest

from otpy import Crash, Down, Task, process, self_pid, supervisor, task_supervisor
from otpy.testing import capture_log


async def sleeping(test):
    process.send(test, self_pid())
    await asyncio.sleep(3600)


async def in_a_group(test):
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.sleep(3600))
        await sleeping(test)


async def with_a_time_limit(test):
    async with asyncio.timeout(3600):
        await sleeping(test)


def under_supervisor(body, test):
    class Job(Task):
        run = staticmethod(body)

    return supervisor.start_link([(Job, test)], strategy="one_for_one")


def under_task_supervisor(body, test):
    top = task_supervisor.start_link()
    task_supervisor.start_child(top, body, test)
    return top


@pytest.mark.parametrize("start", [under_supervisor, under_task_supervisor])
@pytest.mark.parametrize("body", [sleeping, in_a_group, with_a_time_limit])
def test_the_cancellation_is_no_crash(node, start, body):
    top = start(body, self_pid())
    process.monitor(process.receive(timeout=30.0))
    with capture_log(logging.WARNING) as log:
        supervisor.stop(top)
        assert process.receive(Down, timeout=30.0).reason == "shutdown"
    assert log.text == ""


def test_a_cancellation_that_no_supervisor_has_asked_for_is_a_crash(node):
    async def cancelled(test):
        await process_may_go_on.wait()
        raise asyncio.CancelledError

    process_may_go_on = asyncio.Event()
    top = task_supervisor.start_link()
    process.monitor(task_supervisor.start_child(top, cancelled, None))
    node.loop.call_soon_threadsafe(process_may_go_on.set)
    assert isinstance(process.receive(Down, timeout=30.0).reason, Crash)
