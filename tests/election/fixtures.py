"""Nodes and leaders for the tests of elections."""

import time
from contextlib import suppress
from functools import partial

import pytest

from otpy import AlreadyStarted, Global, Ok, Reply, StoreError, gen_server, pg, start_node
from otpy.election import Leader, Memory, MemoryServer, Pg
from otpy.election._memory import CHANGED
from otpy.election._shared.jobs import Job
from otpy.testing import eventually


@pytest.fixture
def nodes(tmp_path):
    """Two connected nodes in this program."""
    options = {"cookie": "of the tests of elections", "directory": str(tmp_path), "lease_time": 1.0}
    with start_node("a@127.0.0.1", **options) as a, start_node("b@127.0.0.1", **options) as b:
        yield a, b


MAKERS = {
    "memory": lambda: Memory("job", MemoryServer(), ttl=5.0),
    "global": lambda: Global("job"),
    "quorum": lambda: Global("job", quorum=["a@127.0.0.1"]),
    "pg": lambda: Pg("job"),
}


STORES = ["etcd", "consul", "postgres", "kubernetes", "redis", "mariadb"]


def lose(store):
    """Give the lease to a candidate of another program."""
    with store.server._lock:
        key = store.server.keys[store.name]
        store.server.keys[store.name] = type(key)("another", key.token + 1, key.until + 3600)
    for watcher in list(store.server._watching):
        watcher.node.delivery.put_message(watcher.pid, CHANGED)


def unshared(url):
    """Return a function for the URL that equals no other, and so gets connections of its own."""
    return partial(lambda _: url, object())


def without_pool(store):
    """Let a store run its requests in the calling thread, and return their connection."""
    client = store.client
    link = client.open_link(client.url)

    def result(request):
        try:
            return request.run(link, Job([request]))[0]
        except StoreError as error:
            return error

    client._result = result
    return link


def url_of(kind, servers, folder):
    if kind == "sqlite":
        return f"sqlite:///{folder}/shop.db"
    if kind == "postgres":
        return f"postgresql+asyncpg://postgres@127.0.0.1:{servers(kind).port}/postgres"
    return f"mysql+pymysql://root@127.0.0.1:{servers(kind).port}/jobs"


@pytest.fixture
def store_servers(servers, database_servers):
    """Like ``servers``, but with the Redis of all tests, which saves its start."""
    return lambda kind: database_servers(kind) if kind == "redis" else servers(kind)


@pytest.fixture(params=[*MAKERS, *STORES])
def election(request, nodes, store_servers):
    if request.param in MAKERS:
        return MAKERS[request.param]()
    server = store_servers(request.param)
    return server.election(f"job-{time.monotonic_ns()}", max(5.0, server.least_ttl))


class Recording(Leader):
    """A leader that writes down what happens to it: ``(who, what)``."""

    log = None

    def init(self, who):
        self.lease = None
        return Ok(who)

    def elected(self, who, lease):
        self.lease = lease
        self.log.append((who, "elected"))

    def surrendered(self, who):
        self.log.append((who, "surrendered"))

    def handle_call(self, request, from_, who):
        match request:
            case "lease":
                return Reply(self.lease)
            case fn:
                return Reply(fn())

    def handle_cast(self, fn, who):
        fn()


@pytest.fixture
def log():
    return []


@pytest.fixture
def leader_class(election, log):
    """A class of leaders in this election, which writes into ``log``."""
    return type("Job", (Recording,), {"log": log}, election=election)


def await_one_view(nodes, election):
    """Wait until all nodes know the same candidates of a ``Pg``, which has one leader only then."""
    for node in nodes:
        with node.attached(), suppress(AlreadyStarted):
            pg.start(election.scope)

    def view_of(node):
        with node.attached():
            return tuple(pg.get_members(election.name, scope=election.scope))

    eventually(lambda: len(set(map(view_of, nodes))) == 1)


@pytest.fixture
def start(nodes):
    def start_on(node, module, who):
        with node.attached():
            pid = gen_server.start(module, who)
        if isinstance(election := getattr(module, "election", None), Pg):
            await_one_view(nodes, election)
        return pid

    return start_on
