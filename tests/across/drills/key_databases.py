"""The databases in which a horde stores its keys, as the stores of drills."""

import sqlite3
from contextlib import closing, contextmanager

from otpy.testing import DrillStore
from tests.across.drills.postgres import PostgresStore
from tests.across.drills.stores import MySQLStore
from tests.helpers.servers import mariadb, postgres

DATABASES = ("sqlite", "postgres", "mariadb")


class SqliteStore(DrillStore):
    """A file that all hosts share. In its outage, another program holds the lock."""

    def __init__(self, path):
        self.connection = sqlite3.connect(path, timeout=120.0, isolation_level=None)

    def address(self):
        raise NotImplementedError("the nodes open the file themselves")

    def stop(self):
        self.connection.execute("BEGIN EXCLUSIVE")

    def start(self):
        self.connection.execute("ROLLBACK")

    def close(self):
        self.connection.close()


@contextmanager
def database(name, folder, settings=postgres.SETTINGS):
    """Give a store and its URL for a drill's ``env``. ``settings`` are those of PostgreSQL."""
    if name == "postgres":
        store, url = PostgresStore(settings=settings), "postgresql://postgres@{store}/postgres"
    elif name == "mariadb":
        store, url = MySQLStore(mariadb, folder), "mysql://root@{store}/jobs"
    else:
        store, url = SqliteStore(folder / "keys.db"), f"sqlite:///{folder}/keys.db"
    with closing(store):
        yield store, url
