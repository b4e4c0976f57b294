"""Coroutines that the callbacks of a server return although it does not run on the event loop.

An ordinary decorator hides an ``async def``. Only the result shows whether the decorator returns
the coroutine or runs it, and by then the kind of process is fixed. So the process waits while the
event loop runs the coroutine in its name.

The functions of ``aio`` that link or monitor cannot act for a process on a thread. They use a
separate process, which ends with the callback.
"""

import types
from collections.abc import Coroutine, Generator
from typing import Any

from otpy._runtime._current import TASK_PROCESS, THREAD
from otpy._runtime.framework import scoped
from otpy._runtime.offload import await_coroutine
from otpy._runtime.process_state import Process
from otpy._runtime.threads import ThreadProcess
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import BadArgument
from otpy.terms.plain import class_name

MAX_DECORATORS = 20  # decorators to unwrap at most, because ``__wrapped__`` may form a cycle
UNLINK_TIME = 1.0  # seconds for a task that has sent its result to end, and so to drop its link
POLL_INTERVAL = 0.001  # seconds


def wraps_coroutine_function(function: object) -> bool:
    """Return whether ``functools.wraps`` shows an ``async def`` behind a function."""
    for _ in range(MAX_DECORATORS):
        function = getattr(function, "__wrapped__", None)
        if function is None:
            break
        if is_coroutine_function(function):
            return True
    return False


def run_for(proc: Process, cls: type, coroutine: Coroutine[Any, Any, Any], is_last: bool) -> Any:
    """Wait, as the server ``proc``, for the coroutine of a callback; return its result.

    Raises ``BadArgument`` if work would end with the callback, unless the callback ``is_last``.
    """
    node = proc.node
    can_act = proc.sched is None or node.simulated  # a green process is bound to its thread

    async def run() -> Any:
        TASK_PROCESS.set(None)
        result = await (_as_process(proc, coroutine) if can_act else coroutine)
        separate = None if is_last else TASK_PROCESS.get()
        if separate is not None and not (can_act and await _is_unneeded(separate)):
            raise BadArgument(
                f"an async callback of {class_name(cls)} has used otpy as a separate process, "
                "whose pid, links and subscriptions end with the callback. To run the whole "
                "server on the event loop, define init with async def and without a decorator"
            )
        return result

    async def run_in_scope() -> Any:
        return await scoped(node, run)

    if isinstance(proc, ThreadProcess):
        proc.on_loop = node.loop
    return await_coroutine(run_in_scope())


async def _is_unneeded(separate: Process) -> bool:
    """Return whether a process can end without the loss of a link, a lock or a message."""
    import asyncio

    until = separate.node.clock.now() + UNLINK_TIME
    while (separate.links or separate.monitored_by) and separate.node.clock.now() < until:
        if separate.monitors:
            return False
        await asyncio.sleep(POLL_INTERVAL)
    return not (separate.links or separate.monitored_by or separate.monitors or separate.mailbox)


@types.coroutine
def _as_process(proc: Process, coroutine: Coroutine[Any, Any, Any]) -> Generator[Any, Any, Any]:
    """Await a coroutine, with ``proc`` as the current process during each of its steps."""
    error: BaseException | None = None
    while True:
        before = THREAD.proc
        THREAD.proc = proc
        try:
            awaited = coroutine.send(None) if error is None else coroutine.throw(error)
        except StopIteration as end:
            return end.value
        finally:
            THREAD.proc = before
            error = None
        try:
            yield awaited
        except BaseException as raised:  # noqa: BLE001 - the coroutine gets it
            error = raised
