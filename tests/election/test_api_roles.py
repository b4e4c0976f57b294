"""The roles of Supabase's public API lose their rights on otpy's tables, or otpy refuses."""

import secrets
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from otpy import GenServer, Postgres, StartError, horde
from otpy._joining.table import PostgresTable
from otpy._stores.api_roles import ExposedTable
from otpy._stores.tables import SEQUENCES, TABLES
from otpy.cron._urls import _database_at
from otpy.horde._storage import sql
from otpy.horde._storage.table import table_at
from otpy.terms.errors import StoreError, StoreRefused
from otpy.testing import eventually

pytest.importorskip("psycopg")
from tests.election.fixtures import without_pool
from tests.helpers import programs
from tests.helpers.servers import postgres

TIMEOUT = 30.0
COOKIE = secrets.token_urlsafe()
RELATIONS = {*TABLES, *SEQUENCES}


def use_keys(url):
    with closing(table_at(url, "carts")) as table:
        table.due(0, None, 1)


def use_election(url, schema=None):
    store = Postgres("job", url, schema=schema).store("me", time.monotonic)
    with closing(without_pool(store)):
        store.acquire(None, TIMEOUT)


def use_ledger(url, schema=None):
    plain = _database_at(url, None)
    with closing(plain if schema is None else plain.in_schema(schema)) as ledger:
        ledger.open()


def use_nodes(url):
    with closing(PostgresTable(url, "", creates=True)) as table:
        table.read()
        table.close_to_api()


# Together these must create everything in TABLES.
USES = [
    use_keys,
    use_election,
    use_ledger,
    use_nodes,
]


def use_all(url):
    for use in USES:
        use(url)


class Project:
    """An empty database with Supabase's default privileges."""

    def __init__(self, server):
        self.server, self.name = server, f"shop{time.monotonic_ns()}"
        server.sql(f"CREATE DATABASE {self.name}")
        for kind in ("TABLES", "SEQUENCES"):
            self.sql(
                "ALTER DEFAULT PRIVILEGES FOR ROLE postgres, member, authenticated "
                f"GRANT ALL ON {kind} TO anon, authenticated, service_role"
            )

    def url(self, user="postgres"):
        return self.server.url(user, self.name)

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def psql(self, script):
        """Run a script with a commit after each statement."""
        command = [Path(postgres.INITDB).with_name("psql"), "-Xv", "ON_ERROR_STOP=1", self.url()]
        subprocess.run(command, input=script, text=True, check=True, timeout=TIMEOUT)

    def open_to(self, role):
        rows = self.sql(
            "SELECT relname FROM pg_class WHERE relname ~ '^otpy' AND relkind IN ('r', 'S') "
            f"AND (has_table_privilege('{role}', oid, 'DELETE, TRUNCATE') "
            f"OR has_any_column_privilege('{role}', oid, 'SELECT, INSERT, UPDATE'))"
        )
        return {name for (name,) in rows}

    def exposed(self):
        return self.open_to("anon") | self.open_to("authenticated")

    def expose(self, schema="public"):
        for kind in ("TABLES", "SEQUENCES"):
            self.sql(f"GRANT ALL ON ALL {kind} IN SCHEMA {schema} TO anon, authenticated")


@pytest.fixture(scope="module")
def server(servers):
    """A server for this module alone, because all its databases share the roles."""
    one = servers("postgres")
    one.sql("CREATE ROLE anon; CREATE ROLE authenticated LOGIN; CREATE ROLE service_role")
    one.sql("CREATE ROLE member LOGIN IN ROLE anon, authenticated")
    one.sql("CREATE ROLE readers ROLE anon; CREATE ROLE deputy")
    return one


@pytest.fixture
def db(server, node):
    return Project(server)


@pytest.fixture
def old(db):
    """A database in which somebody has opened all tables to the API."""
    use_all(db.url())
    db.expose()
    return db


def remedy(use, *arguments):
    """Return the statements with which a store refuses its table."""
    with pytest.raises(ExposedTable) as refused:
        use(*arguments)
    return str(refused.value).partition(" run:\n")[2]


@pytest.mark.parametrize("user", ["postgres", "member"])
def test_every_new_table_is_closed_to_the_api_roles_only(db, user):
    db.sql("GRANT CREATE ON SCHEMA public TO authenticated")
    use_all(db.url(user))
    assert db.open_to("service_role") == RELATIONS
    assert not db.exposed()


def test_an_api_role_keeps_the_tables_that_it_creates(db):
    db.sql("GRANT CREATE ON SCHEMA public TO authenticated")
    use_all(db.url("authenticated"))
    assert db.open_to("authenticated") == RELATIONS
    assert not db.open_to("anon")


def test_each_store_closes_all_tables_of_otpy_and_no_other(old):
    old.sql("CREATE TABLE otpy_of_the_user ()")
    for use in USES:
        old.expose()
        use(old.url())
        assert old.exposed() == {"otpy_of_the_user"}
        assert old.open_to("service_role") == RELATIONS | {"otpy_of_the_user"}


