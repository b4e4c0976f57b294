"""An asyncio event loop at virtual time, driven by the simulated scheduler.

Callbacks of one process run in the order in which it scheduled them, as asyncio promises. The seed
decides which process comes next, as among green processes. A task or future is hashed by its
number, so that asyncio's own sets have the same order in every run.
"""

import asyncio
import contextvars
import heapq
import itertools
import sys
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from concurrent.futures import Executor
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NoReturn, cast
from weakref import WeakSet

from otpy._runtime._current import TASK_PROCESS, THREAD, running_loop
from otpy._runtime._default import keep
from otpy._runtime.logger import logger
from otpy._runtime.offload import await_coroutine
from otpy._runtime.scheduler import GreenProcess
from otpy._simulation.sandbox import refuse
from otpy.terms.errors import NodeError
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._simulation.scheduler import SimulatedScheduler

# Relies on internals of CPython: asyncio's ``_set_running_loop`` and ``_log_destroy_pending``, and
# a handle's ``_run``. If these change, coroutines fail in simulations. Check with
# tests/simulation/test_simulated_coroutines.py.


LOG = logger("asyncio")
SHOWN = ("message", "exception")  # keys of an error's context that the log shows by themselves
ExceptionHandler = Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object]


class NumberedFuture[T](asyncio.Future[T]):
    """A future whose hash is its number: the same one in every run."""

    def __init__(self, number: int, *, loop: "SimulatedLoop") -> None:
        self.number = number
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self.number


class NumberedTask[T](asyncio.Task[T]):
    """A task whose hash is its number: a ``TaskGroup`` cancels in the same order in every run."""

    def __init__(self, number: int, coro: Coroutine[Any, Any, T], **options: Any) -> None:
        self.number = number  # first, because asyncio puts a new task into a set
        super().__init__(coro, **options)
        self._log_destroy_pending = False  # a simulation may end with pending tasks

    def __hash__(self) -> int:
        return self.number


class LoopCallbacks:
    """The callbacks that one process has scheduled on a loop, queued among the ready processes."""

    __slots__ = ("body", "context", "handles", "loop", "node", "owner")

    def __init__(self, loop: "SimulatedLoop", owner: Any) -> None:
        self.loop = loop
        self.node = loop.node
        self.owner = owner
        self.handles: deque[asyncio.Handle] = deque()
        self.body = None  # like a green process without a stack
        self.context: contextvars.Context | None = None


class SimulatedPool:
    """The pool of a simulated node. Each job is a process, so the seed decides when it runs."""

    def __init__(self, node: "Node") -> None:
        self._node = node

    def submit(self, job: Callable[[], None]) -> None:
        """Run ``job`` soon. It must not raise."""
        self._node.make("thread", job).start()

    def stop(self) -> None:
        """Do nothing, because there are no threads."""


