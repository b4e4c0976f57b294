"""``election.in_database``: one program for SQLite, PostgreSQL and MySQL."""

import os
import pickle
import time
import traceback
from contextlib import closing
from pathlib import Path

import pytest

from otpy import (
    BadArgument,
    GenServer,
    Leader,
    MySQL,
    Postgres,
    Reply,
    StartError,
    StoreError,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
)
from otpy._distribution.codec import decode, encode
from otpy._runtime._current import current
from otpy.election import in_database
from otpy.election.store import Acquired, Taken
from otpy.testing import ClusterSimulation, assert_receive, recording
from tests.election.fixtures import url_of

TIMEOUT = 30.0
NOWHERE = "app:hunter2@127.0.0.1:1/shop"
AT_IMPORT = in_database("job", "sqlite:///never-opened.db")


def acquire(chosen, candidate):
    return chosen.store(candidate, time.monotonic).acquire(None, TIMEOUT)


def compete(first, second):
    assert isinstance(acquire(first, "first"), Acquired)
    return isinstance(acquire(second, "second"), Taken)


def url_object(url):
    return pytest.importorskip("sqlalchemy").make_url(url)


@pytest.fixture
def drivers():
    pytest.importorskip("psycopg")
    pytest.importorskip("pymysql")


class Where(GenServer):
    def handle_call(self, request, from_, state):
        return Reply((self_pid().node, election.lease().token))


