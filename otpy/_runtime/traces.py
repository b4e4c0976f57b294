"""The hook for a tracer, which carries the context of a trace between processes.

Without a tracer, no message has a ``Trace``. ``otpy/tracing.py`` is the tracer for OpenTelemetry.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process
    from otpy.terms.names import At
    from otpy.terms.pid import Pid


class Trace(NamedTuple):
    """The trace of a message in a mailbox: its context, and when the message arrived.

    ``context`` is the tracer's own object if the sender is on this node, else a ``traceparent``.
    """

    context: Any
    at: float


class Sending(Protocol):
    """The context of the current process, to be sent along with a message."""

    def to(self, dest: "Pid | At") -> Any:
        """Return the context in the form for a destination."""


class Tracer(Protocol):
    """Carries contexts. Outside of a trace the functions return None."""

    def call(
        self, me: "Process", server: Any, request: Any
    ) -> AbstractContextManager[Sending] | None:
        """Return the span of a call. It ends with the block, and notes the exception."""

    def cast(
        self, me: "Process", server: Any, request: Any
    ) -> AbstractContextManager[Sending] | None:
        """Return the span of a cast."""

    def sending(self, me: "Process") -> Sending | None:
        """Return the present context, without a span of its own."""

    def timed(self, me: "Process") -> Any:
        """Return the present context for the message of a timer on this node."""

    def handle(self, me: "Process", item: Any, trace: Trace, work: Callable[[], Any]) -> Any:
        """Call ``work``, which handles an item of the mailbox, in the context of its trace."""

    def start(self, proc: "Process", traceparent: str | None = None) -> None:
        """Start a process in the present context or that of another node; a server in none."""

    def header(self) -> str | None:
        """Return the current trace context as a ``traceparent``, to store with saved work."""

    def resume(self, name: str, header: str | None, is_link: bool) -> AbstractContextManager[None]:
        """Return a span for running saved work, which continues the trace in ``header``.

        With ``is_link``, the span instead begins a new trace that links to the saved trace.
        """
        ...

    def note_error(self, error: BaseException) -> None:
        """Note in the present span that its work has failed."""

    def bound(self, fn: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function that runs ``fn`` in the present context, on any thread."""
        ...


class Tracing:
    """The tracer of this program. ``otpy.tracing.start`` sets it."""

    __slots__ = ("tracer",)

    def __init__(self) -> None:
        self.tracer: Tracer | None = None


TRACING = Tracing()


def start(proc: "Process", traceparent: str | None = None) -> None:
    if (tracer := TRACING.tracer) is None:
        proc.start()
    else:
        tracer.start(proc, traceparent)


def bound(fn: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that runs ``fn`` in the present context; ``fn`` without a tracer."""
    tracer = TRACING.tracer
    return fn if tracer is None else tracer.bound(fn)


def handled(me: "Process", item: Any, trace: Trace, work: Callable[[], Any]) -> Any:
    tracer = TRACING.tracer
    return work() if tracer is None else tracer.handle(me, item, trace, work)
