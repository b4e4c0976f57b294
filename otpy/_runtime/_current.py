"""The current process of a thread or a coroutine."""

import os
import sys
import threading
from collections import deque
from collections.abc import Callable
from contextvars import Context, ContextVar
from types import FrameType
from typing import TYPE_CHECKING, Any

from greenlet import GreenletExit, getcurrent, greenlet

from otpy._system.forks import own_pid, register_at_fork
from otpy._system.gil import IS_FREE_THREADED
from otpy.terms._advice import NO_THREADS
from otpy.terms.awaitables import CO_ASYNC_GENERATOR, CO_COROUTINE
from otpy.terms.errors import Interruption, NodeForked, NodeStopped, ProcessExit, WouldBlockLoop

if TYPE_CHECKING:
    import asyncio

    from otpy._runtime._wakeups import WakeupLock
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process
    from otpy._runtime.scheduler import Scheduler
    from otpy._runtime.tasks import LoopWaits, TaskProcess
    from otpy._runtime.threads import LockedProcess

# Relies on internals of CPython: ``_is_gil_enabled``, and a thread's ``_context``. If the first
# changes, shortcuts that need the GIL run without it. If the second changes, a thread acts as the
# asyncio task that started it or stays in its term, and a term may be blamed for the threads of
# others. Check with tests/runtime/test_free_threads.py, tests/across/api/test_new_pythons.py,
# tests/election/test_origins.py and tests/election/test_leftover_threads.py.
#
# Relies on internals of CPython: the file name in importlib's frames. If that name changes, an
# error message lacks a hint. Check with tests/behaviours/test_errors_that_lead_on.py.
#
# Relies on internals of CPython: asyncio's ``_get_running_loop``. Without that function, calls
# raise AttributeError once asyncio is loaded. Check with tests/aio/test_aio.py.
#
# Relies on internals of IPython: the name of the file that runs a cell. If that name changes, a
# plain call in a notebook raises ``WouldBlockLoop``. Check with tests/aio/test_notebook.py.

MODULES = sys.modules
IS_ASYNC = CO_COROUTINE | CO_ASYNC_GENERATOR  # flags of a code object
# The ``aio`` versions of these functions are used with ``async for`` instead of ``await``.
ITERATORS = ("horde.stored_states", "horde.watch")
IMPORT = "<frozen importlib._bootstrap>"  # the file name of the frames that import a module
CELL = os.path.join("IPython", "core", "interactiveshell.py")  # the file that runs notebook cells

if IS_FREE_THREADED:
    from greenlet import enable_optional_cleanup  # type: ignore[attr-defined]  # not in its stubs

    # When a thread ends, greenlet looks for a leaked reference to its main greenlet, and drops it.
    # Without the GIL, another thread may drop the same reference meanwhile, which crashes Python.
    enable_optional_cleanup(False)


def loop_getter() -> Callable[[], "asyncio.AbstractEventLoop | None"]:
    """Return the function that gives this thread's running loop, or None. asyncio must be loaded.

    ``asyncio.get_running_loop`` raises if there is no loop, which is too slow for hot paths.
    """
    events = MODULES["asyncio.events"]
    getter: Callable[[], asyncio.AbstractEventLoop | None] = events._get_running_loop
    return getter


def _running_loop() -> "asyncio.AbstractEventLoop | None":
    """Return the event loop that runs on this thread, or None.

    The import of asyncio takes a sixth of a node's start, and many programs do not need it. So otpy
    does not import it before a program has a coroutine.
    """
    global running_loop
    if "asyncio.runners" not in MODULES:  # not imported yet, or not completely: no loop can run
        return None
    running_loop = loop_getter()  # from now on, without this function
    return running_loop()


