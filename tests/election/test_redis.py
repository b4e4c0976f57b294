"""What is special about elections in Redis: its URLs, its logins, and the data that it loses."""

import json
import sys
import time
from contextlib import ExitStack, closing, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from otpy import (
    BadArgument,
    Redis,
    StartError,
    StoreError,
    StoreRefused,
    cron,
    election,
    gen_server,
    supervisor,
)
from otpy._stores.redis import redis_url
from otpy.election._answers import Delayed
from otpy.election._machine import MAX_DRIFT
from otpy.election.store import Acquired, Holder, Lost, Taken
from otpy.testing import eventually
from otpy.testing.suites._elections import now, wait_until_held
from tests.election.fixtures import Recording
from tests.helpers.paths import FORMATS
from tests.helpers.ports import free_port
from tests.helpers.servers.certificates import certificate
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("node")
FORMAT = FORMATS / "otpy-elections-redis-1.json"


@pytest.fixture
def running():
    """Return a function that ends a server with the test."""
    with ExitStack() as stack:
        yield lambda server: stack.enter_context(closing(server))


@pytest.fixture
def new_server(own_server):
    return partial(own_server, "redis")


def store(url, candidate="one", ttl=1.0):
    return Redis("job", url, ttl).store(candidate, now)


def hosts_of(store):
    return store.client.ask(lambda link, _: link.hosts, time.monotonic() + 5.0)


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("redis://", {"hosts": [("localhost", 6379)], "db": 0, "tls": None}),
        (' "REDIS://:p%2F@ss@[::1]:7/3"\n', {"hosts": [("::1", 7)], "password": "p/@ss", "db": 3}),
        ("valkey://me:pw@a?db=2&socket_timeout=5", {"user": "me", "password": "pw", "db": 2}),
        ("redis://a:1/4,redis://b:2/4", {"hosts": [("a", 1), ("b", 2)], "db": 4}),
        ("unix://:pw@/run/r.sock?db=1", {"hosts": [("/run/r.sock", 0)], "password": "pw", "db": 1}),
        ("redis+socket:///run/r.sock?virtual_host=5", {"hosts": [("/run/r.sock", 0)], "db": 5}),
        (
            "sentinel://:pw@a/1;sentinel://b:7?master_name=m",
            {"hosts": [("a", 26379), ("b", 7)], "master": "m", "db": 1, "password": "pw"},
        ),
        ("redis+sentinel://a,b/m/2", {"master": "m", "db": 2, "has_sentinels": True}),
    ],
)
def test_urls_of_other_tools(url, parts):
    assert {name: getattr(redis_url(url), name) for name in parts} == parts


@pytest.mark.parametrize(
    ("url", "why"),
    [
        (None, "None: expected a str such as redis://"),
        ("amqp://me:hunter2@host", "the scheme is none of redis"),
        ("redis://:hunter2@host:99999", "the port is not a number"),
        ("redis://:hunter2@host/jobs", "the database is not a number"),
        ("redis://:12/hunter2@host", "urllib.parse.quote"),
        ("redis://:12?hunter2@host", "urllib.parse.quote"),
        ("rediss://:hunter2@host?ssl_ca_cert=x", "'ssl_ca_cert' is not one of .*ssl_ca_certs"),
        ("rediss://:hunter2@host?ssl_ca_certs=/none", "there is no such file"),
        ("redis://host?ssl_cert_reqs=none&password=hunter2", "need the scheme rediss"),
    ],
)
def test_a_bad_url_is_refused_without_its_password(url, why):
    with pytest.raises(BadArgument, match=why) as raised:
        Redis("job", url)
    assert "hunter2" not in f"{raised.value} {raised.value.__context__}"


def test_the_ttl_may_be_a_timedelta_and_the_url_is_not_shown():
    chosen = Redis("job", "redis://:hunter2@host", timedelta(seconds=3))
    assert repr(chosen) == "Redis(name='job', ttl=3.0)"


def test_a_missing_driver_is_named(monkeypatch):
    monkeypatch.delitem(sys.modules, "otpy._stores.redis_connection", raising=False)
    monkeypatch.setitem(sys.modules, "redis", None)
    with pytest.raises(StoreRefused, match=r"pip install 'otpy-actors\[redis\]'"):
        Redis("job", "redis://host")


