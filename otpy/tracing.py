"""Traces for OpenTelemetry: spans of calls and casts, and the context that goes with them.

otpy makes a span only inside of another one, so that timers and heartbeats make no traces. Within a
node the whole context goes along, with its baggage. Between nodes only the ``traceparent`` does.

A timer's message carries the context, too. But a timer that is armed while such a message is
handled does not, so that a periodic job does not stay in one trace forever.
"""

import inspect
import sys
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any

from opentelemetry import trace as otel
from opentelemetry.context import (
    Context,
    attach,
    create_key,
    detach,
    get_current,
    get_value,
    set_value,
)
from opentelemetry.trace import Span, SpanKind, Status, StatusCode
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

import otpy
from otpy._behaviours._methods import MethodCall
from otpy._runtime.process_state import Call, LastWork, Process, Timed
from otpy._runtime.reports import class_of, user_function
from otpy._runtime.traces import TRACING, Trace
from otpy.terms.errors import CallExit, CallTimeout, ProcessExit
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, error_name
from otpy.terms.reasons import Crash, is_shutdown
from otpy.terms.values import is_tuple

HANDLES = create_key("otpy-handles")  # true while a process handles a call or cast of a trace
PROPAGATOR = TraceContextTextMapPropagator()
type _Sending = AbstractContextManager[_Present]


def start() -> None:
    """Carry OpenTelemetry's context along with calls, casts and new processes from now on.

    It concerns all nodes of this program. Set up OpenTelemetry's SDK beside it, or nothing is
    recorded. Calling this again does nothing.

    Spans are named after the server and the request, as in ``shop.Orders/Buy``. If the server runs
    on another node and is not called by its class, the caller's span is just ``Buy``.
    ``error.type`` is ``CallTimeout``, ``noproc`` or the class of an exception. Nodes that have not
    called this function answer without spans. On the server's span, the attribute
    ``otpy.queue_seconds`` says how long the request waited in the mailbox.

    ``horde.start_task`` and ``horde.tell`` continue the trace, and so do their ``then`` and
    ``on_error`` methods, even after a restart. They do not carry OpenTelemetry's baggage along. A
    saved task with ``after=`` may run days later, so it begins a new trace, which is linked to the
    old trace.
    """
    if TRACING.tracer is None:
        TRACING.tracer = _OpenTelemetry()


def stop() -> None:
    """Undo ``start``. Spans that have begun are still recorded."""
    TRACING.tracer = None


class _Present:
    """The context of the current process, to be sent along with a message."""

    __slots__ = ("_context", "_me")

    def __init__(self, me: Process, context: Context) -> None:
        self._me = me
        self._context = context

    def to(self, dest: Pid | At) -> Any:
        """Return the context in the form for a destination."""
        return self._context if self._me.node.is_here(dest) else self.to_other_node()

    def to_other_node(self) -> str | None:
        return _header_of(self._context)


class _Request(_Present):
    __slots__ = ("_request", "_span")

    def __init__(self, me: Process, span: Span, request: Any) -> None:
        super().__init__(me, otel.set_span_in_context(span))
        self._span = span
        self._request = request

    def to(self, dest: Pid | At) -> Any:
        """Return the context, and note in the span where the request goes."""
        method = _method(_class_at(self._me, dest), self._request)
        self._span.update_name(method)
        self._span.set_attributes({"rpc.method": method, "server.address": dest.node})
        return super().to(dest)


class _Carried:
    """A function that runs in a context: the body of a process, or what a timer calls."""

    __slots__ = ("__wrapped__", "_context", "_fn")

    def __init__(self, fn: Callable[..., Any], context: Context) -> None:
        self.__wrapped__ = user_function(fn)  # reports show this one
        self._fn = fn
        self._context = context

    def __call__(self, *args: Any) -> Any:
        """Run the function. A coroutine keeps the context in which its task was created."""
        token = attach(self._context)
        try:
            return self._fn(*args)
        finally:
            detach(token)


