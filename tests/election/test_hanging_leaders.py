"""After an outage, a follower takes over from a leader that still hangs, on real OS processes.

Each test holds several elections at once. In half of them, the follower waits through the outage.
In the others it starts afterwards, so that the former leader has every chance to be faster.
"""

import threading

import pytest

from otpy import Leader, Reply, StoreError, election, gen_server, self_pid
from otpy._runtime._current import current
from otpy.testing import eventually
from tests.helpers.simulations import small_and_full

TTL = 2.0
LEASES = {}  # in each node, the lease of the latest term of each election
MAY_RETURN = threading.Event()


class Billing(Leader):
    def elected(self, hangs, lease):
        LEASES[lease.name] = lease
        if hangs:
            MAY_RETURN.wait()  # like a query on a connection that the outage has broken

    def handle_call(self, request, from_, hangs):
        return Reply(self_pid().node)


def stand(elections, hangs):
    for one in elections:
        gen_server.start(type("Billing", (Billing,), {}, election=one), hangs)


def validities():
    return [lease.valid() for lease in LEASES.values()]


def reports_outage():
    return any(one["kind"] == "election_store" for one in current().node.problems.current())


def let_return():
    MAY_RETURN.set()


def ask_leaders(elections):
    return [election.call(one, "who", 30.0) for one in elections]


@pytest.mark.usefixtures("node")
@small_and_full("count", 4, 20)
@pytest.mark.parametrize("kind", ["redis", "postgres", "mariadb", "etcd"])
def test_a_follower_takes_over_after_a_silent_outage(cluster, own_server, kind, count):
    server = own_server(kind)
    elections = [server.election(f"billing-{n}", max(TTL, server.least_ttl)) for n in range(count)]
    nodes = cluster(2)
    nodes.call("a", stand, elections, True)
    eventually(lambda: len(nodes.call("a", validities)) == count)
    nodes.call("b", stand, elections[::2], False)

    server.pause()
    try:
        eventually(lambda: not any(nodes.call("a", validities)))
        with pytest.raises(StoreError):  # meanwhile the last renewals are given up
            election.leader(elections[0], timeout=TTL / 2)
    finally:
        server.resume()
    eventually(lambda: not nodes.call("a", reports_outage))
    nodes.call("b", stand, elections[1::2], False)

    eventually(lambda: sum(nodes.call("b", validities)) == count)
    assert nodes.call("b", ask_leaders, elections, timeout=60) == [nodes.name("b")] * count
    nodes.call("a", let_return)
    nodes.stop("b")
    assert nodes.call("a", ask_leaders, elections, timeout=60) == [nodes.name("a")] * count