def test_logins_and_rights(new_server):
    server = new_server(password="hunter2")
    place = f"127.0.0.1:{server.port}"
    for url in (f"redis://{place}", f"redis://:wrong@{place}"):
        with pytest.raises(StartError, match="check the user and the password"):
            gen_server.start(type("Job", (Recording,), {}, election=Redis("job", url)), "one")
    with pytest.raises(StoreRefused, match="DB index"):
        store(f"{server.url}/99").holder(5.0)
    server.ask("ACL", "SETUSER", "app", "on", ">pw", "+info")
    url = f"redis://app:pw@{place}/1"
    with pytest.raises(StoreRefused, match="ACL SETUSER") as raised:
        store(url).acquire(None, 5.0)
    server.ask("ACL", "SETUSER", "app", *str(raised.value).partition("SETUSER ... ")[2].split())
    wait_until_held(store(url), 0.0)


def test_tls_and_a_socket(new_server, tmp_path):
    pem, port, path = certificate(tmp_path), free_port(), f"/tmp/otpy-redis-{free_port()}.sock"
    files = [f"tls-{what}-file {pem}" for what in ("cert", "key", "ca-cert")]
    new_server([f"tls-port {port}", *files, f"unixsocket {path}"])
    url, own = f"rediss://127.0.0.1:{port}", f"ssl_certfile={pem}"
    try:
        for good in (f"{own}&ssl_ca_certs={pem}", f"{own}&ssl_cert_reqs=CERT_NONE"):
            assert store(f"{url}?{good}").holder(5.0) is None
        assert store(f"unix://{path}").holder(5.0) is None
    finally:
        Path(path).unlink()
    with pytest.raises(StoreRefused, match=r"certificate is not accepted .*ssl_ca_certs="):
        store(f"{url}?{own}").holder(5.0)
    with pytest.raises(StoreRefused, match="certificate is not accepted"):
        store(f"rediss://localhost:{port}?{own}&ssl_ca_certs={pem}").holder(5.0)
    with pytest.raises(StoreError):  # the server wants the client's certificate
        store(f"{url}?ssl_ca_certs={pem}").holder(5.0)


def test_a_server_that_has_lost_a_term_elects_nobody_while_it_may_last(new_server):
    server = new_server(["save ''"])
    follower = store(server.url, "follower")
    held = wait_until_held(store(server.url), 0.0)
    server.ask("HINCRBY", "otpy:election:job", "until", 600 * 10**6)  # for a busy machine
    assert follower.acquire(None, 5.0).token == held.token
    server.ask("FLUSHALL")
    held = check_successor(follower, held)
    server.lose_data()
    held = check_successor(store(server.url, "newcomer"), held)
    server.ask("SAVE")
    later = wait_until_held(store(server.url, "unsaved"), 1.0)
    server.kill()
    server.start()
    check_successor(store(server.url, "newcomer"), later)


LOSSES = {
    "FLUSHDB": lambda server: server.ask("FLUSHDB"),
    "FLUSHALL": lambda server: server.ask("FLUSHALL"),
    "DEL": lambda server: server.delete_key("job"),
    "eviction": lambda server: server.ask("PEXPIRE", "otpy:election:job", 0),
    "restart": lambda server: server.lose_data(),
}
LONG_TTL = 600.0  # seconds, which only ``let_pass`` ends


def wait_of(server, candidate):
    """Return the seconds for which a candidate that has seen nothing is told to wait."""
    answer = store(server.url, candidate, LONG_TTL).acquire(None, 30.0)
    assert isinstance(answer, Delayed)
    return answer.again


def elect_after_the_wait(server, candidate):
    """Check that the wait has a whole ttl, however long the server has run, and skip it."""
    began = now()
    assert wait_of(server, candidate) == LONG_TTL
    server.let_pass("job", LONG_TTL - 60)
    assert 60 - (now() - began) - 1 < wait_of(server, "another") <= 60
    server.let_pass("job", 60)
    return store(server.url, candidate, LONG_TTL).acquire(None, 30.0).token


@pytest.mark.parametrize("loss", LOSSES)
def test_a_newcomer_waits_a_whole_ttl_whenever_the_record_is_missing(new_server, loss):
    server = new_server(["save ''"])
    until(lambda: server.ask("INFO")["uptime_in_seconds"] >= 2)
    tokens = [elect_after_the_wait(server, "first")]
    for candidate in ("second", "third"):
        LOSSES[loss](server)
        wait_of(server, "interrupted")
        server.let_pass("job", LONG_TTL - 60)
        LOSSES[loss](server)  # during the wait, which begins again
        tokens.append(elect_after_the_wait(server, candidate))
    assert tokens[0] < tokens[1] < tokens[2]


