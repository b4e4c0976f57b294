"""Code of users may leave by ``sys.exit()``, or any exception; who called it for others goes on."""

import asyncio

import pytest

from otpy import (
    ChildSpec,
    GenServer,
    Ok,
    StartError,
    dynamic_supervisor,
    gen_server,
    process,
    supervisor,
    sys,
)
from otpy._runtime.node import Node
from otpy.testing import eventually


class Unusual(BaseException):
    """No ``Exception``, as of a library of a user's own."""


LEAVING = [SystemExit("no configuration"), GeneratorExit(), asyncio.CancelledError(), Unusual()]


class Server(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_cast(self, request, state):
        return None


def start():
    return gen_server.start_link(Server, 0, name="server")


@pytest.fixture(params=LEAVING, ids=lambda error: type(error).__name__)
def leave(request):
    def run(*_):
        raise request.param

    return run


def test_a_child_that_does_not_start_leaves_its_siblings_alone(node, leave):
    for boss, start_child in (
        (supervisor.start_link([], strategy="one_for_one"), supervisor.start_child),
        (dynamic_supervisor.start_link(), dynamic_supervisor.start_child),
    ):
        sibling = start_child(boss, ChildSpec("good", (start, ())))
        with pytest.raises(StartError):
            start_child(boss, ChildSpec("bad", (leave, ())))
        assert process.alive(sibling)
        process.unlink(boss)
        gen_server.stop(boss)


def test_a_child_that_does_not_start_again_is_tried_again(node, leave):
    starts = []

    def sometimes():
        starts.append(1)
        return leave() if len(starts) == 2 else start()

    supervisor.start_link([ChildSpec("x", (sometimes, ()))], strategy="one_for_one")
    process.exit(process.whereis("server"), "kill")
    eventually(lambda: len(starts) == 3 and process.whereis("server") is not None)


def test_a_debug_function_is_removed(node, leave):
    pid = start()
    sys.install(pid, ("leaves", leave, 0))
    gen_server.cast(pid, 1)
    assert sys.get_state(pid) == 0


def test_what_is_to_do_at_the_stop_of_a_node_is_done(leave):
    done = []
    node = Node("n@127.0.0.1").start()
    node.before_stop(lambda *_: done.append("before"))
    node.before_stop(leave)
    node.after_stop(leave)
    node.after_stop(lambda _: done.append("after"))
    with node.attached():
        process.spawn(node.stop)
    node.wait(10)
    assert done == ["before", "after"]
