"""Alembic can leave otpy's tables alone, and a table that vanishes is a lasting problem."""

import re
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest

import otpy
from otpy import Cron, MySQL, Postgres, cron
from otpy._stores.tables import TABLES
from otpy.cron._tables import ADDED_TABLES
from otpy.cron._urls import _database_at
from otpy.election import in_database
from otpy.horde._storage.table import COMPARE_INTERVAL, table_at
from otpy.testing import eventually
from tests.helpers import programs

sqlalchemy = pytest.importorskip("sqlalchemy")
CRON_TABLES = [name for name in TABLES if "cron" in name]
TIMEOUT = 30.0


class Database:
    """An empty database, and its operator."""

    def __init__(self, kind, servers, folder):
        name = f"shop{time.monotonic_ns()}"
        if kind == "sqlite":
            self.url = f"sqlite:///{folder}/shop.db"
            self.election = in_database("job", self.url, TIMEOUT)
            return
        server = servers(kind)
        server.sql(f"CREATE DATABASE {name}")
        login = "postgresql+psycopg://postgres" if kind == "postgres" else "mysql+pymysql://root"
        self.url = f"{login}@127.0.0.1:{server.port}/{name}"
        self.election = (Postgres if kind == "postgres" else MySQL)("job", self.url, TIMEOUT)

    def sql(self, *statements):
        with sqlalchemy.create_engine(self.url, poolclass=sqlalchemy.NullPool).begin() as made:
            for one in statements:
                made.exec_driver_sql(one)

    def create_ledger(self):
        with closing(_database_at(self.url, None)) as ledger:
            ledger.open()

    def create_keys(self):
        table = table_at(self.url, "carts")
        table.due(0, None, 1)
        return table


@pytest.fixture(params=["sqlite", "postgres", "mariadb"])
def db(request, servers, node, tmp_path):
    return Database(request.param, servers, tmp_path)


def vanished(node):
    found = [one for one in node.problems.current() if one["kind"] == "table_vanished"]
    for one in found:
        assert one["level"] == "error"
        assert re.search(rf"{one['subject']} .*otpy.alembic_filter.*backup", one["text"])
    return {one["subject"] for one in found}


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_the_table_of_elections_is_created_again_and_the_problem_stays(node, db, who):
    leader = db.election.store("leader", time.monotonic)
    follower = db.election.store("follower", time.monotonic)
    session = leader.acquire(None, TIMEOUT).session
    follower.acquire(None, TIMEOUT)
    assert not vanished(node)
    db.sql("DROP TABLE otpy_elections")
    if who == "leader":
        leader.release(session, TIMEOUT)
        assert vanished(node)
    with suppress(otpy.StoreError):  # in MySQL only the next request creates the table
        follower.acquire(None, TIMEOUT)
    follower.acquire(None, TIMEOUT)
    db.sql("SELECT * FROM otpy_elections")
    assert vanished(node) == {"otpy_elections"}


def test_a_missing_table_of_keys_is_reported(node, db):
    table = db.create_keys()
    db.sql("DROP TABLE otpy_keys")
    for _ in range(2):
        with pytest.raises(otpy.StoreError):
            table.due(0, None, 1)
    assert vanished(node) == {"otpy_keys"}


def test_a_table_of_keys_that_another_node_has_created_again_is_reported(node, db):
    def use_later():
        table._compared_at -= COMPARE_INTERVAL
        table.due(0, None, 1)

    table = db.create_keys()
    db.sql("ALTER TABLE otpy_keys ADD COLUMN note TEXT")
    use_later()
    assert not vanished(node)
    db.sql("DROP TABLE otpy_keys")
    db.create_keys()
    use_later()
    assert vanished(node) == {"otpy_keys"}


@pytest.mark.parametrize("is_first", [True, False], ids=["missing", "created again"])
def test_crons_tables_are_created_again_and_the_problem_stays(node, db, start_supervised, is_first):
    crontab = [("0 0 1 1 *", time.time, {"name": "job"})]
    pid = start_supervised((Cron, {"crontab": crontab, "ledger": db.url, "poll": 0.05}))
    otpy.sys.suspend(pid)
    assert not vanished(node)
    db.sql(*(f"DROP TABLE {name}" for name in CRON_TABLES))
    if not is_first:
        db.create_ledger()
    otpy.sys.resume(pid)
    eventually(lambda: vanished(node))
    cron.pause("job")
    assert vanished(node) == (set(CRON_TABLES) if is_first else {"otpy_cron_number"})


@pytest.mark.parametrize("has_filter", [False, True])
def test_autogenerate_drops_only_the_users_tables(db, tmp_path, has_filter):
    def alembic(*words):
        preload = ("alembic.config", "psycopg", "pymysql", "otpy._stores.tables")
        programs.run([programs.PYTHON, "-m", "alembic", *words], preload=preload, cwd=tmp_path)

    def fill_in(path, pattern, text):
        path.write_text(re.sub(pattern, text, path.read_text()))

    pytest.importorskip("alembic")
    db.election.store("leader", time.monotonic).acquire(None, TIMEOUT)
    db.create_keys()
    db.create_ledger()
    db.sql("CREATE TABLE otpy_notes (id INTEGER)")
    alembic("init", "scripts")
    fill_in(tmp_path / "alembic.ini", "driver://.*", db.url)
    env = tmp_path / "scripts/env.py"
    metadata = "import otpy, sqlalchemy\ntarget_metadata = sqlalchemy.MetaData()"
    fill_in(env, "target_metadata = None", metadata)
    if has_filter:
        plugins = 'autogenerate_plugins=["alembic.autogenerate.*", "~alembic.autogenerate.otpy"]'
        options = f"include_name=otpy.alembic_filter, {plugins},"
        fill_in(env, "connection=connection,", rf"\g<0> {options}")
    alembic("revision", "--autogenerate")
    (revision,) = tmp_path.glob("scripts/versions/*.py")
    assert set(re.findall(r"otpy_\w+", revision.read_text())) == {"otpy_notes"}


def test_the_filter_knows_every_table_that_the_source_creates():
    source = "".join(path.read_text() for path in Path(otpy.__file__).parent.rglob("*.py"))
    created = re.findall(r"CREATE TABLE (?:IF NOT EXISTS )?(otpy_\w+)", source)
    assert {*created, *ADDED_TABLES} == set(TABLES)
    assert not otpy.alembic_filter("otpy_keys", "table", {"schema_name": "jobs"})
    assert otpy.alembic_filter("otpy_keys", "column", {"table_name": "settings"})
    assert otpy.alembic_filter(None, "schema", {})
