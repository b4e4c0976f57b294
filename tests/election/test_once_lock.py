"""``election.once`` with code that outlasts its term, and its lock in PostgreSQL and MySQL."""

import time
from contextlib import closing

import pytest

from otpy import Postgres, StartError, election, process, supervisor
from otpy.election import _lock
from otpy.election._shared.pool import Pool
from otpy.election._shared.service import Services
from otpy.testing import eventually
from tests.election.migrating import Migration, cause
from tests.election.migrating import migrations as migrations
from tests.helpers.servers import ORACLE
from tests.helpers.servers.postgres import Pooler
from tests.helpers.waiting import until

LONG = pytest.mark.long
only_postgres = pytest.mark.parametrize("server", ["postgres"], indirect=True)


@pytest.fixture(params=["postgres", "mariadb", ORACLE])
def server(request, servers):
    return servers(request.param)


@pytest.fixture
def chosen(server):
    return server.election(f"migration {time.monotonic_ns()}", 5.0)


def holder(server, chosen):
    """Return the session that has the lock, or None."""
    if isinstance(chosen, Postgres):
        query = "SELECT max(pid) FROM pg_locks WHERE (classid::bigint << 32 | objid::bigint) = %s"
        return server.sql(query, _lock.lock_number("public", chosen.name))[0][0]
    name = f"otpy once {_lock.lock_number('jobs', chosen.name)}"
    return server.sql("SELECT IS_USED_LOCK(%s)", name)[0][0]


@pytest.mark.parametrize("form", Migration.FORMS)
def test_a_migration_does_not_restart_beside_its_old_thread(nodes, migrations, form, caplog):
    caplog.set_level("INFO", "otpy.election")
    migration = migrations[0]
    chosen = election.Memory("job", election.MemoryServer(), ttl=5.0)
    migration.start(nodes[0], chosen, form)
    eventually(lambda: migration.runs)
    chosen.server.delete("job")
    migration.kill(nodes[0], caplog)
    eventually(lambda: "(resigned)" in caplog.text or migration.runs > 1)
    assert migration.runs == 1
    eventually(lambda: "has not stopped yet on this node" in cause(nodes[0]))
    migration.may_end.set()
    eventually(migration.has_started.is_set)
    assert migration.runs == 2


def test_the_number_of_a_lock_never_changes():
    assert _lock.lock_number("public", "migration") == 2595084265875653516


@pytest.mark.parametrize(
    ("server", "form"),
    [("mariadb", "plain"), *(("postgres", form) for form in Migration.FORMS)],
    indirect=["server"],
)
def test_the_next_node_waits_for_the_code_of_a_lost_term(
    nodes, migrations, server, chosen, form, caplog
):
    first, second = migrations
    first.start(nodes[0], chosen, form)
    eventually(lambda: first.runs)
    session = holder(server, chosen)
    (first_term,) = {proc.term for proc in list(nodes[0].procs.values())} - {None}
    server.sql("UPDATE otpy_elections SET token = token + 1")
    server.sql(f"UPDATE otpy_elections SET until = {'now()' if type(chosen) is Postgres else 0}")
    first.kill(nodes[0], caplog)
    eventually(lambda: "has not stopped yet" in cause(nodes[0]))
    second.start(nodes[1], chosen)
    eventually(lambda: second.runs or "still has its lock" in cause(nodes[1]))
    assert not second.runs
    assert str(session) in cause(nodes[1])
    assert not first_term.may_have_successor()  # so its code is neither interrupted nor a problem
    first.may_end.set()
    second.may_end.set()
    eventually(lambda: first.has_started.is_set() and second.has_started.is_set())
    until(lambda: holder(server, chosen) is None)


@only_postgres
def test_the_lock_outlasts_its_node_and_holds_up_no_index_and_no_stop(
    nodes, migrations, server, chosen
):
    first, second = migrations
    first.start(nodes[0], chosen)
    eventually(lambda: first.runs)
    nodes[0].stop(0.5)
    server.delete_key(chosen.name)
    starter = second.start(nodes[1], chosen)
    eventually(lambda: second.runs or "still has its lock" in cause(nodes[1]))
    server.sql("CREATE TABLE orders (id int)")
    server.sql("CREATE INDEX CONCURRENTLY ON orders (id)")
    with nodes[1].attached():
        (tree,) = process.info(starter, "links")["links"]
        process.exit(starter, "shutdown")
        eventually(lambda: not process.alive(tree))
    assert holder(server, chosen)
    first.may_end.set()
    until(lambda: holder(server, chosen) is None)
    assert not second.runs


