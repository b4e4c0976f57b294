"""Reports are short, can be sent to another process, and come out before the program ends."""

import logging
import pickle
import queue
import subprocess
import sys
import threading
import time
import traceback
from logging.handlers import QueueHandler
from typing import Any

import pytest

from otpy import CallExit, Crash, GenServer, NoReply, Ok, Reply, gen_server, process, supervisor
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.terms.plain import reason_text
from otpy.testing import capture_log, eventually
from otpy.testing.plugin import Reports

MANY = 300_000  # entries of a large state


class Cache(GenServer[Any]):
    """Ends at each call, but does not answer one for "silence"."""

    def init(self, arg: Any) -> Any:
        process.put("size", arg() if callable(arg) else arg)
        return Ok(arg() if callable(arg) else arg)

    def handle_call(self, request: Any, from_: Any, state: Any) -> Any:
        if request == "silence" or isinstance(request, bytes):
            return NoReply()
        raise KeyError(request)


class GreenCache(Cache, green=True):
    """The same, green."""


def large() -> Any:
    return {number: f"value {number}" for number in range(MANY)}


@pytest.mark.parametrize("level", [logging.ERROR, logging.DEBUG], ids=["error", "debug"])
@pytest.mark.parametrize("cls", [Cache, GreenCache])
def test_a_report_holds_the_beginning_of_a_large_state(
    node: Node, cls: Any, level: int, capture_reports: Reports
) -> None:
    pid = gen_server.start(cls, large)
    process.send(pid, "one")
    with capture_log(level, "otpy") as log:
        with pytest.raises(CallExit):
            gen_server.call(pid, "missing", 30.0)
        eventually(lambda: "KeyError" in log)
    assert ("{0: 'value 0', 1: 'value 1'" in log) == (level == logging.DEBUG)
    assert len(log.text) < 20_000
    report = capture_reports.labelled("gen_server_terminate")[0]
    assert len(report["state"]) == MANY  # who handles it in the same process has all of it


def test_the_text_of_a_failed_call_holds_the_beginning_of_the_request(node: Node) -> None:
    request = b"\0" * 1_000_000
    for server in ("nobody", gen_server.start_link(Cache, 1)):
        with pytest.raises(CallExit) as failed:
            gen_server.call(server, request, 0.01)
        assert failed.value.request[2][1] is request
        assert "gen_server.call(" in str(failed.value)
        assert max(len(str(failed.value)), len(repr(failed.value))) < 5_000


def test_the_text_of_a_small_call_is_as_it_was(node: Node) -> None:
    with pytest.raises(CallExit) as failed:
        gen_server.call("nobody", ("get", 1), 5.0)
    assert str(failed.value) == "noproc in gen_server.call('nobody', ('get', 1), 5.0)"


class Asks(GenServer[Any]):
    """Calls another server, and ends if that fails."""

    def init(self, arg: Any) -> Any:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, server: Any) -> Any:
        return Reply(gen_server.call(server, request))


def test_a_failure_that_also_ends_a_caller_is_told_in_one_line(node: Node) -> None:
    gen_server.start(Cache, {}, name="cache")
    asks = gen_server.start(Asks, "cache")
    with capture_log(logging.ERROR, "otpy") as log, pytest.raises(CallExit) as failed:
        gen_server.call(asks, "sku")
    passed_on = "in gen_server.call('cache', 'sku', 5.0)"
    assert str(failed.value) == (
        f"(KeyError) 'sku' {passed_on} in gen_server.call({asks!r}, 'sku', 5.0)"
    )
    assert reason_text(failed.value.reason) == f"KeyError: 'sku' {passed_on}"
    assert f"Asks.handle_call raised CallExit: (KeyError) 'sku' {passed_on}; " in log.text


def test_the_start_of_a_child_names_its_own_class(node: Node) -> None:
    with capture_log(logging.INFO, "otpy") as log:
        supervisor.start_link([(Asks, 1)], strategy="one_for_one")
    assert f"Start Call: {__name__}.Asks.start_link(1)" in log.text


def test_the_reason_of_a_supervisor_is_no_failed_call() -> None:
    reason = ("shutdown", ("failed_to_start_child", "cache", ("no_stock", 1)))
    assert reason_text(reason) == repr(reason)


