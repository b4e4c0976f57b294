"""The address of a store as a function or as SQLAlchemy's object, for elections and ledgers."""

import itertools
import threading
import time
from contextlib import closing, suppress
from functools import partial
from urllib.parse import urlparse

import pytest

from otpy import Consul, Cron, Etcd, KubernetesLease, MySQL, Postgres, Redis, cron, election, sys
from otpy._stores.address import Changing, _Calls
from otpy._stores.conninfo import conninfo_of
from otpy._stores.mysql import mysql_url
from otpy.cron._client import Clients
from otpy.cron._urls import open_database
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.texts import shown
from otpy.testing import eventually
from tests.helpers.servers import mariadb, postgres, redis

sqlalchemy = pytest.importorskip("sqlalchemy")
URL = sqlalchemy.URL
ODD = "sesame @/:?#&=%41+,;é"
RARELY, PATIENT = "0 0 29 2 *", 30.0
ELECTIONS = {
    "postgres": partial(Postgres, "job"),
    "mariadb": partial(MySQL, "job"),
    "redis": partial(Redis, "job"),
    "etcd": partial(Etcd, "job"),
    "consul": partial(Consul, "job"),
    "kubernetes": lambda url: KubernetesLease("job", server=url),
}


def job():
    pass


def rotate_postgres(server, password):
    if not server.sql("SELECT 1 FROM pg_roles WHERE rolname = 'app'"):
        server.sql("CREATE ROLE app SUPERUSER LOGIN")
        rules = "host all app all scram-sha-256\nhost all all all trust\n"
        (server.data / "pg_hba.conf").write_text(rules)
        server.sql("SELECT pg_reload_conf()")
    server.sql(f"ALTER ROLE app PASSWORD '{password}'")
    server.sql("SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename='app'")
    return URL.create("postgresql+asyncpg", "app", password, "127.0.0.1", server.port, "postgres")


def rotate_mariadb(server, password):
    server.sql("GRANT ALL ON jobs.* TO app IDENTIFIED BY %s", password)
    server.sql("KILL USER app")
    return URL.create("mysql+pymysql", "app", password, "127.0.0.1", server.port, "jobs")


