"""Saved tasks and requests in metrics and in traces."""

import threading
from functools import partial

import pytest
from tenacity import stop_after_attempt, wait_none

from otpy import horde, metrics, tracing
from otpy.testing import eventually
from tests.horde.workers import Worker, World, every_kind, running
from tests.horde.workers import workshop as workshop
from tests.tracing import traced


@pytest.fixture
def call(workshop, start_supervised, tmp_path):
    def call(callback, cls=Worker, **options):
        return horde.call("carts", (cls, "ann"), running(callback), **options)

    traced.begin()
    start_supervised(horde.child_spec(name="carts", store=tmp_path / "keys.db"))
    yield call
    tracing.stop()


@horde.task_options(concurrency=1, wait=wait_none(), stop=stop_after_attempt(2))
def divide(number):
    World.callbacks[0]()
    return 1 / number


def test_metrics_show_the_tasks_of_each_function(call, node):
    registry = metrics.registry(node)

    def sample(name, **more):
        labels = {"horde": "carts", "function": f"{__name__}.divide", **more}
        return registry.get_sample_value(f"otpy_{name}", labels)

    release = threading.Event()
    World.callbacks.append(release.wait)
    try:
        call(lambda _: [horde.start_task(divide, n, on_error=Worker.failed) for n in range(3)])
        assert (sample("tasks_running"), sample("tasks_waiting")) == (1, 2)
        eventually(lambda: sample("task_overdue_seconds") > 0)
    finally:
        release.set()
    eventually(lambda: not next(iter(horde.stored_states("carts", Worker))).tasks, timeout=30)
    ends = [sample("task_attempts_total", outcome=x) for x in ("done", "retried", "failed")]
    assert ends == [2, 1, 1]
    assert sample("task_late_seconds_count") == sample("task_duration_seconds_count") == 4
    assert sample("task_late_seconds_sum") > 0
    assert {*map(sample, ("tasks_running", "tasks_waiting", "task_overdue_seconds"))} == {0}


async def work_async(name):
    traced.work(name)


def span(name):
    spans = traced.EXPORTER.get_finished_spans
    return eventually(lambda: next((x for x in spans() if x.name == name), None), timeout=30)


def trace_of(name):
    return span(name).context.trace_id


def making(name):
    """Return a method for ``then`` that makes a span."""
    return partial(Worker.do, running(lambda _: traced.work(name)).arguments["number"])


@every_kind
def test_a_trace_continues_through_tasks_and_requests(call, cls):
    def begin(order, _):
        horde.start_task(traced.work, f"{order} task", then=making(f"{order} then"))
        horde.start_task(work_async, f"{order} async")
        for step in ("first", "second"):
            request = making(f"{order} {step}")()
            horde.tell("carts", (cls, "bob"), request, then=making(f"{order} reply"))

    for order in "ab":
        with traced.TRACER.start_as_current_span(order):
            call(partial(begin, order), cls, request_id=order)
    call(partial(begin, "untraced"), cls)
    steps = "task", "then", "async", "first", "second", "reply"
    for order in "ab":
        assert {trace_of(f"{order} {step}") for step in steps} == {trace_of(order)}
    assert {span(f"untraced {step}").parent for step in steps} == {None}
    assert not [one for one in traced.spans() if "$once" in one["name"]]


def test_delayed_work_begins_a_linked_trace(call):
    def begin(_):
        horde.start_task(traced.work, "task", after=0.001, then=making("then"))
        horde.start_task(making("timer")(), after=0.001)

    with traced.TRACER.start_as_current_span("order"):
        call(begin)
    assert trace_of("work") == trace_of("task") == trace_of("then")
    assert trace_of("Worker.do") == trace_of("timer")
    for root in map(span, ("work", "Worker.do")):
        assert root.parent is None
        assert [link.context.trace_id for link in root.links] == [trace_of("order")]


def test_the_span_of_a_failed_attempt_has_its_error(call):
    World.callbacks.append(list)
    with traced.TRACER.start_as_current_span("order"):
        call(lambda _: horde.start_task(divide, 0, on_error=Worker.failed))
    assert span("divide").attributes["error.type"] == "ZeroDivisionError"
