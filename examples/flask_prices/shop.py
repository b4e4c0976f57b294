"""A Flask shop whose workers migrate the database, and then each keep a cache of the prices warm.

    gunicorn --workers 2 'examples.flask_prices.shop:create_app()'

The workers take turns at the migration, and only the first finds anything to do. The database
decides whose turn it is. With the URL of PostgreSQL or MySQL, that also works among hosts.
"""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

from flask import Flask

from otpy import CallExit, GenServer, NoReply, Ok, election, gen_server, wsgi

Cents = dict[str, int]


def migrate(file: str) -> None:
    """Create the table of prices, unless another worker has done so."""
    with closing(sqlite3.connect(file, timeout=60)) as database, database:
        database.execute("begin immediate")
        if database.execute("pragma user_version").fetchone() == (0,):
            database.execute("create table prices (product text, cents integer)")
            database.execute("insert into prices values ('lamp', 2500)")
            database.execute("pragma user_version = 1")


class Prices(GenServer[Cents], name="prices", every=30, backoff=True):
    """Reads all prices when it starts, and again every 30 seconds."""

    def init(self, file: str) -> Ok[Cents]:
        self.file = file
        return Ok(self.read())

    def read(self) -> Cents:
        with closing(sqlite3.connect(self.file, timeout=60)) as database:
            return dict(database.execute("select product, cents from prices").fetchall())

    def handle_tick(self, cents: Cents) -> NoReply[Cents]:
        return NoReply(self.read())

    @gen_server.request
    def price(self, cents: Cents, product: str) -> int | None:
        return cents.get(product)


def children(file: str) -> list[Any]:
    """``Prices`` starts only when the migration has returned."""
    turns = election.in_database("migration", Path(file))
    return [election.once(turns, migrate, file), (Prices, file)]


def price(product: str) -> tuple[str, int]:
    try:
        cents = gen_server.call("prices", Prices.price(product))
    except CallExit:
        return "try again later", 503
    return ("no such product", 404) if cents is None else (str(cents), 200)


def create_app(file: str = "shop.db") -> Flask:
    app = Flask(__name__)
    app.add_url_rule("/price/<product>", view_func=price)
    app.wsgi_app = wsgi.Lifespan(app.wsgi_app, children(file))  # type: ignore[method-assign]
    return app
