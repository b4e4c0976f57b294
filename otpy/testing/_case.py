"""A test on a node of its own, with the features that ExUnit gives a test.

The fixture ``node`` describes the order in which a test ends.
"""

import asyncio
import inspect
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import wraps
from types import MethodType
from typing import Any

from otpy import global_, process, supervisor
from otpy._behaviours.child_spec import ChildSpec
from otpy._runtime._current import (
    TASK_PROCESS,
    THREAD,
    current,
    running_loop,
    running_task,
    sync_code,
)
from otpy._runtime._default import set_default_node
from otpy._runtime._role import Role
from otpy._runtime._wakeups import WakeupLock
from otpy._runtime.node import Node
from otpy._runtime.ports import Owner
from otpy._runtime.process_state import behaviour_of
from otpy._runtime.reports import shown_reason
from otpy._runtime.tasks import TaskProcess
from otpy._runtime.threads import Parking, ThreadProcess
from otpy.aio import blocking
from otpy.terms.errors import (
    AlreadyStarted,
    BadArgument,
    BadChildSpec,
    CallTimeout,
    ChildError,
    ProcessExit,
    ReceiveTimeout,
)
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NORMAL, SHUTDOWN, is_shutdown, is_word
from otpy.terms.texts import shown
from otpy.testing._leftovers import Processes, Threads

MANY_RESTARTS = 1_000_000  # restarts: a test's supervisor does not give up

# The test's process, in the test body and in its fixtures, async or not.
#
# pytest runs a test on a thread; pytest-asyncio runs an async test and each async fixture as a task
# of its own. All of them are this one process. It waits by blocking its thread where no loop runs,
# and by awaiting in its current task otherwise.


class Exited(Exception):
    """A coroutine of the test exited, by itself or because its process was ended."""

    def __init__(self, reason: Any) -> None:
        super().__init__(f"exited: {shown_reason(reason)}")


