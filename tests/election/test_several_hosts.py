"""SQLAlchemy's URL for several hosts, ``?host=a:5432&host=b:5432``, as a str and as an object."""

from contextlib import closing

import pytest
from sqlalchemy import make_url

from otpy import (
    BadArgument,
    GenServer,
    MySQL,
    Ok,
    Postgres,
    Redis,
    Reply,
    cron,
    election,
    horde,
    start_node,
)
from otpy._stores.address import plain_url
from otpy._stores.conninfo import SEVERAL, conninfo_of
from otpy._stores.mysql import mysql_url
from otpy._stores.redis import redis_url
from otpy.testing import eventually
from tests.election.fence.shop import Shop, inside, write
from tests.helpers.ports import free_port
from tests.helpers.programs import COOKIE, PYTHON, own_home
from tests.helpers.servers.postgres import Server
from tests.helpers.terminal import Terminal

PATIENT = 60.0
# The end of a URL, the environment, the servers that 0.8 tries, and those that now follow them.
RELEASED = [
    ("/shop?host=a&host=b&host=c", {}, "c:5432", "a:5432 b:5432"),
    ("/shop?host=a:1&host=b", {}, "b:5432", "a:1"),
    (":7/shop?host=a:1&host=b&host=c", {}, "c:7", "a:1 b:7"),
    ("x:7/shop?host=a", {}, "a:7", ""),
    ("x:7/shop?host=a&host=b", {}, "b:7", "a:7"),
    ("/shop?port=7&host=a:1&host=b", {}, "b:7", "a:1"),
    ("/shop?host=a&host=b&port=7", {"PGPORT": "8"}, "b:7", "a:7"),
    ("/shop?host=a&port=1&host=b&port=2", {}, "b:2", "a:1"),
    ("/shop?host=a&port=x&host=b&port=2", {}, "b:2", ""),
    ("/shop?host=a:1&host=b&host=c", {"PGPORT": "7"}, "c:7", "a:1 b:7"),
    ("/shop?host=a,b&port=1,2", {}, "a:1 b:2", ""),
    ("/shop?host=a:3&host=b,c&port=1,2", {}, "b:1 c:2", "a:3"),
    ("/shop?host=a&host=b,c&port=1,2", {}, "b:1 c:2", ""),
    ("/shop?host=a,b&host=c", {}, "c:5432", "a:5432 b:5432"),
    ("a:1,b:2/shop?sslmode=require", {}, "a:1 b:2", ""),
    ("/shop?host=a&host=a", {}, "a:5432", ""),
    ("/shop?host=&host=b", {}, "b:5432", ""),
    ("/shop?host=a&host=", {"PGHOST": "x"}, "x:5432", "a:5432"),
    ("/shop?host=a:1&host=b:2&hostaddr=127.0.0.2", {}, "127.0.0.2:5432", ""),
    ("/shop?host=a:1&host=b", {"PGHOSTADDR": "127.0.0.2,::1"}, "127.0.0.2:5432 ::1:5432", ""),
    ("/shop?host=/cloudsql/p:r:i", {}, "/cloudsql/p:r:i:5432", ""),
    ("/shop?host=a:1&host=%2Fcloudsql%2Fp%3Ar%3A1", {}, "/cloudsql/p:r:1:5432", "a:1"),
    ("/shop?host=/run/a:1&host=/run/b:2", {}, "/run/b:2:5432", "/run/a:1 /run/b:2"),
    ("/shop?host=::1", {}, "::1:5432", ""),
    ("/shop?host=fe80::1%25lo&host=::1&port=7", {}, "::1:7", "fe80::1%lo:7"),
    ("x/shop?password=a%26host%3Db", {}, "x:5432", ""),
]
each_released_url = pytest.mark.parametrize(("end", "variables", "first", "further"), RELEASED)


@pytest.fixture
def variables():
    return {}


@pytest.fixture(autouse=True)
def environment(monkeypatch, variables):
    for name in SEVERAL.values():
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


def servers_of(url):
    return [f"{host}:{port}" for host, port in conninfo_of(plain_url(url)).hosts]


@each_released_url
def test_a_url_that_worked_keeps_its_text_and_its_first_servers(end, first, further):
    url = f"postgresql://app@{end}"
    assert servers_of(url)[: len(first.split())] == first.split()
    assert election.in_database("job", url).url == url


@each_released_url
def test_the_other_hosts_follow(end, first, further):
    assert servers_of(f"postgresql://app@{end}")[len(first.split()) :] == further.split()


def test_only_the_last_host_counts_in_a_connection_string():
    assert servers_of("host=a host=b") == ["b:5432"]


def test_the_only_host_that_worked_in_a_list_stays_first():
    assert servers_of("postgresql:///shop?host=a:1,b&port=2,3") == ["b:3", "a:1"]


