"""The places where a process runs or waits: the frames of its code."""

import threading
from collections.abc import Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any

from otpy._runtime._watch import paused
from otpy._runtime._watch.interrupt import all_stacks, callers_of, frames_of, frames_within
from otpy._runtime.process_state import Process, is_task
from otpy._runtime.scheduler import GreenProcess
from otpy._runtime.source_lines import MAX_PLACES, OTPY, place
from otpy._runtime.threads import ThreadProcess
from otpy._system.gil import IS_FREE_THREADED

if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Future

# Relies on internals of CPython: the frame of ``_WorkItem.run`` in a ``ThreadPoolExecutor``. If
# that frame changes, a problem that reports code in ``asyncio.to_thread`` lacks the stack. Check
# with tests/election/test_orphans_of_terms.py.
#
# Relies on internals of CPython: the frames of other threads, greenlets and coroutines can be read
# without a garbage collection in between, and the frames of ``threading`` have known names. If that
# changes, stacks are wrong, or reading them hangs or crashes. Check with
# tests/runtime/test_stacks.py.


def frames(proc: Process) -> Iterator[FrameType]:
    """Yield the frames of a process's code, the innermost first, as far as they are accessible."""
    if isinstance(proc, ThreadProcess):
        yield from frames_of(proc.thread)
    elif is_task(proc):
        yield from frames_of_task(proc.task)
    elif isinstance(proc, GreenProcess) and (body := proc.body) is not None:
        yield from paused.stack_of_greenlet(body) if IS_FREE_THREADED else callers_of(body.gr_frame)


def frames_now(proc: Process) -> list[FrameType]:
    """Return the frames of the code that a process runs or waits in, the innermost first."""
    if isinstance(proc, GreenProcess) and proc.body is None:
        sched = proc.sched
        if sched.running is not proc:
            return []
        turn, found = sched.turn, frames_of(sched.thread)
        return found if sched.turn == turn and sched.running is proc else []
    return list(frames(proc))


def is_frame_of_loop(frame: FrameType) -> bool:
    """Return whether a frame belongs to otpy, or to the beginning of a thread or its job."""
    file, function = frame.f_code.co_filename, frame.f_code.co_name
    begins = function in ("run", "_bootstrap", "_bootstrap_inner")
    return file.startswith(OTPY) or (begins and file == threading.__file__) or _runs_job(frame)


def user_places(stack: list[FrameType]) -> list[str]:
    """Return the texts for the frames of a stack that otpy has called, the innermost first."""
    while stack and not (stack[-1].f_code.co_filename.startswith(OTPY) or _runs_job(stack[-1])):
        stack = stack[:-1]
    own = [place(one.f_code, one.f_lineno) for one in stack if not is_frame_of_loop(one)]
    half = MAX_PLACES // 2  # the ends of a deep stack matter: the user's code, and the wait
    return own if len(own) <= MAX_PLACES else [*own[:half], "...", *own[-half:]]


def frames_of_task(task: "asyncio.Task[Any] | None") -> list[FrameType]:
    """Return the frames of a task, which awaits or holds its event loop; the innermost first."""
    found: list[FrameType] = []
    coro: Any = task.get_coro() if task is not None else None
    if IS_FREE_THREADED:
        found = paused.stack_of_coroutine(coro)
        return frames_within(found[-1]) if found and coro.cr_running else found
    if getattr(coro, "cr_running", False):
        return frames_within(coro.cr_frame)
    while coro is not None:
        frame = getattr(coro, "cr_frame", None)
        if frame is not None:
            found.insert(0, frame)
        coro = getattr(coro, "cr_await", None)
    return found


def frames_of_job(job: "Future[Any]") -> list[FrameType]:
    for stack in all_stacks():
        for frame in filter(_runs_job, stack):
            if getattr(variable_of(frame, "self"), "future", None) is job:
                return stack
    return []


def variable_of(frame: FrameType, name: str) -> Any:
    return paused.variable(frame, name) if IS_FREE_THREADED else frame.f_locals.get(name)


def _runs_job(frame: FrameType) -> bool:
    return frame.f_code.co_qualname == "_WorkItem.run"
