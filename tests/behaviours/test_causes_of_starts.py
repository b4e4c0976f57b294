"""The ``StartError`` of a supervisor has its child's exception as the cause, without secrets."""

import gc
import logging
import traceback
import weakref

import pykka
import pytest

from otpy import (
    Backoff,
    ChildSpec,
    DynamicSupervisor,
    GenServer,
    StartError,
    dynamic_supervisor,
    pool,
    process,
    pykka_child,
    supervisor,
)
from otpy.testing import eventually

PASSWORD = "hunter2"
URL = f"postgresql://app:{PASSWORD}@db/shop"


class Refused(ConnectionError):
    def __init__(self, url):
        super().__init__()
        self.url = url

    def __str__(self):
        return f"cannot connect to {self.url}"


def fail(make_error):
    raise make_error()


class Server(GenServer):
    def init(self, make_error):
        fail(make_error)


class Actor(pykka.ThreadingActor):
    def __init__(self, make_error):
        super().__init__()
        fail(make_error)


def tree(child):
    return ChildSpec("tree", (supervisor.start_link, ([child],)), type="supervisor")


CHILDREN = {
    "server": lambda make_error: (Server, make_error),
    "actor": lambda make_error: pykka_child(Actor, make_error),
    "pool": lambda make_error: pool.child_spec(Server, make_error, size=3),
    "function": lambda make_error: ChildSpec("child", (fail, (make_error,))),
}
STARTS = {
    "start_link": lambda child: supervisor.start_link([child]),
    "nested": lambda child: supervisor.start_link([tree(tree(child))]),
    "start_child": lambda child: supervisor.start_child(supervisor.start_link([]), child),
    "dynamic": lambda child: dynamic_supervisor.start_child(
        DynamicSupervisor.start_link({}), child
    ),
}


@pytest.fixture
def failed_start(node):
    def failed_start(make_error, child="server", start="start_link"):
        process.flag(trap_exit=True)
        with pytest.raises(StartError) as caught:
            STARTS[start](CHILDREN[child](make_error))
        return caught.value

    return failed_start


@pytest.mark.every_case
@pytest.mark.parametrize("start", STARTS)
@pytest.mark.parametrize("child", CHILDREN)
def test_the_cause_is_the_childs_exception(failed_start, child, start):
    error = Refused("the printer")
    assert failed_start(lambda: error, child, start).__cause__ is error


def test_a_pool_gives_the_cause_without_a_supervisor_too(node):
    process.flag(trap_exit=True)
    with pytest.raises(StartError) as caught:
        pool.start_link(Server, lambda: Refused(URL), size=3)
    assert type(caught.value.__cause__) is ConnectionError
    assert PASSWORD not in "".join(traceback.format_exception(caught.value))


class ThreadWorker(GenServer):
    def init(self, key):
        raise KeyError(key)


class GreenWorker(ThreadWorker, green=True):
    pass


class IsolatedWorker(ThreadWorker, isolated=True):
    pass


class AsyncWorker(GenServer):
    async def init(self, key):
        raise KeyError(key)


class TrappingWorker(GenServer):
    def init(self, key):
        process.flag(trap_exit=True)
        raise KeyError(key)


@pytest.mark.every_case
@pytest.mark.parametrize(
    "worker", [ThreadWorker, GreenWorker, IsolatedWorker, AsyncWorker, TrappingWorker]
)
def test_each_kind_of_worker_gives_its_pool_the_cause(node, worker):
    process.flag(trap_exit=True)
    with pytest.raises(StartError) as caught:
        supervisor.start_link([pool.child_spec(worker, "printer", size=2)])
    assert isinstance(caught.value.__cause__, KeyError)  # an isolated one is rebuilt as a subclass
    assert "printer" in str(caught.value.__cause__)


def chained():
    error = KeyError("settings")
    error.__context__ = Refused(URL)
    return error


def with_note():
    error = ValueError("bad settings")
    error.add_note(URL)
    return error


@pytest.mark.every_case
@pytest.mark.parametrize("start", STARTS)
@pytest.mark.parametrize(
    ("make_error", "kind"),
    [
        (lambda: Refused(URL), ConnectionError),
        (lambda: OSError(f"{'x' * 100_000} {URL} {'x' * 100_000}"), OSError),
        (lambda: ExceptionGroup("several", [Refused(URL)]), Exception),
        (chained, KeyError),
        (with_note, ValueError),
    ],
)
def test_a_printed_error_shows_no_password(failed_start, make_error, kind, start):
    error = failed_start(make_error, start=start)
    printed = "".join(traceback.format_exception(error))
    assert PASSWORD not in printed
    assert "in fail\n" in printed
    assert type(error.__cause__) is kind


def test_a_tree_that_starts_all_the_same_keeps_no_exception(node, caplog):
    caplog.set_level(logging.CRITICAL, "otpy")  # a captured report would keep the exception
    errors = []

    def make_error():
        error = Refused("the printer")
        errors.append(weakref.ref(error))
        return error

    backoff = Backoff(first=300, longest=300, at_start=True)
    child = supervisor.child_spec((Server, make_error), backoff=backoff)
    supervisor.stop(supervisor.start_link([child]))

    def is_freed():
        gc.collect()
        return errors[0]() is None

    eventually(is_freed)
