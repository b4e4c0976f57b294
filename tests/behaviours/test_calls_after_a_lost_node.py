"""A call that begins after its node has lost the server's node is never ``MaybeHandled``.

The news of a lost connection takes a moment to reach the names and the known processes of keys.
These tests hold a node in that moment.
"""

import asyncio
import os
import signal
import threading

import pytest

from otpy import (
    CallExit,
    GenServer,
    Global,
    Leader,
    NotHandled,
    Reply,
    aio,
    election,
    gen_server,
    horde,
    node,
    process,
    sys,
    task,
)
from otpy._runtime._current import current
from otpy.horde._routing.addresses import ROUTER
from otpy.testing import eventually

A, B = "a@127.0.0.1", "b@127.0.0.1"
LONG = 30.0


class Place(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(node.self_())


class Named(Place, name=Global("named")):
    pass


class Elected(Leader, election=Global("elected")):
    def handle_call(self, request, from_, state):
        return Reply(node.self_())


def by_name(timeout):
    return gen_server.call(Global("named"), "where", timeout, wait=True)


def by_election(timeout):
    return election.call(Elected, "where", timeout)


def by_key(timeout):
    return horde.call("places", (Place, 1), "where", timeout)


def by_key_from_a_coroutine(timeout):
    return asyncio.run(aio.horde.call("places", (Place, 1), "where", timeout, node=current().node))


def served_by_a(cluster, call):
    nodes = cluster(2, modules=[__name__])
    for name in nodes.nodes:
        nodes.start(name, [Named, Elected, horde.child_spec(name="places", takeover_after=0)])
        assert nodes.call("b", call, LONG, timeout=LONG) == A
    return nodes


def call_before_the_processes_know(call, victim):
    lost, called = threading.Event(), threading.Event()
    connections = current().node.connections
    peer_down = connections.peer_down

    def held(*args):
        lost.set()
        called.wait(LONG)
        peer_down(*args)

    connections.peer_down = held
    os.kill(victim, signal.SIGKILL)
    assert lost.wait(LONG)
    try:
        call(0.1)
    except CallExit as error:
        return isinstance(error, NotHandled) or str(error)
    finally:
        called.set()


@pytest.mark.parametrize("call", [by_name, by_election, by_key, by_key_from_a_coroutine])
def test_a_request_that_could_not_be_sent_is_not_handled(cluster, call):
    nodes = served_by_a(cluster, call)
    assert nodes.call("b", call_before_the_processes_know, call, nodes.pid("a")) is True
    assert nodes.call("b", call, LONG, timeout=LONG) == B


def call_before_the_router_knows(call):
    def queued():
        return process.info(process.whereis(ROUTER))["messages"]

    calling = task.async_(call, LONG)
    eventually(lambda: "'find'" in repr(queued()), 10.0)
    sys.resume(ROUTER)
    return task.await_(calling, LONG)


@pytest.mark.parametrize("call", [by_key, by_key_from_a_coroutine])
def test_a_call_to_a_key_gets_its_successor_although_the_router_is_behind(cluster, call):
    nodes = served_by_a(cluster, call)
    nodes.call("b", sys.suspend, ROUTER)
    nodes.kill("a")
    assert nodes.call("b", call_before_the_router_knows, call, timeout=LONG) == B


def test_a_call_to_a_pid_still_connects_to_its_node(cluster):
    nodes = cluster(2, modules=[__name__], per_node={"a": {"discovery": []}, "b": {"hidden": True}})
    pid = nodes.call("a", gen_server.start, Place, None)
    assert nodes.call("b", node.list_, "connected") == []
    assert nodes.call("b", gen_server.call, pid, "where", LONG, True) == A
