"""The code that the process of a job runs: the hook, the job, and what the job returns.

A job has succeeded when all of its work is over. So an awaitable or a future that it returns is
waited for, and a generator that it returns is a failure, because none of that code has run.

A plain function has a thread, and a coroutine function is a task. Where the hook or the result
needs the other kind, a linked process of that kind runs it. So a kill reaches all of the code.
"""

import concurrent.futures
import contextvars
import inspect
import sys
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager, nullcontext
from functools import partial
from importlib import import_module
from typing import Any

from otpy import gen_server, process, task
from otpy._behaviours.results import IGNORE
from otpy._runtime._current import current, current_or_none
from otpy._runtime.framework import JOINED
from otpy._runtime.marks import expects_exit
from otpy._runtime.spawning import launch
from otpy.cron._callables import (
    HOOKS,
    Call,
    function_behind,
    is_async,
    is_manager,
    starts_process,
    takes_slot,
)
from otpy.cron.slot import Slot, without_transaction
from otpy.task._process import COUNTS_FAILURES, Task
from otpy.terms.awaitables import is_awaitable, is_unstarted
from otpy.terms.errors import BadArgument, ProcessExit
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import Crash, is_shutdown
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_tuple

ASYNC = "__aenter__"
SUCCESSFUL_EXITS = (Crash("SystemExit", ""), Crash("SystemExit", "0"))


class Runner:
    def __init__(self, job: Any, around: Any) -> None:
        if _is_plain_task(job):  # in the job's own process, so that the hook is on its thread
            job = job.run
        self.function: Callable[..., Any] = job
        self.named: Any = function_behind(job)  # what reports and tools show of the process
        if isinstance(job, Call):
            self.function, self.named = partial(_call, job), gen_server.call
        elif starts_process(job):
            self.function = partial(_start, job)
        self.takes_slot = takes_slot(self.function)
        self.kind = "async" if is_async(self.function) else "thread"
        if around is None:
            around = closing_connections if self.kind == "thread" else nullcontext
        self.around: Any = around
        self.is_reused = is_manager(around) or is_manager(around, ASYNC)
        self.hook_takes_slot = not self.is_reused and takes_slot(around)

    def manager(self, slot: Slot) -> Any:
        """Return the context manager of the hook. Raises ``BadArgument`` if it gives none."""
        if self.is_reused:
            return self.around
        manager = self.around(slot) if self.hook_takes_slot else self.around()
        if not (is_manager(manager) or is_manager(manager, ASYNC)):
            raise BadArgument(f"around= returned {shown(manager)}; expected {HOOKS}")
        return manager


class Attempt:
    """The body of a job's process. ``succeeded`` is True once the job and the hook have."""

    def __init__(self, runner: Runner, slot: Slot) -> None:
        self.__wrapped__ = runner.named
        self.runner = runner
        self.slot = slot
        self.succeeded = False
        self._error: BaseException | None = None  # the job's exception; a hook cannot hide it

    @expects_exit
    def __call__(self) -> Any:
        if self.runner.kind == "async":
            return self._run_async()
        with self._judged():
            manager = self.runner.manager(self.slot)
            if not is_manager(manager):
                on_thread = partial(_waiting, _elsewhere, "thread", self._run_plain)
                _elsewhere("async", partial(self._inside, manager, on_thread))
                return None
            with manager, self._job():
                result = self._run_plain()
                if is_awaitable(result):
                    inner = self.runner.manager(self.slot) if is_manager(manager, ASYNC) else None
                    _elsewhere("async", partial(self._inside, inner, lambda: result))
        return None

    async def _run_async(self) -> None:
        with self._judged():
            await self._inside(self.runner.manager(self.slot), self._begin)

    async def _inside(self, manager: Any, begin: Callable[[], Any]) -> None:
        """Await ``begin()`` inside a context manager of either kind, or of none."""
        if is_manager(manager, ASYNC):
            async with manager:
                with self._job():
                    await _awaited(begin())
        else:
            with nullcontext() if manager is None else manager, self._job():
                await _awaited(begin())

    @expects_exit
    def _begin(self) -> Any:
        function = self.runner.function
        return function(self.slot) if self.runner.takes_slot else function()

    @expects_exit
    def _run_plain(self) -> Any:
        return _waited_for(self._begin())

    @contextmanager
    def _job(self) -> Generator[None]:
        """Surround the job's own code, so that the hook sees ``sys.exit(0)`` as a success."""
        try:
            yield
        except BaseException as error:
            if not (isinstance(error, SystemExit) and error.code in (None, 0)):
                self._error = error
                raise

    @contextmanager
    def _judged(self) -> Generator[None]:
        """Surround the hook and the job, and note whether both have succeeded."""
        try:
            yield
            if self._error is not None:
                raise self._error
            self.succeeded = True
        except ProcessExit as error:
            me = current_or_none()  # if it is alive, the job has ended itself
            self.succeeded = me is not None and me.alive and is_shutdown(error.reason)
            raise
        finally:
            self._error = None  # its traceback refers to this object