@only_postgres
def test_a_helper_that_outlives_a_finished_function_keeps_no_lock(
    nodes, migrations, server, chosen
):
    migration, helper = migrations

    def migrate():
        process.spawn_link(helper.plain)
        eventually(lambda: helper.runs)

    migration.plain = migrate
    migration.start(nodes[0], chosen)
    eventually(migration.has_started.is_set)
    until(lambda: holder(server, chosen) is None)


@LONG
def test_the_lock_is_taken_again_after_a_restart(nodes, migrations, server, chosen, caplog):
    migrations[0].start(nodes[0], chosen)
    eventually(lambda: migrations[0].runs)
    server.kill()
    eventually(lambda: "has lost its lock" in caplog.text)
    server.start()
    until(lambda: holder(server, chosen))


def locked(chosen, silence_limit):
    """Return a session that has the lock, and its socket."""
    session = chosen._lock_session()
    until = time.monotonic() + 30
    guard = session.connect(until)
    session.prepare(until, silence_limit)
    assert session.try_lock(until) is None
    return session, guard


def test_a_silent_session_loses_the_lock(node, server, chosen):
    with closing(locked(chosen, 1)[0]):
        until(lambda: holder(server, chosen) is None)


def test_a_copy_of_the_socket_as_in_a_forked_child_keeps_no_lock(node, server, chosen):
    session, guard = locked(chosen, 100)
    with guard.dup():
        session.close()
        until(lambda: holder(server, chosen) is None)


@only_postgres
@pytest.mark.parametrize("is_direct", [False, True])
def test_the_lock_works_through_a_pooler(nodes, migrations, server, chosen, is_direct):
    first, second = migrations
    with closing(Pooler(server, "transaction")) as pooler:
        pooled = Postgres(chosen.name, pooler.url(), direct=server.url() if is_direct else None)
        first.start(nodes[0], pooled)
        eventually(lambda: first.runs)
        session = holder(server, chosen)
        server.sql(f"CREATE TABLE orders_{session} (id int)")
        server.sql(f"CREATE INDEX CONCURRENTLY ON orders_{session} (id)")
        second.start(nodes[1], pooled)
        server.sql("UPDATE otpy_elections SET candidate = '', until = now()")
        until(lambda: f"backend {session}" in cause(nodes[1]))
        assert not second.runs
        for migration in migrations:
            migration.may_end.set()
        until(lambda: first.has_started.is_set() and second.has_started.is_set())
        until(lambda: not server.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"))
        for setting in ("idle_session_timeout", "idle_in_transaction_session_timeout"):
            assert pooler.sql(f"SHOW {setting}") == [("0",)]


@pytest.mark.parametrize("server", ["mariadb"], indirect=True)
def test_a_session_that_the_greeting_has_not_named_is_refused(
    node, migrations, server, chosen, monkeypatch
):
    monkeypatch.setattr("pymysql.Connection.thread_id", lambda _: 10**9)
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="the address of the server itself"):
        supervisor.start_link([election.once(chosen, migrations[0].plain)])
    assert not migrations[0].runs
    assert holder(server, chosen) is None


@only_postgres
@LONG
def test_the_function_does_not_run_if_no_connection_is_left_for_its_lock(node, migrations, server):
    server.sql("CREATE ROLE single LOGIN CONNECTION LIMIT 1")
    server.sql("CREATE DATABASE single OWNER single")
    chosen = Postgres("migration", server.url("single", "single"))
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match=r"too many connections.*open one more connection"):
        supervisor.start_link([election.once(chosen, migrations[0].plain)])
    assert not migrations[0].runs


@only_postgres
def test_a_role_needs_no_more_connections_than_without_the_lock(nodes, migrations, server):
    server.sql("CREATE ROLE tight LOGIN CONNECTION LIMIT 3")
    server.sql("CREATE DATABASE tight OWNER tight")
    migrations[0].start(nodes[0], Postgres("migration", server.url("tight", "tight")))
    eventually(lambda: migrations[0].runs)
    assert server.sql("SELECT 1", user="tight", database="tight")  # the migration's own connection


@only_postgres
@pytest.mark.parametrize("make", [Postgres, election.in_database])
def test_no_connection_listens_beside_the_lock(node, server, make):
    services = []

    def migrate():
        services.extend(map(type, node.own(Services).running.values()))

    supervisor.stop(supervisor.start_link([election.once(make("job", server.url()), migrate)]))
    assert services == [Pool]