def test_a_table_with_row_level_security_stays_as_it_is(old):
    old.sql("ALTER TABLE otpy_keys ENABLE ROW LEVEL SECURITY")
    use_keys(old.url("member"))  # it does not need the tables that are open
    assert old.exposed() == RELATIONS
    use_all(old.url())
    assert old.exposed() == {"otpy_keys"}


INDIRECT_GRANTS = [
    "GRANT SELECT ON otpy_keys TO PUBLIC",
    "GRANT DELETE ON otpy_keys TO readers",
    "GRANT UPDATE (state) ON otpy_keys TO authenticated",
    "GRANT ALL ON otpy_keys TO anon WITH GRANT OPTION; SET ROLE anon; "
    "GRANT ALL ON otpy_keys TO authenticated, deputy; RESET ROLE",
]


def test_indirect_rights_are_revoked_by_otpy_or_by_its_statements(db):
    use_keys(db.url())
    db.sql("GRANT ALL ON otpy_keys TO member")
    for grant in INDIRECT_GRANTS:
        db.sql(grant)
        db.psql(remedy(use_keys, db.url("member")))
        assert not db.exposed(), grant
        db.sql(grant)
        use_keys(db.url())
        assert not db.exposed(), grant


def test_rights_that_the_owner_cannot_revoke_get_statements_that_work(db, request):
    request.addfinalizer(lambda: db.sql("REVOKE pg_read_all_data FROM readers"))
    request.addfinalizer(lambda: db.sql("GRANT readers TO anon"))
    use_keys(db.url())
    for grant in [
        "GRANT ALL ON otpy_keys TO deputy WITH GRANT OPTION; SET ROLE deputy; "
        "GRANT INSERT ON otpy_keys TO anon; RESET ROLE",
        "ALTER TABLE otpy_keys OWNER TO anon",
        "GRANT pg_read_all_data TO readers",
    ]:
        db.sql(grant)
        db.psql(remedy(use_keys, db.url()))
        assert not db.exposed(), grant
        use_keys(db.url())


def test_one_refusal_closes_all_tables_and_keeps_the_role_working(old):
    [script] = {remedy(use, old.url("member")) for use in USES}
    assert old.exposed() == RELATIONS
    old.psql(script)
    assert not old.exposed()
    use_all(old.url("member"))


def test_an_api_role_cannot_use_the_tables_of_another(old):
    with pytest.raises(ExposedTable, match="a role of its own, instead of authenticated"):
        use_keys(old.url("authenticated"))


def test_a_revocation_that_collides_with_another_is_repeated(old):
    import psycopg

    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'transactionid'"
    with ThreadPoolExecutor() as pool, psycopg.connect(old.url()) as other:
        other.execute("REVOKE ALL ON otpy_keys FROM anon")
        using = pool.submit(use_keys, old.url())
        eventually(lambda: old.sql(waiting), timeout=TIMEOUT)
        other.commit()
        using.result()
    assert not old.exposed()


@pytest.mark.parametrize("use", [use_election, use_ledger])
def test_tables_in_a_schema_are_closed_and_the_remedy_finds_them(db, use):
    schema = "It's 100% $$?"
    use(db.url(), schema)
    assert not db.exposed()
    db.sql(f'GRANT USAGE ON SCHEMA "{schema}" TO member')
    db.expose(f'"{schema}"')
    use(db.url(), schema)
    assert not db.exposed()
    db.expose(f'"{schema}"')
    db.psql(remedy(use, db.url("member"), schema))
    assert not db.exposed()


PROGRAM = """
import os
from otpy import Cron, GenServer, Global, Leader, Postgres, horde

URL = os.environ["URL"]

class Job(Leader, election=Postgres("job", URL)): ...

class Idle(GenServer): ...

class Ticking(GenServer, name=Global("ticking"), every=60):
    def handle_tick(self, state): ...

def report(): ...

keys = [horde.child_spec(name="shop", store=URL)]
cron = [(Cron, {"ledger": URL, "crontab": [("0 3 * * *", report)]})]
election, nodes, ticks = [Job], [Idle], [Ticking]
"""


def otpy(folder, url, *words, code=0, is_cluster=False):
    (folder / "shop.py").write_text(PROGRAM)
    cluster = {"OTPY_CLUSTER": url, "OTPY_HOST": "127.0.0.1"} if is_cluster else {}
    environment = programs.own_home(str(folder), URL=url, OTPY_COOKIE=COOKIE, **cluster)
    command = [sys.executable, "-m", "otpy", *words]
    return programs.run(command, code=code, cwd=folder, env=environment)


def sql_of_failed_start(folder, url, target):
    is_cluster = target in ("nodes", "ticks")
    done = otpy(folder, url, "run", f"shop:{target}", code=3, is_cluster=is_cluster)
    last_line = done.stderr.splitlines()[-1]
    assert "did not start" in last_line
    return last_line.rpartition(" run:")[2]