def test_a_name_waits_only_once(new_server):
    server = new_server()
    token = elect_after_the_wait(server, "one")
    store(server.url).release(token, 30.0)
    assert isinstance(store(server.url, "two", LONG_TTL).acquire(None, 30.0), Acquired)


def check_successor(candidate, held):
    successor = wait_until_held(candidate, 1.0)
    assert now() >= held.sent + 1.0 * (1 - MAX_DRIFT)  # the server goes by the wall clock
    assert successor.token > held.token
    return successor


def test_tokens_grow_when_the_data_is_lost_and_the_clock_is_behind(new_server):
    server = new_server()
    one = store(server.url)
    wait_until_held(one, 0.0)
    server.ask("HSET", "otpy:election:job", "token", future := 2**52)
    assert wait_until_held(one, 0.0).token == future + 1
    server.delete_key("job")
    assert one.renew(future + 1, 5.0) == Lost("key_gone")
    assert wait_until_held(one, 1.0).token == future + 2


def test_a_server_that_evicts_keys_is_refused(new_server, caplog):
    server = new_server(["maxmemory 50mb", "maxmemory-policy volatile-lru"])
    store(server.url).acquire(None, 5.0)
    assert caplog.text == ""
    server.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    one = store(server.url)
    for _ in range(2):
        with pytest.raises(StoreRefused, match="with maxmemory-policy allkeys-lru it may evict"):
            one.acquire(None, 5.0)


@pytest.fixture(params=["redis", "valkey"])
def full_server(request, own_server):
    """A server that refuses writes. Its user "app" has the rights that otpy 0.5 asks for."""
    server = own_server(request.param, ["maxmemory-policy noeviction"])
    rights = "~otpy:* &otpy:* +@read +@write +@pubsub +eval +info +select +time"
    server.ask("ACL", "SETUSER", "app", "on", ">pw", "resetchannels", *rights.split())
    server.ask("SETRANGE", "backlog", 8 * 2**20, "x")
    server.ask("CONFIG", "SET", "maxmemory", "4mb")
    with pytest.raises(Exception, match="maxmemory"):
        server.ask("RPUSH", "queue", "job")
    return f"redis://app:pw@127.0.0.1:{server.port}/1"


def test_a_full_server_begins_renews_and_ends_terms(full_server):
    one, two = store(full_server, ttl=60.0), store(full_server, "two")
    short = wait_until_held(store(full_server), 0.0)
    held = one.acquire(short.session, 5.0)
    assert isinstance(one.renew(held.session, 5.0), float)
    assert isinstance(two.acquire(None, 5.0), Taken)
    watch = Redis("job", full_server).watch("two", now)
    assert not watch.wait(0.0)
    one.release(held.session, 5.0)
    assert watch.wait(30.0)
    abandoned = two.acquire(None, 5.0)
    assert abandoned.token > held.token
    check_successor(store(full_server, "three"), abandoned)


def test_a_watch_polls_while_the_server_refuses_its_subscription(new_server):
    """Redis 8 refuses it while it is full, and any version does if the user lacks the right."""
    server = new_server()
    server.ask("ACL", "SETUSER", "app", "on", ">pw", "resetchannels", "~otpy:*", "+@all")
    watch = Redis("job", f"redis://app:pw@127.0.0.1:{server.port}").watch("two", now)
    one = store(server.url, ttl=60.0)
    held = one.acquire(wait_until_held(store(server.url), 0.0).session, 5.0)
    assert not watch.wait(0.3)
    one.release(held.session, 5.0)
    assert watch.wait(30.0)
    assert server.ask("PUBSUB", "NUMPAT") == 0
    server.ask("ACL", "SETUSER", "app", "&otpy:*")
    until(lambda: server.ask("PUBSUB", "NUMPAT") == 1)


def test_a_full_server_runs_a_function_once_but_refuses_a_ledger(full_server):
    runs = []
    child = election.once(Redis("migration", full_server, ttl=1.0), runs.append, "migrated")
    supervisor.start_link([child], strategy="one_for_one")
    assert runs == ["migrated"]
    with pytest.raises(StoreError, match="maxmemory"):
        cron.add("order", "remind", "0 0 29 2 *", ledger=full_server)


def test_a_user_who_may_not_delete_fields_still_leads(new_server):
    server = new_server()
    rights = "~otpy:* +eval +info +time +hmget +hset"
    server.ask("ACL", "SETUSER", "app", "on", ">pw", *rights.split())
    one = store(f"redis://app:pw@127.0.0.1:{server.port}")
    assert wait_until_held(one, 0.0).token


