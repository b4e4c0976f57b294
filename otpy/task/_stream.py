"""``async_stream``: the iterator in the consumer, and the process that runs the tasks.

The consumer takes inputs and yields results, in the order that ``_machine.py`` decides. A second
process, the stream's monitor, starts the tasks, links to them if they are to be linked, and
enforces their timeouts, even while the consumer does something else. Rules:

- The consumer fetches results with calls, so they never enter its mailbox.
- The monitor traps exits if the consumer did at the start. Otherwise a linked task that fails ends
  the monitor, and this ends the consumer.
- A task is finished when its process has ended, not when its result has arrived.
"""

import sys
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Generic, Literal, TypedDict, TypeVar

from otpy import gen_server, process
from otpy._behaviours import isolation
from otpy._behaviours._bytecode import discards_result_of
from otpy._behaviours._closing import ClosingIterator
from otpy._behaviours.results import Done, Exited, NoReply, Ok, Stop
from otpy._runtime._current import (
    current,
    current_for_blocking,
    current_or_none,
    may_wait,
    running_loop,
)
from otpy._runtime._watch.interrupt import is_own
from otpy._runtime.arguments import check_flag, check_function, check_timeout
from otpy._runtime.process_state import Cast, From, Process
from otpy._runtime.reports import code_name
from otpy._runtime.source_lines import OTPY
from otpy._runtime.spawning import kind_of
from otpy._runtime.threads import ThreadProcess
from otpy._runtime.waiting import receive_answer
from otpy._system.kernel import granted_cpus, usable_cpus
from otpy.gen_server import GenServer
from otpy.task._machine import StreamWindow
from otpy.task._process import Origin, Task, end, origin, start_async, take_variables
from otpy.terms.errors import (
    BadArgument,
    CallExit,
    CallTimeout,
    OtpyError,
    ProcessExit,
    WouldBlockLoop,
)
from otpy.terms.messages import Down, Exit, Timeout
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, NORMAL, SHUTDOWN, is_word
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds, is_whole

# Relies on internals of CPython: a destructor runs as soon as the last reference is gone. If that
# changes, the tasks of a stream keep running after a ``break``. Check with
# tests/across/conformance/test_task_stream.py.

A = TypeVar("A")
T = TypeVar("T")
OnTaskTimeout = Literal["exit", "kill_task"]
Start = Callable[[Process, Callable[..., Any], tuple[Any, ...], bool, Origin], Task[Any]]
CLOSE: Final = "close"
BEGAN: Final = "began"  # with the position of an isolated task, whose time-out runs from then on
TIMED_OUT: Final = Exited("timeout")


class StreamOptions(TypedDict, total=False):
    """The options of ``task.async_stream``, which documents them and gives their defaults."""

    max_concurrency: int | None
    ordered: bool
    timeout: Seconds | None
    on_timeout: OnTaskTimeout
    zip_input_on_exit: bool
    green: bool
    isolated: bool
    max_memory: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The checked options of a stream. ``start`` starts a task. Raises ``BadArgument``."""

    called: str  # the function that errors name
    fn: Callable[..., Any]
    args: tuple[Any, ...]
    max_concurrency: int | None
    ordered: bool
    timeout: float | None
    on_timeout: OnTaskTimeout
    zip_input_on_exit: bool
    green: bool
    start: Start = start_async
    isolated: bool = False
    max_memory: int | None = None
    is_local: bool = True  # False if a supervisor of another node starts the tasks
    __released_fields__: ClassVar[int] = 10  # the encoding by position has only these

    def __post_init__(self) -> None:
        check_function(self.called, self.fn)
        most = self.max_concurrency
        if most is not None and not is_whole(most, 1):
            raise BadArgument(
                f"max_concurrency={shown(most)}; expected a whole number of at least 1"
            )
        check_timeout(self.timeout)
        if self.on_timeout not in ("exit", "kill_task"):
            raise BadArgument(
                f"on_timeout={shown(self.on_timeout)}; expected 'exit' or 'kill_task'"
            )
        check_flag("ordered", self.ordered)
        check_flag("zip_input_on_exit", self.zip_input_on_exit)
        check_flag("green", self.green)
        isolation.marked(self.called, self.fn, self.green, self.isolated, self.max_memory)

    @property
    def kind(self) -> str:
        """The kind of process that the stream's monitor is: a key of ``MONITORS``."""
        if self.isolated:
            return "thread"
        if self.start is start_async:
            return kind_of(self.fn, self.green)
        return "green" if self.green else "kernel"  # a supervisor starts the tasks: no blocking

    @property
    def request(self) -> tuple[Any, ...]:
        """The call that errors name."""
        module, _, function = self.called.partition(".")
        return (module, function, (self.timeout,))

    def timeout_error(self) -> CallTimeout:
        error = CallTimeout("timeout", self.request)
        error._hint = (
            f": {code_name(self.fn)} took longer than {self.timeout:g} s for one item. If it needs "
            "longer, pass a larger timeout= to the stream, or None"
        )
        return error


