"""An empty database of each kind, for the tests of the table of keys."""

import sqlite3
import time
from contextlib import ExitStack, closing
from functools import cache, partial

import pytest

from otpy.horde._storage.table import table_at
from tests.helpers.servers import module_of

POOLED = "pgbouncer"
DATABASE = "horde_keys"  # in PostgreSQL, where a new database takes much longer than a new schema


def only(*kinds):
    return pytest.mark.parametrize("db", kinds, indirect=True)


@cache
def create_database(server):
    server.sql(f"CREATE DATABASE {DATABASE}")
    server.sql(f"ALTER DATABASE {DATABASE} SET default_transaction_isolation = serializable")
    server.sql(f"ALTER DATABASE {DATABASE} SET timezone = 'Asia/Tokyo'")


class Database:
    """An empty database with unusual defaults, and its operator."""

    def __init__(self, request, folder, stack):
        self.kind, self.stack = request.param.replace("pgbouncer", "postgres"), stack
        if self.kind == "sqlite":
            self.url = folder / "keys.db"
            self.connect = partial(sqlite3.connect, self.url, isolation_level=None)
            return
        module, name = module_of(self.kind), f"keys{time.monotonic_ns()}"
        self.server = server = request.getfixturevalue("database_servers")(self.kind)
        self.name = name
        if self.kind == "postgres":
            create_database(server)
            server.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public", database=DATABASE)
            self.url = server.url(database=DATABASE)
            self.connect = partial(module.psycopg.connect, self.url, autocommit=True)
            if request.param == "pgbouncer":
                self.url = self.closed_later(module.Pooler(server)).url(database=DATABASE)
        else:
            import pymysql

            server.sql(f"CREATE DATABASE {name} CHARACTER SET latin1")
            server.sql("SET GLOBAL TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            stack.callback(server.sql, "SET GLOBAL TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            self.url = server.url_of("root", name)
            login = {"host": "127.0.0.1", "port": server.port, "user": "root", "database": name}
            self.connect = partial(pymysql.connect, **login, autocommit=True, ssl_disabled=True)

    @property
    def store(self):
        """The value for a horde's ``store=``."""
        return f"sqlite:///{self.url}" if self.kind == "sqlite" else self.url

    def closed_later(self, resource):
        return self.stack.enter_context(closing(resource))

    def table(self, horde="carts", url=None):
        return self.closed_later(table_at(url or self.url, horde))

    def sql(self, *statements):
        with closing(self.connect()) as connection:
            cursor = connection.cursor()
            for one in statements:
                cursor.execute(one)
            return list(cursor.fetchall()) if cursor.description else []

    def hold(self, *statements):
        """Run statements in a transaction that stays open; return its cursor."""
        cursor = self.closed_later(self.connect()).cursor()
        for one in ("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "BEGIN", *statements):
            cursor.execute(one)
        return cursor


@pytest.fixture(params=["sqlite", "postgres", POOLED, "mariadb", "mysql"])
def db(request, tmp_path):
    with ExitStack() as stack:
        yield Database(request, tmp_path, stack)