@pytest.mark.parametrize(
    ("query", "text"),
    [("host=a:1&host=b", "a:1,b/shop?"), ("host=a&host=b", "/shop?host=a%2Cb")],
)
def test_an_object_keeps_the_text_that_released_nodes_understand(query, text):
    assert Postgres("job", make_url(f"postgresql:///shop?{query}")).url == f"postgresql://{text}"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("host=a:1", "a:1"),
        ("host=a:1&sslmode=require&host=b:2&host=c:3", "a:1 b:2 c:3"),
        ("host=a&host=b:2", "a:5432 b:2"),
        ("host=a:1&host=b:", "a:1 b:5432"),
        ("host=a:1,b:2", "a:1 b:2"),
        ("host=[::1]:1&host=[::2]", "::1:1 ::2:5432"),
        ("host=/run/a:1&host=b:2", "/run/a:1 b:2"),
        ("host=/cloudsql/p:r:i&host=b:2", "/cloudsql/p:r:i:5432 b:2"),
        ("host=/cloudsql/p:r:i", "/cloudsql/p:r:i:5432"),
        ("host=::1&port=7", "::1:7"),
    ],
)
def test_a_str_and_an_object_name_the_same_servers(query, expected):
    text = f"postgresql+asyncpg://app@/shop?{query}"
    for url in (text, make_url(text), make_url(text).render_as_string()):
        assert servers_of(url) == expected.split()


@pytest.mark.parametrize(("scheme", "parse"), [("mysql", mysql_url), ("redis", redis_url)])
def test_other_stores_take_the_same_form(scheme, parse):
    text = f"{scheme}://app@/0?host=a:1&host=[::1]:2"
    for url in (text, make_url(text), make_url(text).render_as_string()):
        assert parse(plain_url(url)).hosts == [("a", 1), ("::1", 2)]
    assert parse(f"{scheme}://x:7/0?host=a&host=::1").hosts == [("a", 7), ("::1", 7)]


def hosts_at(*ports):
    return "&".join(f"host=127.0.0.1:{port}" for port in ports)


@pytest.mark.parametrize(
    ("store", "kind", "base"),
    [
        pytest.param("mariadb", MySQL, "mysql://root@/jobs", id="mariadb"),
        pytest.param("redis", Redis, "redis:///0", id="redis"),
    ],
)
def test_a_host_that_is_down_is_skipped(node, servers, store, kind, base):
    url = f"{base}?{hosts_at(free_port(), servers(store).port, free_port())}"
    assert election.leader(kind("several hosts", url), PATIENT) is None


@pytest.mark.parametrize("host", ["a", "a:1", "a:", "::1", "[::1]", "[::1]:1", "/run/a:b"])
def test_a_correct_host_is_accepted(host):
    assert ("b", 5432) in conninfo_of(f"postgresql:///shop?host={host}&host=b").hosts


@pytest.mark.parametrize("host", ["127.0.0.1:5432x", "127.0.0.1:543210", "[::1]:5432/shop"])
def test_a_mistyped_port_is_refused_although_another_host_is_right(host):
    with pytest.raises(BadArgument, match=r"the port is not a number.*host=db1:5432"):
        Postgres("mistyped port", f"postgresql://postgres@/postgres?host={host}&host=127.0.0.1")


class Order(GenServer):
    row = horde.Row("orders", lambda status: {"status": status})

    def init(self, key):
        return Ok("new")

    def handle_call(self, status, from_, state):
        return Reply(state, status)


def test_every_store_finds_the_primary_of_postgres(start_supervised, tmp_path):
    with closing(Server()) as primary, closing(Server(source=primary)) as standby:
        hosts = hosts_at(free_port(), standby.port, primary.port, free_port())
        url = f"postgresql://postgres@/postgres?{hosts}&target_session_attrs=read-write"

        create = "CREATE TABLE orders (id text PRIMARY KEY, status text)"
        start_supervised(election.once(election.in_database("tables", url), primary.sql, create))
        start_supervised(horde.child_spec(name="shop", store=url))
        horde.call("shop", (Order, "A-1"), "paid", PATIENT)
        assert primary.sql("SELECT * FROM orders") == [("A-1", "paid")]
        assert cron.find(ledger=lambda: url) == []

        with closing(Shop(primary)) as shop:
            inside(shop.leader(shop.election(url, direct=url)), write, shop.engine(url=url))
            assert shop.invoices() == 1

        env = own_home(tmp_path, OTPY_ELECTION=url, OTPY_CLUSTER=url, OTPY_HOST="127.0.0.1")
        env["OTPY_COOKIE"] = COOKIE
        command = [PYTHON, "-m", "otpy", "lead", "job", "--", "sleep", "600"]
        with (
            start_node("plain@127.0.0.1", cluster=primary.url(), cookie=COOKIE) as other,
            Terminal(command, env=env) as lead,
        ):
            lead.prints("leads 'job'")
            eventually(lambda: other.peers, PATIENT)


def test_an_election_in_postgres_follows_a_failover_to_an_earlier_host(node):
    with closing(Server()) as primary, closing(Server(source=primary)) as standby:
        hosts = f"{hosts_at(standby.port)}&host=127.0.0.1"
        job = Postgres("job", f"postgresql://postgres@:{primary.port}/postgres?{hosts}")
        assert election.leader(job, PATIENT) is None
        primary.kill()
        standby.sql("SELECT pg_promote()")
        assert election.leader(job, PATIENT) is None
