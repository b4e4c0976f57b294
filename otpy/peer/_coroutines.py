"""Coroutines in a child: their event loop, and the functions of ``aio`` for them.

The task of a callback borrows the conversation of the thread that waits for it. Any other task gets
a conversation of its own when it first calls otpy, but ``self_pid()`` stays that of its starter.
So does a signal handler that runs while its thread has lent its conversation.
"""

import asyncio
import concurrent.futures
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from operator import attrgetter
from types import ModuleType
from typing import TYPE_CHECKING, Any, Self
from weakref import WeakSet

import otpy
from otpy import process
from otpy._runtime import waiting
from otpy._runtime._current import running_task
from otpy._runtime._wakeups import Wakeup
from otpy._runtime.arguments import check_timeout
from otpy._runtime.offload import Pool
from otpy.peer._child_end import Access, ChildEnd, Loan
from otpy.peer._conversation import Abandoned
from otpy.peer._wire import NOTHING
from otpy.terms.errors import ReceiveTimeout
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy.peer._child import Child

CANCEL_INTERVAL = 0.05  # seconds after which a wait in the parent notices a cancellation
SIGNAL_INTERVAL = 0.1  # seconds after which a signal is handled that another thread has taken
NOT_AWAITED = ("horde.stored_states", "horde.watch", "task.async_", "task.completed")


