"""Processes for which the system gives no thread: a container has its limit."""

import threading

import pytest

from otpy import (
    Application,
    ApplicationError,
    ApplicationSpec,
    Down,
    Exit,
    GenServer,
    Node,
    NodeError,
    Ok,
    ReceiveTimeout,
    StartError,
    application,
    gen_server,
    process,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._ending.term import Term
from otpy._runtime.spawning import launch
from otpy.testing import eventually


class Worker(GenServer):
    def init(self, arg):
        return Ok(arg)


class Awaiting(Worker):
    async def init(self, arg):
        return Ok(arg)


def refuse(*_, **__):
    raise RuntimeError("can't start new thread")


def no_threads(patched):
    """Let the system give no more threads."""
    patched.setattr(threading, "_start_joinable_thread", refuse)


@pytest.fixture
def scarce(monkeypatch):
    """Gives no more threads until it is called."""
    with monkeypatch.context() as patched:
        no_threads(patched)
        yield patched.undo


@pytest.mark.parametrize("cls", [Worker, Awaiting])
@pytest.mark.parametrize("start", [gen_server.start, gen_server.start_link])
def test_a_failed_start_leaves_the_name_free(node, scarce, cls, start):
    process.flag(trap_exit=True)
    before = set(node.procs)
    with pytest.raises(StartError, match="can't start new thread") as failed:
        start(cls, None, name="worker")
    assert failed.value.reason == "system_limit"
    assert set(node.procs) == before
    scarce()
    pid = start(cls, None, name="worker")
    assert gen_server.whereis("worker") == pid
    gen_server.stop(pid)
    with pytest.raises(ReceiveTimeout):
        process.receive(Exit, where=lambda exit_: exit_.pid != pid, timeout=0)


def test_neither_do_a_spawn_nor_a_task(node, scarce):
    before = set(node.procs)
    for start in (process.spawn, process.spawn_link, process.spawn_monitor, task.async_):
        with pytest.raises(StartError, match="can't start new thread"):
            start(int)
    assert set(node.procs) == before
    assert not node.orphans
    with pytest.raises(ReceiveTimeout):
        process.receive(timeout=0)


class Part(Application):
    def start(self, type, args, /):
        return gen_server.start_link(Worker, None)


def test_an_application_that_cannot_start_leaves_the_others_alone(node, monkeypatch):
    for name in ("first", "second"):
        application.load(ApplicationSpec(name, mod=Part))
    application.start("first")
    with monkeypatch.context() as patched:
        no_threads(patched)
        with pytest.raises(ApplicationError) as failed:
            application.start("second")
    assert failed.value.reason == "system_limit"
    assert [row.name for row in application.started_applications()] == ["first"]
    application.start("second")
    application.stop("second")
    application.stop("first")


def test_who_asked_for_a_process_hears_that_there_was_no_thread(node, scarce):
    ref = process.spawn_request(int, monitor=True, reply="no")
    assert process.receive(Down, timeout=5).reason == "system_limit"
    assert ref


def test_a_supervisor_goes_on_without_the_child(node, scarce):
    scarce()
    boss = supervisor.start_link([], strategy="one_for_one")
    assert supervisor.which_children(boss) == []
    with pytest.MonkeyPatch.context() as again:
        no_threads(again)
        with pytest.raises(StartError) as failed:
            supervisor.start_child(boss, Worker)
    assert failed.value.reason == "system_limit"
    eventually(lambda: process.alive(supervisor.start_child(boss, Worker)))


@pytest.mark.parametrize("given", range(3))
def test_a_node_without_its_threads_does_not_start(monkeypatch, given):
    name = "_start_joinable_thread"
    start, left = getattr(threading, name), iter(range(given))

    def some(*args, **more):
        return refuse() if next(left, None) is None else start(*args, **more)

    node = Node("few@127.0.0.1")
    with monkeypatch.context() as patched:
        patched.setattr(threading, name, some)
        with pytest.raises(NodeError, match="can't start new thread"):
            node.start()
    assert node.state == "stopped"  # nobody waits for a scheduler that is not there
    eventually(lambda: not [one for one in threading.enumerate() if one.name.endswith(node.name)])


def test_a_member_that_got_no_thread_does_not_count_as_running(node, scarce):
    me, made = current(), []
    me.term = term = Term(me, "job")
    with pytest.raises(StartError):
        launch(me, "thread", print, link=True, attach=made.append)
    assert not runs_code(made[0])
    assert not term.close()
