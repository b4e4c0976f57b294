"""A ``Leader`` in each store, through deploys and outages.

No two leases are ever valid at once, tokens grow, and somebody leads within ten seconds after the
store is back.
"""

import time
from collections import defaultdict
from contextlib import ExitStack, closing
from itertools import pairwise
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from otpy.testing import eventually
from tests.across.drills import leaders
from tests.across.drills.postgres import PostgresStore
from tests.across.drills.problems import await_problem
from tests.across.drills.stores import FAILING_OVER, ServerStore
from tests.helpers.servers import module_of
from tests.helpers.waiting import until

BACK_WITHIN = 10.0  # seconds
WAIT = 60.0  # seconds after which a drill gives up
OUTSIDE = ["postgres", "etcd", "consul", "kubernetes", "redis", "mariadb"]
OTHERS = ["pgbouncer", "kube-apiserver", "valkey", "mysql"]


def open_store(name, directory, stack, own_server):
    """Return the store of a drill, and the variables that its candidates need."""
    kind = {"pgbouncer": "postgres", "kube-apiserver": "kubernetes"}.get(name, name)
    servers = module_of(kind)
    if name == "postgres":
        return stack.enter_context(closing(PostgresStore())), {}
    if name in FAILING_OVER:
        return stack.enter_context(closing(FAILING_OVER[name](servers, directory))), {}
    if name == "kube-apiserver":
        server = stack.enter_context(closing(servers.RealServer(directory)))
        store = ServerStore(server, urlsplit(server.url).port)
        return store, {"TOKEN": server.token, "CA": server.ca}
    server = own_server(kind)
    if name == "pgbouncer":
        pooler = servers.Pooler(server, settings="server_login_retry = 1")
        return ServerStore(server, stack.enter_context(closing(pooler)).port), {}
    return ServerStore(server, urlsplit(server.url).port), {}


class Election:
    """A drill of the application in ``leaders.py``, and the operations on it."""

    def __init__(self, drill, store):
        self.drill, self.store = drill, store

    def leader(self, other_than=None):
        """Wait until a host uses a valid lease from now on; return it."""
        since = time.monotonic()

        def found():
            uses = self.drill.records("lead")[-20:]
            return next(
                (one.host for one in uses if one.at > since and one.host != other_than), None
            )

        return eventually(found, WAIT)

    def is_back_in_time(self, other_than=None):
        since = time.monotonic()
        self.leader(other_than)
        assert time.monotonic() - since < BACK_WITHIN

    def nobody_leads(self):
        """Wait until the last lease has ended, and ``otpy ls`` says why."""
        eventually(lambda: leaders.now() > self.drill.records("lead")[-1].details["until"], WAIT)
        await_problem(self.drill, "the store of 'job'")

    def harm_leader(self, operation):
        host = self.leader()
        operation(host, lambda: self.is_back_in_time(other_than=host))

    def deploy(self):
        self.drill.deploy(2)
        self.drill.roll_back()

    def restart_all(self):
        self.drill.restart()

    def kill_all(self):
        self.drill.kill()

    def kill_leader(self):
        self.harm_leader(self.drill.kill)

    def freeze_leader(self):
        self.harm_leader(self.drill.freeze)

    def cut_leader_off(self):
        if self.store == "raft":
            self.harm_leader(self.drill.split)
        else:
            self.harm_leader(lambda host, during: self.drill.silence_store(during, host))

    def stop_store(self):
        if self.store == "raft":  # the leader stays, without a majority
            self.drill.kill(set(self.drill.hosts) - {self.leader()}, self.nobody_leads)
        else:
            self.drill.restart_store(self.nobody_leads)

    def restart_store_at_once(self):
        self.drill.restart_store()

    def kill_leader_with_store(self):
        host = self.leader()
        self.drill.restart_store(lambda: self.drill.kill(host))

    def silence_store(self):
        self.drill.silence_store(self.nobody_leads)

    def slow_store(self):
        self.drill.slow_store(0.02, self.kill_leader)

    def fail_over_store(self):
        self.drill.fail_over_store()


def violations(uses, surrenders):
    """Return the pairs of terms of which the later has the smaller token, or began too early."""
    terms = defaultdict(list)
    for use in uses:
        terms[use.pid, use.details["token"]].append(use.details)
    given_up = {(one.pid, one.details["token"]): one.details["at"] for one in surrenders}
    spans = sorted(
        (
            min(use["at"] for use in found),
            min(max(use["until"] for use in found), given_up.get(term, float("inf"))),
            term[1],
        )
        for term, found in terms.items()
    )
    return [
        (earlier, later)
        for earlier, later in pairwise(spans)
        if later[0] < earlier[1] or later[2] <= earlier[2]
    ]


@pytest.fixture
def rehearse(own_server, drill, tmp_path):
    def run(name, *operations):
        with ExitStack() as stack:
            if name == "raft":
                env, options = {"DATA": "{disk}"}, {"net_ticktime": 2.0}
            else:
                store, env = open_store(name, tmp_path, stack, own_server)
                env, options = {**env, "ADDRESS": "{store}"}, {"store": store, "new_names": True}
            d = drill(leaders.children, env={"STORE": name, **env}, **options)
            election = Election(d, name)
            election.leader()
            for operation in operations:
                operation(election)
                election.is_back_in_time()
            until(lambda: "the store of 'job'" not in " ".join(d.problems()), WAIT)
            assert violations(d.records("lead"), d.records("surrender")) == []
            assert d.exits == []

    return run


@pytest.mark.parametrize("store", [*OUTSIDE, "raft"])
def test_one_leads_at_a_time_through_a_frozen_leader_and_an_outage_of_the_store(rehearse, store):
    rehearse(store, Election.freeze_leader, Election.stop_store)


OF_NODES = ["deploy", "restart_all", "kill_all", "kill_leader", "freeze_leader", "cut_leader_off"]
OF_STORES = ["restart_store_at_once", "kill_leader_with_store", "silence_store", "slow_store"]


@pytest.mark.long
@pytest.mark.parametrize("store", [*OUTSIDE, *OTHERS, "raft"])
def test_one_leads_at_a_time_through_every_operation(rehearse, store):
    names = [*OF_NODES, "stop_store", *(OF_STORES if store != "raft" else ())]
    if store == "postgres" or store in FAILING_OVER:
        names.append("fail_over_store")
    rehearse(store, *(getattr(Election, name) for name in names))


@pytest.mark.full_run
@pytest.mark.parametrize(
    ("at", "token", "surrendered", "count"),
    [(3.0, 8, None, 0), (2.0, 8, 1.5, 0), (2.0, 8, None, 1), (2.0, 8, 2.5, 1), (4.0, 7, None, 1)],
)
def test_an_early_successor_or_a_token_that_does_not_grow_is_found(at, token, surrendered, count):
    def recorded(pid, **details):
        return SimpleNamespace(pid=pid, details=details)

    uses = [recorded(1, token=7, at=1.0, until=3.0), recorded(2, token=token, at=at, until=9.0)]
    surrenders = [recorded(1, token=7, at=surrendered)] if surrendered else []
    assert len(violations(uses, surrenders)) == count