def test_a_cluster_works_until_the_keys_are_in_another_shard(new_server):
    ports = free_port(), free_port()
    one, other = (new_server(["cluster-enabled yes", f"cluster-port {port}"]) for port in ports)
    one.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    one.ask("CLUSTER", "MEET", "127.0.0.1", other.port, ports[1])
    until(lambda: all("state:ok" in s.ask("CLUSTER", "INFO") for s in (one, other)), 60.0)
    candidate = store(one.url)
    eventually(lambda: isinstance(candidate.acquire(None, 30.0), Acquired), 60.0)
    cron.add("order", "remind", "0 0 29 2 *", ledger=one.url)
    assert [entry.name for entry in cron.find(ledger=one.url)] == ["order"]
    for request in (lambda: store(other.url).holder(30.0), lambda: cron.find(ledger=other.url)):
        with pytest.raises(StoreRefused, match="use a cluster of one shard"):
            request()


def test_a_later_format_is_refused(new_server):
    server = new_server()
    server.ask("HSET", "otpy:election:job", "format", 2)
    with pytest.raises(StoreRefused, match="a later version of otpy"):
        store(server.url).holder(5.0)


def test_an_election_of_format_1(new_server):
    server, sample = new_server(), json.loads(FORMAT.read_text())
    server.ask("HSET", "otpy:election:job", *(one for pair in sample.items() for one in pair))
    assert store(server.url).holder(5.0) == Holder(sample["candidate"], int(sample["token"]))


def test_the_leader_follows_a_failover_by_sentinel(new_server, running, tmp_path, caplog):
    old = new_server(password="hunter2")
    new = running(old.replica(tmp_path))
    sentinel = running(old.sentinel(tmp_path))
    dead = running(old.sentinel(tmp_path))
    dead.kill()
    url = f"sentinel://:hunter2@127.0.0.1:{dead.port};sentinel://127.0.0.1:{sentinel.port}"
    one, two = store(url, ttl=60.0), store(f"{url}?master_name=jobs", "two", ttl=60.0)
    short = wait_until_held(store(url), 0.0)
    held = one.acquire(short.session, 5.0)
    assert isinstance(held, Acquired)
    assert "min-replicas-to-write 0" in caplog.text

    def fails_over():
        try:
            return sentinel.ask("SENTINEL", "FAILOVER", "jobs")
        except Exception as error:  # noqa: BLE001 - it does not know the replica yet
            raise AssertionError(error) from None

    eventually(fails_over)
    eventually(lambda: two.holder(5.0) and hosts_of(two) == [("127.0.0.1", new.port)])
    assert isinstance(two.acquire(None, 5.0), Taken)
    before = new.ask("HGET", "otpy:election:job", "until")
    assert isinstance(one.renew(held.session, 5.0), float)
    assert new.ask("HGET", "otpy:election:job", "until") > before
    with pytest.raises(StoreRefused, match="knows no master 'other'; expected one of jobs"):
        store(f"{url}?master_name=other").holder(5.0)
    with pytest.raises(StoreRefused, match="this is a sentinel"):
        store(f"redis://127.0.0.1:{sentinel.port}").holder(5.0)
    guarded = running(new.sentinel(tmp_path, "hunter2"))
    assert store(f"sentinel://:hunter2@127.0.0.1:{guarded.port}").holder(5.0).candidate == "one"
    sentinel.pause()
    began = time.monotonic()
    assert isinstance(one.renew(held.session, 6.0), float)
    assert time.monotonic() - began < 6.0


def test_a_sentinel_that_names_a_dead_primary_is_passed_over(new_server, running, tmp_path):
    old, new = new_server(), new_server()
    sentinels = [running(one.sentinel(tmp_path)) for one in (old, new)]
    one = store(";".join(f"sentinel://127.0.0.1:{sentinel.port}" for sentinel in sentinels))
    assert one.holder(5.0) is None
    old.kill()

    def reaches_the_new_one():
        with suppress(StoreError):
            return one.holder(5.0) is None and hosts_of(one) == [("127.0.0.1", new.port)]

    eventually(reaches_the_new_one)


def test_a_replica_is_passed_over(new_server, running, tmp_path):
    primary = new_server()
    replica = running(primary.replica(tmp_path))
    with pytest.raises(StoreError, match="it is a replica"):
        store(replica.url).holder(5.0)
    assert store(f"{replica.url},{primary.url}").holder(5.0) is None