def test_a_report_can_be_sent_to_another_process(node: Node) -> None:
    sent: queue.SimpleQueue[Any] = queue.SimpleQueue()
    handler = QueueHandler(sent)
    logging.getLogger("otpy").addHandler(handler)
    try:
        lock = threading.Lock()
        pid = gen_server.start(Cache, {"lock": lock})
        with pytest.raises(CallExit):
            gen_server.call(pid, "missing")
    finally:
        logging.getLogger("otpy").removeHandler(handler)
    record = sent.get(timeout=5)
    read = pickle.loads(pickle.dumps(record)).otpy_report
    assert read == record.otpy_report
    assert (read["label"], read["pid"]) == ("gen_server_terminate", repr(pid))


def test_an_exception_with_a_text_of_many_megabytes() -> None:
    reason = Crash.of(ValueError("x" * 50_000_000))
    assert reason.type == "ValueError"
    assert len(reason.message) < 20_000
    assert len(reason.traceback_text) < 200_000


def test_a_record_names_where_it_was_made(node: Node, capture_reports: Reports) -> None:
    def body() -> None:
        raise ValueError("no")

    _, ref = process.spawn_monitor(body, green=True)
    assert process.receive(timeout=5).ref == ref
    [record] = [one for one in capture_reports.records if one.name == "otpy.process"]
    assert (record.funcName, record.module) == ("report_crash", "reports")
    assert record.threadName == node.user.name


def test_a_handler_is_called_in_the_context_of_who_logs(caplog: Any) -> None:
    log = logger("otpy.test")
    log.warning("%s and %r", "one", "two")
    log.log(logging.ERROR, "three %d", 3)
    assert caplog.messages == ["one and 'two'", "three 3"]
    assert caplog.records[0].funcName == "test_a_handler_is_called_in_the_context_of_who_logs"


PROGRAM = """
import logging, threading
from otpy import process

class Slow(logging.Handler):
    def emit(self, record):
        threading.Event().wait({seconds})
        print(record.name, flush=True)

logging.getLogger().addHandler(Slow())

def body():
    raise ValueError("no")

_, ref = process.spawn_monitor(body, green=True)
process.receive()  # its Down, which does not wait for a handler that hangs
"""


def run(seconds: float) -> tuple[str, float]:
    """What a program says whose log handler takes so long, and how long it runs."""
    began = time.monotonic()
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(seconds=seconds)],
        capture_output=True,
        text=True,
        timeout=60,
    )
    return done.stdout, time.monotonic() - began


def test_what_is_logged_last_comes_out_before_the_program_ends() -> None:
    assert run(1.5)[0] == "otpy.process\n"


def test_a_handler_that_hangs_does_not_keep_the_program_from_ending() -> None:
    said, took = run(300)
    assert said == ""
    assert took < 30


def fails(error, depth):
    if depth:
        fails(error, depth - 1)
    raise error


def fails_twice(error):
    try:
        fails(ValueError("first"), 2)
    except ValueError:
        raise error  # noqa: B904 - its context is part of the traceback


class Own(RuntimeError):
    pass


class Written(RuntimeError):
    def __str__(self):
        return "its own text"


@pytest.mark.parametrize(
    "action",
    [
        lambda: fails(RuntimeError("text"), 0),
        lambda: fails(Own("text\nin two lines"), 30),
        lambda: fails(Own(""), 2),
        lambda: fails(Written("text"), 2),
        lambda: fails(KeyError("text"), 2),
        lambda: fails(MemoryError("text"), 2),
        lambda: fails_twice(Own("text")),
        lambda: missing_name,  # noqa: F821 - that is the mistake
        lambda: "text".upperr(),
        lambda: compile("a b", "file", "exec"),
        lambda: fails(ExceptionGroup("text", [ValueError("one")]), 2),
        lambda: [1, 2, 3][5 + 5],
    ],
)
def test_a_crash_has_the_traceback_that_python_prints(action):
    with pytest.raises(Exception) as raised:  # noqa: PT011 - each action raises another one
        action()
    expected = "".join(traceback.format_exception(raised.value))
    assert Crash.of(raised.value).traceback_text == expected


def test_a_crash_has_the_notes_of_its_exception():
    error = RuntimeError("text")
    error.add_note("a note")
    assert Crash.of(error).traceback_text.endswith("RuntimeError: text\na note\n")
