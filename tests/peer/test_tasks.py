"""Isolated tasks, streams and cron jobs."""

import importlib
import os
import sys
import threading
from contextlib import contextmanager
from functools import partial

import pytest

from otpy import (
    BadArgument,
    Cron,
    Done,
    NodeError,
    NotSendable,
    aio,
    cron,
    horde,
    process,
    self_pid,
    supervisor,
    task,
    task_supervisor,
)
from otpy._behaviours.isolation import IsolatedFunction, TimeLimit
from otpy.testing import eventually
from tests.helpers.os_processes import children_of
from tests.helpers.peer_forks import exists
from tests.peer import jobs
from tests.peer.servers import (
    MAX_MEMORY,
    Job,
    async_os_pid,
    fail,
    hang,
    leak,
    os_pid,
    power,
    segfault,
    square_or_crash,
    unsendable,
)

pytestmark = pytest.mark.usefixtures("forks")
SLOW_MODULE = """
import os, time

if os.getpid() != {parent}:
    time.sleep({seconds})

def work(*_):
    return "done"
"""


@pytest.fixture
def slow_to_import(tmp_path, monkeypatch):
    """Return a function whose import takes a child so many seconds."""

    def make(seconds):
        text = SLOW_MODULE.format(parent=os.getpid(), seconds=seconds)
        (tmp_path / "slow_module.py").write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("slow_module").work

    yield make
    del sys.modules["slow_module"]


@pytest.mark.parametrize("function", [os_pid, async_os_pid])
def test_a_task_runs_in_an_os_process_that_ends_with_it(function):
    child = task.await_(task.async_(function, isolated=True), 60)
    assert child != os.getpid()
    assert not exists(child)


def test_a_task_class_is_an_isolated_child():
    supervisor.start_link([(Job, self_pid())], strategy="one_for_one")
    assert process.receive(int, timeout=60) != os.getpid()


@pytest.mark.parametrize(
    ("order", "kind"),
    [
        ((segfault,), "SIGSEGV"),
        ((fail,), "ValueError"),
        ((leak, 160), "MaxMemory"),
        ((unsendable,), "otpy.terms.errors.NotSendable"),
    ],
)
def test_a_task_that_fails_has_an_exit_reason(order, kind):
    boss = task_supervisor.start_link()
    one = task_supervisor.async_nolink(boss, *order, isolated=True, max_memory=MAX_MEMORY)
    assert task.yield_(one, 60).reason.type == kind


def test_shutdown_ends_a_task_that_hangs():
    one = task.async_(hang, self_pid(), isolated=True)
    _, child = process.receive(tuple, timeout=60)
    assert task.shutdown(one) is None
    assert not exists(child)


def test_what_cannot_be_sent_is_refused_at_the_start():
    boss = task_supervisor.start_link()
    for start in (task.async_, task.start, partial(task_supervisor.start_child, boss)):
        with pytest.raises(NotSendable, match="move it to a module"):
            start(lambda: 1, isolated=True)
        with pytest.raises(NotSendable, match="lock"):
            start(os_pid, threading.Lock(), isolated=True)
    with pytest.raises(BadArgument, match="add isolated=True"):
        task.async_stream([1], os_pid, max_memory=MAX_MEMORY)


def test_a_long_stream_reuses_one_os_process_for_each_task_at_once(forks):
    results = task.async_stream(range(40), os_pid, isolated=True, max_concurrency=2, timeout=60)
    children = {done.value for done in results}
    assert len(children) == 2
    assert os.getpid() not in children
    eventually(lambda: not children_of(forks.pid))


def test_an_item_that_crashes_fails_alone():
    boss = task_supervisor.start_link()
    results = task_supervisor.async_stream_nolink(
        boss, [1, 2, 3], square_or_crash, isolated=True, timeout=60
    )
    first, crashed, last = results
    assert (first, crashed.reason.type, last) == (Done(1), "SIGSEGV", Done(9))


def test_the_timeout_of_a_stream_ends_an_item_that_hangs(forks):
    options = {"isolated": True, "timeout": 0.5, "on_timeout": "kill_task"}
    (late,) = task.async_stream([4], square_or_crash, **options)
    assert late.reason == "timeout"
    eventually(lambda: not children_of(forks.pid))


def test_the_timeout_of_a_stream_does_not_count_the_imports(slow_to_import):
    options = {"isolated": True, "timeout": 1.5, "max_concurrency": 1}
    assert list(task.async_stream([1, 2], slow_to_import(1.6), **options)) == [Done("done")] * 2


