"""A task begins with a copy of its starter's context variables, whatever its kind."""

from contextvars import Context, ContextVar, copy_context

import pytest

from otpy import aio, process, self_pid, task, task_supervisor

USER = ContextVar("user", default=None)


def plain(to):
    process.send(to, ["user", USER.get()])
    USER.set("the task's own")


async def coroutine(to):
    plain(to)


STARTS = {
    "start": lambda _, fn, **how: task.start(fn, self_pid(), **how),
    "async_": lambda _, fn, **how: task.await_(task.async_(fn, self_pid(), **how)),
    "stream": lambda _, fn, **how: list(task.async_stream([self_pid()], fn, **how)),
    "child": lambda above, fn, **how: task_supervisor.start_child(above, fn, self_pid(), **how),
    "supervised": lambda above, fn, **how: task.await_(
        task_supervisor.async_nolink(above, fn, self_pid(), **how)
    ),
    "supervised stream": lambda above, fn, **how: list(
        task_supervisor.async_stream(above, [self_pid()], fn, **how)
    ),
}


@pytest.mark.otpy_leaves_processes
@pytest.mark.parametrize("start", STARTS)
@pytest.mark.parametrize(("fn", "green"), [(plain, False), (plain, True), (coroutine, False)])
def test_a_task_sees_the_variables_of_its_starter_and_changes_only_its_own(node, start, fn, green):
    above = task_supervisor.start_link()

    def starter():
        USER.set("ann")
        STARTS[start](above, fn, green=green)
        assert process.receive(list, timeout=10) == ["user", "ann"]
        assert USER.get() == "ann"

    copy_context().run(starter)
    process.spawn(plain, self_pid(), green=True)
    assert process.receive(list, timeout=10) == ["user", None]


@pytest.mark.parametrize("green", [False, True])
def test_a_task_in_an_empty_context_sees_no_variables(node, green):
    def work():
        process.sleep(0)
        return self_pid(), USER.get()

    def starter():
        USER.set("ann")
        started = task.async_(Context().run, work, green=green)
        assert task.await_(started) == (started.pid, None)

    copy_context().run(starter)


@pytest.mark.asyncio
async def test_a_task_that_a_coroutine_starts_is_a_process_of_its_own(node):
    async with aio.attached(node):
        USER.set("bob")
        started = aio.task.async_(lambda: (self_pid(), USER.get(), process.sleep(0)))
        assert await aio.task.await_(started) == (started.pid, "bob", None)
