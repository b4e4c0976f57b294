"""A task that fails is counted like a server, and its reports name the user's function."""

import asyncio
import gc
import os
from functools import partial

import pytest

from otpy import (
    CallTimeout,
    Cron,
    Down,
    Task,
    aio,
    election,
    process,
    supervisor,
    task,
    task_supervisor,
)
from otpy._runtime.limits import described
from otpy._runtime.logger import LOG_THREAD
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import eventually
from tests.helpers.logs import warnings_in


def listen(url="broker", *, port=1):
    raise ConnectionError("the broker is down")


async def listen_async(url="broker"):
    raise ConnectionError("the broker is down")


class Listener(Task):
    @classmethod
    def run(cls, arg):
        listen()


class GreenListener(Listener, green=True):
    pass


class IsolatedListener(Listener, isolated=True):
    pass


class CallableListener:
    def __call__(self):
        listen()


@pytest.fixture
def crashes(node):
    found = []
    node.events.attach("test", "process_crashed", lambda event, data: found.append(data))
    return found


def run_to_end(child):
    tree = supervisor.start_link([child])
    eventually(lambda: supervisor.count_children(tree).specs == 0, 60)
    supervisor.stop(tree)


@pytest.mark.parametrize(
    ("child", "code"),
    [
        ((Task, listen), "listen"),
        ((Task, listen_async), "listen_async"),
        ((Task, partial(listen, "broker")), "listen"),
        ((Task, partial(listen_async, "broker")), "listen_async"),
        ((Task, lambda: listen_async()), "<lambda>"),
        ((Task, CallableListener()), "CallableListener"),
        (Listener, "Listener.run"),
        (GreenListener, "Listener.run"),
        (IsolatedListener, "Listener.run"),
    ],
)
def test_the_crash_of_a_child_counts_once(node, crashes, child, code):
    run_to_end(child)
    (event,) = eventually(lambda: crashes, 60)
    assert node.counts.crashes == 1
    assert (event["error"], event["class"]) == ("ConnectionError", f"{__name__}.{code}")
    assert event["text"] == "the broker is down"


def test_the_crash_of_an_awaited_task_counts_once(node, crashes):
    tasks = task_supervisor.start_link()
    task_supervisor.async_nolink(tasks, listen)
    process.receive(Down, timeout=60)
    (event,) = eventually(lambda: crashes, 60)
    assert (node.counts.crashes, event["callback"]) == (1, "listen")
    assert event["stack"][-1].endswith(" listen")


def test_a_task_that_chooses_its_reason_counts_as_an_exit(crashes):
    run_to_end((Task, lambda: process.exit("no_broker")))
    (event,) = eventually(lambda: crashes, 60)
    assert (event["error"], event["text"]) == ("exit", "no_broker")


def test_a_lost_os_process_counts_once(node):
    class Dying(Task):
        @classmethod
        def start_link(cls, arg):
            return task.start_link(os._exit, 3, isolated=True)

    run_to_end(Dying)
    assert node.counts.crashes == 1


@pytest.mark.parametrize("function", [int, lambda: process.exit(("shutdown", "done"))])
def test_a_task_that_ends_in_order_is_no_crash(node, function):
    run_to_end((Task, function))
    assert node.counts.crashes == 0


@pytest.mark.parametrize("function", [lambda: process.sleep(3600), partial(asyncio.sleep, 3600)])
def test_a_task_that_is_stopped_is_no_crash(node, function):
    supervisor.stop(supervisor.start_link([(Task, function)]))
    assert node.counts.crashes == 0


@pytest.mark.parametrize(
    ("job", "count"), [(lambda: listen(), 1), (Listener, 1), (GreenListener, 0)]
)
def test_a_failed_cron_job_counts_as_it_did_before_tasks_counted(node, tmp_path, job, count):
    ended = []
    node.events.attach("test", "cron_ran", lambda event, data: ended.append(data))
    entry = ("@reboot", job, {"name": "job", "max_attempts": 1})
    options = {"crontab": [entry], "ledger": f"sqlite:///{tmp_path}/cron.db"}
    tree = supervisor.start_link([(Cron, options)])
    eventually(lambda: ended, 60)
    supervisor.stop(tree)
    assert (len(ended), node.counts.crashes) == (1, count)


# Names.


def test_reports_name_a_partial_after_its_function_and_show_its_arguments(node, caplog):
    run_to_end((Task, partial(listen, "broker", port=1883)))
    report = caplog.messages[0].splitlines()
    assert report[0].startswith(f"{__name__}.listen raised ConnectionError")
    assert report[1:] == [
        f"Function: {__name__}.listen",
        "    Args: ['broker']",
        "    Keywords: {'port': 1883}",
    ]


def test_a_running_partial_is_named_after_its_function(node):
    running = task.async_(partial(process.sleep, 3600))
    assert running.function.endswith(".sleep")
    assert described(node.procs[running.pid]).endswith(f"({running.function})")
    assert "partial(" in process.info(running.pid, "initial_call")["initial_call"]  # as released
    task.shutdown(running)


def test_the_crash_of_a_plain_process_names_the_function_of_a_partial(crashes, caplog):
    process.spawn(partial(listen, "broker"))
    (event,) = eventually(lambda: crashes, 60)
    assert (event["callback"], event["class"]) == ("listen", f"{__name__}.listen")
    assert f"raised an exception in {__name__}.listen: " in caplog.text


def test_two_partials_of_one_function_keep_their_ids_in_election_once(node):
    chosen, ran = Memory("migrate", server=MemoryServer(process.monotonic_time)), []

    def migrate(app):
        ran.append(app)

    steps = [partial(migrate, app) for app in ("shop", "blog")]
    specs = [election.once(chosen, step) for step in steps]
    assert [spec.id[2] for spec in specs] == [f"functools.{step!r}" for step in steps]
    supervisor.stop(supervisor.start_link(specs))
    assert ran == ["shop", "blog"]


# Streams.


def download(url):
    process.sleep(3600)


def test_the_timeout_of_a_stream_names_the_function_and_the_argument(node):
    with pytest.raises(CallTimeout) as failed:
        list(task.async_stream(["a"], partial(download), timeout=0.01))
    assert type(failed.value) is CallTimeout
    assert failed.value.exit_reason == ("timeout", ("task", "async_stream", (0.01,)))
    assert f"{__name__}.download took longer than 0.01 s for one item" in str(failed.value)
    assert "timeout=" in str(failed.value)


def warnings_now(caplog):
    gc.collect()
    LOG_THREAD.wait()
    return warnings_in(caplog)


def test_a_line_that_throws_a_stream_away_is_refused(node):
    jobs = task_supervisor.start_link()
    with pytest.raises(TypeError, match="throws it away"):
        task.async_stream(["a"], len)
    with pytest.raises(TypeError, match="throws it away"):
        aio.task.async_stream(["a"], len, timeout=1)
    with pytest.raises(TypeError, match="throws it away"):
        task_supervisor.async_stream_nolink(jobs, ["a"], len)


def test_a_stream_that_another_function_keeps_is_not_refused(node):
    streams = []
    streams.extend(map(task.async_stream, [["a"]], [len]))
    assert [done.value for done in streams[0]] == [1]
