"""What the commands say about a follower whose leader they cannot see."""

import time

import pytest

from otpy import Leader, Node, election, gen_server
from otpy._inspection.merging import disputed, merged_names, unled
from otpy._inspection.names import names
from otpy._inspection.overview import overview
from otpy.election import Memory, MemoryServer
from otpy.terms.errors import StoreError
from otpy.testing import eventually
from tests.election.fixtures import STORES
from tests.helpers.waiting import until


def lacks_leader(node):
    """Return what ``otpy ls`` and ``otpy names`` conclude from this node alone."""
    row, listed = {"node": node.name, "error": None, **overview(node)}, names(node)
    return bool(unled([row])), bool(disputed(merged_names([{"node": node.name, **listed}])))


def job(chosen, **options):
    return type("Job", (Leader,), {}, election=chosen, **options)


def start(chosen):
    return gen_server.start(job(chosen), None)


@pytest.fixture
def other_host():
    with Node("other@nohost") as other:
        yield other


@pytest.mark.parametrize("store", ["sqlite", *STORES])
def test_a_follower_knows_that_somebody_leads(
    node, start_supervised, other_host, store_servers, tmp_path, store
):
    name = f"job-{time.monotonic_ns()}"
    if store == "sqlite":
        chosen = election.in_database(name, tmp_path / "shop.db")
    else:
        server = store_servers(store)
        chosen = server.election(name, max(5.0, server.least_ttl))
    with other_host.attached():
        leader = start(chosen)
    until(lambda: election.leader(chosen) == leader)
    start_supervised(job(chosen))
    eventually(lambda: lacks_leader(node) == (False, False))


@pytest.mark.parametrize("role", ["observer", "draining"])
def test_a_node_that_cannot_lead_knows_whether_another_does(
    node, start_supervised, other_host, role
):
    chosen = Memory("job", MemoryServer(), ttl=1.0)
    with other_host.attached():
        leader = start(chosen)
    until(lambda: election.leader(chosen) == leader)
    start_supervised(job(chosen, candidate=role != "observer"))
    if role == "draining":
        node.readiness.enter("draining", "test")
    eventually(lambda: lacks_leader(node) == (False, False))
    with other_host.attached():
        gen_server.stop(leader)
    eventually(lambda: lacks_leader(node) == (True, True))


def test_a_follower_without_its_store_knows_of_no_leader(
    node, start_supervised, other_host, monkeypatch
):
    def fail(*_):
        raise StoreError("it is down")

    chosen = Memory("job", server := MemoryServer(), ttl=1.0)
    with other_host.attached():
        start(chosen)
    start_supervised(job(chosen))
    eventually(lambda: lacks_leader(node) == (False, False))
    monkeypatch.setattr(server, "take", fail)
    eventually(lambda: lacks_leader(node) == (True, True))


def test_nobody_leads_while_redis_waits_for_a_lease_that_it_may_have_lost(
    node, start_supervised, own_server
):
    start_supervised(job(election.Redis("job", own_server("redis").url, 600)))
    (elector,) = node.own(election._elector.Elections).electors.values()
    eventually(lambda: elector.reports.follows)
    assert lacks_leader(node) == (True, True)
