"""A node learns for certain that the OS process of a peer has ended, and of nothing else."""

import os
import signal
import subprocess
from concurrent.futures import Future
from contextlib import suppress

import pytest

from otpy import node, process, self_pid
from otpy._runtime._current import current
from otpy._runtime.connections import NodeExited
from otpy._system.exits import events_of, open_process, own_identity
from otpy._system.polling import READABLE
from otpy._system.siblings import start_time
from otpy.testing import eventually
from tests.helpers import programs

pytestmark = pytest.mark.linux
WAIT = 60.0
EXITS = []  # on each node, the names that it has been told


@pytest.fixture
def child():
    with programs.running(["cat"], stdin=subprocess.PIPE) as started:
        yield started


def identity_of(pid):
    return f"{own_identity().split()[0]} {pid} {start_time(pid)}"


def test_a_frozen_process_has_not_ended_and_a_zombie_has(child):
    file = open_process(identity_of(child.pid), own_identity())
    try:
        child.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED)
        assert events_of(file) == 0
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert events_of(file) & READABLE
    finally:
        os.close(file)


def test_a_process_that_merely_has_the_same_pid_is_not_watched(child):
    host, pid, started = identity_of(child.pid).split()
    strangers = [
        f"0{host} {pid} {started}",
        f"{host.replace('pid:[', 'pid:[1')} {pid} {started}",
        f"{host} {pid} {int(started) - 1}",
        f"{host} -1 {started}",
        "",
    ]
    assert [one for one in strangers if open_process(one, own_identity()) is not None] == []
    assert open_process(identity_of(child.pid), "") is None


def note_exits():
    def note():
        while True:
            EXITS.append(process.receive(NodeExited, timeout=None).creation.node)

    current().node.connections.exit_readers[process.spawn(note)] = None


def exits():
    return EXITS


def on_io_thread(function):
    mesh = current().node.router
    result = Future()
    mesh.wire.soon(lambda: result.set_result(function(mesh)))
    return result.result(WAIT)


def become_another_host():
    on_io_thread(lambda mesh: mesh.wire.exit_watch.close())


def waiting_after_send(pid):
    """Return how many signals to a process wait for a connection to its node."""
    process.send(pid, "hello")
    waiting = on_io_thread(lambda mesh: [*mesh.connections[pid.node].waiting])
    return sum(sent.dest == pid for sent, _ in waiting)


def watched():
    return [*current().node.router.wire.exit_watch.files]


def fork():
    if (pid := os.fork()) == 0:
        os.setsid()
        os.kill(os.getpid(), signal.SIGSTOP)
        os._exit(0)
    os.waitid(os.P_PID, pid, os.WSTOPPED)
    return pid


@pytest.mark.parametrize("has_child", [pytest.param(False, marks=pytest.mark.always), True])
def test_the_witness_of_a_kill_tells_the_others(cluster, has_child):
    """A forked child keeps the connections of the killed node open, and they never time out."""
    nodes = cluster(3, net_ticktime=3600)
    a, b, c = map(nodes.name, "abc")
    nodes.call(a, become_another_host)
    for one in (a, b):
        nodes.call(one, note_exits)
    on_c = nodes.call(c, self_pid)
    children = [nodes.call(c, fork)] if has_child else []
    try:
        os.kill(nodes.call(c, os.getpid), signal.SIGKILL)
        eventually(lambda: [nodes.call(one, exits) for one in (a, b)] == [[c], [c]], WAIT)
        assert nodes.call(a, node.list_) == [b]
        assert nodes.call(a, waiting_after_send, on_c) == 0
        assert nodes.call(b, watched) == [a]
    finally:
        for pid in children:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
