"""In isolated code, a signal handler may raise or call otpy at any instant."""

import itertools
import os
import signal
import sys

import pytest

from otpy import Done, gen_server, pool, process, self_pid, supervisor, task
from otpy import sys as otp_sys
from otpy.peer._loading import load
from otpy.testing import eventually
from tests.peer import interrupted as code
from tests.peer.interrupted import PATIENCE
from tests.peer.servers import Plain, Server


@pytest.fixture(autouse=True)
def probe(start_supervised):
    process.register(start_supervised((Plain, None)), "probe")


@pytest.fixture
def echo(start_supervised):
    return start_supervised((code.Silent, None))


@pytest.fixture
def server(start_supervised):
    return start_supervised((Server, None))


def ask(server, *order):
    return gen_server.call(server, order, None)


def in_task(*order):
    return task.await_(task.async_(*order, isolated=True), None)


@pytest.mark.parametrize(
    "action",
    [code.raises, code.calls, pytest.param(code.calls_and_raises, marks=pytest.mark.full_run)],
)
@pytest.mark.parametrize(
    "scenario",
    [
        code.a_call,
        code.a_large_call,
        code.a_shared_array,
        code.a_receive,
        code.a_selective_receive,
        code.a_module_lookup,
        code.an_await,
        code.a_response,
        code.a_stream,
        code.a_coroutine,
        code.output,
    ],
)
def test_a_signal_at_any_instant_loses_and_swaps_nothing(echo, scenario, action):
    assert in_task(code.at_each_instant, scenario, action, echo) > 20


def test_both_sides_may_send_a_large_frame_at_once(server, echo):
    assert ask(server, code.at_each_instant, code.a_large_call, code.calls_large, echo) > 20


@pytest.mark.parametrize("action", [code.raises, code.calls])
def test_a_handler_may_itself_be_interrupted_at_any_instant(server, echo, action):
    assert ask(server, code.within_a_handler, code.a_receive, action, echo) > 20


@pytest.mark.parametrize("signals", [300, pytest.param(20_000, marks=pytest.mark.long)])
def test_a_storm_of_signals_loses_and_swaps_nothing(server, echo, signals):
    assert ask(server, code.storm, echo, signals)


@pytest.mark.parametrize("signals", [100, pytest.param(5_000, marks=pytest.mark.long)])
def test_the_calls_of_handlers_may_cross_the_requests_to_a_pool(echo, signals):
    workers = pool.start_link(code.Ticking, echo, size=2)
    for number in itertools.count():
        request = [number, b"x" * code.LARGE * (number % 2)]
        ticks, answer = gen_server.call(workers, request, PATIENCE)
        assert answer == request
        if ticks > signals:
            break
    gen_server.stop(workers)


@pytest.mark.parametrize("wait", code.WAITS)
def test_an_interrupted_wait_delays_no_call_and_takes_no_message(server, echo, wait):
    assert ask(server, code.interrupt_wait, wait, echo) == ("next", ["later"])


@pytest.mark.parametrize("is_async", [False, True])
def test_a_handler_wakes_its_own_receive(is_async):
    assert in_task(code.wake_own_receive, is_async) == "woken"


def test_a_handler_runs_as_the_present_task_of_a_reused_os_process():
    stream = task.async_stream(
        [False] * 2, code.wake_own_receive, isolated=True, max_concurrency=1, timeout=None
    )
    assert list(stream) == [Done("woken")] * 2


def test_a_call_keeps_the_answer_that_arrives_during_a_handler(server, echo):
    assert ask(server, code.release_own_call, echo) == "released"


def test_a_response_is_found_after_a_handler_has_taken_an_older_message(server, echo):
    assert ask(server, code.take_message_during_response, echo) == ("reply", "released")


def test_the_loop_gets_the_message_of_an_interrupted_receive(server):
    ask(server, code.leave_message_to_loop)
    assert otp_sys.get_state(server) == "for the loop"


def test_a_handler_of_an_idle_server_runs_as_that_server(server, capsys):
    ask(server, code.report_signals, self_pid())
    os_pid = ask(server, os.getpid)
    eventually(lambda: code.is_parked(server))
    os.kill(os_pid, signal.SIGUSR1)
    assert process.receive(timeout=PATIENCE) == (server, "own")
    assert capsys.readouterr().out == "in the handler\n"
    assert gen_server.call(server, "next") == "next"


def test_a_handler_that_raises_in_an_idle_server_crashes_it():
    server = gen_server.start(Server, (code.handle_with, code.raises))
    process.monitor(server)
    os.kill(ask(server, os.getpid), signal.SIGUSR1)
    assert process.receive(timeout=PATIENCE).reason.type == "ExitCode"


def test_handlers_do_not_postpone_the_idle_timeout(start_supervised):
    gen_server.cast(start_supervised((code.Idling, None)), self_pid())
    assert process.receive(timeout=PATIENCE) == "timed out"


def test_the_handler_of_a_stop_signal_may_call_otpy(echo):
    top = supervisor.start_link([(code.Stoppable, (self_pid(), echo))], strategy="one_for_one")
    assert process.receive(timeout=PATIENCE) == "waiting"
    supervisor.stop(top)
    assert process.receive(timeout=0) == "released"


def test_an_asynchronous_exception_in_another_thread_loses_no_message():
    assert in_task(code.interrupt_thread) == ["kept"]


@pytest.mark.parametrize("is_answered", [False, True])
def test_a_cancelled_wait_for_a_task_keeps_its_result(is_answered):
    assert in_task(code.cancel_yield, is_answered) == Done("result")


def test_a_cancellation_may_overtake_its_request(echo):
    assert in_task(code.cancel_before_request, echo) == ["kept"] * 2


def test_a_handler_may_call_otpy_while_a_module_is_loaded(server, tmp_path):
    file = tmp_path / "signalling.py"
    file.write_text(
        f"import os, signal\nif os.getpid() != {os.getpid()}:\n"
        "    signal.raise_signal(signal.SIGUSR1)\ndef answer(): return 42"
    )
    ask(server, code.report_signals, self_pid())
    try:
        assert ask(server, load("signalling", str(file)).answer) == 42
    finally:
        del sys.modules["signalling"]
    assert process.receive(timeout=0) == (server, "own")


def test_destructors_may_call_otpy_within_a_call(echo):
    assert in_task(code.call_in_destructors, echo, 60) == ["destructor"] * 60
