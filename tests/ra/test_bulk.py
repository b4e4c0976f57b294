"""Large commands: their limit, and that they neither depose a leader nor get copies."""

import socket
import threading
import time
from contextlib import ExitStack, suppress

import pytest

from otpy import At, BadArgument, GenServer, Reply, process, ra, start_node
from otpy.discovery import Static
from otpy.ra._requests import MAX_COMMAND_BYTES
from otpy.ra._store import Store
from otpy.testing import Simulation, eventually
from tests.ra.clusters import RaNodes
from tests.ra.machines import Counter, value
from tests.ra.slow_store import SlowStore

A, B = "a@127.0.0.1", "b@127.0.0.1"
BYTES_PER_SECOND = 3_000_000


class Sizes(Counter):
    def apply(self, meta, command, state):
        return state + len(command), state + len(command)


def throttle(source, sink, carried):
    with suppress(OSError), source, sink:
        while data := source.recv(1 << 16):
            carried.append(len(data))
            time.sleep(len(data) / BYTES_PER_SECOND)
            sink.sendall(data)


def relay(listener, port, carried):
    with suppress(OSError):
        while True:
            near, _ = listener.accept()
            try:
                far = socket.create_connection(("127.0.0.1", port))
            except OSError:
                near.close()
                continue
            for pair in ((near, far), (far, near)):
                threading.Thread(target=throttle, args=(*pair, carried), daemon=True).start()


@pytest.fixture
def carried(tmp_path):
    """Attach to one of two nodes with a slow link; give the sizes of what the link carries."""
    with ExitStack() as stack:
        ports, entries, sizes = {}, {}, []
        for name in (A, B):
            with socket.create_server(("127.0.0.1", 0)) as probe:
                ports[name] = probe.getsockname()[1]
                listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            entries[name] = (name, "127.0.0.1", listener.getsockname()[1])
            threading.Thread(target=relay, args=(listener, ports[name], sizes), daemon=True).start()
        for name, other in ((B, A), (A, B)):
            options = {"port": ports[name], "discovery": [Static([entries[other]])]}
            node = stack.enter_context(start_node(name, cookie="x" * 32, **options))
            with node.attached():
                ra.start(tmp_path / name, timings=ra.Timings(election=2.0))
        eventually(lambda: node.peers, 30.0)
        with node.attached():
            yield sizes


def test_a_command_that_takes_two_election_timeouts_travels_once_and_deposes_nobody(carried):
    size = 4 * BYTES_PER_SECOND
    ra.start_cluster("sizes", Sizes, [A, B], timeout=30.0)
    before = ra.key_metrics("sizes")
    assert ra.process_command("sizes", bytes(size), timeout=60.0).reply == size
    after = ra.key_metrics("sizes")
    assert (after["term"], after["last_index"]) == (before["term"], before["last_index"] + 1)
    assert sum(carried) < 1.5 * size


@pytest.mark.usefixtures("no_repeats")
def test_a_command_above_the_limit_is_refused_before_it_is_sent(nodes):
    nodes.counter("a")
    for send in (ra.process_command, ra.pipeline_command):
        with pytest.raises(ra.NotDone, match=r"too_large.* the limit is 16,777,216"):
            nodes.run("a", send, "counter", bytes(MAX_COMMAND_BYTES))
    assert nodes.raft("a").log.last == 1


def test_without_the_limit_a_larger_command_commits_on_all_members(nodes):
    nodes.cluster.start("d")  # a client, on which ra does not run
    nodes.run("a", ra.start_cluster, "sizes", Sizes, nodes.names())
    large = bytes(MAX_COMMAND_BYTES + 1)
    with nodes["d"].attached():
        reply, leader = ra.process_command(At("sizes", B), large, max_bytes=None, timeout=60.0)
        assert reply == len(large)
        ra.pipeline_command(At("sizes", leader), large, "second", max_bytes=2 * len(large))
        assert process.receive(ra.Applied, timeout=60.0).replies == (("second", 2 * len(large)),)
    for short in "abc":
        assert (
            nodes.run(short, ra.consistent_query, "sizes", value, timeout=60.0).value == 2 * reply
        )


def test_no_option_admits_a_command_that_a_store_cannot_take(nodes, monkeypatch):
    monkeypatch.setattr(Store, "max_snapshot_bytes", 100)
    for max_bytes in (None, 1000):
        with pytest.raises(ra.NotDone, match=r"the limit is 100\. .* elsewhere"):
            nodes.add(bytes(100), max_bytes=max_bytes)
    with pytest.raises(BadArgument, match="max_bytes=0"):
        nodes.add(1, max_bytes=0)


class LateLeader(GenServer, name="sizes"):
    """It loses a command, and refuses the repetition as a leader that lacks its class does."""

    def handle_call(self, request, from_, state):
        refusal = ("failed", "the leader cannot read the command", None)
        return Reply(refusal if state else ("lost", None), True)


def test_a_command_that_an_earlier_leader_may_have_taken_is_not_reported_as_failed():
    def body():
        LateLeader.start_link(False)
        with pytest.raises(ra.MaybeDone, match="cannot read"):
            ra.process_command("sizes", b"")

    Simulation(0).run(body)


@pytest.mark.parametrize("size", [1, 100_000])
def test_repetitions_put_no_further_copy_into_the_log(cluster, tmp_path, size):
    cluster.start("a")
    nodes, store = RaNodes(cluster, tmp_path), SlowStore()
    with nodes["a"].attached():
        ra.start(store)
        ra.start_cluster("sizes", Sizes, [A])
        store.go.clear()
        for _ in range(2):  # each call also repeats the command by itself
            with pytest.raises(ra.MaybeDone):
                ra.process_command("sizes", bytes(size), once=("me", 1), timeout=0.8)
        store.go.set()
        assert ra.process_command("sizes", b"x").reply == size + 1
        assert ra.key_metrics("sizes")["last_index"] == 3
