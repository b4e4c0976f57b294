"""What cannot be fenced gets an error with its remedy, if the program insists on a fence."""

import sqlite3
from contextlib import closing

import pymysql
import pytest
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

from otpy import BadArgument, Global, Reply, StoreRefused, election, gen_server, process, self_pid
from otpy.election import Memory, MemoryServer
from tests.election.fence.shop import Clerk, inside, leads, write
from tests.helpers.servers.postgres import Server


def test_mysql_is_refused_with_a_pointer_to_the_token():
    engine = create_engine("mysql+pymysql://app@127.0.0.1/shop")
    for database in (engine, pymysql.connect(defer_connect=True)):
        with pytest.raises(BadArgument, match=r"election\.lease\(\)\.token"):
            election.fence(database)


def test_a_session_or_a_url_is_refused():
    for database in (Session(), "postgresql://app:secret@127.0.0.1/shop"):
        with pytest.raises(BadArgument, match="expected an") as refusal:
            election.fence(database)
        assert "secret" not in str(refusal.value)


def test_a_connection_that_is_fenced_once_at_import_is_refused():
    with closing(sqlite3.connect(":memory:")) as connection:
        election.fence(connection)
        with pytest.raises(BadArgument, match="first in each transaction"):
            exec("election.fence(connection)", {"election": election, "connection": connection})


def test_a_leader_of_another_kind_is_refused_only_where_the_program_insists(shop):
    leader = shop.leader(Memory("elected", MemoryServer(), ttl=300))
    inside(leader, write, shop.engine())
    advice = r"Elect it with election.in_database\('elected', URL.* stop the old nodes first"
    with pytest.raises(StoreRefused, match=advice):
        inside(leader, write, shop.engine(insists=True))
    assert shop.invoices() == 1


def test_a_global_server_without_a_lease_is_refused_in_its_ticks_only(shop):
    me, engine = self_pid(), shop.engine(insists=True)

    class Report(Clerk, name=Global("report"), every=3600):
        def handle_tick(self, state):
            process.send(me, self.handle_call(lambda: write(engine), None, state))

    server = gen_server.start(Report, None)
    assert "cannot be fenced" in repr(process.receive(Reply, timeout=60))
    inside(server, write, engine)
    gen_server.stop(server)
    assert shop.invoices() == 1


def test_another_database_is_refused_even_if_it_has_an_election_of_that_name(shop):
    shop.server.sql("CREATE DATABASE other")
    other = shop.server.url(database="other")
    leader = shop.leader()
    for prepare in (lambda: None, lambda: shop.leader(shop.election(other))):
        prepare()
        with pytest.raises(StoreRefused, match=r"another database.*'postgres'.*lease\.token"):
            inside(leader, write, shop.engine(url=other, insists=True))
    assert leads(leader)


def test_a_replica_is_refused(shop):
    leader = shop.leader()
    with closing(Server(source=shop.server, settings=shop.server.settings)) as replica:
        engine = shop.engine(url=replica.url(), insists=True)
        with pytest.raises(StoreRefused, match="Fence only the primary"):
            inside(leader, write, engine)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2", "asyncpg"])
def test_the_remedy_for_a_missing_right_works(shop, driver):
    shop.server.sql(f"CREATE ROLE {driver} LOGIN")
    engine = shop.engine(driver, shop.server.url(driver), insists=True)
    leader = shop.leader()
    with pytest.raises(StoreRefused) as refusal:
        inside(leader, write, engine)
    remedy = str(refusal.value).partition("must run:")[2].rpartition(";")[0]
    shop.server.sql(remedy.replace("...", driver))
    inside(leader, write, engine)
    assert shop.invoices() == 1