@dataclass(frozen=True, slots=True)
class Failed:
    """The result of a task that could not be started."""

    error: OtpyError


@dataclass(slots=True)
class _Running:
    position: int
    pid: Pid
    result: Done[Any] | None = None
    timed_out: bool = False


class StreamMonitor(GenServer[None]):
    """The process that runs the tasks of a stream; on a thread, because starting one takes time."""

    def init(self, arg: tuple[Options, Pid, Origin, bool, Context]) -> Any:
        self.options, self.consumer, self.origin, trap_exit, context = arg
        take_variables(context)  # its tasks copy them
        process.flag(trap_exit=trap_exit)
        self.watch = process.monitor(self.consumer)
        self.running: dict[Ref, _Running] = {}
        self.deadlines: deque[tuple[float, Ref]] = deque()  # in order, as all timeouts are equal
        self.results: list[tuple[int, Any]] = []
        self.asked: From | None = None
        self.closing = False
        reuses = self.options.isolated and self.options.is_local
        size = reuses and (self.options.max_concurrency or granted_cpus())
        self.workers = process.own(isolation.functions().Workers(size)) if size else None
        return Ok(None)

    def handle_call(self, request: Any, from_: From, state: None) -> Any:
        self.asked = from_
        return self._ordered(request)

    def handle_cast(self, request: Any, state: None) -> Any:
        if is_word(request, CLOSE):
            process.unlink(self.consumer)
        return self._ordered(request)

    def _ordered(self, request: Any) -> Any:
        """Close the stream, or start tasks for further inputs."""
        if is_word(request, CLOSE):
            return self._close()
        if not self.closing:
            self._start(request)
        return self._go_on()

    def handle_info(self, message: Any, state: None) -> Any:
        match message:
            case (Ref() as ref, value) if ref in self.running:
                self.running[ref].result = Done(value)
            case (str() as word, int() as position) if word == BEGAN:
                for ref, task in self.running.items():
                    if task.position == position:
                        self._time(ref)
            case Down(ref, _, reason) if ref == self.watch:
                return Stop((SHUTDOWN, reason))
            case Down(ref, _, reason):
                self._ended(ref, reason)
            case Exit() | Timeout():
                pass  # a linked task also sends a ``Down``; ``_left`` finds late tasks
            case _:
                return super().handle_info(message, state)
        return self._go_on()

    def terminate(self, reason: Any, state: None) -> None:
        """End the linked tasks, even if the consumer has ended with "normal"."""
        links = process.info(process.self_pid(), "links")
        linked = links["links"] if links is not None else ()
        for task in self.running.values():
            if task.pid in linked:
                process.exit(task.pid, SHUTDOWN)

    def _start(self, inputs: list[tuple[int, Any]]) -> None:
        me = current()
        options = self.options
        for position, value in inputs:
            fn, limit = options.fn, None
            if options.isolated:
                if options.timeout is not None and not me.node.simulated:
                    limit = isolation.TimeLimit(options.timeout, me.pid, (BEGAN, position))
                fn = isolation.IsolatedFunction(fn, options.max_memory, self.workers, limit)
            try:
                given = (value, *options.args)
                task = options.start(me, fn, given, options.green, self.origin)
            except OtpyError as error:
                self.results.append((position, Failed(error)))
                continue
            assert task.pid is not None
            self.running[task.ref] = _Running(position, task.pid)
            if limit is None:
                self._time(task.ref)

    def _time(self, ref: Ref) -> None:
        if self.options.timeout is not None:
            self.deadlines.append((current().node.clock.now() + self.options.timeout, ref))

    def _ended(self, ref: Ref, reason: Any) -> None:
        task = self.running.pop(ref, None)
        if task is None:
            return
        if task.result is not None:
            self.results.append((task.position, task.result))
        else:
            self.results.append((task.position, TIMED_OUT if task.timed_out else Exited(reason)))

    def _go_on(self) -> Any:
        if self.closing:
            return self._close() if not self.running else None
        asked = self.asked
        if asked is not None and self.results:
            self.asked = None
            gen_server.reply(asked, self.results)
            self.results = []
        return NoReply(timeout=self._left())

    def _left(self) -> float | None:
        """Kill the tasks that are late; return the seconds until the next one is, or None."""
        now = current().node.clock.now()
        deadlines = self.deadlines
        while deadlines:
            deadline, ref = deadlines[0]
            task = self.running.get(ref)
            if task is not None and deadline > now:
                return deadline - now
            deadlines.popleft()
            if task is not None and task.result is None:
                task.timed_out = True
                end(task.pid, KILL)
        return None

    def _close(self) -> Any:
        if not self.closing:
            self.closing = True
            for task in self.running.values():
                end(task.pid, KILL)
        if self.running:
            return NoReply()
        if self.asked is not None:
            gen_server.reply(self.asked, None)
        return Stop(NORMAL)


