"""Every end of a child OS process is an exit reason, and a kill really ends it."""

import gc
import os
import signal

import pytest

from otpy import (
    CallExit,
    Crash,
    Down,
    NotHandled,
    StartError,
    gen_server,
    process,
    self_pid,
    supervisor,
    sys,
)
from otpy._system import processes
from otpy.peer._end_reports import explained
from otpy.peer._fork_client import Ending
from otpy.peer._fork_server import OOM_WINDOW, OomKills
from otpy.peer._program import Programs
from otpy.testing import eventually
from tests.helpers.os_processes import runs
from tests.helpers.peer_forks import exists
from tests.peer.servers import (
    MAX_MEMORY,
    Laden,
    Limited,
    Named,
    Server,
    Small,
    Stubborn,
    ask,
    block,
    fail,
    hang,
    kill_itself,
    leak,
    leak_and_wait,
    os_pid,
    segfault,
    start_programs,
)

SIGNAL = "the OS process was ended by a signal: "
TOO_MUCH = Crash("MaxMemory", f"the OS process used more than max_memory={MAX_MEMORY} bytes")


def down(ref):
    return process.receive(Down, where=lambda one: one.ref == ref, timeout=30).reason


@pytest.mark.parametrize(
    ("order", "reason", "place"),
    [
        ((segfault,), Crash("SIGSEGV", f"{SIGNAL}Segmentation fault"), "in segfault"),
        ((kill_itself, int(signal.SIGALRM)), Crash("SIGALRM", f"{SIGNAL}Alarm clock"), ""),
        ((os._exit, 0), Crash("ExitCode", "the OS process exited with code 0"), ""),
        ((leak, 160), TOO_MUCH, ""),
        ((leak_and_wait, 160), TOO_MUCH, "in leak"),
        ((fail,), Crash("ValueError", "broken"), "in fail"),
    ],
    ids=["segfault", "signal", "exit", "memory", "memory in a callback", "exception"],
)
def test_the_exit_reason_says_what_happened(forks, caplog, order, reason, place):
    pid, ref = gen_server.start_monitor(Small, None)
    child = ask(pid, os_pid)
    with pytest.raises(CallExit) as failed:
        ask(pid, *order)
    assert failed.value.reason == down(ref) == reason
    assert not exists(child)
    assert place in failed.value.reason.traceback_text
    (report,) = [one for one in caplog.records if one.levelname == "ERROR"]
    assert reason.message in report.getMessage()
    assert order[0].__name__ in report.getMessage()


@pytest.mark.parametrize("state", ["idle", "suspended", "waiting in otpy"])
def test_a_kill_from_outside_ends_a_server_that_traps_exits(forks, state):
    pid, ref = gen_server.start_monitor(Stubborn, None)
    child = ask(pid, os_pid)
    if state == "suspended":
        sys.suspend(pid)
    elif state != "idle":
        gen_server.cast(pid, (block, self_pid()))
        process.receive(tuple, timeout=30)
    os.kill(child, signal.SIGKILL)
    assert down(ref).type == "SIGKILL"


@pytest.mark.always
def test_the_supervisor_restarts_it_and_a_waiting_call_reaches_the_successor(forks):
    child = supervisor.child_spec((Named, "ocr"), backoff=0.01)
    supervisor.start_link([child], strategy="one_for_one")
    first = ask("ocr", os_pid)
    gen_server.cast("ocr", (segfault,))
    assert gen_server.call("ocr", (os_pid,), 30, wait=True) != first


def test_a_request_behind_the_one_that_crashed_was_surely_not_handled(forks):
    pid = gen_server.start(Server, None)
    gen_server.cast(pid, (segfault,))
    with pytest.raises(NotHandled):
        gen_server.call(pid, "next", 30, wait=True)


