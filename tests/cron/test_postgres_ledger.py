"""A ledger in PostgreSQL on a bad day: silent clients, failovers, roles and poolers."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from otpy import StartError, cron, process
from otpy.cron import Cron
from otpy.cron._claims import Claim, Due
from otpy.cron._database import instant
from otpy.cron._ledger import Ledger
from otpy.cron._machines.slots import Terms
from otpy.cron._tables import TABLES
from otpy.cron._urls import open_database
from otpy.cron.slot import SlotTransaction
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.testing import Proxy, eventually
from tests.cron.running import RARELY, ended, next_slot, notify, start  # noqa: F401 - a fixture
from tests.cron.stored_suite import check_a_role_without_the_right
from tests.helpers.waiting import until

psycopg = pytest.importorskip("psycopg")
from otpy.cron._postgres import LOCK_NUMBER  # noqa: E402
from tests.helpers.servers.postgres import Pooler  # noqa: E402

pytestmark = pytest.mark.usefixtures("node")
TERMS, ROOM = {"job": Terms("at_least_once")}, {"default": 1}


class Place:
    """An empty database."""

    def __init__(self, server):
        self.server, self.name = server, f"cron{time.monotonic_ns()}"
        server.sql(f"CREATE DATABASE {self.name}")

    def url(self, *ports, user="postgres"):
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports or [self.server.port])
        return f"postgresql://{user}@{hosts}/{self.name}"

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def role(self, *statements):
        name = f"role{time.monotonic_ns()}"
        self.sql(";".join([f"CREATE ROLE {name} LOGIN", *statements]).format(name))
        return name

    def sessions(self):
        which = f"datname = '{self.name}' AND application_name = 'otpy'"
        return self.sql(f"SELECT state FROM pg_stat_activity WHERE {which}")


@pytest.fixture
def place(postgres):
    return Place(postgres)


@pytest.fixture
def ledger(place):
    return place.url()


@pytest.fixture
def proxy(postgres):
    with Proxy(("127.0.0.1", postgres.port)) as one:
        yield one


@pytest.fixture
def pooler(postgres):
    with closing(Pooler(postgres)) as one:
        yield one


@pytest.fixture
def opened():
    """Open a ledger for a holder."""
    databases = []

    def open_(url, holder="", schema=None):
        database = open_database(url)
        databases.append(database if schema is None else database.in_schema(schema))
        databases[-1].open()
        return Ledger(databases[-1], holder, 1.0)

    yield open_
    for database in databases:
        database.close()


def claim_in(ledger):
    with ledger.turn() as turn:
        turn.add([Due("job", "1", instant(1))])
        (claim,) = turn.settle([], TERMS, ROOM).run
    return claim


def patiently(action):
    """Repeat an action that may run out of time on a busy machine."""

    def attempt():
        try:
            return [action()]
        except StoreError:
            return None

    return eventually(attempt, timeout=30.0)[0]


@pytest.mark.parametrize("through", ["proxy", "pooler"])
def test_the_server_ends_the_turn_of_a_silent_node(place, opened, request, through):
    silent = opened(place.url(request.getfixturevalue(through).port), "silent")
    with pytest.raises(StoreError), silent.turn() as turn:  # noqa: PT012
        turn.add([Due("job", "1", instant(1))])
        turn.settle([], TERMS, ROOM)
        waits = f"SET statement_timeout = '20s'; SELECT pg_advisory_xact_lock({LOCK_NUMBER})"
        place.sql(waits)
    assert claim_in(opened(place.url(), "other")).attempt == 1


def test_a_silent_session_that_the_server_does_not_end_is_ended(place, opened):
    other = opened(place.url(), "other")
    with closing(psycopg.connect(place.url(), application_name="otpy")) as old:
        old.execute(f"SELECT pg_advisory_xact_lock({LOCK_NUMBER})")
        patiently(lambda: claim_in(other))
        with pytest.raises(psycopg.OperationalError):
            old.execute("SELECT 1")


def test_the_transaction_of_a_slot_lasts_while_its_program_runs_and_no_longer(place, opened, proxy):
    place.sql("CREATE TABLE account AS SELECT 0 AS balance")
    ledger = opened(place.url(proxy.port), "one")
    transaction = SlotTransaction(ledger, claim_in(ledger))
    transaction.database.idle_limit = 2.5
    with pytest.raises(psycopg.OperationalError), transaction as connection:  # noqa: PT012
        connection.execute("UPDATE account SET balance = 1")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            place.sql("SET lock_timeout = '3s'; UPDATE account SET balance = 2")
        proxy.silence()
        place.sql("SET lock_timeout = '20s'; UPDATE account SET balance = balance + 3")
        proxy.heal()
    assert place.sql("SELECT balance FROM account") == [(3,)]


def in_stream(connection, pause):
    for _ in connection.cursor().stream("SELECT 1"):
        pause()


def in_copy(connection, pause):
    with connection.cursor().copy("COPY (SELECT 1) TO STDOUT") as copy:
        for _ in copy:
            pause()


def in_executemany(connection, pause):
    connection.cursor().executemany("SELECT %s", ([pause()] for _ in range(1)))


def in_pipeline(connection, pause):
    with connection.pipeline():
        pause()


@pytest.mark.parametrize("occupy", [in_stream, in_copy, in_executemany, in_pipeline])
def test_a_job_may_pause_where_no_heartbeat_passes(place, opened, occupy):
    ledger = opened(place.url(), "one")
    transaction = SlotTransaction(ledger, claim_in(ledger))
    transaction.database.idle_limit = 3.0
    with transaction as connection:
        occupy(connection, lambda: threading.Event().wait(3.3))
        limit = "SHOW idle_in_transaction_session_timeout"
        eventually(lambda: connection.execute(limit).fetchone() == ("3s",))
    assert place.sql("SELECT state FROM otpy_cron_slot") == [("done",)]


@pytest.mark.parametrize("by_default", [True, False])
def test_the_transaction_of_a_slot_keeps_its_isolation_across_a_renewal(place, start, by_default):  # noqa: F811
    if by_default:
        place.sql(f"ALTER DATABASE {place.name} SET default_transaction_isolation = serializable")
    levels = []

    def job(slot):
        with slot.transaction() as connection:
            if not by_default:
                connection.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            levels.extend(connection.execute("SELECT current_setting('transaction_isolation')"))
            expired = "SELECT 1 FROM otpy_cron_node, otpy_cron_slot WHERE alive_until > until + 2e6"
            until(lambda: place.sql(expired), timeout=20.0)

    entry = (RARELY, job, {"name": "job", "promise": "at_least_once"})
    start(entry, claim_time=1.5, poll=0.1)
    start(entry, claim_time=1.5, poll=0.1, name="judge")
    cron.run_now("job")
    eventually(lambda: cron.last_run("job").state in ("done", "failed"), timeout=30.0)
    assert (cron.last_run("job").state, levels) == ("done", [("serializable",)])


def test_the_transaction_of_a_slot_passes_a_silent_host_and_leaves_no_connection(place, proxy):
    proxy.silence()
    with closing(open_database(place.url())) as database:
        database.open()
        claim = claim_in(Ledger(database, "one"))
    ledger = Ledger(open_database(place.url(proxy.port, place.server.port)), "one")
    with SlotTransaction(ledger, claim) as connection:
        connection.execute("CREATE TABLE effect ()")
    with pytest.raises(cron.SlotLost), SlotTransaction(ledger, Claim("job", "2", None, 1)):
        pass
    assert place.sql("SELECT state FROM otpy_cron_slot") == [("done",)]
    until(lambda: not place.sessions())


def test_a_job_that_exits_with_0_commits_its_transaction(place, opened):
    ledger = opened(place.url(), "one")
    with pytest.raises(SystemExit), SlotTransaction(ledger, claim_in(ledger)):
        raise SystemExit(0)
    assert place.sql("SELECT state FROM otpy_cron_slot") == [("done",)]


def test_a_commit_whose_answer_is_lost_is_looked_up(place, opened, proxy):
    place.sql(
        "CREATE TABLE effect (); CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS "
        "'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';"
        "CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON effect INITIALLY DEFERRED "
        "FOR EACH ROW EXECUTE FUNCTION wait()"
    )
    ledger = opened(place.url(proxy.port), "one")

    def cut_during_the_commit(holder):
        with holder:
            eventually(lambda: place.sql("SELECT 1 FROM pg_locks WHERE objid = 1 AND NOT granted"))
            proxy.cut()
        proxy.heal()

    holder = psycopg.connect(place.url())
    holder.execute("SELECT pg_advisory_xact_lock(1)")
    cutter = threading.Thread(target=cut_during_the_commit, args=(holder,))
    cutter.start()
    with SlotTransaction(ledger, claim_in(ledger)) as connection:
        connection.execute("INSERT INTO effect DEFAULT VALUES")
    cutter.join()
    assert place.sql("SELECT count(*) FROM effect") == [(1,)]


def test_a_connection_that_has_become_read_only_is_replaced(place, opened):
    ledger = opened(place.url(), "one")
    with ledger.turn() as turn:
        turn.made.change("SET default_transaction_read_only = on")
    assert patiently(lambda: claim_in(ledger)).attempt == 1


def test_a_connection_that_the_server_has_closed_is_replaced_at_once(place, opened):
    ledger = opened(place.url(), "one")
    which = f"datname = '{place.name}' AND application_name = 'otpy'"
    place.sql(f"SELECT pg_terminate_backend(pid, 20000) FROM pg_stat_activity WHERE {which}")
    assert ledger.rows() == []


def test_tables_that_were_dropped_are_made_again(place, start, caplog):  # noqa: F811
    start((RARELY, notify(process.self_pid()), {"name": "job"}), poll=0.05)
    tables = ", ".join(TABLES)

    def drop():  # a wait for the tables could deadlock with a reader, which takes no advisory lock
        with suppress(psycopg.errors.LockNotAvailable):
            lock = f"SELECT pg_advisory_xact_lock({LOCK_NUMBER}); LOCK TABLE {tables} NOWAIT"
            place.sql(f"{lock}; DROP TABLE {tables}")
            return True

    eventually(drop)
    eventually(lambda: "has lost rows" in caplog.text)
    assert cron.run_now("job") == next_slot().id


def test_two_roles_with_a_schema_each_do_not_get_a_ledger_each(place, opened):
    blue, green = (place.role("CREATE SCHEMA AUTHORIZATION {0}") for _ in range(2))
    claim_in(opened(place.url(user=blue), "blue"))
    with pytest.raises(StoreRefused, match=f"the schema '{blue}' already has the table"):
        opened(place.url(user=green))
    with pytest.raises(StoreRefused, match=f'GRANT USAGE ON SCHEMA "{blue}"'):
        opened(place.url(user=green), schema=blue)
    place.sql(f"GRANT {blue} TO {green}")
    assert len(opened(place.url(user=green), schema=blue).rows()) == 1
    assert opened(place.url(user=green), schema=green).rows() == []


def test_a_schema_of_any_name_is_created_and_used_by_jobs_too(place, start):  # noqa: F811
    def job(slot):
        with slot.transaction() as connection:
            connection.execute("CREATE TABLE effect ()")

    start((RARELY, job, {"name": "100% job?"}), schema='The "100%" schema?')
    cron.run_now("100% job?")
    ended("100% job?")
    assert place.sql('SELECT count(*) FROM "The ""100%"" schema?".otpy_cron_slot') == [(1,)]
    assert place.sql("SELECT * FROM public.effect") == []


@pytest.mark.parametrize(
    ("ledger", "schema", "why"),
    [
        ("sqlite:///cron.db", "jobs", "only a ledger in PostgreSQL"),
        ("postgresql:///shop", "", "expected a name"),
        ("postgresql:///shop", "x" * 64, "expected a name"),
    ],
)
def test_a_bad_schema_is_refused(ledger, schema, why):
    with pytest.raises(BadArgument, match=why):
        Cron.start_link({"crontab": [], "ledger": ledger, "schema": schema})


def test_a_role_without_rights_is_refused_with_the_statements_that_help(place, opened):
    role = place.role()
    with pytest.raises(StoreRefused, match="Its owner must run") as refused:
        opened(place.url(user=role))
    place.sql(str(refused.value).partition("must run:")[2].replace("...", role))
    assert place.sql("SELECT value FROM otpy_cron_number WHERE name = 'format'") == [(1,)]
    claim_in(opened(place.url(user=role), "one"))
    place.sql(f"REVOKE DELETE ON otpy_cron_slot FROM {role}")
    with pytest.raises(StoreRefused, match="GRANT SELECT, INSERT, UPDATE, DELETE ON"):
        opened(place.url(user=role))


@pytest.mark.parametrize("change", ["DROP TABLE {1}", "REVOKE DELETE ON {1} FROM {0}"])
def test_a_role_is_refused_until_the_owner_runs_a_migration(place, opened, change, request):
    opened(place.url(), schema="it's")
    role = place.role(
        """GRANT USAGE ON SCHEMA "it's" TO {0}; GRANT ALL ON ALL TABLES IN SCHEMA "it's" TO {0}""",
        """CREATE SCHEMA AUTHORIZATION {0}; ALTER ROLE {0} SET search_path = {0}, "it's" """,
    )
    place.sql(change.format(role, """"it's".otpy_cron_definition"""))
    check_a_role_without_the_right(request, place.url(user=role), place.sql)


def test_nodes_migrate_at_once_and_other_roles_keep_their_rights(place, opened):
    opened(place.url())
    place.sql("DROP TABLE otpy_cron_definition")
    role = place.role("GRANT ALL ON ALL TABLES IN SCHEMA public TO {0}")

    def open_(user):
        with closing(open_database(place.url(user=user))) as database:
            patiently(lambda: database.open() or True)

    with ThreadPoolExecutor() as pool:
        list(pool.map(open_, ["postgres"] * 4))
    open_(role)


def test_a_ledger_of_0_2_gets_the_index_if_the_role_owns_it(place, opened):
    opened(place.url())
    role = place.role("GRANT ALL ON ALL TABLES IN SCHEMA public TO {0}")
    place.sql("DROP INDEX otpy_cron_waiting")
    claim_in(opened(place.url(user=role), "one"))
    opened(place.url())
    assert place.sql("SELECT to_regclass('otpy_cron_waiting') IS NULL") == [(False,)]


def test_a_pooler_without_transactions_is_refused(place, pooler, start_supervised, quiet_log):
    pooler.kill()
    settings = pooler.directory / "pgbouncer.ini"
    settings.write_text(settings.read_text().replace("= transaction", "= statement"))
    pooler.start()
    with pytest.raises(StartError, match="pool_mode = transaction"):
        start_supervised((Cron, {"crontab": [], "ledger": place.url(pooler.port)}))


def test_a_long_backfill_beside_new_slots_through_a_pooler(place, opened, pooler):
    ledger = opened(place.url(pooler.port), "one")
    terms = {name: Terms(overlap="allow") for name in ("long", "new")}
    with ledger.turn() as turn:
        assert turn.request([Due("long", f"{at:03}", instant(at)) for at in range(500)]) == 500
        turn.add([Due("new", "900", instant(900))])
        claims = turn.settle([], terms, {"default": 3}).run
    assert [claim.slot for claim in claims] == ["900", "000", "001"]


@pytest.mark.parametrize("then", ["SELECT 1", None], ids=["at a statement", "at the end"])
@pytest.mark.parametrize(
    ("promise", "state", "effects"),
    [("at_least_once", "done", [(2,)]), ("at_most_once", "interrupted", [])],
)
def test_a_transaction_that_loses_its_connection_is_interrupted(
    place,
    start,  # noqa: F811
    then,
    promise,
    state,
    effects,
):
    def job(slot):
        with slot.transaction() as connection:
            connection.execute("INSERT INTO effect VALUES (%s)", (slot.attempt,))
            if slot.attempt == 1:
                place.sql(f"SELECT pg_terminate_backend({connection.info.backend_pid}, 20000)")
            if then:
                connection.execute(then)

    place.sql("CREATE TABLE effect (attempt int)")
    start((RARELY, job, {"name": "job", "promise": promise}))
    cron.run_now("job")
    eventually(lambda: cron.last_run("job").finished, timeout=30.0)
    assert (cron.last_run("job").state, place.sql("SELECT * FROM effect")) == (state, effects)


@pytest.mark.parametrize(
    ("statement", "state"), [("SELECT 1 / 0", "failed"), ("SET LOCAL search_path = shop", "done")]
)
def test_the_statements_of_a_job_decide_its_outcome(start, statement, state):  # noqa: F811
    def job(slot):
        with slot.transaction() as connection:
            connection.execute(statement)

    start((RARELY, job, {"name": "job", "promise": "at_least_once"}))
    cron.run_now("job")
    row = eventually(lambda: (row := cron.last_run("job")).finished and row, timeout=30.0)
    assert (row.state, row.attempt) == (state, 1)


def test_a_ledger_may_be_given_in_keywords(place, opened):
    keywords = f"host=127.0.0.1 port={place.server.port} user=postgres dbname={place.name}"
    claim_in(opened(keywords, "one"))
    assert len(opened(place.url()).rows()) == 1


@pytest.mark.parametrize("schema", [None, "jobs"])
def test_the_migrations_of_an_empty_database_begin_with_its_tables(place, opened, schema, caplog):
    url = place.url(user=place.role())
    database = open_database(url)
    with closing(database.in_schema(schema) if schema else database) as empty:
        place.sql(";".join(empty.migration_scripts()))
    claim_in(opened(url, "one", schema=schema))


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
def test_a_text_that_the_database_lacks_does_not_stop_the_ledger(place, start, encoding):  # noqa: F811
    def job():
        raise ValueError("支払")

    place.sql(f"CREATE DATABASE {place.name}x ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    url = f"{place.url()}x?client_encoding={encoding}"
    start((RARELY, job, {"name": "job"}), ledger=url, schema="tâches", jobs={"other": job})
    cron.run_now("job")
    assert r"\u652f\u6255" in ended("job", "failed").reason
    with pytest.raises(StoreError, match="encod"):
        cron.add("支払", "other", every=3600)
    cron.add("café", "other", every=3600)
