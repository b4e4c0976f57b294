"""Nodes of one program that meet through a real database. ``hosts/`` has separate hosts."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from otpy import Node, NodeError, alembic_filter, global_, node, process
from otpy._distribution.cookie import signing_key
from otpy._distribution.start import MeshOptions, joining
from otpy._inspection.cluster import inspecting
from otpy._joining import listing
from otpy._joining.roster import proof_of
from otpy._joining.setting import TABLES, kind_of
from otpy._runtime import _default
from otpy.testing import eventually
from otpy.testing._proxy import Proxy
from tests.helpers import programs
from tests.helpers.paths import FORMATS
from tests.helpers.ports import free_port
from tests.helpers.sessions import end_session, open_session
from tests.helpers.waiting import until
from tests.joining.databases import LOOPBACK, WAIT, each_store, problems

COOKIE = "the cookie of the sample rows"
SETTINGS = """
URL, INSTALLED_APPS = %r, ["otpy.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", **%r}}
OTPY = {"NODE": {"cluster": %s, "cluster_name": "shop", "host": "127.0.0.1"}}
"""


def sees(one, *others):
    return one.router.nodes() == sorted(other.name for other in others)


@each_store
def test_a_start_returns_with_the_others_names_and_a_stop_removes_the_row(db):
    first = db.service()
    with first.attached() as holder:
        assert global_.register_name("job", holder)
        second = db.script()
        assert second.run(global_.whereis_name, "job") == holder
    assert db.names() == {first.name, second.name}
    second.stop()
    until(lambda: db.names() == {first.name}, WAIT)


@each_store
def test_a_name_separates_applications(db):
    names = ["shop", "Shop", "", "lä'd%s", " shop\n"]
    first, *others, last = [db.service(cluster_name=name) for name in names]
    assert sees(last, first)
    assert all(map(sees, others))


@each_store
@pytest.mark.every_case
def test_the_table_of_format_1_is_read_also_with_a_later_column(db):
    kind = kind_of(db.url)
    for statement in (FORMATS / f"otpy-nodes-{kind}-1.sql").read_text().split(";")[:-1]:
        db.sql(statement)
    db.sql("ALTER TABLE otpy_nodes ADD COLUMN zone INTEGER DEFAULT 0")
    table = TABLES[kind](db.url, "shop", creates=False)
    db.stack.callback(table.close)
    web, look = sorted(table.read(), key=lambda row: row.port)
    assert web.address == f"tcp://127.0.0.1:9100#{'ab' * 32}"
    assert web.proof == proof_of(web, "shop", signing_key(COOKIE + "\n"))
    assert (look.name, look.hidden, look.script, web.script) == ("look-2@::1", True, True, False)
    first = db.service()
    assert sees(db.service(), first)
    assert not alembic_filter("otpy_nodes", "table")


@each_store
def test_rows_of_long_ago_and_of_the_future_are_deleted(db, hasty):
    running = db.service()
    for year in (2001, 2999):
        db.sql(
            "INSERT INTO otpy_nodes VALUES "
            f"('{year:064}', '', 'old@gone', '127.0.0.1', 1, TRUE, FALSE, '', 1, '{year}-01-01')"
        )
    until(lambda: db.names() == {running.name}, WAIT)


def test_the_url_may_be_an_object_a_function_or_quoted(db):
    make_url = pytest.importorskip("sqlalchemy").make_url
    forms = [
        make_url(db.url.replace("postgresql", "postgresql+asyncpg")),
        lambda: db.url,
        f'"{db.url.replace("postgresql", "postgres")}"\r\n',
        f"host=127.0.0.1 port={db.server.port} user=postgres dbname={db.name}",
    ]
    *earlier, last = [db.service(cluster=one) for one in forms]
    assert sees(last, *earlier)


@each_store
def test_the_table_needs_no_process_because_a_web_worker_would_wait_for_its_own_node(db):
    def connect():
        with joining("web@127.0.0.1", MeshOptions(cluster=lambda: db.url)) as (_, options):
            options.listing.table.read()
            options.listing.close()
        return _default._kept.guard  # it holds the thread's implicit process

    with ThreadPoolExecutor() as thread:
        assert thread.submit(connect).result() is None


def test_a_start_that_gives_up_on_a_draining_node_says_that_both_may_lead(db, caplog):
    old = db.service()
    old.router.drain()
    eventually(lambda: old.router.dialing.draining, WAIT)
    db.service(sync_nodes_timeout=1)
    eventually(lambda: f"has no connection to {old.name}" in caplog.text, WAIT)
    assert "its own holder of a Global name" in caplog.text


@pytest.mark.parametrize("cluster", ["'default'", "lambda: URL"])
def test_manage_py_finds_the_cluster_of_the_settings(db, tmp_path, cluster):
    pytest.importorskip("django")
    web = db.service(cluster_name="shop", cookie=COOKIE)
    database = {"NAME": db.name, "USER": "postgres", "HOST": LOOPBACK, "PORT": db.server.port}
    (tmp_path / "site_settings.py").write_text(SETTINGS % (db.url, database, cluster))
    words = ["-m", "django", "otpy", "--settings=site_settings", "ls", "--timeout=60"]
    env = programs.own_home(tmp_path, OTPY_COOKIE=COOKIE)
    done = programs.run([programs.PYTHON, *words], cwd=tmp_path, env=env, code=None)
    assert web.name in done.stdout, done.stderr


def test_a_running_node_joins_leaves_and_joins_again(db):
    other = db.service()
    with Node() as late, late.attached():
        for name in ("late", "late@127.0.0.1", "late@127.0.0.1"):
            node.start(name, cluster=db.url, host=LOOPBACK)
            assert node.list_() == [other.name]
            node.stop()
            until(lambda: db.names() == {other.name}, WAIT)


def test_a_script_becomes_a_service_with_its_first_global_name(db):
    script, service = db.script(), db.service()
    assert db.names("NOT script") == {service.name}
    with script.attached() as me:
        global_.register_name("job", me)
    until(lambda: script.name in db.names("NOT script"), WAIT)


def test_only_services_are_reported_and_the_report_ends(db, hasty):
    here = db.service()
    apart = {"refused": [here.name], "sync_nodes_timeout": 0}
    others = [db.script(**apart), db.service(**apart, hidden=True)]
    stranger = db.service(**apart)
    eventually(lambda: stranger.name in problems(here).get("cluster_apart", ""), WAIT)
    text = problems(here)["cluster_apart"]
    assert f"{here.name} at 127.0.0.1:{here.router.port}" in text
    assert not any(one.name in text for one in others)
    stranger.stop()
    eventually(lambda: not problems(here), WAIT)


def test_workers_take_the_first_free_ports(db):
    port = free_port()
    first, second = db.service(port=port), db.service("web@127.0.0.1", port=port)
    assert port == first.router.port < second.router.port
    assert sees(second, first)


def test_a_node_without_the_database_admits_whom_its_peer_knows(db, hasty):
    proxy = db.stack.enter_context(Proxy((LOOPBACK, db.server.port)))
    blind, peer = db.service(cluster=db.url_at(proxy.port)), db.service()
    proxy.cut()
    eventually(lambda: "cluster_table" in problems(blind), WAIT)
    db.sql(f"DELETE FROM otpy_nodes WHERE name = '{blind.name}'")
    with inspecting(cluster=db.url, host=LOOPBACK, timeout=WAIT) as cluster:
        eventually(lambda: [one["error"] for one in cluster.ask("node")] == [None, None], WAIT)
    new = db.service()
    eventually(lambda: sees(new, blind, peer), WAIT)
    proxy.heal()
    until(lambda: not problems(blind) and blind.name in db.names(), WAIT)


def test_a_lost_connection_is_made_again_without_any_row(db, hasty, monkeypatch):
    first, second = db.service(), db.service()
    monkeypatch.setattr(TABLES["postgres"], "read", lambda self: [])
    eventually(lambda: all("cluster_table" in problems(one) for one in (first, second)), WAIT)
    assert end_session(first.router, second.name)
    eventually(lambda: sees(first, second), WAIT)


def test_a_node_that_only_reads_the_table_is_refused(db, monkeypatch, caplog):
    member = db.service()
    monkeypatch.setattr(listing.TableListing, "_renew", listing.TableListing._read)
    reader = db.script(sync_nodes_timeout=0)
    eventually(lambda: listing.UNKNOWN_KEY in caplog.text, WAIT)
    assert sees(reader)
    assert sees(member)


def test_a_successor_at_the_port_of_a_killed_node_causes_no_refusal(db, monkeypatch, caplog):
    port = free_port()
    peer, killed = db.service(), db.service(port=port)
    monkeypatch.setattr(killed.router.listing.table, "delete", lambda key: None)
    killed.router.crash()
    successor = db.service(port=port)
    assert sees(successor, peer)
    assert not open_session(peer.router, killed.name)
    successor.stop()  # this logs the refusals that wait
    assert "refused" not in caplog.text


def test_a_stop_ends_the_processes_before_it_waits_for_the_database(db, monkeypatch):
    service, seen = db.service(), []
    pid = service.run(process.spawn, process.sleep, float("inf"))
    monkeypatch.setattr(
        service.router.listing.thread,
        "join",
        lambda left: seen.append((pid in service.procs, left)),
    )
    service.stop(4.0)
    ((was_running, seconds),) = seen
    assert not was_running
    assert seconds <= 2.0


def test_a_command_creates_no_table(db):
    with inspecting(cluster=db.url, host=LOOPBACK, timeout=WAIT) as cluster:
        assert cluster.ask("node") == []
    assert db.sql("SELECT to_regclass('otpy_nodes')") == [(None,)]


@pytest.mark.parametrize("missing", ["SELECT", "INSERT", "UPDATE", "DELETE"])
def test_a_role_without_a_right_fails_with_the_remedy_and_leaves_nothing_open(db, missing):
    before = set(threading.enumerate())
    db.service().stop()
    db.sql(f"CREATE ROLE {db.name} LOGIN; GRANT ALL ON otpy_nodes TO {db.name}")
    db.sql(f"REVOKE {missing} ON otpy_nodes FROM {db.name}")
    with pytest.raises(NodeError, match="GRANT SELECT, INSERT, UPDATE, DELETE") as raised:
        db.script(cluster=db.url_at(db.server.port, f"{db.name}:hunter2"))
    assert "hunter2" not in str(raised.value)
    until(lambda: not db.sql(f"SELECT 1 FROM pg_stat_activity WHERE usename='{db.name}'"), WAIT)
    eventually(
        lambda: {one for one in threading.enumerate() if one.name == "otpy-listing"} <= before, WAIT
    )


def test_a_short_cookie_is_refused_beyond_loopback(db):
    with pytest.raises(NodeError, match="at least 20"):
        db.script("app@127.0.0.1", host="0.0.0.0", cookie="short")


def role_with_schema(db, word):
    """Create a role that owns a schema of the same name, and return its URL."""
    db.sql(f"CREATE ROLE {word}{db.name} LOGIN; CREATE SCHEMA AUTHORIZATION {word}{db.name}")
    return db.url_at(db.server.port, f"{word}{db.name}")


def test_a_node_does_not_start_a_second_cluster_in_the_schema_of_its_role(db):
    db.service(cluster=role_with_schema(db, "web"))
    with pytest.raises(NodeError, match=f"the schema 'web{db.name}' already has the table"):
        db.service(cluster=role_with_schema(db, "worker"))


def test_a_command_that_finds_no_node_mentions_the_search_path(db):
    db.service(cluster=role_with_schema(db, "web"))
    with inspecting(cluster=db.url, host=LOOPBACK, timeout=WAIT) as cluster:
        assert "the search_path of your nodes" in cluster.node.router.listing.why_alone()