class Coroutines:
    """The event loop of a child, on a thread of its own, and the conversations of its tasks."""

    def __init__(self, child: "Child") -> None:
        self._child = child
        self._loop = asyncio.new_event_loop()
        self._pool = Pool("otpy-blocking")
        self._given: dict[asyncio.Task[Any] | None, Loan] = {}
        self._own: dict[asyncio.Task[Any] | None, ChildEnd] = {}
        self._running: set[asyncio.Task[None]] = set()  # the loop refers to its tasks only weakly
        self._interrupted = WeakSet[Any]()  # tasks that a handler's exception has cancelled
        self._starter = ContextVar[Pid | None]("otpy_starter", default=None)
        threading.Thread(target=self._loop.run_forever, name="otpy-loop", daemon=True).start()

    def wait_for(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine as the process of the calling thread; return its result."""
        talk = self._child.here.talk
        if talk is None or not talk.is_available():
            return self._run(coroutine, None)
        self._child.pid_of(talk)
        loan = Loan(talk)
        try:
            talk.loan = loan
            return self._run(coroutine, loan)
        finally:
            loan.is_over = True  # after an interruption, the task goes on as any other task does
            talk.reclaim()

    def _run(self, coroutine: Coroutine[Any, Any, Any], loan: Loan | None) -> Any:
        # This uses no future, whose lock the exception of a signal handler could leave held.
        outcomes: list[tuple[Any, BaseException | None]] = []
        done = Wakeup()

        async def run() -> None:
            self._starter.set(None if loan is None else loan.pid)
            if loan is not None:
                self._given[running_task()] = loan
            try:
                outcomes.append((await coroutine, None))
            except BaseException as error:  # noqa: BLE001 - ``SystemExit`` would end the loop
                outcomes.append((None, error))
            finally:
                self._given.pop(running_task(), None)

        def begin() -> None:
            task = self._loop.create_task(run())
            self._running.add(task)
            task.add_done_callback(end)

        def end(task: asyncio.Task[None]) -> None:
            self._running.remove(task)
            if task.cancelled():  # before its first step
                outcomes.append((None, asyncio.CancelledError()))
            done.wake()

        self._loop.call_soon_threadsafe(begin)
        is_main = threading.current_thread() is threading.main_thread()
        while not outcomes:
            done.wait(SIGNAL_INTERVAL if is_main else -1)
        result, error = outcomes[0]
        if error is not None:
            raise error
        return result

    def cancel_all(self) -> None:
        async def cancel() -> None:
            tasks = [one for one in asyncio.all_tasks() if one is not running_task()]
            for task in tasks:
                if task not in self._interrupted:  # or this would cut its clean-up short
                    task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

        self.wait_for(cancel())

    def oldest_task(self) -> "asyncio.Task[Any] | None":
        """Return the task for which a thread has waited longest."""
        return next(iter(self._given.copy()), None)

    def starter(self) -> Pid | None:
        """Return the process whose coroutine runs, or has started the running task."""
        return self._starter.get()

    def given_talk(self) -> Loan | None:
        """Return the conversation that the running task has borrowed, if it has one."""
        loan = self._given.get(running_task())
        return None if loan is None or loan.is_over else loan

    def talk(self) -> Access:
        task = running_task()
        assert task is not None
        talk = self.given_talk() or self._own.get(task)
        if talk is None:
            talk = self._own[task] = self._child.begin_talk()
            task.add_done_callback(lambda _: self._own.pop(task).wire.close())
        return talk

    async def waiting(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a function that waits in the parent, on another thread."""
        talk, here = self._child.talk(), self._child.here
        self._child.pid_of(talk)
        loan = Loan(talk)
        done: concurrent.futures.Future[tuple[Any, Any]] = concurrent.futures.Future()

        def work() -> None:
            here.talk = loan
            outcome: tuple[Any, BaseException | None]
            try:
                outcome = function(*args, **kwargs), None
            except BaseException as error:  # noqa: BLE001 - raised again in the task
                outcome = None, error
            here.talk = None
            done.set_result(outcome)

        future = asyncio.wrap_future(done)
        try:
            talk.loan = loan
            self._pool.submit(work)
            result, error = await asyncio.shield(future)
        except asyncio.CancelledError:
            while not future.done():  # the thread must leave the conversation first
                loan.cancel()
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([future], timeout=CANCEL_INTERVAL)
            loan.discard_answer()
            raise
        finally:
            loan.is_over = True
            talk.reclaim()
        if isinstance(error, Abandoned):
            self._interrupted.add(running_task())
            raise asyncio.CancelledError
        if error is not None:
            raise error
        return result


def replace_aio(child: "Child", module: ModuleType) -> None:
    """Give a module of ``aio``, which has just been imported, the functions for a child."""

    def awaited(path: str) -> Callable[..., Any]:
        async def function(*args: Any, **kwargs: Any) -> Any:
            return await child.coroutines.waiting(attrgetter(path)(otpy), *args, **kwargs)

        return function

    def streamed(path: str) -> Callable[..., Any]:
        return lambda *args, **kwargs: _Stream(child, attrgetter(path)(otpy)(*args, **kwargs))  # pyright: ignore[reportUnknownLambdaType, reportUnknownVariableType, reportUnknownArgumentType]

    async def receive(*types: type, where: Any = None, timeout: Any = None) -> Any:
        # The wait takes no message, so that a cancellation loses none.
        timeout = check_timeout(timeout)
        now, seen = asyncio.get_running_loop().time, -1
        deadline = now() + (float("inf") if timeout is None else timeout)
        while True:
            fields = (seen, max(0.0, min(CANCEL_INTERVAL, deadline - now())))
            seen = await child.coroutines.waiting(child.ask, "await_mail", fields, NOTHING)
            try:
                return process.receive(*types, where=where, timeout=0)
            except ReceiveTimeout:
                if now() >= deadline:
                    raise waiting.no_message(types, timeout) from None

    @asynccontextmanager
    async def attached() -> AsyncGenerator[Pid]:
        yield child.pid_of(child.talk())

    async def sending(fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        return await child.coroutines.waiting(fn, *args, **kwargs)

    if module.__name__ == "otpy.aio":  # its short names come from modules that are replaced already
        vars(module).update(attached=attached, sending=sending)
        return
    own: dict[str, Any] = {
        **dict.fromkeys(("process.sleep", "timer.sleep"), asyncio.sleep),
        "process.receive": receive,
        "process.blocking": asyncio.to_thread,
    }

    def replace(holder: Any, prefix: str) -> None:
        members: dict[str, Any] = {**vars(holder)}
        for name, value in members.items():
            path = prefix + name
            if name[0] == "_" or not getattr(value, "__module__", "").startswith("otpy.aio"):
                continue  # also a function that does not wait, which is the module's own
            if isinstance(value, type):
                replace(value, f"{path}.")
            elif path in NOT_AWAITED:
                setattr(holder, name, attrgetter(path)(otpy))
            else:
                made = streamed(path) if name.startswith("async_stream") else awaited(path)
                setattr(holder, name, own.get(path, made))

    path = module.__name__.removeprefix("otpy.aio.")
    replace(module, "" if path[0] == "_" else f"{path}.")


class _Stream:
    def __init__(self, child: "Child", stream: Any) -> None:
        self._waiting = child.coroutines.waiting
        self._stream = stream

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        result = await self._waiting(next, self._stream, None)
        if result is None:
            raise StopAsyncIteration
        return result

    async def aclose(self) -> None:
        await self._waiting(self._stream.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
