"""The trace of a saved task, which its row keeps as a ``traceparent`` header.

A delayed task may run days later. So it begins a trace of its own, with a link to the saved one.
"""

from contextlib import AbstractContextManager, nullcontext

from otpy._runtime.traces import TRACING

# This prefix on a saved trace header makes the task begin a new trace, which links to the saved
# trace instead of continuing it.
LINK = "link "


def saved_trace(is_delayed: bool) -> str | None:
    """Return the current trace's header for saving with a new task, or None outside a trace."""
    tracer = TRACING.tracer
    header = None if tracer is None else tracer.header()
    return LINK + header if header and is_delayed else header


def span_of(name: str, saved: str | None) -> AbstractContextManager[None]:
    if (tracer := TRACING.tracer) is None:
        return nullcontext()
    return tracer.resume(name, saved and saved.removeprefix(LINK), is_link(saved))


def note_error(error: BaseException) -> None:
    if (tracer := TRACING.tracer) is not None:
        tracer.note_error(error)


def is_link(saved: str | None) -> bool:
    return saved is not None and saved.startswith(LINK)
