"""What both releases of the shop share: its tree, and the two ways to save a cart.

Callbacks save to the PostgreSQL at ``URL``. ``STORE`` is the horde's ``store``.
"""

import os
import threading

from otpy import horde

KEYS = int(os.environ.get("KEYS", "0"))
TABLE = "CREATE TABLE carts (id int PRIMARY KEY, numbers int[], version int)"
SAVE = """
    INSERT INTO carts VALUES (%s, %s, %s)
    ON CONFLICT (id) DO UPDATE SET numbers = excluded.numbers, version = excluded.version
    WHERE carts.version = excluded.version - 1 RETURNING version"""


def children():
    store = {"store": os.environ["STORE"]} if "STORE" in os.environ else {}
    return [horde.child_spec(name="carts", takeover_after=float(os.environ["TAKEOVER"]), **store)]


def has_callbacks():
    return "URL" in os.environ


def casts():
    return "CASTS" in os.environ


def running():
    return horde.dynamic_supervisor.count_children("carts").active


class Saved:
    """The callbacks for a cart whose state is a ``basket``. A node has one connection."""

    lock = threading.Lock()
    connection = None

    def load_state(self, user):
        row = self.execute("SELECT numbers, version FROM carts WHERE id = %s", user)
        return row and (self.basket(user, row[0]), row[1])

    def save_state(self, user, basket, version):
        return self.execute(SAVE, user, basket.numbers, version) is not None

    def execute(self, statement, *values):
        import psycopg

        with Saved.lock:
            if Saved.connection is None or Saved.connection.closed:
                Saved.connection = psycopg.connect(os.environ["URL"], autocommit=True)
            return Saved.connection.execute(statement, values).fetchone()