@pytest.mark.parametrize("target", ["keys", "cron", "election", "nodes"])
def test_a_program_does_not_start_on_an_open_table(old, tmp_path, target):
    old.psql(sql_of_failed_start(tmp_path, old.url("member"), target))
    assert not old.exposed()


@pytest.mark.parametrize("target", ["cron", "ticks"])
def test_the_last_line_of_a_failed_start_has_the_whole_script(db, tmp_path, target):
    use_nodes(db.url())
    db.sql("GRANT ALL ON otpy_nodes TO member")
    db.psql(sql_of_failed_start(tmp_path, db.url("member"), target).replace("...", "member"))
    (use_ledger if target == "cron" else use_election)(db.url("member"))


def test_the_error_of_a_failed_start_has_the_whole_script(old, start_supervised):
    with pytest.raises(StartError) as refused:
        start_supervised(horde.child_spec(name="shop", store=old.url("member")))
    old.psql(str(refused.value).partition(" run:")[2].rpartition(";")[0])
    assert not old.exposed()


def test_one_grant_lets_a_role_use_the_whole_ledger(db):
    use_ledger(db.url())
    with pytest.raises(StoreRefused, match="lacks a right") as refused:
        use_ledger(db.url("member"))
    db.psql(str(refused.value).partition(" run:")[2].replace("...", "member"))
    use_ledger(db.url("member"))


def test_commands_that_only_look_revoke_nothing(old, tmp_path):
    assert "no running node" in otpy(tmp_path, old.url(), "ls", code=3, is_cluster=True).stderr
    otpy(tmp_path, old.url(), "cron", "list", "shop:cron")
    assert old.exposed() == RELATIONS


def test_a_horde_that_first_connects_after_its_start_uses_no_open_table(old, start_supervised):
    old.sql(f"REVOKE CONNECT ON DATABASE {old.name} FROM PUBLIC")
    start_supervised(horde.child_spec(name="shop", store=old.url("member")))
    old.sql(f"GRANT CONNECT ON DATABASE {old.name} TO PUBLIC")
    with pytest.raises(StoreError, match="cannot revoke") as refused:
        horde.stored_keys("shop", GenServer)
    old.psql(str(refused.value).partition(" run:")[2])
    assert horde.stored_keys("shop", GenServer) == []


@pytest.mark.parametrize("use", USES)
def test_the_script_in_a_refusal_closes_its_tables(db, use):
    with pytest.raises(StoreRefused) as refused:
        use(db.url("member"))
    db.psql(str(refused.value).partition(" run:")[2].replace("...", "member"))
    assert db.open_to("service_role")
    assert not db.exposed()


@pytest.mark.parametrize("name", ["otpy_cron_node", "otpy_cron_definition"])
def test_the_scripts_of_cron_serve_a_program_that_relies_on_an_api_role(old, name):
    old.sql(f"DROP TABLE {name}")
    with closing(_database_at(old.url("member"), None)) as ledger:
        script = ";\n".join(ledger.migration_scripts())
    for _ in range(2):
        old.psql(script)
        assert name not in old.exposed()
        assert old.open_to("member") == RELATIONS


def test_the_manual_has_the_script_for_the_table_of_keys():
    manual = " ".join(horde.__doc__.split())
    script = sql.owners_script(sql.Postgres.schema, "otpy_keys")
    assert " ".join(script.split()) in manual


def test_one_role_may_be_missing(db, request):
    db.sql("ALTER ROLE anon RENAME TO other")
    request.addfinalizer(lambda: db.sql("ALTER ROLE other RENAME TO anon"))
    use_all(db.url())
    assert not db.open_to("authenticated")


def test_tables_are_closed_and_checked_through_a_pooler(db):
    with closing(postgres.Pooler(db.server)) as pooler:
        use_all(pooler.url(database=db.name))
        assert not db.exposed()
        db.expose()
        use_all(pooler.url(database=db.name))
    assert not db.exposed()


def test_a_server_that_hides_the_grants_still_gets_a_refusal(old):
    old.sql("REVOKE EXECUTE ON FUNCTION aclexplode FROM PUBLIC")
    old.psql(remedy(use_keys, old.url("member")))
    assert not old.exposed()


def test_the_stores_work_if_the_roles_cannot_be_read(old):
    old.sql("REVOKE SELECT ON pg_roles FROM PUBLIC")
    use_all(old.url("member"))


def test_a_server_without_the_roles_need_not_allow_plpgsql(own_server, node):
    plain = own_server("postgres")
    name = f"shop{time.monotonic_ns()}"
    plain.sql(f"CREATE ROLE {name} LOGIN")
    plain.sql(f"CREATE DATABASE {name} OWNER {name}")
    plain.sql("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC", database=name)
    for use in (use_keys, use_election, use_ledger):
        use(plain.url(name, name))
