"""How much a waiting candidate asks the store while the leader renews."""

import time

import pytest

from otpy._runtime._current import current
from otpy._stores.http import Http
from otpy.testing import eventually
from tests.election.fixtures import Recording


@pytest.fixture
def asked(monkeypatch):
    """The name of the node of each request."""
    asked, send = [], Http._send

    def record(*arguments):
        asked.append(current().node.name)
        return send(*arguments)

    monkeypatch.setattr(Http, "_send", record)
    return asked


# In etcd the place in the queue is a lease, which must be renewed before it is over. The watch of a
# Lease shows each renewal.
@pytest.mark.parametrize(("store", "most"), [("etcd", 2), ("consul", 1), ("kubernetes", 0)])
@pytest.mark.parametrize("leases", [3, pytest.param(5, marks=pytest.mark.full_run)])
def test_how_often_a_follower_asks_in_a_lease(
    nodes, servers, log, start, asked, store, most, leases
):
    a, b = nodes
    ttl = max(2.0, servers(store).least_ttl)
    election = servers(store).election(f"asked-{time.monotonic_ns()}", ttl)
    job = type("Job", (Recording,), {"log": log}, election=election)
    start(a, job, "one")
    eventually(lambda: log, timeout=30.0)
    start(b, job, "two")
    count = None
    while count is None:  # again if the machine was too busy for the leader to renew in time
        time.sleep(ttl)  # for the first requests
        before, events = asked.count(b.name), len(log)
        time.sleep(leases * ttl)
        if len(log) == events and log[-1] == ("one", "elected"):
            count = asked.count(b.name) - before
    assert count <= leases * most + 1, "one more may be that of a long wait"
