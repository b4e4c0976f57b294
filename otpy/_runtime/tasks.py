"""The async executor: each process is a task on the node's asyncio loop."""

import asyncio
import concurrent.futures
import contextvars
import sys
import threading
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias, cast

import greenlet

from otpy._runtime._current import TASK_PROCESS, THREAD, SyncCode, loop_getter, sync_code
from otpy._runtime._ending.origins import ORIGIN, Origin, terms_of
from otpy._runtime._ending.stray_tasks import StrayTasks
from otpy._runtime._loop_timers import LoopTimer, call_later, is_frozen_time
from otpy._runtime._wakeups import call_from_thread, finish_future
from otpy._runtime._watch.suspended_code import DEBUGGER, prepare_stack, tool_name
from otpy._runtime.framework import JOINED, WrappedLoop, scoped
from otpy._runtime.logger import LOG_THREAD, logger
from otpy._runtime.process_state import ANY, RUNNING, LastWork, LoopInterface
from otpy._runtime.reports import class_of, code_name, code_of, outcome, reason_of
from otpy._runtime.scheduler import (
    FOREVER,
    MAX_DISPATCH_MESSAGES,
    MAX_IDLE_GREENLETS,
    TIME_SLICE,
    TIMED_OUT,
)
from otpy._runtime.threads import NOTHING, LockedProcess, was_interrupted
from otpy._system import clocks
from otpy._system.frozen_time import may_be_frozen
from otpy._system.thread_locks import recover_from_thread_start
from otpy.terms._advice import NO_ASYNCIO
from otpy.terms.awaitables import is_awaitable, is_coroutine
from otpy.terms.errors import StartError, WouldBlockLoop
from otpy.terms.plain import class_name
from otpy.terms.reasons import KILLED, NORMAL, SHUTDOWN, is_demotion, is_shutdown

if TYPE_CHECKING:
    from otpy._runtime.node import Node

# Relies on internals of CPython: ``_fut_waiter``, ``_children``, ``_callbacks`` and ``_tasks`` of
# futures and task groups, and the closures of their callbacks. If these change, a successor
# silently stops waiting for its predecessor's ``asyncio.to_thread``, and calls are slower. Check
# with tests/cluster/test_one_job_at_a_time.py and tests/election/test_end_of_term.py.
#
# Relies on internals of CPython: an event loop's ``_scheduled``, and a timer's ``_callback``. If
# these change, the warning about a timer that outlives its term is missing, or also comes for the
# timers of connection pools. Check with tests/election/test_leftovers.py.
#
# Relies on internals of CPython: a task's ``_exception``. Without that attribute, the process of a
# failed task silently ends as if the task had succeeded. Check with tests/aio/test_aio_ends.py.

LOG = logger("otpy.process")
Work: TypeAlias = "asyncio.Task[Any] | asyncio.TimerHandle"
AWAITABLE = (asyncio.Future, asyncio.TaskGroup)
CLEAN_UP = 1.0  # seconds for which a loop that stops waits for the tasks that it has cancelled
MAX_NAMED_TASKS = 5  # in the warning below
LEFTOVER_TASKS = (
    "%s: the stop has waited %.1f s for asyncio tasks that nobody ends, and cancels them now: %s. "
    "Start such work with task.start_link, so that it ends with its server. If a task belongs to a "
    "client, close the client in terminate"
)
ARM_DELAY = 0.05  # seconds for which the wait of a temporary process needs no timer of its own
MAX_SEARCHED_AWAITABLES = 1_000  # objects that are searched for the thread jobs of a task
# The frames below a greenlet's first use count toward its recursion limit for good, so a greenlet
# is reused only if there were fewer than this many.
MAX_REUSED_DEPTH = 150
_loop_of_thread = loop_getter()  # unlike ``running_loop``, it makes no exception for notebooks