@pytest.mark.linux
def test_kill_ends_a_call_into_c_and_the_programs_that_the_server_started(forks):
    pid, ref = gen_server.start_monitor(Server, None)
    programs = ask(pid, start_programs)
    gen_server.cast(pid, (hang, self_pid()))
    _, child = process.receive(tuple, timeout=30)
    process.exit(pid, "kill")
    assert down(ref) == "killed"
    assert [one for one in (child, *programs) if exists(one)] == []


def test_the_end_of_another_server_leaves_these_programs_alone(forks):
    pid = gen_server.start_link(Server, None)
    programs = ask(pid, start_programs)
    gen_server.stop(gen_server.start(Server, None))
    assert all(map(runs, programs))


@pytest.mark.parametrize("kind", [Named, Stubborn], ids=["in a callback", "in terminate"])
def test_the_end_of_shutdown_ends_a_server_that_hangs(forks, kind):
    boss = supervisor.start_link([(kind, "ocr")], strategy="one_for_one")
    child = ask("ocr", os_pid)
    if kind is Named:
        gen_server.cast("ocr", (hang, self_pid()))
        process.receive(tuple, timeout=30)
    supervisor.stop(boss)
    assert not exists(child)


@pytest.mark.linux
def test_ends_of_every_kind_leave_no_file_open_even_without_the_garbage_collector(node, forks):
    gc.disable()
    try:
        before = len(os.listdir("/proc/self/fd"))
        gen_server.stop(gen_server.start(Server, None))
        process.exit(gen_server.start(Server, None), "kill")
        gen_server.cast(gen_server.start(Server, None), (segfault,))
        eventually(lambda: not node.own(Programs).running)
        eventually(lambda: len(os.listdir("/proc/self/fd")) <= before)
    finally:
        gc.enable()


def test_a_fork_server_that_was_killed_is_replaced(node):
    pid, ref = gen_server.start_monitor(Server, None)
    child, programs = ask(pid, os_pid), node.own(Programs)
    os.kill(programs._server.pid, signal.SIGKILL)
    assert down(ref).type == "ForkServerEnded"
    eventually(lambda: not runs(child) and not programs._server.runs)
    assert gen_server.call(gen_server.start_link(Server, None), "again") == "again"


def test_a_kill_by_the_kernel_explains_one_sigkill_for_a_while():
    count = [3]
    kills = OomKills(lambda: count[0])
    assert not kills.explain()
    count[0] += 1
    kills.age(0.0)
    assert [kills.explain(), kills.explain()] == [True, False]
    count[0] += 1
    kills.age(OOM_WINDOW)
    kills.age(2 * OOM_WINDOW)
    assert not kills.explain()
    assert explained(Ending(-signal.SIGKILL, "out_of_memory"), None)[0] == "OutOfMemory"


def test_ps_gives_what_proc_gives():
    by_ps, by_proc = processes.usage_by_ps(os.getpid()), processes.usage(os.getpid())
    assert by_ps.memory == pytest.approx(by_proc.memory, rel=0.2)
    assert by_ps.cpu_seconds <= by_proc.cpu_seconds
    assert processes.usage_by_ps(2**22 + 1) is None


@pytest.mark.parametrize("kind", ["one piece", "many pieces"])
def test_a_status_or_a_crash_report_does_not_copy_a_large_state(forks, kind):
    pid = gen_server.start(Laden, kind)
    sys.get_status(pid, 60)
    assert ask(pid, os_pid)
    with pytest.raises(CallExit) as failed:
        ask(pid, fail)
    assert failed.value.reason == Crash("ValueError", "broken")


def test_the_limit_of_a_start_shows_where_it_hangs_and_spares_a_server_that_runs(forks):
    running = gen_server.start(Limited, None)
    with pytest.raises(StartError) as failed:
        gen_server.start(Limited, (hang,))
    assert failed.value.reason.type == "StartTimeout"
    assert "in hang" in failed.value.reason.traceback_text
    assert ask(running, os_pid)
    gen_server.stop(running)
