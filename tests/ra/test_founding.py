"""Clusters that identical nodes start by themselves, and members whose addresses change."""

import shutil
import threading
from contextlib import suppress

import pytest

from otpy import At, BadArgument, Node, StartError, gen_server, process, ra, supervisor
from otpy._distribution.start import start_mesh
from otpy.ra import _founding
from otpy.ra._formats import write_origin
from otpy.ra._machines.messages import Membership
from otpy.ra._member import Member
from otpy.ra._store import MemberConfig
from otpy.ra._system import Create, call_system
from otpy.testing import eventually
from tests.helpers.nodes import COOKIE, cluster  # noqa: F401 - a fixture
from tests.ra.clusters import PATIENT, RaNodes, with_election_timeouts
from tests.ra.machines import Counter, value


class Containers(RaNodes):
    """Nodes that all run one child specification, each with the folder that a test gives it."""

    spec = None

    def boot(self, shorts, folders=None):
        for short, folder in zip(shorts, folders or shorts, strict=True):
            self.run(
                short, ra.start, self.folder / folder, timings=self.timings, clusters=[self.spec]
            )

    def halt(self, shorts):
        for short in shorts:
            self.run(short, gen_server.stop, "ra", "shutdown")

    def wipe(self, shorts):
        self.halt(shorts)
        for short in shorts:
            shutil.rmtree(self.folder / short)

    def await_voters(self, shorts):
        def voters():
            with suppress(ra.RaftError):
                info = self.run(shorts[0], ra.members_info, "counter")
                return sorted(
                    node for node, one in info.items() if one["status"] == "voter" and "role" in one
                )

        eventually(lambda: voters() == self.names(shorts), 60.0)

    def about(self, short):
        return self.run(short, call_system, self.name(short), ("about", "counter"))[1]


@pytest.fixture
def pods(cluster, tmp_path):  # noqa: F811
    cluster.start("abc")
    made = Containers(cluster, tmp_path, ra.Timings(election=1.0))
    made.spec = ra.ClusterSpec("counter", Counter, made.names())
    return made


@pytest.mark.parametrize("order", ["abc", "cba"])
@pytest.mark.parametrize("counted", [False, True])
def test_nodes_with_one_specification_start_a_cluster_and_keep_it(pods, order, counted):
    if counted:
        pods.spec = ra.ClusterSpec("counter", Counter, 3)
    pods.boot(order)
    assert pods.add(5, order[0], timeout=30.0).reply == 5
    pods.await_voters("abc")
    pods.halt("abc")
    pods.boot(order[:2])
    eventually(lambda: pods.value(order[0]) == 5, 30.0)


def test_the_specification_is_a_child_with_timings(pods):
    spec = ra.ClusterSpec("counter", Counter, pods.names("a"))
    child = ra.child_spec(pods.folder / "a", timings=PATIENT, clusters=[spec])
    with pods["a"].attached():
        supervisor.start_link([child], strategy="one_for_one")
        assert ra.process_command("counter", 2, timeout=30.0).reply == 2
        assert pods.raft("a").timings == PATIENT


def test_nodes_that_lost_their_disks_found_no_second_cluster(pods):
    pods.boot("abc")
    pods.add(5, timeout=30.0, reply_from=pods.name("c"))
    pods.halt("c")
    pods.wipe("ab")
    pods.boot("ab")
    with pytest.raises(ra.NotDone, match=r"waits for c@127\.0\.0\.1, because a new cluster needs"):
        pods.add(1, timeout=1.0)
    pods.boot("c")
    with pytest.raises(ra.NotDone):
        pods.add(1, timeout=1.0)
    assert pods.about("a")["birth"] is pods.about("b")["birth"] is None
    pods.run("c", ra.force_shrink_to, "counter")
    pods.await_voters("abc")
    assert pods.value("a") == 5


@pytest.mark.parametrize("counted", [False, True])
def test_a_node_that_lost_its_disk_joins_as_a_new_member(pods, counted, caplog):
    if counted:
        pods.spec = ra.ClusterSpec("counter", Counter, 3)
    pods.boot("abc")
    pods.add(5, timeout=30.0)
    pods.await_voters("abc")
    before = pods.raft("a").born
    pods.wipe("a")
    pods.boot("a")
    pods.await_voters("abc")
    assert pods.value("a") == 5
    assert pods.raft("a").born.index > before.index
    assert "on a@127.0.0.1 has lost its data or is gone" in caplog.text


def test_a_majority_that_has_lost_its_disks_is_named_with_the_way_out(pods, monkeypatch):
    def problem(short, kind):
        found = pods[short].problems.open.get((kind, "counter"))  # also before it is shown
        return "" if found is None else found.text

    def step(joining):
        steps.append(joining.node.name)
        return take_step(joining)

    pods.boot("abc")
    pods.add(5, timeout=30.0)
    pods.await_voters("abc")
    pods.wipe("bc")
    steps, take_step = [], _founding.Joining.step
    monkeypatch.setattr(_founding.Joining, "step", step)
    pods.boot("bc")
    lost = f"{', '.join(pods.names('bc'))} have lost their data. If they are lost for good"
    eventually(lambda: lost in problem("a", "raft_no_leader"), 30.0)
    assert "ra.force_shrink_to('counter')" in problem("a", "raft_no_leader")
    eventually(lambda: steps.count(pods.name("b")) > 3, 60.0)
    assert problem("b", "raft_not_joined").count("waits for") == 1


def test_a_founding_that_was_cut_off_is_finished(pods):
    """A founder has lost its disk after one other node had made its member."""
    pods.boot("ab")
    config = MemberConfig(
        "counter", "old", write_origin(Counter, None), Membership(tuple(pods.names()))
    )
    assert pods.run("b", call_system, pods.name("b"), Create(config))[1] == "ok"
    pods.boot("c")
    assert pods.add(1, "b", timeout=30.0).reply == 1
    pods.await_voters("abc")


