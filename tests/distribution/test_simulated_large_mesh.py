"""A large mesh sends digests and dials a few nodes at a time, and still mends its partitions."""

import random
from contextlib import closing

import pytest

from otpy._distribution._machines.handshake_queue import HandshakeQueue
from otpy._distribution.membership import Membership
from otpy._distribution.transport import Timings
from otpy.testing import ClusterSimulation
from tests.distribution.large_mesh import bytes_for_a_death, names, traffic


@pytest.mark.parametrize("count", [30, pytest.param(100, marks=pytest.mark.long)])
def test_a_death_costs_a_few_bytes_for_each_pair_of_nodes(count):
    assert bytes_for_a_death(count) < 15 * count**2


def test_nodes_that_agree_send_no_lists():
    with closing(ClusterSimulation(1, names(14))) as sim:
        sim.let_pass(1.0)
        with traffic() as sizes:
            sim.let_pass(Timings().members_interval)
            sim.kill(sim.names[0])
            sim.let_pass(0.5)
            sim.restart(sim.names[0])
            sim.let_pass(1.0)
        assert sim.meshed()
    assert sizes["N"] > 0
    assert sizes["S"] > 0
    assert sizes["M"] == sizes["V"] == 0


@pytest.mark.parametrize("seed", range(4))
def test_failed_links_leave_only_whole_groups_and_all_meet_again(seed):
    draw, nodes = random.Random(seed), names(11)
    with closing(ClusterSimulation(seed, nodes)) as sim:
        sim.let_pass(1.0)
        one, *others = draw.sample(nodes, 4)
        sim.partition([one], others)
        sim.partition(others[:1], others[1:2])
        sim.let_pass(20.0)
        groups = {name: {name, *sim.meshes[name].nodes()} for name in nodes}
        assert all(groups[peer] == group for group in groups.values() for peer in group)
        assert max(map(len, groups.values())) >= len(nodes) - 4
        sim.heal()
        sim.wait(sim.meshed, 10.0)


def test_a_node_that_joins_slowly_dials_a_few_at_a_time_and_is_not_excluded(monkeypatch):
    nodes, limit = names(14), 2
    with closing(ClusterSimulation(1, nodes)) as sim:
        sim.kill(nodes[-1])
        for name in nodes[:-1]:  # only the new node dials
            sim.meshes[name].discovery.leave()
            sim.meshes[name].connections[nodes[-1]].address = "tcp://nowhere:1"
            monkeypatch.setattr(sim.meshes[name], "seek", lambda *_: None)
            monkeypatch.setattr(sim.meshes[name].discovery, "get", lambda _: None)
        sim.let_pass(2.0)
        monkeypatch.setattr(
            "otpy._distribution.mesh.HandshakeQueue", lambda _: HandshakeQueue(limit)
        )
        sim.network.delay = lambda: 0.8
        under_way, downs = [], []
        monkeypatch.setattr(Membership, "went_down", lambda _, peer: downs.append(peer.name))
        began = sim.elapsed
        sim.restart(nodes[-1])
        mesh = sim.meshes[nodes[-1]]

        def is_meshed():
            links = sum(one.link is not None for one in mesh.connections.values())
            under_way.append(links - len(mesh.connected))
            return sim.meshed()

        sim.wait(is_meshed)
        assert sim.elapsed - began > mesh.tick  # twice the time after which a pair is broken
        assert max(under_way) == limit
        assert downs == []


def test_silent_hosts_do_not_keep_a_node_from_dialing_the_others():
    nodes = names(12)
    with closing(ClusterSimulation(1, nodes)) as sim:
        new, live = nodes[-1], nodes[-2]
        sim.kill(new)
        sim.meshes[live].discovery.leave()
        sim.meshes[live].auto.how = "never"
        for name in nodes[:-2]:
            sim.network.cut_one_way(new, name)
        began = sim.elapsed
        sim.restart(new)
        sim.wait(lambda: live in sim.meshes[new].nodes())
        assert sim.elapsed - began < Timings().connect_timeout / 2
