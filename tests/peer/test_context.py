"""The context variables, the trace and the log records of isolated code."""

import contextvars
import decimal
import json
import threading
import traceback

import pytest

from otpy import CallExit, gen_server, pool, task, task_supervisor
from otpy.testing import eventually
from tests.peer import copied
from tests.peer.servers import Plain, Server, ask

pytestmark = pytest.mark.usefixtures("forks")


def isolated(function):
    return task.await_(task.async_(function, isolated=True), timeout=60)


def test_a_task_begins_with_the_variables_that_can_be_copied(caplog):
    boss = task_supervisor.start_link()

    def starter():
        copied.TENANT.set("north")
        copied.Plain.LANGUAGE.set("sv")
        copied.SESSION.set(threading.Lock())
        decimal.setcontext(decimal.Context(prec=5))
        options = {"isolated": True, "max_concurrency": 1, "timeout": 60}
        return [
            isolated(copied.context_of_a_coroutine),
            isolated(copied.context_of_an_inner_task),
            task.await_(task_supervisor.async_(boss, copied.context, isolated=True), timeout=60),
            *(done.value for done in task.async_stream([1, 2], copied.context, **options)),
        ]

    assert contextvars.copy_context().run(starter) == [("north", "sv", None, 5)] * 5
    [record] = [one for one in caplog.records if "'session' cannot be copied" in one.getMessage()]
    assert record.otpy_report == {"label": "warning", "kind": "uncopied_context_variable"}


def test_isolated_code_continues_the_trace_of_each_request(request):
    trace = pytest.importorskip("opentelemetry.trace")
    from otpy import tracing

    tracing.start()
    request.addfinalizer(tracing.stop)
    workers, other = pool.start_link(Server, size=1), gen_server.start_link(Plain, None)
    with trace.use_span(trace.NonRecordingSpan(trace.SpanContext(7, 8, False))):
        assert isolated(copied.trace_id) == 7
        assert ask(workers, copied.trace_id) == 7
        assert ask(workers, ask, other, copied.trace_id) == 7
    assert ask(workers, copied.trace_id) == 0


def test_a_record_keeps_its_data_and_its_exception(caplog):
    isolated(copied.log_things)
    event, failure, named = (one for one in caplog.records if one.name == "shop")
    assert (named.args, named.getMessage()) == ({"count": 3}, "3 bids")
    assert event.msg["item"] == copied.Plain(1)
    assert "lock" in event.msg["lock"]
    assert "Unreadable" in event.msg["odd"]
    assert (failure.msg, failure.args, failure.item) == ("bid %d failed", (1,), copied.Plain(2))
    kind, error, frames = failure.exc_info
    assert (kind, error.best) == (copied.TooLow, 2)
    lines = [one.line for one in traceback.extract_tb(frames)]
    assert lines == ["bid()", "raise TooLow(1, best=2)"]


def test_a_logged_exception_reads_as_it_would_without_isolation(caplog):
    copied.log_a_chain()
    isolated(copied.log_a_chain)
    here, there = (caplog.handler.format(one) for one in caplog.records if one.name == "shop")
    assert there == here


def test_the_record_of_a_crash_ends_with_the_users_frame(caplog):
    with pytest.raises(CallExit) as failed:
        ask(gen_server.start(Server, None), copied.bid)
    assert failed.value.reason.traceback_text.count("raise TooLow") == 1
    eventually(lambda: any(one.exc_info for one in caplog.records))
    record = next(one for one in caplog.records if one.exc_info)
    assert traceback.extract_tb(record.exc_info[2])[-1].name == "bid"


def test_structlog_formats_a_record_of_a_child(caplog):
    structlog = pytest.importorskip("structlog")
    isolated(copied.log_with_structlog)
    steps = [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    (record,) = (one for one in caplog.records if one.name == "shop")
    event = json.loads(structlog.stdlib.ProcessorFormatter(processors=steps).format(record))
    assert event["order"] == 7
    assert "raise TooLow" in event["exception"]


def test_a_task_has_what_its_starter_has_bound_in_structlog():
    variables = pytest.importorskip("structlog.contextvars")
    with variables.bound_contextvars(request=7, lock=threading.Lock()):
        bound = isolated(variables.get_contextvars)
    assert bound["request"] == 7
    assert "lock" in repr(bound["lock"])