class _OpenTelemetry:
    def __init__(self) -> None:
        self._tracer = otel.get_tracer("otpy", otpy.__version__)

    # The sending side.

    def call(self, me: Process, server: Any, request: Any) -> _Sending | None:
        return self._span(me, server, request, SpanKind.CLIENT) if get_current() else None

    def cast(self, me: Process, server: Any, request: Any) -> _Sending | None:
        return self._span(me, server, request, SpanKind.PRODUCER) if get_current() else None

    def _span(self, me: Process, server: Any, request: Any, kind: SpanKind) -> _Sending | None:
        if not otel.get_current_span().is_recording():
            present = self.sending(me)
            return None if present is None else nullcontext(present)
        method = _method(class_name(server) if isinstance(server, type) else None, request)
        return self._sent(me, request, kind, method)

    @contextmanager
    def _sent(self, me: Process, request: Any, kind: SpanKind, method: str) -> Generator[_Present]:
        span = self._tracer.start_span(method, kind=kind, attributes=_attributes(method))
        try:
            yield _Request(me, span, request)
        except BaseException as error:
            _failed(span, error)
            raise
        finally:
            span.end()

    def sending(self, me: Process) -> _Present | None:
        return _Present(me, get_current()) if _in_trace() else None

    def timed(self, me: Process) -> Context | None:
        """Return the context for a timer's message.

        A server arms most timers for a job of its own. They belong to the trace only if it arms
        them while it handles a call or cast of the trace.
        """
        if not _in_trace():
            return None
        if me.server is not None and not get_value(HANDLES):
            return None
        return set_value(HANDLES, False)

    # The receiving side.

    def handle(self, me: Process, item: Any, trace: Trace, work: Callable[[], Any]) -> Any:
        """Call ``work`` in the context of a message; of a call or cast with a span of its own."""
        context = _context_of(trace.context)
        span: Span | None = None
        if not isinstance(item, Timed):
            context = set_value(HANDLES, True, context)
            method = _method(class_name(class_of(me)), item.request)
            kind = SpanKind.SERVER if isinstance(item, Call) else SpanKind.CONSUMER
            attributes = _attributes(method)
            attributes["server.address"] = me.node.name
            attributes["otpy.queue_seconds"] = me.node.clock.now() - trace.at
            span = self._tracer.start_span(method, context, kind, attributes)
        with ExitStack() as stack:
            stack.enter_context(_within(context, span))
            result = work()
            return _finish(result, stack.pop_all()) if inspect.isawaitable(result) else result

    # Spans for work that is saved now and runs later, such as a horde's tasks.

    def header(self) -> str | None:
        return _header_of(get_current())

    def resume(self, name: str, header: str | None, is_link: bool) -> AbstractContextManager[None]:
        """Run saved work in a ``CONSUMER`` span, or outside any trace if ``header`` is None."""
        context = _context_of(header)
        origin = otel.get_current_span(context).get_span_context()
        span: Span | None = None
        if origin.is_valid:
            links = [otel.Link(origin)] if is_link else []
            context = Context() if is_link else context
            span = self._tracer.start_span(name, context, SpanKind.CONSUMER, links=links)
        return _within(context, span)

    def note_error(self, error: BaseException) -> None:
        _failed(otel.get_current_span(), error)

    # New processes.

    def start(self, proc: Process, traceparent: str | None = None) -> None:
        """Start a process in the present context, or in that of the node that requests it.

        A server begins without one, because it lives longer than the trace.
        """
        context = get_current() if traceparent is None else _context_of(traceparent)
        if proc.server is not None:
            context = Context()
        elif proc.fn is not None and proc.kind != "async" and context:
            proc.fn = _Carried(proc.fn, context)
        token = attach(context)  # tasks and pooled processes copy it when they start
        try:
            proc.start()
        finally:
            detach(token)

    def bound(self, fn: Callable[..., Any]) -> Callable[..., Any]:
        context = get_current()
        return _Carried(fn, context) if context else fn


def _in_trace() -> bool:
    """Return whether the current span belongs to a trace, which need not be sampled."""
    return otel.get_current_span().get_span_context().is_valid


@contextmanager
def _within(context: Context, span: Span | None) -> Generator[None]:
    """Run a block in a context and in a span, if there is one, which ends with the block."""
    if span is not None and span.get_span_context().is_valid:  # without an SDK it may not be
        context = otel.set_span_in_context(span, context)
    token = attach(context)
    try:
        yield
    except BaseException as error:
        _failed(span, error)
        raise
    finally:
        detach(token)
        if span is not None:
            span.end()


async def _finish(result: Any, span: ExitStack) -> Any:
    """Wait for an async callback, whose span ends with it."""
    with span:
        return await result


def _header_of(context: Context) -> str | None:
    carrier: dict[str, str] = {}
    PROPAGATOR.inject(carrier, context)
    return carrier.get("traceparent")


def _context_of(carried: Any) -> Context:
    if isinstance(carried, str):
        return PROPAGATOR.extract({"traceparent": carried}, Context())
    return carried if isinstance(carried, Context) else Context()


def _class_at(me: Process, dest: Pid | At) -> str | None:
    """Return the class of a server as text; on another node only if the class is its name."""
    if isinstance(dest, Pid):
        proc = me.node.procs.get(dest)
        kind = None if proc is None else class_of(proc)
        return None if kind is None else class_name(kind)
    module, _, name = str(dest.name).partition(":")
    return f"{module}.{name}" if name and module in sys.modules else None


def _method(kind: str | None, request: Any) -> str:
    """Return the name of a span: the classes of the server and the request, ``shop.Orders/Buy``."""
    # A horde wraps a request that has an id in a "$once" call. Name the span after the inner
    # request.
    if type(request) is MethodCall and request.name == "$once":
        request = request.arguments.get("request")
    called = request.name if type(request) is MethodCall else type(request).__name__
    return called if kind is None else f"{kind}/{called}"


def _attributes(method: str) -> dict[str, Any]:
    return {"rpc.system.name": "otpy", "rpc.method": method}


def _failed(span: Span | None, error: BaseException) -> None:
    """Note in a span what it ended with. The graceful end of a server is no error."""
    if span is None:
        return
    if isinstance(error, (ProcessExit, LastWork)) and is_shutdown(error.reason):
        return
    kind = _error_type(error)
    span.set_attribute("error.type", kind)
    span.set_status(Status(StatusCode.ERROR, kind))


def _error_type(error: BaseException) -> str:
    if isinstance(error, CallTimeout) or not isinstance(error, (CallExit, ProcessExit, LastWork)):
        return error_name(error)
    reason: Any = error.reason
    if isinstance(reason, Crash):
        return reason.type
    if is_tuple(reason) and reason:
        reason = reason[0]
    return reason if type(reason) is str else "exit"


__all__ = ["start", "stop"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