class GreenStreamMonitor(StreamMonitor, green=True):
    """The monitor of green tasks; it shares their thread, which saves a thread switch per task."""


class KernelStreamMonitor(StreamMonitor, kernel=True):
    """The monitor of tasks that start at once: async ones, and those that a supervisor starts."""


MONITORS = {
    "thread": StreamMonitor,
    "green": GreenStreamMonitor,
    "async": KernelStreamMonitor,
    "kernel": KernelStreamMonitor,
}


class Stream(ClosingIterator, Generic[A, T]):
    """The iterator that ``async_stream`` returns; ``with`` closes it at the end of the block."""

    def __init__(self, enumerable: Iterable[A], options: Options) -> None:
        try:
            self._source: Iterator[A] | None = iter(enumerable)
        except TypeError as error:
            raise BadArgument(f"{options.called}: {text_of(error)}; expected an iterable") from None
        self._options = options
        most = options.max_concurrency or (granted_cpus() if options.isolated else usable_cpus())
        self._window = StreamWindow(most, options.ordered)
        self.consumer: Process | None = None
        self._monitor: Pid | None = None
        _refuse_if_discarded(options)

    def _take_inputs(self, window: StreamWindow) -> list[tuple[int, A]]:
        source, taken = self._source, list[tuple[int, A]]()
        while window.wants_input and source is not None:
            try:
                value = next(source)
            except StopIteration:
                window.ended = True
                break
            taken.append((window.take(value), value))
        return taken

    def _took(self, window: StreamWindow, results: list[tuple[int, Any]]) -> None:
        options = self._options
        for position, result in results:
            if isinstance(result, Failed):
                raise result.error
            if result is TIMED_OUT and options.on_timeout == "exit":
                raise options.timeout_error()
            if isinstance(result, Exited) and options.zip_input_on_exit:
                result = Exited((window.input_of(position), result.reason))
            window.finish(position, result)

    def _part(self) -> Pid | None:
        """Mark the stream as over; return its monitor if that must still be closed."""
        monitor, self._monitor = self._monitor, None
        self._source = None
        self._window.ended = True  # the consumer's thread may still be using it
        self._window = StreamWindow(1, False)
        self._window.ended = True
        return monitor

    def abandon(self) -> None:
        """End the stream without locks or waiting, so that any code may do it at any time."""
        monitor = self._part()
        if monitor is not None and self.consumer is not None:
            node = self.consumer.node
            proc = node.procs.get(monitor)
            if proc is not None:
                node.kernel.post(None, lambda: proc.put(Cast(CLOSE)))

    def __next__(self) -> Done[T] | Exited:
        called = self._options.called
        if running_loop() is not None and not may_wait():
            raise WouldBlockLoop(
                f"{called} would block the event loop of this thread; "
                f"use async for with aio.{called}(...)"
            )
        me = current_for_blocking(called)
        if self._monitor is None:
            if self._source is None:
                raise StopIteration
            self.consumer = me
            arg = (self._options, me.pid, origin(me), me.trap_exit, copy_context())
            self._monitor = gen_server.start_link(MONITORS[self._options.kind], arg)
        if self.consumer is not me:
            who = self.consumer.pid if self.consumer is not None else None
            raise BadArgument(f"this stream is being consumed by {shown(who)}, not by {me.pid!r}")
        try:
            return self._next(self._monitor)
        except BaseException:
            self.close()
            with suppress(ProcessExit):
                current()  # or a plain thread would get the same exit again in its next call
            raise

    def _next(self, monitor: Pid) -> Done[T] | Exited:
        window = self._window
        while True:
            inputs = self._take_inputs(window)
            if window.has_result:
                if inputs:
                    gen_server.cast(monitor, inputs)
                result: Done[T] | Exited = window.give()
                return result
            if window.over:
                raise StopIteration
            try:
                results = gen_server.call(monitor, inputs, None)
            except CallExit as ended:
                if self._monitor is None:
                    raise StopIteration from None  # another thread has closed the stream
                self._monitor = None
                raise CallExit(_fate(monitor, ended), self._options.request) from None
            if results is None:
                raise StopIteration  # another thread has closed the stream
            self._took(window, results)

    def close(self) -> None:
        """End the stream early; return when the tasks that still ran have been killed.

        Outside the consumer's process it returns at once.
        """
        if self.consumer is None or not _runs_here(self.consumer):
            self.abandon()
            return
        monitor = self._part()
        if monitor is not None:
            process.unlink(monitor)
            with suppress(CallExit):  # the monitor has ended, and its tasks too
                gen_server.call(monitor, CLOSE, None)

    def __del__(self) -> None:
        # If the consumer's own code drops the stream, as after a ``break``, this may wait for the
        # tasks. The garbage collector may run at any time, even during a call, so it must not wait.
        if getattr(self, "_monitor", None) is None:
            return
        if may_wait() and is_own(sys._getframe(1), ""):
            self.close()
        else:
            self.abandon()


def _refuse_if_discarded(options: Options) -> None:
    """Raise ``TypeError`` if the user's statement throws away the stream that it is making."""
    frame = sys._getframe()
    while frame.f_back is not None and frame.f_code.co_filename.startswith(OTPY):
        frame = frame.f_back
    function = options.called.partition(".")[2]
    if discards_result_of(frame, function):
        raise TypeError(
            f"{options.called}(...) only builds an iterator, and this line throws it away. Its "
            "tasks start in a loop over the results, so pass it to list, or use it in a for loop"
        )


def _runs_here(proc: Process) -> bool:
    """Return whether ``proc`` is the current process and alive, without creating a process."""
    here = current_or_none()
    if here is None and isinstance(proc, ThreadProcess):
        return proc.alive and proc.thread is threading.current_thread()
    return proc.alive and here is proc


def _fate(monitor: Pid, ended: CallExit) -> Any:
    """Return why the monitor ended; a linked consumer that does not trap exits ends here too."""
    me = current()
    with me.owned:
        linked = me.links is not None and monitor in me.links
    # While the link exists, the exit signal is on its way.
    last: Exit | None = receive_answer((monitor,), (Exit,), None if linked else 0)
    return ended.reason if last is None else last.reason
