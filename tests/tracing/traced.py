"""A traced shop, for this program and for nodes that are OS processes of their own."""

import asyncio
import threading
from dataclasses import dataclass

from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from otpy import (
    At,
    GenServer,
    GenStatem,
    NoReply,
    Ok,
    Reply,
    erpc,
    gen_server,
    gen_statem,
    process,
    self_pid,
    tracing,
)

EXPORTER = InMemorySpanExporter()
TRACER = trace.get_tracer("tests")
RELEASE = threading.Event()


def begin():
    """Set up the SDK, once, and start tracing."""
    if not isinstance(trace.get_tracer_provider(), TracerProvider):
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(EXPORTER))
        trace.set_tracer_provider(provider)
    EXPORTER.clear()
    tracing.start()


def spans():
    """The spans that have ended, each as a dict; ``parent`` is the id of another one."""
    return [
        {
            "name": span.name,
            "kind": span.kind.name,
            "id": span.context.span_id,
            "trace": span.context.trace_id,
            "parent": None if span.parent is None else span.parent.span_id,
            "begin": span.start_time,
            "end": span.end_time,
            "status": span.status.status_code.name,
            **span.attributes,
        }
        for span in EXPORTER.get_finished_spans()
    ]


def work(name):
    """Do what a database driver does: make a span."""
    with TRACER.start_as_current_span(name):
        pass


def unsampled():
    """A span below that of a client which has decided not to sample the trace 7."""
    parent = propagate.extract({"traceparent": f"00-{7:032x}-{9:016x}-00"})
    return TRACER.start_as_current_span("order", parent)


def present():
    """The trace of a new span, and whether it is recorded."""
    with TRACER.start_as_current_span("inner") as span:
        return span.get_span_context().trace_id, span.is_recording()


def ask_unsampled(node):
    """Return ``present()`` of a server and of a function on another node."""
    begin()
    with unsampled():
        return gen_server.call(At(Green, node), "trace"), erpc.call(node, present)


@dataclass
class Buy:
    """A request."""


@dataclass
class Tick:
    """The message of a timer."""


class Orders(GenServer):
    """A server with a thread; each callback makes a span."""

    def init(self, arg, /):
        return Ok(0)

    def handle_call(self, request, from_, state, /):
        work("in call")
        match request:
            case "fail":
                raise LookupError(request)
            case "wait":
                RELEASE.wait()
            case "tick":
                process.send_after(self_pid(), Tick(), 0.001)
            case "trace":
                return Reply(present())
            case "ticks":
                return Reply(state)
        return Reply(request)

    def handle_cast(self, request, state, /):
        work("in cast")
        return NoReply(state)

    def handle_info(self, message, state, /):
        with TRACER.start_as_current_span("in info"):
            if state < 2:
                process.send_after(self_pid(), message, 0.001)
        return NoReply(state + 1)


class Green(Orders, green=True):
    """The same as a green process."""


class Async(Orders):
    """The same as a task."""

    async def handle_call(self, request, from_, state, /):
        await asyncio.sleep(0)
        return super().handle_call(request, from_, state)


class Door(GenStatem, callback_mode="handle_event_function"):
    """A state machine."""

    def init(self, arg, /):
        return gen_statem.Ok("shut", None)

    def handle_event(self, type_, content, state, data, /):
        work("in event")
        return gen_statem.KeepStateAndData(actions=[gen_statem.Reply(type_.from_, content)])


def open_shop():
    """Start the server under the name of its class."""
    begin()
    gen_server.start(Green, None, name=Green)


def buy_at(node):
    """Call, cast and run a function on another node, inside of a span; the id of its trace."""
    begin()
    with TRACER.start_as_current_span("order") as span:
        gen_server.call(At(Green, node), Buy())
        gen_server.cast(At(Green, node), Buy())
        erpc.call(node, work, "by erpc")
    return span.get_span_context().trace_id
