"""Links between OS processes that move to a Unix socket by themselves, because they are busy."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from otpy import node, process
from otpy._distribution.zeromq import BUSY_FRAMES
from otpy.terms.defaults import NET_TICKTIME
from otpy.testing import Cluster, eventually
from otpy.testing._namespaces import NoNamespaces
from tests.cluster import busy_links as there
from tests.cluster.busy_links import PATIENCE, packet_sockets_of
from tests.helpers.paths import ROOT

pytestmark = pytest.mark.linux

A, B = "a@127.0.0.1", "b@127.0.0.1"


@pytest.fixture
def start(otpy_fork_server):
    def opened(nodes=2, net_ticktime=600.0, **options):
        cluster = Cluster(
            nodes, modules=[there], forks=otpy_fork_server, net_ticktime=net_ticktime, **options
        )
        stack.enter_context(cluster).multicall(cluster.nodes, there.start)
        return cluster

    with ExitStack() as stack:
        yield opened


def keep_busy(c):
    """Return a process of node a that calls node b for as long as their session lasts."""
    c.call(A, there.make_busy, B, timeout=PATIENCE)
    caller = c.call(A, there.call_until_it_fails, B)
    eventually(lambda: c.call(B, there.numbers, B))
    return caller


def test_a_quiet_link_stays_and_a_busy_one_moves_in_order(start):
    c = start()
    c.call(A, there.ping, B, 10)
    assert not c.call(A, there.has_offered, B)
    with ThreadPoolExecutor(2) as threads:
        sent = {
            other: threads.submit(
                c.call, one, there.send_across_the_switch, other, timeout=PATIENCE
            )
            for one, other in ((A, B), (B, A))
        }
    for name, count in sent.items():
        assert c.call(name, there.numbers, name) == list(range(count.result()))


@pytest.mark.parametrize(("end", "reason"), [("kill", "connection_closed"), ("stop", "bye")])
def test_the_end_of_a_node_has_its_reason_and_leaves_no_descriptor(start, end, reason):
    c = start()
    before = packet_sockets_of(c.pid(B))
    keep_busy(c)
    assert packet_sockets_of(c.pid(B)) == before + 2
    getattr(c, end)(A)
    eventually(lambda: f"({reason})" in c.logs(B))
    eventually(lambda: packet_sockets_of(c.pid(B)) == before)
    numbers = c.call(B, there.numbers, B)
    assert numbers == list(range(len(numbers)))


def test_a_forked_child_neither_breaks_the_sockets_nor_keeps_them_open(start):
    c = start()
    before = packet_sockets_of(c.pid(A))
    caller = keep_busy(c)
    child = c.call(A, there.fork)
    try:
        eventually(lambda: packet_sockets_of(child) == before)
        c.call(A, there.ping, B, 10)
        assert c.call(A, process.alive, caller)
        os.kill(c.pid(A), signal.SIGKILL)
        eventually(lambda: c.call(B, node.list_) == [])
    finally:
        with suppress(ProcessLookupError):
            os.kill(child, signal.SIGKILL)


def test_a_node_without_free_descriptors_stays_on_zeromq(start):
    c = start()
    c.call(A, there.ping, B, 1)
    c.call(A, there.use_up_descriptors)
    c.call(A, there.ping, B, BUSY_FRAMES, timeout=PATIENCE)
    eventually(lambda: c.call(A, there.has_offered, B) and c.call(B, there.has_offered, A))
    c.call(A, there.ping, B, 10)
    assert c.call(A, there.directions, B) == (False, False)
    assert "is down" not in c.logs(B)


def test_ctrl_c_during_large_calls_damages_no_frame(start):
    c = start(1, net_ticktime=NET_TICKTIME)
    command = [sys.executable, "-m", there.__name__, A, c.cookie, c.directory]
    subprocess.run(command, cwd=ROOT, check=True, timeout=2 * PATIENCE)


def test_a_partition_cuts_a_busy_link(start):
    c = start()
    caller = keep_busy(c)
    c.partition({A}, {B})
    eventually(lambda: not c.call(A, process.alive, caller))
    c.heal()
    c.call(A, there.make_busy, B, timeout=PATIENCE)


def test_a_paused_node_with_a_busy_link_is_taken_for_dead(start):
    c = start(net_ticktime=3.0)
    caller = keep_busy(c)
    c.pause(B)
    eventually(lambda: "(net_tick_timeout)" in c.logs(A) and not c.call(A, process.alive, caller))
    c.resume(B)
    eventually(lambda: "is down" in c.logs(B))
    c.whole()
    c.call(A, there.make_busy, B, timeout=PATIENCE)


def test_a_busy_link_between_namespaces_stays_in_their_network(start):
    try:
        c = start(network="netns", net_ticktime=3.0)
    except NoNamespaces as error:
        pytest.skip(str(error))
    a, b = c.nodes
    caller = c.call(a, there.call_until_it_fails, b)
    eventually(lambda: len(c.call(b, there.numbers, b)) > 2 * BUSY_FRAMES)
    assert c.call(a, there.directions, b) == (False, False)
    c.partition({a}, {b})
    eventually(lambda: "(net_tick_timeout)" in c.logs(a) and not c.call(a, process.alive, caller))
