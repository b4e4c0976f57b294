"""The option ``stop_signal`` of an isolated task."""

import logging
import os
import signal
import time

import pytest

from otpy import (
    BadArgument,
    BadChildSpec,
    Down,
    From,
    GenServer,
    NoReply,
    Reply,
    Task,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy._system.processes import status_fields
from otpy._system.signals import spare_signals
from otpy.testing import eventually
from tests.helpers.os_processes import runs
from tests.peer import stoppers
from tests.peer.stoppers import (
    CLEANS_UP,
    NOTES_SIGNALS,
    Interrupted,
    Journal,
    Nudged,
    Runs,
    Terminated,
)
from tests.peer.trees import WAIT, Tree

pytestmark = pytest.mark.usefixtures("forks")


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path / "journal")


@pytest.fixture
def warnings(caplog):
    return lambda: [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


class Answers(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(f"answer to {request}")


class Holds(GenServer):
    """Leaves the answer to the test."""

    def handle_call(self, request, from_, test):
        process.send(test, from_)
        return NoReply()


@pytest.mark.parametrize(
    ("kind", "call"),
    [
        (Terminated, [stoppers.finishes_its_job]),
        (Interrupted, [stoppers.finishes_its_job, signal.SIGINT]),
        (Nudged, [stoppers.finishes_its_job, signal.SIGUSR1]),
        (Terminated, [stoppers.finishes_in_asyncio]),
        (Terminated, [stoppers.calls_the_previous_handler]),
    ],
    ids=["SIGTERM", "SIGINT", "SIGUSR1", "asyncio", "chained"],
)
def test_code_with_a_handler_gets_the_signal_once_and_finishes(journal, warnings, kind, call):
    tree = Tree(kind, call[0], journal, *call[1:])
    eventually(journal.pids)
    tree.stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events() == ["ready", "signal", "clean"]
    assert warnings() == []


def test_a_link_sends_the_signal_too_and_interrupts_nothing(journal, monkeypatch):
    def start():
        process.send(test, Terminated.start_link((stoppers.finishes_its_job, journal)))
        process.receive()

    # Without patience, an interruption would come at once.
    monkeypatch.setattr("otpy.peer._program.Program.leave.__defaults__", (float("inf"), 0.0))
    test = self_pid()
    starter = process.spawn(start)
    process.monitor(process.receive())
    eventually(journal.pids)
    process.exit(starter, "crashed")
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert process.receive(Down, timeout=WAIT).reason == "crashed"
    assert journal.events() == ["ready", "signal", "clean"]


def test_code_with_a_handler_decides_about_its_programs(journal):
    tree = Tree(Terminated, stoppers.finishes_with_its_program, journal)
    eventually(lambda: len(journal.pids()) == 2)
    tree.stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events()[2:] == ["signal", "job done", "exit code 0"]


def test_the_job_may_still_call_a_server(journal):
    holder = gen_server.start_link(Holds, self_pid())
    tree = Tree(Terminated, stoppers.calls_after_the_signal, journal, holder)
    eventually(journal.pids)
    tree.stop()
    gen_server.reply(process.receive(From, timeout=WAIT), "saved")
    assert tree.exit_reason() == "shutdown"
    assert journal.events() == ["ready", "signal", "saved"]


def test_the_handler_runs_before_a_sleep_of_otpy_ends_the_task(journal):
    tree = Tree(Terminated, stoppers.handles_in_a_sleep_of_otpy, journal)
    eventually(journal.pids)
    assert tree.stop().exit_reason() == "shutdown"
    assert journal.events() == ["ready", "signal", "finally"]


@pytest.mark.parametrize("way", ["exit", "exit 143", "os._exit", "default", "interrupt"])
def test_a_handler_may_end_the_code_as_it_would_end_a_program(journal, warnings, way):
    tree = Tree(Terminated, stoppers.ends_in_its_handler, journal, way)
    eventually(journal.pids)
    assert tree.stop().exit_reason() == "shutdown"
    assert warnings() == []


def test_a_failure_in_the_stop_is_reported(journal, warnings):
    tree = Tree(Terminated, stoppers.ends_in_its_handler, journal, "exit 1")
    eventually(journal.pids)
    assert tree.stop().exit_reason().type == "SystemExit"
    assert "SystemExit: 1" in warnings()[0]


@pytest.mark.parametrize(
    "call",
    [
        [stoppers.waits, time.sleep, 600],
        [stoppers.waits, process.sleep, 600],
        [stoppers.awaits],
        [stoppers.keeps_its_loop_busy],
        [stoppers.shares_a_lock],
        [stoppers.sleeps_in_a_destructor],
    ],
    ids=["time.sleep", "process.sleep", "coroutine", "asyncio.run", "multiprocessing", "__del__"],
)
def test_code_without_a_handler_ends_at_once(journal, call):
    tree = Tree(Terminated, call[0], journal, *call[1:])
    eventually(journal.pids)
    assert tree.stop().exit_reason() == "shutdown"
    assert journal.events() == ["ready", "finally"]


def test_an_interrupted_call_does_not_get_in_the_way_of_the_next(journal):
    servers = gen_server.start_link(Holds, self_pid()), gen_server.start_link(Answers, None)
    tree = Tree(Terminated, stoppers.calls_twice, journal, *servers)
    process.receive(From, timeout=WAIT)
    assert tree.stop().exit_reason() == "shutdown"
    assert journal.lines() == ["answer to second"]


def test_sigint_is_a_keyboard_interrupt(journal):
    tree = Tree(Interrupted, stoppers.expects_keyboard_interrupt, journal)
    eventually(journal.pids)
    assert tree.stop().exit_reason() == "shutdown"
    assert journal.events() == ["ready", "finally", "interrupted"]


@pytest.mark.parametrize("kind", [Terminated, Nudged])
def test_a_stop_during_the_start_is_not_lost(journal, warnings, kind):
    for _ in range(20):
        tree = Tree(kind, stoppers.waits, journal, time.sleep, 600)
        assert tree.stop().exit_reason() == "shutdown"
    assert warnings() == []


WAYS_TO_RUN = {
    "directly": ["sh", "-c", CLEANS_UP],
    "script without exec": ["sh", "-c", 'sh -c "$0" "$1"; true', CLEANS_UP],
    "own session": ["setsid", "--wait", "--fork", "sh", "-c", CLEANS_UP],
    "daemon": ["sh", "-c", 'setsid --fork sh -c "$0" "$1"; exec sleep 600', CLEANS_UP],
}


@pytest.mark.parametrize(
    ("function", "way"),
    [
        (stoppers.runs_program, "directly"),
        (stoppers.runs_program, "script without exec"),
        pytest.param(stoppers.runs_program, "own session", marks=pytest.mark.linux),
        pytest.param(stoppers.runs_program, "daemon", marks=pytest.mark.linux),
        (stoppers.runs_program_beside_a_sleep_of_otpy, "directly"),
        (stoppers.awaits_program, "directly"),
    ],
)
def test_without_a_handler_the_programs_get_the_signal_and_are_awaited(
    journal, warnings, function, way
):
    tree = Tree(Terminated, function, journal, [*WAYS_TO_RUN[way], str(journal.path)])
    eventually(journal.pids)
    tree.stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert [one for one in journal.events() if one != "finally"] == ["ready", "signal", "clean"]
    assert warnings() == []


@pytest.mark.always
def test_each_of_several_programs_gets_the_signal_once(tmp_path, warnings):
    """Each end of a program begins a new search, which also finds the ones already signalled."""
    programs = [Journal(tmp_path / f"program {number}") for number in range(2)]
    helpers = [Journal(tmp_path / f"helper {number}") for number in range(2)]
    pairs = list(zip(programs, helpers, strict=True))
    script = f'sh -c "$2" "$1" & {NOTES_SIGNALS}'
    commands = [["sh", "-c", script, *pair, NOTES_SIGNALS] for pair in pairs]
    tree = Tree(Terminated, stoppers.runs_programs, commands)
    eventually(lambda: all(one.pids() for one in programs + helpers))
    tree.stop()
    eventually(lambda: all("signal" in one.lines() for one in programs))
    for program, helper in pairs:
        assert helper.events() == ["ready"]
        program.allow_end()
        eventually(lambda orphan=helper: "signal" in orphan.lines())
    for helper in helpers:
        helper.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert [one.events() for one in programs + helpers] == [["ready", "signal"]] * 4
    assert warnings() == []


@pytest.mark.linux
@pytest.mark.parametrize(
    "function", [stoppers.runs_program, stoppers.awaits_program, stoppers.finishes_in_a_coroutine]
)
def test_a_signal_that_another_thread_takes_is_not_lost(journal, monkeypatch, function):
    def signal_a_thread(forked, number):
        eventually(lambda: status_fields(forked.pid)[0] == b"S")
        threads = {int(name) for name in os.listdir(f"/proc/{forked.pid}/task")}
        os.kill(min(threads - {forked.pid}), number)  # Linux prefers the thread with this id

    monkeypatch.setattr("otpy.peer._fork_client.Forked.signal_now", signal_a_thread)
    has_handler = function is stoppers.finishes_in_a_coroutine
    args = [] if has_handler else [["sh", "-c", CLEANS_UP, str(journal.path)]]
    tree = Tree(Terminated, function, journal, *args)
    eventually(journal.pids)
    tree.stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events().count("signal") == 1


def test_the_helpers_of_a_program_do_not_get_the_signal(journal):
    args = ["sh", "-c", stoppers.HAS_HELPER, str(journal.path)]
    tree = Tree(Terminated, stoppers.runs_program, journal, args)
    eventually(journal.pids)
    tree.stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events() == ["ready", "signal", "job done", "finally"]


def test_a_program_that_ignores_the_signal_is_killed_at_the_deadline(journal):
    args = ["sh", "-c", stoppers.IGNORES, str(journal.path)]
    tree = Tree(Terminated, stoppers.runs_program, journal, args, shutdown=0.3)
    (program,) = eventually(journal.pids)
    tree.stop().exit_reason()
    eventually(lambda: not runs(program))


def test_the_same_signal_from_somebody_else_stops_nothing(journal):
    holder = gen_server.start_link(Holds, self_pid())
    Tree(Terminated, stoppers.waits, journal, gen_server.call, holder, "first", None)
    caller = process.receive(From, timeout=WAIT)
    os.kill(*journal.pids(), signal.SIGTERM)
    gen_server.reply(caller, "answer")
    assert process.receive(Down, timeout=WAIT).reason == "normal"


def test_a_fork_of_the_code_dies_of_the_signal_as_usual(journal):
    Tree(Terminated, stoppers.forks, journal)
    assert eventually(journal.lines) == [str(-signal.SIGTERM)]


# Without the option.


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_without_the_option_a_handler_never_runs_and_the_kill_names_the_option(
    journal, warnings, number
):
    tree = Tree(Runs, stoppers.finishes_its_job, journal, number, shutdown=1)
    eventually(journal.pids)
    tree.stop().exit_reason()
    assert journal.events() == ["ready"]
    assert len([one for one in warnings() if f"stop_signal=signal.{number.name}" in one]) == 1


@pytest.mark.parametrize(
    ("kind", "call", "shutdown"),
    [
        (Runs, [stoppers.waits, time.sleep, 600], 0.3),
        (Runs, [stoppers.finishes_its_job], "brutal_kill"),
        (Runs, [stoppers.handles_in_a_sleep_of_otpy], 60),
        (Terminated, [stoppers.finishes_its_job], 0.3),
    ],
    ids=["no handler", "no deadline", "not killed", "has the option"],
)
def test_the_option_is_not_recommended_where_it_would_not_help(
    journal, caplog, kind, call, shutdown
):
    tree = Tree(kind, call[0], journal, *call[1:], shutdown=shutdown)
    eventually(journal.pids)
    tree.stop().exit_reason()
    assert "stop_signal" not in caplog.text


# Mistakes.


@pytest.mark.parametrize("shutdown", ["brutal_kill", 0])
def test_the_option_is_refused_where_the_task_is_killed_at_once(shutdown):
    with pytest.raises(BadChildSpec, match="leaves no time for the stop_signal"):
        type("Both", (Runs,), {}, stop_signal=signal.SIGTERM, shutdown=shutdown)
    with pytest.raises(BadChildSpec, match="leaves no time for the stop_signal"):
        type("Inherits", (Terminated,), {}, shutdown=shutdown)
    with pytest.raises(BadChildSpec, match="leaves no time for the stop_signal"):
        supervisor.child_spec(Terminated, shutdown=shutdown)
    assert supervisor.child_spec(
        type("Without", (Terminated,), {}, stop_signal=None), shutdown=shutdown
    )


@pytest.mark.parametrize(
    "value",
    [signal.SIGKILL, signal.SIGSTOP, signal.SIGVTALRM, *spare_signals(), "SIGTERM", True, 0, 15.0],
    ids=repr,
)
def test_a_signal_that_cannot_stop_the_code_is_refused(value):
    with pytest.raises(BadArgument, match=r"class Job: stop_signal=.*such as signal\.SIGTERM"):
        type("Job", (Runs,), {}, stop_signal=value)


def test_the_option_needs_an_os_process():
    with pytest.raises(BadArgument, match="add isolated=True"):
        type("Job", (Task,), {}, stop_signal=signal.SIGTERM)
    assert type("InTests", (Terminated,), {}, isolated=False, shutdown="brutal_kill")
