"""The roles of Supabase's public API get no rights on new tables, and keep those on old ones."""

import re
import subprocess
import time
from contextlib import closing
from pathlib import Path

import pytest

from otpy import Postgres, horde
from otpy._joining.table import PostgresTable
from otpy._stores.api_roles import revoking, warn_if_exposed
from otpy._stores.tables import TABLES
from otpy.cron.urls import _database_at
from otpy.horde._storage import sql
from otpy.horde._storage.table import table_at
from otpy.terms.errors import StoreRefused

pytest.importorskip("psycopg")
from tests.election.fixtures import without_pool
from tests.helpers.servers import postgres

TIMEOUT = 30.0
RELATIONS = {*TABLES, "otpy_election_tokens"}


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
        table.warn_if_exposed()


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
            f"AND has_table_privilege('{role}', oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE')"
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
    return one


@pytest.fixture
def db(server, node):
    return Project(server)


@pytest.fixture
def old(db):
    """A database as otpy 0.5 left it."""
    use_all(db.url())
    db.expose()
    return db


def remedies(caplog):
    return re.findall("REVOKE ALL ON .*;", caplog.text)


@pytest.mark.parametrize("user", ["postgres", "member"])
def test_every_new_table_is_closed_to_the_api_roles_only(db, user, caplog):
    db.sql("GRANT CREATE ON SCHEMA public TO authenticated")
    use_all(db.url(user))
    assert db.open_to("service_role") == RELATIONS
    assert not db.exposed()
    assert not remedies(caplog)


def test_an_api_role_keeps_the_tables_that_it_creates(db):
    db.sql("GRANT CREATE ON SCHEMA public TO authenticated")
    use_all(db.url("authenticated"))
    assert db.open_to("authenticated") == RELATIONS
    assert not db.open_to("anon")


@pytest.mark.parametrize("user", ["postgres", "member", "authenticated"])
def test_every_old_table_keeps_its_rights_and_gets_one_warning(old, user, caplog):
    use_all(old.url(user))
    use_all(old.url(user))
    assert old.open_to("anon") == old.open_to("authenticated") == RELATIONS
    expected = [f"REVOKE ALL ON public.{name} FROM anon, authenticated;" for name in RELATIONS]
    assert sorted(remedies(caplog)) == sorted(expected)


@pytest.mark.parametrize("name", sorted(RELATIONS))
def test_only_the_table_that_was_missing_is_closed(old, name):
    old.sql(f"DROP {'TABLE' if name in TABLES else 'SEQUENCE'} {name}")
    use_all(old.url())
    assert old.open_to("service_role") == RELATIONS
    assert old.exposed() == RELATIONS - {name}


@pytest.mark.parametrize("use", [use_election, use_ledger])
def test_tables_in_a_schema_are_closed_and_the_remedy_finds_them(db, use, caplog):
    schema = "It's 100% $$?"
    use(db.url(), schema)
    assert not db.exposed()
    db.expose(f'"{schema}"')
    use(db.url(), schema)
    assert db.exposed()
    db.sql("".join(remedies(caplog)))
    assert not db.exposed()


@pytest.mark.parametrize("use", USES)
def test_the_script_in_a_refusal_closes_its_tables(db, use):
    with pytest.raises(StoreRefused) as refused:
        use(db.url("member"))
    db.psql(str(refused.value).partition(" run:")[2].replace("...", "member"))
    assert db.open_to("service_role")
    assert not db.exposed()


@pytest.mark.parametrize("user", ["member", "authenticated"])
@pytest.mark.parametrize("name", ["otpy_cron_node", "otpy_cron_definition"])
def test_the_scripts_of_cron_serve_a_program_that_relies_on_an_api_role(old, user, name):
    old.sql(f"DROP TABLE {name}")
    with closing(_database_at(old.url(user), None)) as ledger:
        script = ";\n".join(ledger.migration_scripts())
    for _ in range(2):
        old.psql(script)
        assert old.open_to("anon") == RELATIONS - {name}
        assert old.open_to(user) == RELATIONS


def test_the_manual_has_the_script_for_the_table_of_keys():
    manual = " ".join(horde.__doc__.split())
    script = sql.owners_script(sql.Postgres.schema, "otpy_keys")
    assert " ".join(script.split()) in manual


def test_a_table_from_a_savepoint_is_new_and_an_altered_one_is_not(old):
    old.sql(
        "BEGIN; ALTER TABLE otpy_keys ADD note text; SAVEPOINT one; CREATE TABLE otpy_new (); "
        f"RELEASE one; {revoking('otpy_keys', 'otpy_new', 'otpy_missing')}; COMMIT"
    )
    assert old.exposed() == RELATIONS


def test_one_role_may_be_missing(db, request):
    db.sql("ALTER ROLE anon RENAME TO other")
    request.addfinalizer(lambda: db.sql("ALTER ROLE other RENAME TO anon"))
    use_all(db.url())
    assert not db.open_to("authenticated")


def test_tables_are_closed_and_checked_through_a_pooler(db, caplog):
    with closing(postgres.Pooler(db.server)) as pooler:
        use_all(pooler.url(database=db.name))
        assert not db.exposed()
        db.expose()
        use_all(pooler.url(database=db.name))
    assert len(remedies(caplog)) == len(RELATIONS)


def test_the_stores_work_if_the_rights_cannot_be_read(old, caplog):
    old.sql("REVOKE EXECUTE ON FUNCTION aclexplode FROM PUBLIC")
    use_all(old.url("member"))
    assert not remedies(caplog)


def test_the_warning_needs_no_node(caplog):
    warn_if_exposed(lambda _: [("shop", "public.otpy_keys", "anon")], "otpy_keys")
    assert remedies(caplog) == ["REVOKE ALL ON public.otpy_keys FROM anon;"]


def test_a_server_without_the_roles_need_not_allow_plpgsql(own_server, node):
    plain = own_server("postgres")
    name = f"shop{time.monotonic_ns()}"
    plain.sql(f"CREATE ROLE {name} LOGIN")
    plain.sql(f"CREATE DATABASE {name} OWNER {name}")
    plain.sql("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC", database=name)
    for use in (use_keys, use_election, use_ledger):
        use(plain.url(name, name))