def test_the_timeout_of_a_stream_also_holds_in_an_os_process_that_is_reused():
    options = {"isolated": True, "timeout": 1, "on_timeout": "kill_task", "max_concurrency": 1}
    first, late = task.async_stream([3, 4], square_or_crash, **options)
    assert (first, late.reason) == (Done(9), "timeout")


def test_imports_that_hang_do_not_escape_the_timeout(slow_to_import):
    limit = TimeLimit(0.1, self_pid(), "began", import_seconds=0.3)
    function = IsolatedFunction(slow_to_import(600), None, limit=limit)
    late = task.yield_(task_supervisor.async_nolink(task_supervisor.start_link(), function), 60)
    assert "the imports of slow_module.work took longer than 0.3 s" in late.reason.message


@pytest.mark.parametrize("function", [partial(pow, exp=3), partial(power, exponent=3)])
def test_a_partial_and_a_callable_that_its_module_names_can_be_isolated(function):
    assert task.await_(task.async_(function, 2, isolated=True), 60) == 8


def iterate_in_child(name, is_async):
    try:
        getattr(aio.horde if is_async else horde, name)("shop", Job)
    except NodeError as error:
        return str(error)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("name", ["watch", "stored_states"])
def test_the_iterators_of_a_horde_are_refused(name, is_async):
    refusal = task.await_(task.async_(iterate_in_child, name, is_async, isolated=True), 60)
    assert "let a process that is not isolated do it" in refusal


# Cron.


@contextmanager
def crontab(tmp_path, entries, **options):
    process.register(self_pid(), "test")
    ledger = f"sqlite:///{tmp_path}/ledger.db"
    boss = supervisor.start_link(
        [(Cron, {"crontab": entries, "ledger": ledger, **options})], strategy="one_for_one"
    )
    yield
    supervisor.stop(boss)


def outcome(name):
    eventually(lambda: [run for run in cron.runs(name) if run.state in ("done", "failed")])
    return cron.runs(name)[0]


def test_the_timeout_of_a_job_really_ends_it(tmp_path, forks):
    options = {"name": "stuck", "isolated": True, "timeout": 0.5}
    with crontab(tmp_path, [("@reboot", partial(hang), options)]):
        assert outcome("stuck").reason == "it ran for more than 0.5 s"
        eventually(lambda: not children_of(forks.pid))


def test_the_timeout_of_a_job_does_not_count_its_imports(tmp_path, slow_to_import):
    options = {"name": "slow", "isolated": True, "timeout": 1.5}
    with crontab(tmp_path, [("@reboot", slow_to_import(1.6), options)]):
        assert outcome("slow").state == "done"


@pytest.mark.parametrize("hook", [jobs.hook, jobs.async_hook])
def test_a_job_and_its_hook_run_in_the_child(tmp_path, hook):
    entries = [
        ("@reboot", partial(jobs.report, kind="daily"), {"name": "report", "isolated": True}),
        ("@reboot", jobs.commit, {"name": "commit", "isolated": True}),
    ]
    with crontab(tmp_path, entries, around=hook):
        assert process.receive(tuple, timeout=60) == ("daily", "report", True)
        assert outcome("report").state == "done"
        assert "an isolated job has no slot.transaction()" in outcome("commit").reason


def test_a_stored_entry_of_an_isolated_job_gets_its_arguments_and_its_slot(tmp_path):
    with crontab(tmp_path, [], jobs=[(jobs.report, {"isolated": True})]):
        cron.add("once", jobs.report, "0 0 1 1 *", kwargs={"kind": "stored"})
        cron.run_now("once")
        assert process.receive(tuple, timeout=60) == ("stored", "once", False)


@pytest.mark.parametrize(
    ("job", "options", "text"),
    [
        (lambda: None, {}, "top level of a module"),
        (cron.Call("report", "make"), {}, "put isolated=True on the server's class"),
        (os_pid, {"around": lambda: None}, "around= must be a function at the top level"),
    ],
)
def test_a_job_that_cannot_be_isolated_is_refused_at_the_start(job, options, text):
    with pytest.raises(BadArgument, match=text):
        Cron.start_link({"crontab": [("@daily", job, {"name": "a", "isolated": True})], **options})


DECLARATIONS = """
from otpy import Global, election, horde

@horde.task_options(timeout=30)
def charge():
    return "charged"

children = [election.once(Global("migration"), charge)]
"""


def test_the_module_of_a_task_may_declare_saved_tasks_and_migrations(tmp_path, monkeypatch):
    (tmp_path / "declarations.py").write_text(DECLARATIONS)
    monkeypatch.syspath_prepend(tmp_path)
    charge = importlib.import_module("declarations").charge
    assert task.await_(task.async_(charge, isolated=True), 60) == "charged"