def rotate_redis(server, password):
    server.ask("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "&*", "+@all")
    server.ask("CLIENT", "KILL", "USER", "app")
    return URL.create("redis", "app", password, "127.0.0.1", server.port)


def answers(request):
    with suppress(StoreError):
        request()
        return True


@pytest.mark.parametrize(
    ("module", "kind", "rotate", "options"),
    [
        pytest.param(postgres, Postgres, rotate_postgres, {}, id="postgres"),
        pytest.param(mariadb, MySQL, rotate_mariadb, {"accounts": True}, id="mariadb"),
        pytest.param(redis, Redis, rotate_redis, {}, id="redis"),
    ],
)
def test_a_rotated_password_is_used_for_the_next_connection(
    node, tmp_path, module, kind, rotate, options
):
    with closing(module.Server(tmp_path, **options)) as server:
        urls = [rotate(server, "first")]

        def latest():
            return urls[-1]

        store = kind("job", latest).store("me", time.monotonic)
        store.acquire(None, PATIENT)
        eventually(lambda: answers(lambda: cron.add("a", job, RARELY, ledger=latest)), PATIENT)
        urls.append(rotate(server, ODD))
        eventually(lambda: answers(lambda: store.acquire(None, PATIENT)), PATIENT)
        for ledger in (latest, urls[-1]):
            eventually(partial(answers, partial(cron.pause, "a", ledger=ledger)), PATIENT)
        with pytest.raises(StoreRefused):
            election.leader(kind("job", urls[0]), timeout=PATIENT)


@pytest.mark.parametrize("store", ["etcd", "consul", "kubernetes"])
def test_a_function_may_name_another_server_for_the_next_connection(node, servers, store):
    urls = iter(["http://127.0.0.1:1", [servers(store).url]])
    requests = ELECTIONS[store](lambda: next(urls)).store("me", time.monotonic)
    with pytest.raises(StoreError, match=r"127\.0\.0\.1:1: "):
        requests.holder(PATIENT)
    assert [requests.holder(PATIENT), requests.holder(PATIENT)] == [None, None]


def sealed():
    raise SystemExit("no access to https://app:sesame@vault")


@pytest.mark.parametrize("store", [*ELECTIONS, "ledger"])
@pytest.mark.parametrize(
    ("function", "kind", "text"),
    [
        (sealed, StoreError, "raised SystemExit: no access"),
        (lambda: "\n", StoreError, "returned an empty str"),
        (lambda: b"sesame", StoreRefused, "<bytes>"),
        (lambda: "ftp://app:sesame@db", StoreRefused, "returned a bad one"),
    ],
)
def test_a_function_that_fails_gives_an_error_of_the_store(node, store, function, kind, text):
    request = partial(cron.find, ledger=function)
    if store != "ledger":
        request = partial(election.leader, ELECTIONS[store](function), timeout=PATIENT)
    with pytest.raises(kind, match=text) as raised:
        request()
    assert raised.type is kind
    assert "sesame" not in str(raised.value)


def test_connections_share_a_call_that_hangs_until_it_is_given_up(node):
    over, begun, numbers = threading.Event(), threading.Event(), itertools.count()

    def hangs_once():
        if not (number := next(numbers)):
            begun.set()
            over.wait()
        return number

    try:
        for expires in (float("inf"), float("inf"), 0.0):
            with pytest.raises(StoreError, match="has not returned in time"):
                Changing(hangs_once, int).read(time.monotonic())
            (call,) = node.own(_Calls).values()
            call.expires = expires
        assert begun.wait(PATIENT)
        assert Changing(hangs_once, int).read(time.monotonic() + PATIENT) == 1
    finally:
        over.set()


def test_cron_starts_while_its_function_raises_and_works_afterwards(node, tmp_path):
    file = tmp_path / "url"
    Cron.start_link({"crontab": [(RARELY, job, {"name": "a"})], "ledger": file.read_text})
    with pytest.raises(StoreError, match="FileNotFoundError"):
        cron.run_now("a")
    (tmp_path / "new").write_text(f"sqlite:///{tmp_path}/jobs.db\n")
    (tmp_path / "new").rename(file)
    eventually(lambda: answers(lambda: cron.run_now("a")), PATIENT)
    eventually(lambda: cron.last_run("a").state == "done", PATIENT)


def test_a_lambda_in_a_view_gets_one_connection_and_each_ledger_its_own(node, tmp_path):
    for _ in range(3):
        assert cron.find(ledger=lambda: "sqlite:///:memory:") == []
    assert len(node.own(Clients)) == 1
    for name in ("a?%41#", "b"):
        url = URL.create("sqlite+pysqlite", database=str(tmp_path / name))
        cron.add(name, job, RARELY, ledger=lambda url=url: url)
        for ledger in (url, tmp_path / name):
            assert [one.name for one in cron.find(ledger=ledger)] == [name]


@pytest.mark.parametrize("host", ["db", "::1", "/run/db"])
def test_each_part_of_a_url_object_arrives_as_it_is(host):
    url = URL.create("postgresql+psycopg2", "a@b", ODD, host, 7, "a b?", {"options": "-c a=b"})
    (found,) = conninfo_of(Postgres("job", url).url).params
    names = "user", "password", "host", "port", "dbname", "options"
    assert [found[name] for name in names] == ["a@b", ODD, host, "7", "a b?", "-c a=b"]
    found = mysql_url(MySQL("job", url.set(drivername="mariadb+mysqldb", query={})).url)
    assert (found.password, found.hosts, found.database) == (ODD, [(host, 7)], "a b?")


def test_a_url_object_may_have_several_hosts():
    url = sqlalchemy.make_url("postgresql://app@/shop?host=a:1&host=b:2")
    assert conninfo_of(Postgres("job", url).url).hosts == [("a", 1), ("b", 2)]


TAKEN_APART = urlparse("postgresql://app:sesame@127.0.0.1:1/shop")
WRONG = [TAKEN_APART, b"sesame", sqlalchemy.create_engine("sqlite:///sesame")]


@pytest.mark.parametrize("value", [*WRONG, {"pw": "sesame"}, ("app", "sesame"), ["sesame"]])
def test_an_argument_of_a_wrong_type_is_shown_by_its_type_at_most(value):
    makers = [Postgres, open_database, *(partial(one, "job") for one in (Postgres, MySQL, Redis))]
    makers += [lambda url, one=one: ELECTIONS[one]([url]) for one in ELECTIONS]
    makers += ELECTIONS.values() if value in WRONG else []
    for kind, names in (
        (Postgres, "direct"),
        (Etcd, "user password key"),
        (Consul, "token key"),
        (partial(KubernetesLease, server="db"), "token key"),
    ):
        makers += [lambda v, k=kind, n=name: k("job", **{n: v}) for name in names.split()]
    for make in makers:
        with pytest.raises(BadArgument) as raised:
            make(value)
        assert "sesame" not in str(raised.value)


def test_reports_and_the_status_do_not_show_the_password_of_an_object(node, caplog):
    url = URL.create("mysql", "app", ODD, "127.0.0.1", 1, "shop", {"password": ODD})
    options = {"crontab": [], "ledger": url}
    status = sys.get_status(Cron.start_link(options))
    for value in (options, Cron.child_spec(options), MySQL("job", url), status, TAKEN_APART):
        assert "sesame" not in shown(value) + shown([value, [0] * 30_000])
    assert "sesame" not in repr(status) + caplog.text
