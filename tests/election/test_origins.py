"""Which code works for a term, as the fence needs to know."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from otpy import Leader, Reply, aio, election, gen_server, process, self_pid, task, task_supervisor
from otpy._runtime._current import current
from otpy._runtime._ending.origins import current_terms
from otpy.election import Memory, MemoryServer

pytestmark = pytest.mark.otpy_leaves_processes


class Job(Leader):
    def elected(self, test, lease):
        process.send(test, lease.token)

    def handle_call(self, function, from_, test):
        return Reply(function())


class GreenJob(Job, green=True):
    pass


class AsyncJob(Job):
    async def handle_call(self, function, from_, test):
        return Reply(await function())


def elect(job):
    cls = type("Billing", (job,), {}, election=Memory("job", MemoryServer(), ttl=300))
    return gen_server.start(cls, self_pid()), process.receive(int, timeout=30)


def tokens(*_):
    return [term.lease.token for term in current_terms()]


def in_task(function=tokens):
    return task.await_(task.async_(function), 30)


def in_late_task():
    current().term.kill()  # as five seconds after a lost lease, while the callback goes on
    return in_task(in_task)


async def on_thread():
    return await asyncio.to_thread(tokens)


async def in_task_of_asyncio_task():
    async def start():
        return await aio.task.await_(aio.task.async_(tokens), 30)

    return await asyncio.create_task(start())


def on_plain_thread():
    with ThreadPoolExecutor() as threads:
        return threads.submit(tokens).result()


HELPERS = {
    "task": (Job, in_task),
    "late task": (Job, in_late_task),
    "coroutine as a task": (Job, lambda: in_task(on_thread)),
    "own event loop": (Job, lambda: asyncio.run(on_thread())),
    "own event loop of a task": (Job, lambda: in_task(lambda: asyncio.run(on_thread()))),
    "await_coroutine": (GreenJob, lambda: process.await_coroutine(on_thread())),
    "blocking": (GreenJob, lambda: process.blocking(tokens)),
    "to_thread": (AsyncJob, on_thread),
    "aio.blocking": (AsyncJob, lambda: aio.blocking(tokens)),
    "task of aio.blocking": (AsyncJob, lambda: aio.blocking(in_task)),
    "task of an asyncio task": (AsyncJob, in_task_of_asyncio_task),
}


@pytest.mark.parametrize("helper", HELPERS)
def test_a_helper_works_for_the_term_of_its_leader(node, helper):
    job, function = HELPERS[helper]
    leader, token = elect(job)
    assert gen_server.call(leader, function, 30) == [token]


def test_a_supervised_task_works_for_the_term_only_if_it_is_linked(node):
    tasks = task_supervisor.start_link()
    leader, token = elect(Job)

    def both():
        starts = (task_supervisor.async_, task_supervisor.async_nolink)
        return [task.await_(start(tasks, on_thread), 30) for start in starts]

    assert gen_server.call(leader, both, 30) == [[token], []]


def test_a_plain_thread_works_for_no_term(node):
    leader, _ = elect(Job)
    assert gen_server.call(leader, on_plain_thread, 30) == []


def test_an_asyncio_task_stays_in_the_term_that_has_started_it(node):
    leader, first = elect(AsyncJob)
    is_elected_again = asyncio.Event()

    async def linger():
        await is_elected_again.wait()
        return await on_thread()

    async def start():
        return asyncio.create_task(linger())

    async def finish():
        is_elected_again.set()
        return await lingering, tokens()

    lingering = gen_server.call(leader, start, 30)
    election.resign(leader)
    second = process.receive(int, timeout=30)
    assert gen_server.call(leader, finish, 30) == ([first], [second])