def _loop_in_notebook() -> "asyncio.AbstractEventLoop | None":
    """Return the running event loop, but None in the plain code of a notebook's cell.

    A notebook runs each cell on its event loop. Plain code in a cell may wait all the same, as at a
    prompt. Code below an ``await`` may not.
    """
    loop: asyncio.AbstractEventLoop | None = MODULES["asyncio"]._get_running_loop()
    frame = sys._getframe(1) if loop is not None else None
    while frame is not None:
        if frame.f_code.co_flags & IS_ASYNC:
            return None if frame.f_code.co_filename.endswith(CELL) else loop
        frame = frame.f_back
    return loop


running_loop: Callable[[], "asyncio.AbstractEventLoop | None"] = (
    _loop_in_notebook if "ipykernel" in MODULES else _running_loop
)
TASK_PROCESS: "ContextVar[TaskProcess | None]" = ContextVar("otpy_process", default=None)
# True if a new thread begins with a copy of its starter's context, as on free-threaded builds.
THREADS_INHERIT = bool(sys.flags.thread_inherit_context)


def has_gil() -> bool:
    """Return whether Python runs with its global interpreter lock, which an import may enable."""
    return sys._is_gil_enabled()


def why_no_threads() -> str | None:
    """Return an error message if gevent or eventlet has monkey-patched threads, or else None."""
    gevent, eventlet = map(sys.modules.get, ("gevent.monkey", "eventlet.patcher"))
    by_gevent = gevent is not None and gevent.is_module_patched("threading")
    if not by_gevent and not (eventlet is not None and eventlet.is_monkey_patched("thread")):
        return None
    return (
        f"otpy cannot run processes, because {'gevent' if by_gevent else 'eventlet'} has replaced "
        f"the threads of this program. {NO_THREADS}"
    )


class ThreadState(threading.local):
    proc: "Process | None" = None
    implicit: "Process | None" = None  # the process of a plain thread: see ``_default.py``
    sched: "Scheduler | None" = None
    pending_signals: "deque[Any] | None" = None
    node: "Node | None" = None  # the node whose event loop runs on this thread
    at: "LockedProcess | None" = None  # its record was locked last here: see ``threads.py``
    waking: "Scheduler | None" = None  # the scheduler that this thread is about to wake
    defers_wakeup = False  # True while a wakeup of ``at`` can wait: see ``_wakeups.py``
    deferred_wakeup: "WakeupLock | None" = None  # the lock that this thread has yet to release
    deferred_sends: "dict[Any, Callable[[Any], None]] | None" = None  # by link: see ``Together``
    waits: "LoopWaits | None" = None  # the waits of the event loop that runs on this thread
    idle_greenlets: "list[SyncCode] | None" = None  # ``run_sync`` can reuse these
    forked_from: "Process | None" = None  # in a forked child: the process of the parent


THREAD = ThreadState()


def _forked() -> None:
    """Clear this thread's state in a forked child, because its process belongs to the parent."""
    THREAD.forked_from = THREAD.proc or TASK_PROCESS.get()
    THREAD.proc = THREAD.sched = THREAD.pending_signals = THREAD.node = None
    TASK_PROCESS.set(None)


register_at_fork(after_in_child=_forked)


class SyncCode(greenlet):
    """The greenlet of synchronous code that an asyncio task runs: see ``run_sync``."""

    closed = False  # True if the coroutine that runs the code was closed: the code cannot wait
    work: Callable[[], Any] | None = None  # the code, until it has returned
    result: Any = None  # the code's return value, until ``run_sync`` takes it
    last_work: Any = None  # likewise, the arguments of a ``LastWork`` that the code has raised


def sync_code() -> SyncCode | None:
    """Return the current greenlet if an asyncio task runs this code, which may then wait."""
    here = getcurrent()
    return here if isinstance(here, SyncCode) else None


def shares_thread() -> bool:
    """Return whether this thread serves many processes or the mesh, so user code must not block it.

    A simulation's thread does not count, because everything in a simulation runs on one thread.
    """
    if THREAD.sched is not None:
        return not THREAD.sched.simulated
    return THREAD.node is not None


