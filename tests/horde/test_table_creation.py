"""Hordes, elections, cron and the table of nodes follow one rule when they create their tables."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial

import pytest

from otpy import GenServer, Node, Ok, OtpyError, StoreRefused, gen_server, horde
from otpy._joining.table import PostgresTable
from otpy._stores.creation import LOCK
from otpy.cron._urls import open_database
from otpy.election import Postgres
from otpy.horde._storage.table import table_at
from tests.helpers.waiting import until

psycopg = pytest.importorskip("psycopg")


def use_keys(url):
    with closing(table_at(url, "carts")) as table:
        table.load([])


def use_elections(url):
    with Node() as node, node.attached():  # its end closes the connections of its elections
        Postgres("job", url).store("one", time.monotonic).acquire(None, 30.0)


def use_ledger(url):
    with closing(open_database(url)) as database:
        database.open()


def use_nodes(url):
    with closing(PostgresTable(url, "", True)) as table:
        table.read()


USERS = {
    "otpy_keys": use_keys,
    "otpy_elections": use_elections,
    "otpy_cron_entry": use_ledger,
    "otpy_nodes": use_nodes,
}
each_table = pytest.mark.parametrize("table", USERS)


class Place:
    """An empty database with two roles, each of which has a schema of its own."""

    def __init__(self, server):
        self.server = server
        self.name = f"db{time.monotonic_ns()}"
        self.old, self.new = f"old_{self.name}", f"new_{self.name}"
        server.sql(f"CREATE DATABASE {self.name}")
        for role in (self.old, self.new):
            self.sql(f"CREATE ROLE {role} LOGIN; CREATE SCHEMA AUTHORIZATION {role}")

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def url(self, role="postgres", **options):
        return self.server.url(role, self.name, **options)

    def schemas(self, table):
        rows = self.sql(f"SELECT schemaname FROM pg_tables WHERE tablename = '{table}'")
        return {schema for (schema,) in rows}

    def refusal(self, table, role):
        with pytest.raises(StoreRefused, match=f"already has the table {table}") as refused:
            USERS[table](self.url(role))
        return str(refused.value)


@pytest.fixture
def place(database_servers):
    return Place(database_servers("postgres"))


@each_table
def test_a_new_role_is_refused_until_it_shares_the_table(place, table):
    USERS[table](place.url(place.old))
    *_, alter = place.refusal(table, place.new).splitlines()
    place.sql(alter)  # without the grants, PostgreSQL skips the schema
    place.sql(place.refusal(table, place.new).partition("run:")[2])
    place.sql(f"GRANT {place.old} TO {place.new}")
    USERS[table](place.url(place.new))
    assert (
        place.sql(f"SELECT 1 FROM pg_class WHERE relnamespace = '{place.new}'::regnamespace") == []
    )


@each_table
def test_a_separate_application_confirms_its_path_and_needs_that_only_once(place, table):
    USERS[table](place.url(place.old))
    place.sql(place.refusal(table, place.new).partition("with: ")[2].partition(";")[0])
    USERS[table](place.url(place.new))
    place.sql(f"ALTER ROLE {place.new} IN DATABASE {place.name} RESET search_path")
    for role in (place.old, place.new):
        USERS[table](place.url(role))
    assert place.schemas(table) == {place.old, place.new}


@pytest.mark.parametrize("owner", ["URL", "ROLE {new}", "DATABASE {name}"])
def test_a_chosen_path_gets_tables_of_its_own(place, owner):
    for use in USERS.values():
        use(place.url())
    place.sql("REVOKE ALL ON SCHEMA public FROM PUBLIC")
    url = place.url(place.new)
    if owner == "URL":
        url = place.url(place.new, options=f"-csearch_path%3D{place.new}")
    else:
        place.sql(f"ALTER {owner.format(**vars(place))} SET search_path = {place.new}, public")
    for table, use in USERS.items():
        use(url)
        assert place.schemas(table) == {"public", place.new}


def test_a_renamed_role_is_refused(place):
    for use in USERS.values():
        use(place.url(place.old))
    place.sql(
        f"ALTER ROLE {place.old} RENAME TO x{place.old}; GRANT ALL ON SCHEMA public TO PUBLIC"
    )
    for table in USERS:
        place.refusal(table, f"x{place.old}")
        assert place.schemas(table) == {place.old}


@each_table
@pytest.mark.parametrize("first", ["postgres", "old"])
def test_roles_that_start_together_get_one_table(place, table, first):
    def start(role):
        with suppress(StoreRefused):
            USERS[table](place.url(role))

    def waits(role):
        """An election waits for a lock only briefly, and tries again after a pause."""
        return place.sql(
            "SELECT 1 FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' "
            f"AND NOT granted AND datname = '{place.name}' AND usename = '{role}'"
        )

    starts = []
    with ThreadPoolExecutor() as pool, psycopg.connect(place.url()) as holder:
        holder.execute(LOCK)
        for role in (getattr(place, first, first), place.new):
            starts.append(pool.submit(start, role))
            until(partial(waits, role))
    for one in starts:
        one.result()
    assert len(place.schemas(table)) == 1


class Cart(GenServer):
    def init(self, user):
        return Ok([])

    @gen_server.request
    def add(self, cart, item):
        cart.append(item)
        return cart


def test_a_caller_gets_the_refusal_and_then_its_old_state(place, start_supervised, otpy_case):
    def add(item):
        return horde.call("carts", (Cart, "ann"), Cart.add(item), 60)

    start_supervised(horde.child_spec(name="carts", store=place.url(place.old)))
    add("tea")
    otpy_case.stop_supervised("carts")
    start_supervised(horde.child_spec(name="carts", store=place.url(place.new)))
    with pytest.raises(OtpyError, match="already has the table otpy_keys") as refused:
        add("milk")
    assert not isinstance(refused.value, TimeoutError)
    place.sql(str(refused.value).partition("run:")[2])
    assert add("milk") == ["tea", "milk"]