class CaseProcess(Parking, TaskProcess):
    __slots__ = ("_wakeup_lock",)
    kind = "thread"

    def __init__(self, node: Node) -> None:
        # It awaits on the loop of its current task, and has no loop without one.
        super().__init__(node, node.new_pid(), None, (), None)  # type: ignore[arg-type]
        self._wakeup_lock = WakeupLock()
        self._wakeup_lock.acquire()
        node.procs[self.pid] = self

    def wake(self) -> None:
        if self._future is None:
            Parking.wake(self)
        else:
            TaskProcess.wake(self)

    def park(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        (TaskProcess if sync_code() is not None else Parking).park(self, mode, deadline, seen)

    @contextmanager
    def as_task(self) -> Generator[None]:
        """Make the running asyncio task this process while the block runs."""
        before = (self.task, self.loop)
        self.task, self.loop = asyncio.current_task(), asyncio.get_running_loop()
        token = TASK_PROCESS.set(self)
        try:
            yield
        except ProcessExit as exit_:
            # ``ProcessExit`` is no ``Exception``, so it would end the task in which anyio runs the
            # whole test.
            raise Exited(exit_.reason) from None
        finally:
            TASK_PROCESS.reset(token)
            self.task, self.loop = before


def _as_the_test() -> AbstractContextManager[None]:
    """Make the running task the test's process, if this thread has one."""
    proc = THREAD.proc
    if isinstance(proc, CaseProcess) and running_task() is not None:  # None under trio
        return proc.as_task()
    return nullcontext()


def as_the_test(fn: Any) -> Any:
    """Return the test or fixture function ``fn``, wrapped to run as the test's process if async."""
    if isinstance(fn, MethodType):
        return MethodType(as_the_test(fn.__func__), fn.__self__)
    if inspect.iscoroutinefunction(fn):
        return _coroutine(fn)
    if inspect.isasyncgenfunction(fn):
        return _generator(fn)
    return fn


def _coroutine(fn: Callable[..., Coroutine[Any, Any, Any]]) -> Any:
    @wraps(fn)
    async def run(*args: Any, **kwargs: Any) -> Any:
        with _as_the_test():
            return await fn(*args, **kwargs)

    return run


def _generator(fn: Callable[..., AsyncGenerator[Any]]) -> Any:
    @wraps(fn)
    async def run(*args: Any, **kwargs: Any) -> AsyncGenerator[Any]:
        # Setup and teardown may run in different tasks.
        made = fn(*args, **kwargs)
        while True:
            try:
                with _as_the_test():
                    value = await anext(made)
            except StopAsyncIteration:
                return
            yield value

    return run


def _start_node(options: dict[str, Any] | None) -> Node:
    """Start the node of a test. It has a mesh only if there are ``options`` of ``start_node``."""
    name = "test@127.0.0.1"
    if options is None:
        node = Node(name).start()
        node.own(Role).is_test = True
        global_.start(node)
        return node
    from otpy._cluster.start import start_node  # most tests need no mesh
    from otpy._distribution.cookie import cookie_for_test

    # Unless the test asks for it, the node neither finds nor admits the user's other nodes.
    defaults: dict[str, Any] = {"cookie": cookie_for_test()}
    if options.get("directory") is None and options.get("network") is None:
        defaults["discovery"] = []
    node = start_node(name, **(defaults | options))
    node.own(Role).is_test = True
    return node


class Case:
    """A node, the test as one of its processes, and the cleanup after the test."""

    def __init__(
        self,
        stop_timeout: float = 10.0,
        leaves_processes: bool = False,
        options: dict[str, Any] | None = None,
    ) -> None:
        self.stop_timeout = stop_timeout
        self.leaves_processes = leaves_processes
        self.threads = Threads()
        self.node = _start_node(options)
        self.node.owner = Owner()
        set_default_node(self.node)
        self.processes = Processes(self.node)
        self._before = THREAD.proc
        self._runner: ThreadProcess = self.node.implicit()
        self.test = CaseProcess(self.node)
        self._supervisor: Pid | None = None
        self._callbacks: dict[Any, Callable[[], Any]] = {}
        self.end_reported = False  # whether the exit of the test's process was reported
        THREAD.proc = self.test

    # The functions that the fixtures of ``plugin.py`` return and describe.

    def _check_caller(self, what: str) -> None:
        if current() is not self.test:
            raise BadArgument(f"{what} can only be invoked from the test process")

    def start_supervised(self, child: Any, **overrides: Any) -> Any:
        self._check_caller("start_supervised")
        spec = supervisor.child_spec(child, **overrides)
        if running_loop() is not None:
            return blocking(self._start_child, spec)
        return self._start_child(spec)

    def _start_child(self, spec: ChildSpec) -> Any:
        if self._supervisor is None:
            # Another process starts the supervisor, so that it outlives the test's process.
            before, THREAD.proc = THREAD.proc, self._runner
            try:
                self._supervisor = supervisor.start_link([], max_restarts=MANY_RESTARTS)
            finally:
                THREAD.proc = before
        try:
            return supervisor.start_child(self._supervisor, spec)
        except (AlreadyStarted, ChildError) as failed:
            ids = (row.id for row in supervisor.which_children(self._supervisor))
            if isinstance(failed, AlreadyStarted) and spec.id not in ids:
                raise
            text = f"a child with the id {shown(spec.id)} is there already; give another id="
            raise BadChildSpec(("duplicate_child_name", spec.id), text) from failed

    def start_link_supervised(self, child: Any, **overrides: Any) -> Any:
        self._check_caller("start_link_supervised")
        started = self.start_supervised(child, **overrides)
        if running_loop() is not None:
            return _linked_async(started)
        process.link(started)
        return started

    def stop_supervised(self, child_id: Any) -> Any:
        self._check_caller("stop_supervised")
        if running_loop() is not None:
            return blocking(self._stop_child, child_id)
        self._stop_child(child_id)
        return None

    def _stop_child(self, child_id: Any) -> None:
        if self._supervisor is None:
            raise ChildError(
                "not_found", f"{shown(child_id)} was not started with start_supervised"
            )
        supervisor.terminate_child(self._supervisor, child_id)
        try:
            supervisor.delete_child(self._supervisor, child_id)
        except ChildError as gone:
            if gone.reason != "not_found":  # the supervisor deletes a temporary child itself
                raise

    def on_exit(self, callback: Callable[[], Any], ref: Any = None) -> None:
        self._check_caller("on_exit")
        if not callable(callback):
            raise BadArgument(f"on_exit({shown(callback)}): expected a function without arguments")
        self._callbacks[object() if ref is None else ref] = callback

    # After the test.

    def close(self) -> list[str]:
        """End the test, and return its failures."""
        failures: list[str] = []
        self.node.deadline.waits_for_tasks = False
        THREAD.proc = self._runner
        try:
            self._end_test(failures)
            self._stop_children(failures)
            for callback in reversed(list(self._callbacks.values())):
                self._run(callback, failures)
            if not self.leaves_processes:
                failures.extend(self.processes.left_behind())
        finally:
            set_default_node(None)
            THREAD.proc = self._before
            orphans = self.node.stop()
        if orphans:
            failures.append(f"bodies still running after the test: {orphans}")
        failures.extend(self.threads.left_behind())
        return failures

    def _end_test(self, failures: list[str]) -> None:
        test = self.test
        if test.alive:
            linked = filter(None, map(self.node.procs.get, list(test.links or ())))
            servers = [proc.pid for proc in linked if behaviour_of(proc).parent == test.pid]
            refs = [process.monitor(pid) for pid in servers]
            test.end(SHUTDOWN)
            # These servers run ``terminate`` as they end, which a stop of the node would cut short.
            until = self.node.clock.now() + self.stop_timeout
            for ref in refs:
                with suppress(ReceiveTimeout):
                    _down(ref, max(0.0, until - self.node.clock.now()))
        elif not is_shutdown(test.reason) and not self.end_reported:
            failures.append(self.how_it_ended())

    def how_it_ended(self) -> str:
        """Return ExUnit's message for a test whose process was ended from outside."""
        self.end_reported = True
        return f"** (EXIT from {self.test.pid!r}) {shown_reason(self.test.reason)}"

    def _stop_children(self, failures: list[str]) -> None:
        if self._supervisor is None or not process.alive(self._supervisor):
            return
        process.unlink(self._supervisor)
        try:
            supervisor.stop(self._supervisor, SHUTDOWN, self.stop_timeout)
        except CallTimeout:
            failures.append(f"supervisor shutdown timed out after {self.stop_timeout} s")

    def _run(self, callback: Callable[[], Any], failures: list[str]) -> None:
        _, ref = process.spawn_monitor(callback)
        if not is_word(reason := _down(ref, None).reason, NORMAL):
            failures.append(f"on_exit callback {shown(callback)} exited: {shown_reason(reason)}")


async def _linked_async(started: Awaitable[Pid]) -> Pid:
    pid = await started
    process.link(pid)
    return pid


def _down(ref: Ref, timeout: float | None) -> Down:
    down: Down = process.receive(Down, where=lambda down: down.ref == ref, timeout=timeout)
    return down