def ends_caller(error: BaseException) -> bool:
    """Return whether an exception from user code is meant for the process or program that calls it.

    Any other exception is a fault of that code. It need not be an ``Exception``: ``sys.exit()`` and
    a cancelled future raise other classes. So a caller that must continue for other processes
    catches ``BaseException`` and raises it again only if this function returns True.
    """
    match error:
        case Exception():
            return False
        case GreenletExit():
            return True  # greenlet discards the stack
        case Interruption():
            return True
        case KeyboardInterrupt() | SystemExit():  # a signal handler may have raised it
            ours = THREAD.sched is not None and isinstance(error, SystemExit)  # in a simulation
            return threading.current_thread() is threading.main_thread() and not ours
        case _ if is_cancelled(error):
            return running_task() is not None
        case ProcessExit():
            me = current_or_none()
            return me is not None and not me.alive
        case _:
            return False


def forked_from(node: str) -> NodeForked:
    return NodeForked(f"{node} belongs to the parent process; start a Node in the child")


def running_task() -> "asyncio.Task[Any] | None":
    loop = running_loop()
    if loop is None:
        return None
    task: asyncio.Task[Any] | None = MODULES["asyncio"].current_task(loop)
    return task


def is_cancelled(error: BaseException) -> bool:
    return isinstance(error, getattr(MODULES.get("asyncio.exceptions"), "CancelledError", ()))


def in_task() -> "TaskProcess | None":
    """Return the process that the running task is, or that started the task, or None.

    An implicit process belongs to its own task only; tasks that this one starts have no process.
    A task that has outlived its ``aio.attached()`` block belongs to the code around that block.
    """
    proc = TASK_PROCESS.get()
    if proc is None or (THREADS_INHERIT and _is_inherited(proc)):
        return None
    if proc.has_left_block and not proc.is_work_over():
        proc = proc.outside_blocks()
    if proc is not None and proc.implicit and proc.task is not running_task():
        return None
    return proc


def _is_inherited(proc: "TaskProcess") -> bool:
    """Return whether this thread has the process in its context only because that started it.

    Such a thread is no part of the process. One that runs ``asyncio.to_thread`` for it is.
    """
    first = getattr(threading.current_thread(), "_context", None)
    if first is None or first.get(TASK_PROCESS) is not proc:
        return False
    loop = running_loop()
    return getcurrent().gr_context is first if loop is None else loop is not proc.loop


def context_of(thread: threading.Thread) -> Context:
    """Return a copy of a thread's context, which is empty if Python does not give access to it."""
    context = getattr(thread, "_context", None)  # a subclass may use the name for something else
    return context.copy() if isinstance(context, Context) else Context()


def is_plain_thread() -> bool:
    """Return whether this thread runs in the context that it inherited when it was started.

    Such a thread must not inherit a term, because it may belong to a pool that later serves web
    requests.
    """
    return getcurrent().gr_context is getattr(threading.current_thread(), "_context", None)


def current_or_none() -> "Process | None":
    proc = THREAD.proc
    if proc is None or proc.sched is None:
        task = in_task()
        if task is not None and (proc is None or running_loop() is task.loop):
            # A decorated async callback goes on acting for its server after it has started a task.
            is_callback = proc is not None and proc.server is not None and task.implicit
            if not is_callback or getattr(proc, "on_loop", None) is not task.loop or sync_code():
                return task
    return proc


def check_thread() -> None:
    """Raise ``ProcessExit`` if this thread's process has ended, because its tasks are its code."""
    proc = THREAD.proc
    if proc is not None and not proc.alive:
        proc.raise_dead()


def current_in_task() -> "Process | None":
    """Return the current process, or None outside any and in a task that has none yet.

    An event loop may run on a thread that is a process. The loop's tasks are not that process,
    unless ``Node.attached()`` made the thread a process while the loop ran.
    """
    check_thread()
    proc = current_or_none()
    if proc is None or proc.sched is not None or proc is not THREAD.proc or proc is in_task():
        return proc
    if running_task() is None or getattr(proc, "on_loop", None) is running_loop():
        return proc
    return None