async def run_sync[**P, T](fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run synchronous code in the current task, which awaits whenever the code waits.

    The code runs in a greenlet of its own. When it parks its process, the greenlet hands an
    awaitable to the task and stops there, and the event loop runs other tasks meanwhile. An
    exception that ends the await, above all ``CancelledError``, is raised in the code where it
    waits. The code shares the task's context variables.

    Greenlets are reused, because CPython maps and unmaps memory for the frames of each new one.
    """
    if (idle := THREAD.idle_greenlets) is None:
        idle = THREAD.idle_greenlets = []
    code = idle.pop() if idle else SyncCode(partial(_run_code, _is_stack_shallow()))
    code.work = partial(fn, *args, **kwargs)
    code.gr_context = greenlet.getcurrent().gr_context
    result: Any = _switch(code, code.switch)
    while result is not None and not code.dead:
        try:
            value = await result
        except GeneratorExit:  # the coroutine was closed: its event loop is gone, or its caller
            _close(code)
            raise
        except BaseException:  # noqa: BLE001 - the code handles it, or raises it again
            result = _switch(code, code.throw, *sys.exc_info())
        else:
            result = _switch(code, code.switch, value)
    returned: T = code.result
    code.result = None
    last_work, code.last_work = code.last_work, None
    if not code.dead:
        code.gr_context = None
        idle.append(code)
    if last_work is not None:
        raise LastWork(*last_work)
    return returned


def _is_stack_shallow() -> bool:
    try:
        sys._getframe(MAX_REUSED_DEPTH)
    except ValueError:
        return True
    return False


def _run_code(is_shallow: bool) -> None:
    """Run the work of one ``run_sync`` after another. An error ends the greenlet."""
    while True:
        code: Any = greenlet.getcurrent()
        try:
            code.result = code.work()
        except LastWork as last:  # thousands of servers may stop at once, so keep the greenlet
            code.last_work = last.rest, last.reason
        code.work = None
        parent = code.parent
        # An idle greenlet keeps its parent alive, which is harmless only for the main greenlet.
        is_reusable = is_shallow and not code.closed and parent.parent is None
        if not is_reusable or len(THREAD.idle_greenlets or ()) >= MAX_IDLE_GREENLETS:
            return
        del code  # a greenlet that refers to itself would outlast its thread
        parent.switch(None)


def _switch(code: SyncCode, switch: Callable[..., Any], /, *args: Any) -> Any:
    """Let the code run until it ends or waits; return None, or the awaitable."""
    code.parent = greenlet.getcurrent()  # a simulated loop runs on whichever greenlet is free
    outer = THREAD.proc
    is_in_green_process = outer is not None and outer.sched is not None
    if is_in_green_process:
        THREAD.proc = None  # the code runs as its task's process, not as the one that runs the loop
    try:
        return switch(*args)
    finally:
        del args  # an exception in ``args`` would form a cycle with this frame in its traceback
        if is_in_green_process:
            THREAD.proc = outer


def _close(code: SyncCode) -> None:
    """End code whose coroutine was closed. Its ``finally`` clauses run, but cannot wait."""
    code.closed = True
    try:
        _switch(code, code.throw)
    except greenlet.error, ValueError:
        pass  # the garbage collector runs on another thread; greenlet ends the code on its own


class LoopWaits:
    """What the waiting tasks of one event loop share: a wake-up, and a timer for new deadlines.

    A web handler's call has a process of its own, and is mostly answered at once. A timer for its
    timeout would take a quarter of the call. So it gets one only if it waits for longer.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = weakref.ref(loop)  # the thread keeps this object, and may outlive the loop
        self.waiting: dict[TaskProcess, None] = {}
        self._armed = False
        self._woken: deque[asyncio.Future[None]] = deque()
        self._begun, self._asked_at = 0, -1  # the count of wake-ups: now, and at the last request

    def wake(self, proc: "TaskProcess", future: "asyncio.Future[None]") -> None:
        """End a wait from another thread; use the wake-up that has yet to begin, if one has."""
        self._woken.append(future)
        if self._asked_at != (begun := self._begun) or proc.loop.is_closed():
            proc.on_loop(self._wake_all)
            self._asked_at = begun  # only now, so that nobody relies on an interrupted thread

    def _wake_all(self) -> None:
        self._begun += 1
        for _ in range(count := len(self._woken)):  # the loop runs several, because one may raise
            (_resume if count == 1 else finish_future)(self._woken.popleft())

    def add(self, proc: "TaskProcess") -> None:
        """Check a process's deadline soon, unless it has left ``waiting`` by then."""
        if not self._armed:
            now = proc.loop.time()
            if may_be_frozen() and is_frozen_time(proc.node, now):
                return proc.check_wait()
            self._armed = True
            proc.loop.call_at(now + ARM_DELAY, self._fire, context=contextvars.Context())
        self.waiting[proc] = None

    def _fire(self) -> None:
        self._armed, waiting, self.waiting = False, self.waiting, {}
        for proc in waiting:
            proc.check_wait()


class TaskProcess(LockedProcess):
    """A process that is a task; blocking calls in it are ``await aio.…``."""

    __slots__ = (
        *("_alarm", "_due", "_future", "_steps", "_turn_began", "_waits", "implicit"),
        *("_outer", "has_left_block", "is_temporary", "jobs", "loop", "task"),
    )
    kind = "async"
    is_task = True

    def __init__(
        self,
        node: "Node",
        pid: Any,
        fn: Callable[..., Any] | None,
        args: Any,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        super().__init__(node, pid, fn, args)
        self.loop = loop
        self._future: asyncio.Future[None] | None = None
        self._waits: LoopWaits  # set together with ``_future``
        # The timer for ``deadline``. It may be due earlier and belong to a wait that is over: a
        # timer for each wait would take as long as the rest of it.
        self._alarm: LoopTimer | None = None
        self._due = FOREVER  # when it is due, by the node's clock
        self.task: asyncio.Task[Any] | None = None
        self.jobs: list[concurrent.futures.Future[Any]] = []  # awaited when it was cancelled
        self._turn_began = self.born  # when it last waited in otpy, or yielded
        self._steps = 0  # calls of ``turn_is_over`` since then
        self.is_temporary = False  # made for one call or block
        self.implicit = False  # made for a plain task; the tasks that it starts are plain
        self.has_left_block = False
        self._outer: TaskProcess | None  # set together with ``has_left_block``

    def leave_block(self, outer: "TaskProcess | None") -> None:
        """Pass the tasks of an ``aio.attached()`` block on to the process around it, if any.

        The tasks of a block that was killed stay with it, so they get ``ProcessExit``.
        """
        if self.alive:
            self._outer = outer and outer.outside_blocks()
            self.has_left_block = True
            self.task = None

    def outside_blocks(self) -> "TaskProcess | None":
        """Return this process or, if its block has ended, the nearest one around that block."""
        proc: TaskProcess | None = self
        while proc is not None and proc.has_left_block:
            proc = proc._outer
        return proc

    @staticmethod
    def is_work_over() -> bool:
        """Return whether the process or a term for which the calling code works has ended."""
        if (origin := ORIGIN.get()) is None:
            return False
        return not origin.proc.alive or any(x.is_over or x.is_lost() for x in terms_of(*origin))

    def wake(self) -> None:
        self.waiting = RUNNING
        future, self._future = self._future, None
        if future is None:
            return
        try:
            if _loop_of_thread() is self.loop:
                finish_future(future)
            elif self.node.simulated:  # the seed decides about each wake-up
                self.on_loop(finish_future, future)
            else:
                self._waits.wake(self, future)
        except BaseException:  # Ctrl-C, maybe before the task was woken
            self.on_loop(finish_future, future)
            raise

    def abandon(self) -> None:
        if self.waiting:
            self.wake()
        elif self.fn is not None and self.task is not None:
            # The task runs, or awaits something that is not otpy's. A task that only acts as a
            # process for a while belongs to other code: it gets ``ProcessExit`` at its next otpy
            # call.
            self.on_loop(self._cancel)

    def _cancel(self) -> None:
        """Cancel the task; remember the thread jobs that it awaits, which cannot be cancelled."""
        if self.task is not None:
            self.jobs += awaited_jobs(self.task)
            self.task.cancel()

    def on_loop(self, do: Callable[..., Any], *args: Any) -> None:
        try:
            self.loop.call_soon_threadsafe(do, *args)
        except RuntimeError:  # the loop is closed, and the task will never go on
            self.stranded()

    def stranded(self) -> None:
        """End the process, whose event loop is gone; called from a thread that holds no locks."""
        self.node.kernel.post(None, lambda: self.end(KILLED))

    def runs_elsewhere(self) -> bool:
        runs = self.task is not None or bool(self.jobs)
        return self.waiting == RUNNING and runs and TASK_PROCESS.get() is not self

    def interrupt_wait(self) -> None:
        # A callback of a server may finish, whatever it awaits, as on a thread. A plain coroutine
        # may have no end, so it is cancelled.
        if self.task is not None and self.server is None:
            self.on_loop(self._cancel)

    def park(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        code = sync_code()
        if code is None:
            # otpy's functions check this before they do anything, so only other code gets here.
            raise WouldBlockLoop(f"{self.pid!r} runs on an event loop, which this would block")
        if was_interrupted(self):  # other tasks would run in the middle of an otpy operation
            raise WouldBlockLoop("a destructor or a signal handler cannot wait on an event loop")
        _have_awaited(code, self.wait(mode, deadline, seen))

    def turn_is_over(self) -> bool:
        self._steps += 1
        now = self.node.clock.now()
        return self._steps >= MAX_DISPATCH_MESSAGES or now - self._turn_began >= TIME_SLICE

    def yield_now(self) -> None:
        code = sync_code()
        if code is not None and not was_interrupted(self):
            _have_awaited(code, self.yield_async())

    async def yield_async(self) -> None:
        await asyncio.sleep(0)
        self._steps, self._turn_began = 0, self.node.clock.now()
        if not self.alive:
            self.raise_dead()

    async def wait(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        """Do what ``park`` does, in the process's own coroutine."""
        future, waits = self.loop.create_future(), THREAD.waits
        if waits is None or waits.loop() is not self.loop:
            waits = THREAD.waits = LoopWaits(self.loop)
        with self.lock:
            if not self.alive:
                self.raise_dead()
            leaves = self.ending.reason is not None and self.may_leave_in(mode)
            if not leaves:
                if self.reply is not None or (
                    mode >= ANY and self.mailbox and self.has_unseen(seen)
                ):
                    return
                self.deadline = deadline
                self.waiting = mode
                self._waits, self._future = waits, future
        if leaves:
            self.leave(mode)
            return
        if deadline is not None and deadline < self._due:
            if self.is_temporary and deadline - self.node.clock.now() > ARM_DELAY:
                waits.add(self)
            else:
                self._arm(deadline)
        try:
            await future
        finally:
            waits.waiting.pop(self, None)
            self.deadline = None
            self._steps, self._turn_began = 0, self.node.clock.now()
            if self.waiting:  # ``wake`` has not ended this wait
                with self.lock:
                    self.waiting = RUNNING
                    self._future = None
        if not self.alive:
            self.raise_dead()

    def _arm(self, deadline: float) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        left = max(0.0, deadline - self.node.clock.now())
        self._alarm, self._due = call_later(self.node, self.loop, left, self._on_alarm), deadline

    def _on_alarm(self) -> None:
        self._alarm, self._due = None, FOREVER
        self.check_wait()

    def check_wait(self) -> None:
        future, until = self._future, self.deadline
        if future is None or until is None:
            return
        if until <= self.node.clock.now():
            finish_future(future)
        else:
            self._arm(until)

    def start(self) -> None:
        if _loop_of_thread() is self.loop:
            self._begin()
        else:
            self.on_loop(self._begin)

    def _begin(self) -> None:
        context = contextvars.copy_context()
        # Set before the task's first step, which a simulated loop assigns to this process.
        context.run(TASK_PROCESS.set, self)
        if self.node.has_elections:
            context.run(ORIGIN.set, Origin(self))
        name = f"otpy {self.pid!r}"
        context.run(lambda: self.loop.create_task(self._run(), name=name))

    async def _run(self) -> None:
        # Set here, because an eager task runs before ``create_task`` returns. Set before the check
        # of ``alive``, because a killer cancels the task that it finds.
        self.task = asyncio.current_task()
        error: BaseException | None = None
        try:
            if not self.alive:
                self.raise_dead()
            if self.server is not None:
                await scoped(self.node, partial(await_step, self.server.begin))
                await self.serve_async(self.server)
            elif self.fn is not None:
                await scoped(self.node, partial(self.fn, *self.args))
        except GeneratorExit:
            # The event loop is gone, and the garbage collector closes this coroutine in the context
            # of whatever runs on this thread.
            if not self.node.simulated:
                self.stranded()
            raise
        except BaseException as raised:  # noqa: BLE001 - any exception may end a body
            error = raised
        leaves = self.ending.reason is not None and isinstance(error, asyncio.CancelledError)
        reason = self.ending.reason if leaves else outcome(self, error)
        error = None  # its traceback refers to this frame, and so to all that the process had
        try:
            if self.node.resources.table:
                await self.node.resources.task_over(self)
            await LOG_THREAD.wait_async(self)  # a report is logged before the end is announced
        finally:
            self.task = None
            TASK_PROCESS.set(None)
            if not (self.part_of or self.term or self.node.cluster_names(self.pid)):
                self.jobs.clear()
            self._end_after_jobs(reason)

    def _end_after_jobs(self, reason: Any) -> None:
        self.jobs = [job for job in self.jobs if not job.done()]
        if self.jobs:
            self.jobs[0].add_done_callback(lambda _: self._end_after_jobs(reason))
        else:
            self.end(reason)
            self.forget_body()

    def end(self, reason: Any) -> None:
        super().end(reason)
        has_crashed = self.server is not None and not is_shutdown(self.reason)
        if has_crashed and not (self.node.simulated or is_demotion(self.reason)):
            self.node.own(StrayTasks).watch(self, class_name(class_of(self)), self.loop)
        alarm, self._alarm = self._alarm, None
        if alarm is not None and _loop_of_thread() is self.loop:
            alarm.cancel()  # it would keep this record until it is due
        elif alarm is not None:
            call_from_thread(self.loop, alarm.cancel)
        if self.node.resources.table:
            self.node.resources.task_ended(self)

    async def serve_async(self, server: LoopInterface) -> None:
        """Do what ``serve`` does in the other executors."""
        if JOINED.on(self.node) is not None:
            server = _in_scopes(self.node, server)
        now = self.node.clock.now
        while self.alive:
            if self.ending.reason is not None:
                self.leave()
            if self.mailbox and (item := self.next_item()) is not NOTHING:
                self.handled += 1
                self.timing, self.is_busy = None, True
                try:  # as ``await_step``, without a coroutine for each item
                    result = server.handle(item)
                    if result is not None and is_awaitable(result):
                        await result
                except LastWork as last:
                    await last.rest
                if self.mailbox:  # ``turn_is_over``, inlined
                    self._steps = steps = self._steps + 1
                    if steps >= MAX_DISPATCH_MESSAGES or now() - self._turn_began >= TIME_SLICE:
                        self.is_busy = False
                        await self.yield_async()
                continue
            self.is_busy = False
            idle = server.idle_timeout
            deadline = None if idle is None else now() + idle
            # A loop's timers may fire early by the resolution of its clock.
            while not self.mailbox and (deadline is None or now() < deadline):
                await self.wait(ANY, deadline)
            if idle is not None and self.turn_is_over():  # a timeout of 0 has not waited
                await self.yield_async()
            if deadline is not None and not self.mailbox and now() >= deadline:
                self.timing, self.is_busy = None, True
                await await_step(server.handle, TIMED_OUT)


def work_on_loop(loop: asyncio.AbstractEventLoop) -> Iterator[tuple[Work, contextvars.Context]]:
    scheduled = list(getattr(loop, "_scheduled", ()))  # uvloop does not show its timers
    timers = [one for one in scheduled if not one.cancelled()]
    for work in (*asyncio.all_tasks(loop), *timers):
        yield work, work.get_context()


def creator_in(context: contextvars.Context) -> TaskProcess | None:
    """Return the process that the task or timer with this context belongs to, if any."""
    proc = context.get(TASK_PROCESS)
    return proc and proc.outside_blocks()


def tasks_and_creators() -> Iterator[tuple[str, TaskProcess | None]]:
    """Yield the name and the creator of each task on this loop, unless it is being cancelled."""
    for work, context in work_on_loop(asyncio.get_running_loop()):
        creator = creator_in(context)
        is_own = creator is None or creator.task is work
        if isinstance(work, asyncio.Task) and not is_own and not work.cancelling():
            yield name_of_work(work), creator


def name_of_work(work: Work) -> str:
    """Return the text for a task or timer in the log. It is the same for all runs of that code."""
    if isinstance(work, asyncio.Task):
        return f"the task {getattr(work.get_coro(), '__qualname__', '?')}"
    return f"the timer {code_name(getattr(work, '_callback', work))}"


def awaited_jobs(task: "asyncio.Task[Any]") -> "list[concurrent.futures.Future[Any]]":
    """Return the thread jobs that a task awaits, as of ``asyncio.to_thread``.

    They may be hidden in ``wait_for``, ``gather``, ``shield`` or a ``TaskGroup``. asyncio connects
    futures by callbacks and has no API to follow them, so this looks into these and into the local
    variables of the coroutines that wait.
    """
    found: list[concurrent.futures.Future[Any]] = []
    seen: set[int] = set()
    left: list[Any] = [task]
    while left and len(seen) < MAX_SEARCHED_AWAITABLES:
        one = left.pop()
        if id(one) in seen:
            continue
        seen.add(id(one))
        if isinstance(one, concurrent.futures.Future):
            if not one.done():
                found.append(one)  # pyright: ignore[reportUnknownArgumentType]
        elif isinstance(one, asyncio.Future):
            future: Any = cast("Any", one)
            if isinstance(one, asyncio.Task):
                left.append(one.get_coro())
            left += [getattr(future, "_fut_waiter", None), *getattr(future, "_children", ())]
            for callback, *_ in getattr(future, "_callbacks", None) or ():
                left += [
                    cell.cell_contents for cell in getattr(callback, "__closure__", None) or ()
                ]
        elif is_coroutine(one):
            left.append(one.cr_await)
            if one.cr_frame is not None:
                left += [x for x in one.cr_frame.f_locals.values() if isinstance(x, AWAITABLE)]
        elif isinstance(one, asyncio.TaskGroup):
            left += getattr(one, "_tasks", ())
    return found


def awaited_result(value: Any) -> Any:
    """Return the result of a user's function; await it first if it is a coroutine.

    Only code that a task runs can await. Elsewhere the coroutine is returned.
    """
    code = sync_code()
    return value if code is None or not is_coroutine(value) else _have_awaited(code, value)


def _have_awaited[T](code: SyncCode, awaitable: Awaitable[T]) -> T:
    """Let the task that runs this code await something; return or raise the outcome."""
    if code.closed:
        if is_coroutine(awaitable):
            awaitable.close()
        raise greenlet.GreenletExit
    if tool_name(DEBUGGER) or sys.gettrace():
        prepare_stack()
    assert code.parent is not None
    value: T = code.parent.switch(awaitable)
    return value


def required_loop() -> asyncio.AbstractEventLoop:
    """Return asyncio's running loop. Raises ``RuntimeError`` with advice for a task of trio."""
    loop = _loop_of_thread()
    if loop is None:
        raise RuntimeError(NO_ASYNCIO) from None
    return loop


def task_process(node: "Node") -> TaskProcess:
    """Return a new process for the current task; the caller makes it current and ends it."""
    node.check()
    loop = _loop_of_thread() or required_loop()  # this saves a call on a hot path
    proc = TaskProcess(node, node.new_pid(), None, (), loop)
    proc.task = asyncio.current_task()
    node.procs[proc.pid] = proc
    return proc


def become_process(node: "Node") -> TaskProcess:
    """Make the current task a process until it ends, as a thread has an implicit one."""
    proc = task_process(node)
    proc.implicit = True
    TASK_PROCESS.set(proc)
    assert proc.task is not None
    proc.task.add_done_callback(lambda task: proc.end(reason_after(_error_of(task))))
    return proc


def reason_after(error: BaseException | None) -> Any:
    """Return the exit reason of a plain coroutine's process, given what the coroutine raised.

    A cancellation asks for a graceful end, as ``process.exit(pid, "shutdown")`` does.
    """
    if error is None:
        return NORMAL
    return SHUTDOWN if isinstance(error, asyncio.CancelledError) else reason_of(error)


def _error_of(task: "asyncio.Task[Any]") -> BaseException | None:
    """Return the exception that ended a task, or None.

    ``task.exception()`` would mark it as retrieved, and asyncio reports only those that are not.
    """
    if task.cancelled():
        return asyncio.CancelledError()
    error: BaseException | None = getattr(task, "_exception", None)
    return error


async def await_step(step: Callable[..., Any], *args: Any) -> None:
    """Call a method of a behaviour's loop; await what it returns, and its ``terminate``."""
    try:
        result = step(*args)
        if result is not None and is_awaitable(result):
            await result
    except LastWork as last:
        await last.rest


def step_in_task(step: Callable[..., Any], *args: Any) -> None:
    """Have the task call and await a method of a loop, while the code of ``run_sync`` waits.

    ``LastWork`` passes through that code, so that its greenlet is free before ``terminate`` runs.
    """
    code = greenlet.getcurrent()
    assert isinstance(code, SyncCode)
    _have_awaited(code, _call_step(step, args))


async def _call_step(step: Callable[..., Any], args: tuple[Any, ...]) -> None:
    result = step(*args)
    if result is not None and is_awaitable(result):
        await result


def _in_scopes(node: "Node", loop: LoopInterface) -> Any:
    return WrappedLoop(loop, lambda item: scoped(node, partial(await_step, loop.handle, item)))


def _resume(future: "asyncio.Future[None]") -> None:
    """Do as ``finish_future``, in a callback of the loop, and run the task that waits at once.

    The future would schedule the task for the loop's next iteration, which adds a seventh to a call
    from a coroutine. asyncio has no API to read the callbacks of a future.
    """
    if future.done():
        return
    callbacks: list[Any] = list(getattr(future, "_callbacks", None) or ())
    for callback, _ in callbacks:
        future.remove_done_callback(callback)
    future.set_result(None)
    for callback, context in callbacks:
        context.run(callback, future)


class LoopThread:
    """The node's own asyncio loop, on a thread of its own; made on first use."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.loop = asyncio.new_event_loop()
        if isinstance(self.loop, asyncio.BaseEventLoop):
            vars(self.loop)["time"] = clocks.monotonic  # servers go on while the time is frozen
        self._over = False
        name = f"otpy-loop-{node.name}"
        self.thread = threading.Thread(target=self._main, name=name, daemon=True)
        try:
            self.thread.start()
        except BaseException as error:
            recover_from_thread_start(error)
            if not isinstance(error, RuntimeError):
                raise
            self.loop.close()  # the system has no more threads
            raise StartError("system_limit", f"no event loop for {node.name}: {error}") from error

    def _main(self) -> None:
        THREAD.node = self.node
        asyncio.set_event_loop(self.loop)
        while not self._over:
            # ``SystemExit`` in a task or a callback ends ``run_forever``, and any code may stop the
            # loop. Other processes live on this loop, so it goes on.
            try:
                self.loop.run_forever()
            except BaseException:
                LOG.exception("%s: code on the event loop exited; the loop goes on", self.node.name)
        self.loop.close()

    def stop(self, timeout: float) -> None:
        """Stop the loop and its thread; its tasks have ``timeout`` seconds to end first.

        The others are cancelled, and may clean up. So may asynchronous generators.
        """
        asyncio.run_coroutine_threadsafe(self._finish(timeout), self.loop)
        self.thread.join(timeout + 2 * CLEAN_UP + 1.0)

    async def _finish(self, timeout: float) -> None:
        rest = asyncio.all_tasks() - {asyncio.current_task()}
        if rest:
            _, late = await asyncio.wait(rest, timeout=timeout)
            if late:
                self._warn_of_leftovers(late, timeout)
                for task in late:
                    task.cancel()
                await asyncio.wait(late, timeout=CLEAN_UP)
        generators = asyncio.create_task(self.loop.shutdown_asyncgens())
        await asyncio.wait({generators}, timeout=CLEAN_UP)
        self._over = True
        self.loop.call_soon(self.loop.stop)

    def _warn_of_leftovers(self, late: "set[asyncio.Task[Any]]", seconds: float) -> None:
        by_task = {work: name_of_work(work) for work in late}
        for work, context in work_on_loop(self.loop):
            # A process that has ignored its kill is better known by the code that it runs.
            if (proc := creator_in(context)) is not None and proc.task is work and work in late:
                by_task[work] = f"the process that runs {code_of(proc)}"
        names = sorted(set(by_task.values()))
        if len(names) > MAX_NAMED_TASKS:
            names[MAX_NAMED_TASKS:] = [f"and {len(names) - MAX_NAMED_TASKS} more"]
        LOG.warning(LEFTOVER_TASKS, self.node.name, seconds, ", ".join(names))