class SimulatedLoop(asyncio.AbstractEventLoop):
    """The event loop of one simulated node. Methods that need I/O raise ``NotSimulated``."""

    def __init__(self, node: "Node", sched: "SimulatedScheduler") -> None:
        self.node = node
        self.sched = sched
        self._numbers = itertools.count(1)
        self._turns: dict[Any, LoopCallbacks] = {}  # by process; None if there is none
        self._timers: list[tuple[float, int, asyncio.TimerHandle, Any]] = []
        self._factory: Any = None
        self._handler: ExceptionHandler | None = None
        self._guard: Any = None  # the guard of the implicit process of callbacks outside tasks
        self._tasks: WeakSet[NumberedTask[Any]] = WeakSet()
        self._closed = False
        self._debug = False

    # Callbacks.

    def call_soon[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        self._check_open()
        handle = asyncio.Handle(callback, args, self, context)
        self._enqueue(handle, handle.get_context().get(TASK_PROCESS))
        return handle

    def call_soon_threadsafe[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        """Run a callback soon. A call from outside the simulation takes effect at its next poll."""
        if THREAD.sched is self.sched:
            return self.call_soon(callback, *args, context=context)
        self._check_open()
        handle = asyncio.Handle(callback, args, self, context)
        self.sched.post(None, lambda: self._enqueue(handle, handle.get_context().get(TASK_PROCESS)))
        return handle

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Run a callback when the node's clock shows ``when``.

        Callbacks of one process that are due at the same instant run in the order of the calls.
        """
        self._check_open()
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        entry = (when, next(self._numbers), timer, timer.get_context().get(TASK_PROCESS))
        heapq.heappush(self._timers, entry)
        return timer

    def time(self) -> float:
        return self.node.clock.now()

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing, because ``heap`` skips cancelled timers. A cancelled timer calls this."""

    def _enqueue(self, handle: asyncio.Handle, owner: Any) -> None:
        turn = self._turns.get(owner)
        if turn is None:
            turn = self._turns[owner] = LoopCallbacks(self, owner)
            # ``LoopCallbacks`` has all the attributes that the scheduler uses.
            self.sched.ready.append(cast("GreenProcess", turn))
        turn.handles.append(handle)

    # Called by the scheduler.

    @property
    def heap(self) -> list[Any]:
        """The timers as a heap, whose first entry is never a cancelled one."""
        timers = self._timers
        while timers and timers[0][2].cancelled():
            heapq.heappop(timers)
        return timers

    def fire(self, now: float) -> None:
        while (timers := self.heap) and timers[0][0] <= now:
            _, _, timer, owner = heapq.heappop(timers)
            self._enqueue(timer, owner)

    def run_turn(self, turn: LoopCallbacks) -> None:
        handle = turn.handles.popleft()
        try:
            if not handle.cancelled():
                with self._running():
                    handle._run()
        finally:
            if turn.handles:
                self.sched.ready.append(cast("GreenProcess", turn))
            else:
                del self._turns[turn.owner]

    @contextmanager
    def _running(self) -> Generator[None]:
        outer, node, hooks = running_loop(), THREAD.node, sys.get_asyncgen_hooks()
        guard = keep(self._guard)
        THREAD.proc, THREAD.node = None, self.node
        asyncio._set_running_loop(self)
        sys.set_asyncgen_hooks(firstiter=None, finalizer=self._finish_generator)
        try:
            yield
        finally:
            sys.set_asyncgen_hooks(*hooks)
            asyncio._set_running_loop(outer)
            THREAD.node = node
            self._guard = keep(guard)

    def _finish_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Close an asynchronous generator that was dropped before its end."""
        self.call_soon_threadsafe(self.create_task, generator.aclose())

    def crash(self) -> None:
        """Cancel all tasks, because the node has crashed."""
        for task in sorted(self._tasks, key=hash):
            task.cancel()

    # Futures and tasks.

    def create_future(self) -> asyncio.Future[Any]:
        return NumberedFuture(next(self._numbers), loop=self)

    def create_task[T](
        self, coro: Coroutine[Any, Any, T], *, name: object = None, **options: Any
    ) -> asyncio.Task[T]:
        self._check_open()
        number = next(self._numbers)
        shown = f"Task-{number}" if name is None else str(name)
        if self._factory is not None:
            made: asyncio.Task[T] = self._factory(self, coro, **options)
            made.set_name(shown)
            return made
        task = NumberedTask(number, coro, loop=self, name=shown, **options)
        self._tasks.add(task)
        return task

    def set_task_factory(self, factory: Any) -> None:
        self._factory = factory

    def get_task_factory(self) -> Any:
        return self._factory

    def run_in_executor[T, *Ts](
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        """Run ``func(*args)`` as a process of the node. Raises ``NotSimulated`` for an executor."""
        if executor is not None:
            refuse(f"loop.run_in_executor with {shown(executor)}")
        future: asyncio.Future[T] = self.create_future()

        def job() -> None:
            try:
                value = func(*args)
            except BaseException as error:  # noqa: BLE001 - raised where the future is awaited
                if not future.done():
                    future.set_exception(error)
            else:
                if not future.done():
                    future.set_result(value)

        self.node.pool.submit(job)
        return future

    # Lifecycle. The scheduler runs the loop, so there is nothing to start or stop.

    def run_until_complete(self, future: Any) -> Any:
        """Wait for a coroutine or future, and return its result.

        A process of the simulation waits for it; a call from outside drives the simulation. Raises
        ``RuntimeError`` in a coroutine, and ``NodeError`` if the result can never come.
        """
        if running_loop() is not None:
            raise RuntimeError("this event loop is already running")
        if THREAD.sched is self.sched:
            return await_coroutine(_awaited(future))
        task = asyncio.ensure_future(future, loop=self)
        self.sched.drive(task.done)
        if not task.done():
            raise NodeError(f"{shown(task)} waits for ever")
        return task.result()

    def is_running(self) -> bool:
        return running_loop() is self

    def is_closed(self) -> bool:
        return self._closed

    def close(self) -> None:
        self._closed = True

    async def shutdown_asyncgens(self) -> None:
        """Do nothing, because each generator is closed when it is dropped."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Do nothing, because there are no threads to wait for."""

    def _check_open(self) -> None:
        if self._closed:
            raise RuntimeError("Event loop is closed")

    # Errors.

    def set_exception_handler(self, handler: ExceptionHandler | None) -> None:
        self._handler = handler

    def get_exception_handler(self) -> ExceptionHandler | None:
        return self._handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        rest = [f"{key}: {shown(context[key])}" for key in sorted(context) if key not in SHOWN]
        text = context.get("message") or "Unhandled exception in event loop"
        LOG.error("\n".join([text, *rest]), exc_info=error or False)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self._handler is None:
            self.default_exception_handler(context)
            return
        try:
            self._handler(self, context)
        except Exception as error:  # noqa: BLE001 - an error of user code must not end the loop
            self.default_exception_handler(
                {"message": "Unhandled error in exception handler", "exception": error}
            )

    def get_debug(self) -> bool:
        return self._debug

    def set_debug(self, enabled: bool) -> None:
        self._debug = enabled


async def _awaited(awaitable: Any) -> Any:
    return await awaitable


def _refusing(name: str) -> Callable[..., Any]:
    def refused(self: SimulatedLoop, *args: Any, **options: Any) -> NoReturn:
        refuse(f"loop.{name}")

    refused.__name__ = name
    refused.__doc__ = "Raises ``NotSimulated``."
    return refused


# All other methods of an event loop refuse, including those that later versions of asyncio add.
for _name in vars(asyncio.AbstractEventLoop):
    if not _name.startswith("_") and _name not in vars(SimulatedLoop):
        setattr(SimulatedLoop, _name, _refusing(_name))