def current() -> "Process":
    """Return the current process; a plain thread or task gets an implicit one, which ends with it.

    The implicit process is on the node of the surrounding code, else on the default node. Raises
    ``ProcessExit`` in a body whose process is dead, ``NodeForked`` in a forked child, and
    ``NodeStopped`` in a destructor that runs while the interpreter shuts down.
    """
    me = THREAD.proc
    if me is None and (implicit := THREAD.implicit) is not None:
        node = implicit.node
        if node.state == "running" and node._pid_of_os == own_pid():  # ``Node.check``, inlined
            me = implicit
    if me is not None and me.alive:  # a fast path for the usual cases
        if me.sched is not None:
            return me
        if TASK_PROCESS.get() is None and running_loop() is None and not sys.is_finalizing():
            return me  # this code runs in no task
    proc = current_or_none()
    if proc is not None and proc.sched is None and running_loop() is not None:
        proc = current_in_task()
    if (proc is None or proc.sched is None) and sys.is_finalizing():
        # A destructor runs, and the interpreter has frozen the threads of all nodes.
        raise NodeStopped("the program is at its end, and its nodes with it")
    if proc is None:
        if THREAD.forked_from is not None:
            raise forked_from(THREAD.forked_from.node.name)
        from otpy._runtime._default import implicit_process

        return implicit_process()
    if not proc.alive:
        if proc.may_send and in_task() is not proc:
            return current()  # the block has ended on another thread since the search above
        proc.raise_dead()
    return proc


def current_for_blocking(what: str) -> "Process":
    """Return the current process, for a function that waits; ``what`` names it in errors.

    Raises as ``current`` does, and ``WouldBlockLoop`` where waiting would block an event loop. In
    that case no implicit process is created.
    """
    me = THREAD.proc
    if me is None or me.sched is None:
        if running_loop() is not None or TASK_PROCESS.get() is not None or THREAD.sched is not None:
            # Only code on an event loop, in a task or on a scheduler's thread needs this check.
            # All other code may block.
            check_may_wait(what)
        return current()
    if not me.alive:
        me.raise_dead()
    return me


def may_wait() -> bool:
    """Return whether the calling code may wait, that is, would not block an event loop."""
    me = THREAD.proc
    if me is not None and me.sched is not None:
        return True
    if running_loop() is not None:
        return sync_code() is not None
    if me is None and THREAD.sched is not None:
        return False  # a destructor that runs between two dispatches
    return me is not None or in_task() is None


def _imports() -> bool:
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and not frame.f_code.co_flags & IS_ASYNC:
        if frame.f_code.co_filename == IMPORT:
            return True
        frame = frame.f_back
    return False


def check_may_wait(what: str, instead: str | None = None) -> None:
    """Raise ``WouldBlockLoop`` if the function ``what`` cannot wait here.

    ``instead`` is the path of the function to await, if it is not ``aio.`` and ``what``.
    """
    if may_wait():
        return
    form = "async for with" if what in ITERATORS else "await"
    use_aio = f"use {form} {instead or f'aio.{what}'}(...)"
    if running_loop() is not None:
        raise WouldBlockLoop(
            f"{what} would block the event loop of this thread; {use_aio}"
            + (" later, because a module cannot await while it is imported" if _imports() else "")
        )
    if THREAD.sched is not None and THREAD.proc is None:
        raise WouldBlockLoop(
            f"{what}: a destructor cannot wait here, on the thread of all green processes; send a "
            "message or a cast instead"
        )
    task = in_task()
    raise WouldBlockLoop(
        f"{what}: this thread works for {task and task.pid!r}, which lives on an event loop "
        "and cannot wait here; start the work with await aio.blocking(fn, ...): then it is "
        "a process of its own. If a library starts the thread, as it does for an agent's tool, "
        f"define your function with async def, and {use_aio}"
    )