@contextmanager
def closing_connections() -> Generator[None]:
    """Close Django's connections of the job's thread, in a project that lacks otpy's app."""
    has_own_thread = not current().node.simulated
    try:
        yield
    finally:
        may_have_some = has_own_thread and JOINED.framework is None and "django.db" in sys.modules
        if may_have_some and import_module("django.conf").settings.configured:
            import_module("django.db").connections.close_all()


# What a job returns.


def _waited_for(result: Any) -> Any:
    """Wait for a result that is a future or a task; return the value, which may be awaitable."""
    while isinstance(result, (concurrent.futures.Future, Task)):
        pending: Any = result  # pyright: ignore[reportUnknownVariableType]
        result = task.await_(pending, None) if isinstance(pending, Task) else pending.result()  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]
    _check_has_run(result)
    return result  # pyright: ignore[reportUnknownVariableType]


async def _awaited(result: Any) -> None:
    """Await a result, and what that gives, until nothing is left to wait for."""
    import asyncio

    while True:
        if isinstance(result, concurrent.futures.Future):
            result = await asyncio.wrap_future(result)  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]
        elif isinstance(result, Task):
            result = await _waiting(task.await_, result, None)
        elif asyncio.isfuture(result) and result.get_loop() is not asyncio.get_running_loop():
            result = asyncio.run_coroutine_threadsafe(_awaited(result), result.get_loop())
        elif is_awaitable(result):
            result = await result
        else:
            _check_has_run(result)
            return


def _check_has_run(result: Any) -> None:
    """Raise ``BadArgument`` for a result that holds code which nobody will run."""
    if inspect.isasyncgen(result) or (inspect.isgenerator(result) and not is_awaitable(result)):
        raise BadArgument("the job returned a generator, whose code has not run; iterate over it")
    if (is_list(result) or is_tuple(result)) and result and is_unstarted(result[0]):
        for one in filter(is_unstarted, result):
            one.close()
        raise BadArgument("the job returned several coroutines, which have not run; await them")


# Code that needs the other kind of process.


def _waiting(function: Callable[..., Any], *args: Any) -> Awaitable[Any]:
    """Return an awaitable for a call of otpy that waits."""
    from otpy._runtime.tasks import run_sync  # imports asyncio

    return run_sync(function, *args)


def _elsewhere(kind: str, function: Callable[[], Any]) -> Any:
    """Call a function in a linked process, with the caller's context variables, and wait for it."""
    if current_or_none() is None:  # the job is isolated, so no other process needs its thread
        return process.await_coroutine(function()) if kind == "async" else function()
    me, context = current(), contextvars.copy_context()
    results: list[Any] = []
    errors: list[BaseException] = []

    @expects_exit
    def on_thread() -> None:
        try:
            results.append(context.run(function))
        except BaseException as error:  # noqa: BLE001 - raised again in the caller
            errors.append(error)

    async def on_loop() -> None:  # a task starts with a copy of the context
        try:
            results.append(await function())
        except BaseException as error:  # noqa: BLE001 - raised again in the caller
            errors.append(error)

    body: Any = on_loop if kind == "async" else on_thread
    body.__wrapped__ = getattr(me.fn, "__wrapped__", body)
    _, ref = launch(me, kind, body, link=True, monitor=True)
    down = process.receive(Down, where=lambda one: one.ref == ref)
    if errors:
        raise errors.pop()
    if not results:
        process.exit(down.reason)
    return results[0]


# Jobs that are not functions.


def _is_plain_task(job: Any) -> bool:
    """Return whether a job is a subclass of ``Task`` whose ``start_link`` only calls ``run``."""
    if not (isinstance(job, type) and issubclass(job, Task)):
        return False
    kind: Any = job  # pyright: ignore[reportUnknownVariableType]
    is_inherited = inspect.getattr_static(kind, "start_link") is vars(Task)["start_link"]
    is_plain = not kind.green and kind._otpy_isolation is None
    return is_inherited and is_plain and takes_slot(kind.run)


def _call(job: Call) -> None:
    gen_server.call(job.server, job.request, job.timeout)


def _start(job: Any, slot: Slot) -> None:
    process.flag(trap_exit=True)
    process.put(COUNTS_FAILURES, True)  # a task that is the job fails as an attempt, not as a crash
    is_isolated = getattr(job, "_otpy_isolation", None) is not None
    pid = job.start_link(without_transaction(slot) if is_isolated else slot)
    if pid is IGNORE:
        return
    if not isinstance(pid, Pid):
        raise BadArgument(f"{job.__qualname__}.start_link returned {shown(pid)}; expected a Pid")
    reason = process.receive(Exit, where=lambda one: one.pid == pid).reason
    if not (isinstance(reason, Crash) and reason in SUCCESSFUL_EXITS):
        process.exit(reason)