@pytest.mark.parametrize(
    "url",
    [
        "sqlite:///shop.db",
        " 'sqlite+aiosqlite:///./shop.db?timeout=5'\n",
        "sqlite:///~/shop.db",
        Path("shop.db"),
        lambda: Path("shop.db"),
        lambda: "sqlite:///shop.db",
    ],
)
def test_a_file_stays_the_same_when_the_directory_changes(node, url, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    chosen = in_database("job", url)
    assert not os.listdir()
    os.mkdir("other")
    monkeypatch.chdir("other")
    assert compete(chosen, in_database("job", tmp_path / "shop.db"))


@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
def test_each_form_of_a_url_competes_with_the_databases_own_class(node, kind, servers, tmp_path):
    url = url_of(kind, servers, tmp_path)
    forms = [url, f'"{url}"\n', url_object(url), lambda: url, lambda: url_object(url)]
    if kind == "postgres":
        forms.append(f"host=127.0.0.1 port={servers(kind).port} user=postgres")
    own = {"sqlite": in_database, "postgres": Postgres, "mariadb": MySQL}[kind]
    for number, form in enumerate(forms):
        name = f"form {number}"
        assert compete(in_database(name, form, TIMEOUT), own(name, url))


@pytest.mark.parametrize("is_function", [False, True])
@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
def test_one_program_runs_on_each_database(nodes, kind, is_function, servers, tmp_path):
    url = url_of(kind, servers, tmp_path)
    given = (lambda: url) if is_function else url
    leads = in_database(f"job {is_function}", given, 10 * TIMEOUT, direct=given)
    had_lock = []

    def migrate():
        had_lock.append(current().term.has_lock)

    children = [
        election.once(in_database("migration", given, direct=given), migrate),
        supervisor.child_spec(Where, election=leads),
    ]
    a, b = nodes
    with a.attached():
        first = supervisor.start_link(children)
        where, token = election.call(leads, "where", TIMEOUT)
        assert where == a.name
        with b.attached():
            supervisor.start_link(children)
            assert election.leader(leads).node == a.name
            supervisor.stop(first)
            where, later = election.call(leads, "where", TIMEOUT)  # long before the ttl is over
    assert where == b.name
    assert later > token
    assert had_lock == [kind != "sqlite"] * 2


@pytest.mark.parametrize("kind", ["sqlite", "postgres"])
def test_schemas_keep_elections_apart(node, kind, servers, tmp_path):
    url = url_of(kind, servers, tmp_path)
    acquire(in_database("job", url), "creator of the default table")
    one, other = (in_database("job", url, TIMEOUT, schema=name) for name in ("one", "other"))
    assert not compete(one, other)
    assert compete(one, in_database("job", lambda: url, schema="one"))


def test_only_postgresql_uses_the_direct_url(drivers):
    url = f"postgresql://{NOWHERE}"
    assert in_database("job", url, direct=f"{url}2")._real() == Postgres("job", url, 5, f"{url}2")
    assert in_database("job", url, direct="") == in_database("job", url)
    assert in_database("job", "sqlite:///never-opened.db", direct=url) == AT_IMPORT


@pytest.mark.parametrize(
    ("url", "options", "text"),
    [
        (None, {}, "expected sqlite:///FILE"),
        ("", {}, "expected sqlite:///FILE"),
        ("shop.db", {}, "expected sqlite:///FILE"),
        ("sqlite://", {}, "expected sqlite:///FILE"),
        ("sqlite:///:memory:", {}, "expected sqlite:///FILE"),
        ("sqlite:///file:shop?mode=memory&uri=true", {}, "expected sqlite:///FILE"),
        (NOWHERE, {}, "expected sqlite:///FILE"),
        (f"oracle://{NOWHERE}", {}, "expected sqlite:///FILE"),
        (f"postgresql://{NOWHERE}?colour=red", {}, "colour"),
        (f"mysql://{NOWHERE}", {"schema": "jobs"}, "name it in the URL"),
        ("sqlite:///shop.db", {"schema": ""}, "expected a name"),
        ("sqlite:///shop.db", {"ttl": 0.5}, "at least 1 seconds"),
    ],
)
def test_a_bad_argument_is_refused_without_the_password(drivers, url, options, text):
    with pytest.raises(BadArgument, match=text) as refusal:
        in_database("job", url, **options)
    assert "hunter2" not in "".join(traceback.format_exception(refusal.value))


@pytest.mark.parametrize("kind", [Postgres, MySQL])
@pytest.mark.parametrize("url", ["sqlite:///shop.db", "sqlite+aiosqlite://", Path("shop.db")])
def test_the_classes_of_servers_name_the_function_for_sqlite(kind, url):
    with pytest.raises(BadArgument, match=r"use election\.in_database"):
        kind("job", url)


def test_a_function_that_returns_a_bad_url_fails_the_start(node):
    class Job(Leader, election=in_database("job", lambda: f"oracle://{NOWHERE}")):
        pass

    with pytest.raises(StartError, match="expected sqlite:///FILE") as refusal:
        gen_server.start(Job, None)
    assert "hunter2" not in str(refusal.value)


def test_a_function_that_raises_is_called_again(start_supervised, tmp_path):
    urls = []

    class Job(Leader, election=in_database("job", lambda: urls[0])):
        def elected(self, test, lease):
            process.send(test, "elected")

    start_supervised((Job, self_pid()))
    with pytest.raises(StoreError, match="IndexError"):
        election.leader(Job)
    urls.append(tmp_path / "shop.db")
    assert_receive("elected", timeout=TIMEOUT)


def unavailable():
    raise AssertionError("the function was called")


URLS = ["sqlite:///no/shop.db", f"postgresql://{NOWHERE}", f"mysql://{NOWHERE}", unavailable]


@pytest.mark.parametrize("url", URLS)
def test_an_election_can_be_sent_and_shows_no_password(drivers, node, url):
    chosen = in_database("job", url, direct=f"postgresql://{NOWHERE}")
    assert decode(encode(chosen)) == pickle.loads(pickle.dumps(chosen)) == chosen
    assert "hunter2" not in repr(chosen)


@pytest.mark.parametrize("url", URLS)
def test_a_simulation_holds_the_election_in_memory(drivers, url):
    leases = []

    class Job(Leader, election=in_database("job", url)):
        def elected(self, state, lease):
            leases.append((self_pid().node, lease))

    def start():
        migration = election.once(in_database("migration", url), process.sleep, 1.0)
        supervisor.start_link([migration, Job])

    with closing(ClusterSimulation(1, start=start)) as sim:
        sim.let_pass(10.0)
        ((first, lease),) = leases
        sim.partition({first}, set(sim.names) - {first})
        sim.let_pass(20.0)
        assert len(leases) == 1
        sim.pause(first)
        sim.wait(lambda: len(leases) == 2, 6.0)
        second, later = leases[1]
        assert not lease.valid()
        assert later.token > lease.token
        assert sim.call(second, election.leader, Job).node == second


class Isolated(GenServer, isolated=True):
    def handle_call(self, request, from_, state):
        return Reply((AT_IMPORT.name, election.leader(in_database("job", request)).node))


def test_an_isolated_child_imports_a_module_with_an_election(node, start_supervised, tmp_path):
    url = f"sqlite:///{tmp_path}/shop.db"
    leads = in_database("job", url, TIMEOUT)
    start_supervised(supervisor.child_spec(Isolated, election=leads))
    assert election.call(leads, url, TIMEOUT) == ("job", node.name)


class Reporter(GenServer, every=0.05):
    def handle_tick(self, state):
        with recording("report"):
            process.sleep(0.01)


def reporters():
    leads = in_database("report", os.environ["DATABASE_URL"], ttl=2.0)
    return [supervisor.child_spec(Reporter, election=leads)]


@pytest.mark.always
def test_one_host_of_a_drill_works_through_a_split_and_a_kill(drill):
    d = drill(reporters, env={"DATABASE_URL": "sqlite:///{shared}/shop.db"})
    reports = d.watch("report")
    reports.wait()
    d.split(reports.records[-1].host, lambda: reports.wait(10))
    d.kill(reports.records[-1].host, lambda: reports.wait(3))
    reports.count().check(failed=1, pause=TIMEOUT)
