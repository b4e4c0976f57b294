"""Waiting for work done outside the process: on a pool, an event loop or the I/O thread."""

import queue
import threading
from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from otpy._runtime._current import current_for_blocking
from otpy._runtime._ending.origins import context_for_helper
from otpy._runtime._replies import await_reply
from otpy._runtime.arguments import check_function
from otpy._runtime.framework import closing
from otpy._runtime.process_state import NO_REPLY, REPLY, Interrupted, Process
from otpy._runtime.thread_starter import hand_to_starter
from otpy._system.futexes import grow_futex_table
from otpy._system.thread_locks import RLock, recover_from_thread_start
from otpy.terms.awaitables import is_coroutine
from otpy.terms.errors import BadArgument
from otpy.terms.signals import ReplySignal
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack

if TYPE_CHECKING:
    from otpy._runtime.node import Node


# The elastic pool behind ``blocking``: threads start on demand and end when idle.

IDLE_TIMEOUT = 10.0  # seconds after which an idle thread ends
T = TypeVar("T")
Done = Callable[[Callable[[], T]], None]  # takes a function that returns the value or raises
Starter = Callable[[Done[T]], None]


class Jobs(Protocol):
    """The executor of blocking work: threads, or processes of a simulation."""

    def submit(self, job: Callable[[], None], /) -> None: ...
    def stop(self) -> None: ...


class Pool:
    """Runs jobs on threads; never makes a job wait for another one to end."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._lock = RLock()
        self._idle = 0
        self._stopped = False

    def submit(self, job: Callable[[], None]) -> None:
        """Run ``job`` soon. It must not raise.

        Raises ``RuntimeError``, and queues nothing, if the system has no more threads.
        """
        with self._lock:
            reuse = self._idle > 0
            if reuse:
                self._idle -= 1
        if reuse:
            self._jobs.put(job)
            return
        if hand_to_starter(lambda: self.submit(job)):
            return
        try:
            threading.Thread(target=self._main, args=([job],), name=self.name, daemon=True).start()
            grow_futex_table()
        except BaseException as error:
            recover_from_thread_start(error)
            raise

    def _main(self, first: list[Callable[[], None]]) -> None:
        first.pop()()  # a ``Thread`` keeps its arguments, but the job's data must be freed
        while (job := self._next_job()) is not None:
            job()
            del job

    def _next_job(self) -> Callable[[], None] | None:
        with self._lock:
            if self._stopped:
                return None
            self._idle += 1
        while True:
            try:
                return self._jobs.get(timeout=IDLE_TIMEOUT)
            except queue.Empty:
                with self._lock:
                    if self._idle > 0:  # else a job was promised to this thread at the last moment
                        self._idle -= 1
                        return None

    def stop(self) -> None:
        """End the idle threads now, and the others after their jobs."""
        with self._lock:
            self._stopped = True
            idle, self._idle = self._idle, 0
        for _ in range(idle):
            self._jobs.put(None)


def blocking[T](fn: CalledBack[Callable[..., T]], *args: Any, **kwargs: Any) -> T:
    """Call a blocking function without holding up other green processes, and return its result.

    For example, a green server writes ``process.blocking(requests.get, url)``. The function runs on
    a thread of a pool while your process waits, and any exception is raised in your process. If
    your process has its own thread, the function simply runs on that thread.

    In a coroutine this raises ``WouldBlockLoop``, so use ``await aio.blocking(...)`` there.
    """
    check_function("process.blocking", fn)
    me = current_for_blocking("process.blocking")
    if me.kind == "thread":
        return fn(*args, **kwargs)
    context = context_for_helper()

    def work() -> T:
        with me.node.deadlocks.working_for(me):
            return context.run(fn, *args, **kwargs)

    def begin(done: Done[T]) -> None:
        me.node.pool.submit(lambda: done(lambda: closing(me.node, work)))

    return offload(me, begin, code=True)


def await_coroutine[T](coro: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the node's asyncio loop while the current process waits.

    Raises ``WouldBlockLoop`` in a coroutine, and then does not touch ``coro``.
    """
    if not is_coroutine(coro):
        raise BadArgument(f"process.await_coroutine({shown(coro)}): expected a coroutine")
    me = current_for_blocking("process.await_coroutine")
    loop = me.node.loop
    import asyncio

    def begin(done: Done[T]) -> None:
        future = context_for_helper().run(asyncio.run_coroutine_threadsafe, coro, loop)
        future.add_done_callback(lambda finished: done(finished.result))

    return offload(me, begin, code=True)


def offload[T](me: Process, begin: Starter[T], code: bool = False) -> T:
    """Wait, as the current process, for work done elsewhere.

    ``begin(done)`` starts the work. When it is done, any thread calls ``done(result)``, where
    ``result()`` returns the value or raises. ``code``: the work is user code. If the process dies,
    its names in the cluster then stay taken while that runs.
    """
    if me.call_tag or me.is_taking_reply or me.reply is not None:
        with Interrupted(me):
            return offload(me, begin, code)
    start_offload(me, begin, code)
    ok, value = await_reply(me, None, lambda: None)[1]
    if not ok:
        raise value
    result: T = value
    return result


def wait_until(
    me: Process, begin: Callable[[Callable[[], None]], None], deadline: float | None = None
) -> None:
    """Wait, as the current process, for something that has no result.

    ``begin(done)`` starts it, and any thread calls ``done()``. Without that the wait ends at
    ``deadline``. A pending call of the process is suspended meanwhile.
    """
    now = me.node.clock.now
    with Interrupted(me):
        tag = next(me.node.numbers)
        me.call_tag = tag
        over = ReplySignal(me.pid, me.pid.request(tag), True, None)
        begin(lambda: me.submit(over))
        while me.reply is None and (deadline is None or now() < deadline):
            me.park(REPLY, deadline)


def start_offload[T](me: Process, begin: Starter[T], code: bool = False) -> None:
    """Start work done elsewhere; ``me.reply`` is set when it is done.

    The caller must have suspended a pending call of the process, with ``Interrupted``.
    """
    tag = next(me.node.numbers)
    me.reply = NO_REPLY
    me.call_tag = tag
    if code and not me.node.simulated:
        me.offload_tag = tag
    ref = me.pid.request(tag)
    resources = me.node.resources
    counted = bool(resources.table) and resources.offload_begins(me.pid)

    def done(result: Callable[[], T]) -> None:
        try:
            value: tuple[bool, Any] = (True, result())
        except BaseException as error:  # noqa: BLE001 - handed to the process that waits
            value = (False, error)
        if counted:
            resources.offload_over(me.pid)
        if me.offload_tag == tag:
            me.offload_tag = 0
        me.submit(ReplySignal(me.pid, ref, True, value))
        if me.part_of is not None:  # it counts this call if the process has died meanwhile
            me.part_of.over(tag)
        if not me.alive and (term := me.term) is not None:
            term.code_is_over(me, None)

    try:
        begin(done)
    except BaseException:
        if counted:
            resources.offload_over(me.pid)
        me.call_tag = me.offload_tag = 0
        if me.part_of is not None:
            me.part_of.over(tag)
        raise


def as_own_process[T](node: "Node", fn: Callable[[], T]) -> Starter[T]:
    """Return a starter for ``offload``: a pool thread runs ``fn`` as a process of its own."""
    context = context_for_helper()

    def work() -> T:
        # A job of a simulated node is a process already.
        with nullcontext() if node.simulated else node.attached():
            return closing(node, fn)

    def begin(done: Done[T]) -> None:
        node.pool.submit(lambda: done(lambda: context.run(work)))

    return begin