def test_a_node_with_a_new_name_and_no_data_replaces_the_one_that_is_gone(pods):
    pods.spec = ra.ClusterSpec("counter", Counter, 3)
    pods.boot("abc")
    pods.add(5, timeout=30.0)
    pods.cluster.start("d")
    pods["c"].stop()
    pods.boot("d")
    assert pods.add(0, "d", timeout=60.0).reply == 5  # it waits until the node has joined
    pods.await_voters("abd")
    assert pods.value("d") == 5


def test_members_keep_their_identities_when_they_all_swap_their_nodes(pods):
    pods.spec = ra.ClusterSpec("counter", Counter, 3)
    pods.boot("abc")
    pods.add(5, timeout=30.0)
    pods.await_voters("abc")
    pods.halt("abc")
    pods.boot("abc", folders="bca")
    eventually(lambda: pods.value() == 5, 30.0)
    assert [pods.raft(short).me for short in "abc"] == pods.names("bca")
    for short in "abc":
        assert pods.add(0, short, reply_from="local").reply == 5
    follower = next(short for short in "abc" if short != pods.leader())
    pods.run("a", ra.transfer_leadership, "counter", pods.name(follower))
    assert pods.add(1, timeout=30.0) == (6, pods.name(follower))
    other = next(short for short in "abc" if short != follower)
    pods.run(follower, ra.replace_member, "counter", pods.name(other))
    pods.await_voters("abc")
    assert pods.value(other) == 6


def test_a_member_comes_back_at_another_address_and_gets_a_snapshot(cluster, tmp_path):  # noqa: F811
    cluster.start("abc")
    nodes = RaNodes(cluster, tmp_path, ra.Timings(election=2.0, snapshot_entries=5, kept_entries=0))
    nodes.start()
    nodes.counter()
    nodes["c"].stop()
    for _ in range(12):
        nodes.add(1)
    with Node("c@localhost").start() as moved, moved.attached():
        start_mesh(moved, cookie=COOKIE, directory=cluster.directory)
        ra.start(tmp_path / "c", timings=nodes.timings)
        eventually(lambda: ra.local_query("counter", value).value == 12, 30.0)
        assert ra.members("counter")[0] == [*nodes.names("ab"), "c@localhost"]
        ra.stop_server(At("counter", nodes.name("b")))
        assert ra.process_command("counter", 1).reply == 13  # which needs its vote


@pytest.mark.parametrize("at_once", [False, True])
def test_of_two_nodes_with_copies_of_one_folder_the_later_one_stops(
    pods, caplog, monkeypatch, at_once
):
    def start_and_outlive(starter, how, loop, module, *more):
        """Return from the start of the later member only when it has ended."""
        pid, ref = start(starter, how, loop, module, *more)
        if module is Member and pid.node.startswith("d@"):
            eventually(lambda: not process.alive(pid), 30.0)
        return pid, ref

    start = gen_server.start_and_wait
    if at_once:
        monkeypatch.setattr(gen_server, "start_and_wait", start_and_outlive)
    pods.spec = ra.ClusterSpec("counter", Counter, 3)
    pods.boot("abc")
    pods.add(5, timeout=30.0)
    pods.await_voters("abc")
    pods.halt("c")
    shutil.copytree(pods.folder / "c", pods.folder / "d")
    pods.boot("c")
    pods.cluster.start("d")
    pods.boot("d")
    eventually(lambda: "c@127.0.0.1 runs a member with the same identity" in caplog.text, 30.0)
    assert "here, which deletes its data for good" in caplog.text
    pods.await_voters("abc")


def test_a_folder_of_another_node_is_refused_if_nodes_are_listed(pods):
    pods.boot("a")
    pods.halt("a")
    with pytest.raises(StartError, match="has the data of 'a@"):
        pods.boot("b", folders="a")


@with_election_timeouts
def test_of_concurrent_calls_one_starts_the_cluster_and_all_can_use_it(nodes):
    def start(short, name, together, outcomes):
        with nodes[short].attached():
            together.wait()
            try:
                ra.start_cluster(name, Counter, nodes.names("abc".replace(short, "") + short))
            except ra.NotDone as error:
                outcomes.append("exists" if "exists" in str(error) else error)
            outcomes.append(ra.process_command(name, 1).reply)

    for number in range(8):
        shared = (f"counter{number}", threading.Barrier(3), outcomes := [])
        threads = [threading.Thread(target=start, args=(short, *shared)) for short in "abc"]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert sorted(outcomes, key=str) == [1, 2, 3, "exists", "exists"]


@pytest.mark.parametrize(
    ("wrong", "text"),
    [
        (lambda: ra.ClusterSpec("c", Counter, 0), "nodes=0; expected a list"),
        (lambda: ra.ClusterSpec("c", Counter, "a@h"), "nodes='a@h'; expected a list"),
        (lambda: ra.ClusterSpec("c", Counter, ["a"]), "'a' is not the name of a node"),
        (lambda: ra.ClusterSpec("c", int, 3), "expected a subclass of ra.Machine"),
        (lambda: ra.child_spec("data", clusters=["c"]), "expected a list of ra.ClusterSpec"),
        (lambda: ra.child_spec("d", clusters=[ra.ClusterSpec("c", Counter, 3)] * 2), "name once"),
        (lambda: ra.child_spec("data", timings=1), "expected ra.Timings"),
    ],
)
def test_a_wrong_specification_is_refused_where_it_is_written(wrong, text):
    with pytest.raises(BadArgument, match=text):
        wrong()
