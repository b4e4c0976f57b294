"""Drills and simulations of a program that has ``OTPY_CLUSTER``."""

import os
from contextlib import closing

import pytest

from otpy import BadArgument, GenServer, Global, Ok, Reply, global_, horde, node, supervisor
from otpy._simulation.cluster import ClusterSimulation
from otpy.testing import Drill
from tests.helpers.waiting import until

URL = "postgresql://postgres@{store}/postgres"
WAIT = 60.0


class Job(GenServer, name=Global("job")):
    pass


class Book(GenServer):
    def init(self, key):
        return Ok([])

    def handle_call(self, numbers, from_, entered):
        return Reply(None, entered + numbers) if numbers else Reply(entered)


def children():
    return [horde.child_spec(name="books", store=os.environ["STORE"]), Job]


def enter(number):
    horde.call("books", (Book, 1), [number], request_id=str(number))


def entered():
    return horde.call("books", (Book, 1), [], timeout=WAIT)


def holder():
    return global_.whereis_name("job")


@pytest.mark.timeout(300)
@pytest.mark.parametrize("new_names", [False, pytest.param(True, marks=pytest.mark.long)])
def test_the_nodes_of_a_drill_meet_through_its_store(drill, store, new_names):
    d = drill(children, env={"OTPY_CLUSTER": URL, "STORE": URL}, store=store, new_names=new_names)
    listed = store.server.sql("SELECT name FROM otpy_nodes WHERE NOT script")
    assert sorted(name for (name,) in listed) == [*map(d.node, d.hosts)]
    clients = d.clients(enter, 3, interval=0.1)
    d.deploy(2)
    d.kill("a")
    d.fail_over_store()
    d.split("b", lambda: until(lambda: not d.call("b", node.list_), WAIT))
    until(lambda: all(len(d.call(one, node.list_)) == 2 for one in d.hosts), WAIT)
    d.settle()
    clients.count(entered).check(failed=None)
    until(lambda: d.node("c") in d.otpy("ls").stdout, WAIT)


@pytest.mark.timeout(300)
def test_with_none_the_hosts_of_a_drill_share_only_the_store(drill, store):
    d = drill(children, 2, env={"STORE": URL}, cluster="none", store=store)
    clients = d.clients(enter, 4, interval=0.1)
    for _ in range(5):
        d.settle()
    clients.count(entered).check(failed=None)
    assert [d.call(one, holder).node for one in d.hosts] == [*map(d.node, d.hosts)]
    assert "outside this cluster" not in d.logs("a") + d.logs("b")
    until(lambda: d.problems() == [], WAIT)


def test_a_drill_refuses_an_empty_variable():
    with pytest.raises(BadArgument, match="empty"):
        Drill(children, env={"OTPY_CLUSTER": ""})


@pytest.mark.parametrize(("cluster", "jobs"), [("postgresql://127.0.0.1:1/shop", 1), ("none", 3)])
def test_a_simulation_needs_no_database(cluster, jobs):
    def start():
        supervisor.start_link([Job])

    with closing(ClusterSimulation(1, start=start, cluster=cluster, cluster_name="shop")) as sim:
        sim.let_pass(30.0)
        assert len({sim.call(name, holder).node for name in sim.names}) == jobs
