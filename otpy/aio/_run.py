"""The process of an asyncio task. A task without one gets one for the length of a call."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager

from otpy._runtime._current import TASK_PROCESS, check_thread, current_in_task, running_loop
from otpy._runtime._default import check_node, surrounding_node
from otpy._runtime.arguments import check_function
from otpy._runtime.node import Node
from otpy._runtime.offload import as_own_process, offload
from otpy._runtime.reports import warn_of_children
from otpy._runtime.tasks import (
    TaskProcess,
    become_process,
    reason_after,
    run_sync,
    task_process,
)
from otpy.terms._advice import NO_ASYNCIO
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid


def own_process() -> TaskProcess | None:
    """Return the process that the current task is, or None.

    A task that was started by a process is not that process.
    """
    check_thread()
    proc = TASK_PROCESS.get()
    try:
        if proc is None or proc.task is not asyncio.current_task():
            return None
    except RuntimeError:  # trio runs on a thread that has inherited the context of an asyncio task
        raise RuntimeError(NO_ASYNCIO) from None
    if not proc.alive:
        proc.raise_dead()
    return proc


class process:
    """Run a block as the current task's process, or as a temporary one.

    The task needs a temporary one if it has none, or if ``node`` is not the node of an implicit
    one. With ``is_users_block``, the tasks that the block creates go on after it. Raises
    ``BadArgument``.
    """

    def __init__(self, node: Node | None = None, is_users_block: bool = False) -> None:
        if node is not None:
            check_node("aio", node)
        self._node = node
        self._is_users_block = is_users_block
        self._temporary: TaskProcess | None = None

    async def __aenter__(self) -> TaskProcess:
        node, proc = self._node, own_process()
        if proc is None or (node is not None and node is not proc.node and proc.implicit):
            proc = self._temporary = task_process(node or surrounding_node())
            proc.is_temporary = not proc.node.simulated
            self._token = TASK_PROCESS.set(proc)
        return proc

    async def __aexit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if (proc := self._temporary) is None:
            return
        if isinstance(error, GeneratorExit):
            # The block's loop is gone, or its generator is closed, as when a client leaves a
            # stream. Either way, this code may run in another context.
            if self._is_users_block:
                self._leave_block(proc)
            proc.stranded()
            return
        try:
            if proc.node.resources.table:
                await proc.node.resources.task_over(proc)
        finally:
            TASK_PROCESS.reset(self._token)
            proc.task = None  # none of its code runs any more, so its names can be released at once
            if self._is_users_block:
                self._leave_block(proc)
            proc.end(reason_after(error))

    def _leave_block(self, proc: TaskProcess) -> None:
        outer = self._token.old_value
        proc.leave_block(outer if isinstance(outer, TaskProcess) else None)


@asynccontextmanager
async def attached(node: Node | None = None) -> AsyncGenerator[Pid]:
    """Give the current asyncio task a pid and a mailbox for the length of a block.

    Use this when an ordinary asyncio task has to receive messages::

        async with aio.attached() as pid:
            pubsub.subscribe("news", "sport")
            message = await aio.receive(str)

    The task becomes a process of ``node``. A task that already is a process stays the same process.

    An asyncio task that you create in the block acts for the block's process, but cannot receive
    its messages. That task goes on after the block, so cancel it yourself if it should end there.
    """
    before = own_process()
    async with process(node, is_users_block=True) as me:
        yield me.pid
        if me is not before:
            warn_of_children(me)


def persistent_process(node: Node | None = None) -> TaskProcess:
    """Return the current task's process; a task without one becomes a process until it ends.

    Functions that link or monitor need this, because a link lasts longer than the call.
    """
    if node is not None:
        check_node("aio", node)
    return own_process() or become_process(node or surrounding_node())


def receiver() -> TaskProcess:
    """Return the current task's process, which receives what is sent to ``self_pid()``.

    Raises ``BadArgument`` in a task that is no process, because it could never receive any.
    """
    proc = own_process()
    if proc is not None:
        return proc
    if running_loop() is None:
        raise BadArgument(f"receive: {NO_ASYNCIO}")
    other = current_in_task()
    what = (
        "is not a process yet, so nobody can have sent it anything"
        if other is None
        else f"acts for {other.pid!r}, whose own task or thread receives what is sent to it"
    )
    raise BadArgument(
        f"receive: this task {what}; make it a process of its own with "
        "async with aio.attached(), and let it send its self_pid()"
    )


async def blocking[**P, R](fn: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
    """Run a blocking function on a pool thread, as a process of its own.

    In ``fn`` the functions of otpy are called without ``await aio.``, as in any thread.
    """
    check_function("aio.blocking", fn)
    async with process() as me:

        def work() -> R:
            with me.node.deadlocks.working_for(me):
                return fn(*args, **kwargs)

        return await run_sync(offload, me, as_own_process(me.node, work), code=True)
