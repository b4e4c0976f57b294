"""Tracebacks and stacks for log records, in which otpy's own frames have no local variables.

Error trackers send the variables of every frame by default, and otpy's hold states, messages, URLs
and the cookie. A frame that still runs cannot be cleared, so an empty one takes its place.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import FrameType, FunctionType, TracebackType

from greenlet import getcurrent, greenlet

from otpy._runtime._current import THREAD
from otpy.terms.texts import chain_of

NO_INSTRUCTION = -1  # Python then prints the line of a frame without marking a part of it


def call_on_empty_stack(handle: Callable[[], None]) -> None:
    """Call the handlers of a record without an exception, for which Sentry sends the live stack."""
    if THREAD.sched is not None or sys.is_finalizing():
        handle()  # a simulation owns this thread's greenlets, or greenlet no longer works
        return
    code = greenlet(handle)
    code.gr_context = getcurrent().gr_context
    code.switch()


def without_own_locals(error: BaseException) -> TracebackType | None:
    """Return the traceback to log with an error, and replace those of the error's causes."""
    with suppress(Exception):  # the attributes of an exception may be user code
        for cause in chain_of(error):
            if cause is not error:
                BaseException.with_traceback(cause, _copied(cause.__traceback__))
    return _copied(error.__traceback__)


def _copied(trace: TracebackType | None) -> TracebackType | None:
    steps: list[TracebackType] = []
    while trace is not None:
        steps.append(trace)
        trace = trace.tb_next
    for step in reversed(steps):
        frame, instruction = step.tb_frame, step.tb_lasti
        module = frame.f_globals.get("__name__")
        if type(module) is str and module.startswith("otpy."):
            frame = empty_frame(module, frame.f_code.co_filename, frame.f_code.co_name)
            instruction = NO_INSTRUCTION
        trace = TracebackType(trace, frame, instruction, step.tb_lineno or 0)
    return trace


def _nothing() -> Iterator[None]:
    yield


def empty_frame(module: str, file: str, name: str) -> FrameType:
    """Return a frame without variables. A generator has such a frame before it runs."""
    code = _nothing.__code__.replace(co_filename=file, co_name=name, co_qualname=name)
    empty: FrameType = FunctionType(code, {"__name__": module})().gi_frame
    return empty
