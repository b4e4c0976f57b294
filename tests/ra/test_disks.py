"""Members whose disk is full, fails or hangs, and leadership that is handed to a hung member."""

import pytest

from otpy import At, RemoteError, node, ra
from otpy.testing import Cluster, eventually
from tests.helpers.nodes import cluster  # noqa: F401 - a fixture
from tests.helpers.time_limits import within
from tests.helpers.waiting import until
from tests.ra.clusters import ELECTION_TIMEOUT, RaNodes
from tests.ra.machines import Counter, add_soon, value
from tests.ra.slow_store import SlowStore

MODULES = ["tests.ra.machines"]
TIMINGS = ra.Timings(election=ELECTION_TIMEOUT, disk=ELECTION_TIMEOUT)


@pytest.fixture
def disks(cluster, tmp_path):  # noqa: F811
    """Three nodes whose stores can be told to refuse, fail and hang."""
    cluster.start("abc")
    made = RaNodes(cluster, tmp_path)
    made.stores = {short: SlowStore() for short in "abc"}
    for short, store in made.stores.items():
        made.run(short, ra.start, store, timings=TIMINGS)
    made.counter()
    yield made
    for store in made.stores.values():
        store.go.set()


@pytest.mark.usefixtures("no_repeats")
def test_rbet_06_and_rlog_09_on_full_disks_queries_work_and_writing_resumes(disks):
    disks.add(5)
    # The commit index is written later. If that write failed, the leader would refuse the command.
    eventually(lambda: disks.stores["a"].read("counter").stored.commit == 2)
    for store in disks.stores.values():
        store.full = True
    with pytest.raises(ra.MaybeDone):
        disks.add(1, timeout=0.5)
    assert disks.run("b", ra.local_query, "counter", value).value == 5
    assert disks.run("a", ra.key_metrics, "counter")["last_written_index"] == 2
    for store in disks.stores.values():
        store.full = False
    eventually(lambda: disks.add(0).reply in (5, 6))


def test_rlog_08_after_a_failed_write_a_member_acknowledges_nothing_more(disks):
    disks.add(5)
    disks.stores["a"].broken = True
    assert disks.add(1, "b", timeout=20.0).reply == 6
    eventually(lambda: disks.leader("b") in ("b", "c"))
    eventually(lambda: disks.run("a", ra.lookup_leader, "counter") is None)


def test_rlog_10_a_leader_whose_disk_hangs_is_replaced(disks):
    disks.add(5)
    disks.stores["a"].go.clear()
    assert disks.add(1, "b", timeout=20.0).reply == 6
    eventually(lambda: disks.leader("b") in ("b", "c"))


def test_rbet_02_19_a_hung_member_costs_at_most_a_second_or_two(tmp_path, otpy_fork_server):
    """Leadership is handed to a suspended member; then the leader itself is suspended."""
    with Cluster(4, modules=MODULES, folder=tmp_path, forks=otpy_fork_server) as nodes:
        names = nodes.nodes[:3]
        for name in "abc":
            nodes.start(name, [ra.child_spec(tmp_path / name)])
        nodes.call("a", ra.start_cluster, "counter", Counter, names)
        member = At("counter", names[0])
        nodes.call("d", ra.process_command, member, 1)
        nodes.pause("b")
        with pytest.raises(RemoteError, match="not done: timeout"):
            nodes.call("d", ra.transfer_leadership, member, names[1])
        with within(2.0):
            assert nodes.call("d", ra.process_command, member, 1).reply == 2
        nodes.resume("b")
        nodes.call("d", ra.consistent_query, At("counter", names[1]), value)
        nodes.pause("a")
        members = [At("counter", name) for name in names[1:]]
        with within(5.0):  # about 0.8 s on a machine with time to spare
            assert nodes.call("d", ra.process_command, members, 1).reply == 3
        nodes.resume("a")


def test_rbet_19_a_member_whose_connection_was_lost_delays_no_command(tmp_path, otpy_fork_server):
    with Cluster(
        4, modules=MODULES, folder=tmp_path, forks=otpy_fork_server, net_ticktime=2.0
    ) as nodes:
        names = nodes.nodes[:3]
        for name in "abc":
            nodes.start(name, [ra.child_spec(tmp_path / name)])
        nodes.call("a", ra.start_cluster, "counter", Counter, names)
        nodes.pause("a")
        until(lambda: names[0] not in nodes.call("d", node.list_))
        members = [At("counter", name) for name in names]
        assert nodes.call("d", ra.process_command, members, 1).reply == 1
        for number in range(2, 5):  # a new connection to a program that hangs takes 3 s to fail
            assert nodes.call("d", add_soon, members).reply == number
