"""The places where a process runs or waits: the frames of its code."""

from collections.abc import Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any

from otpy.runtime.interrupt import callers_of, frames_of
from otpy.runtime.process_state import Process, is_task
from otpy.runtime.scheduler import GreenProcess
from otpy.runtime.threads import ThreadProcess

if TYPE_CHECKING:
    from otpy.runtime.tasks import TaskProcess


def frames(proc: Process) -> Iterator[FrameType]:
    """Yield the frames of a process's code, the innermost first, as far as they are accessible."""
    if isinstance(proc, ThreadProcess):
        yield from frames_of(proc.thread)
    elif is_task(proc):
        yield from _awaiting(proc)
    elif isinstance(proc, GreenProcess):
        body = proc.body
        yield from callers_of(body.gr_frame if body is not None else None)


def _awaiting(proc: "TaskProcess") -> list[FrameType]:
    found: list[FrameType] = []
    coro: Any = proc.task.get_coro() if proc.task is not None else None
    while coro is not None:
        frame = getattr(coro, "cr_frame", None)
        if frame is not None:
            found.insert(0, frame)
        coro = getattr(coro, "cr_await", None)
    return found
