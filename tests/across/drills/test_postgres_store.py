"""The store of the drills with PostgreSQL keeps every commit, so a loss there is otpy's."""

import os
from contextlib import closing

import psycopg
import pytest


def children():
    return []


def insert(number):
    with closing(psycopg.connect(os.environ["URL"], autocommit=True)) as connection:
        connection.execute("INSERT INTO orders VALUES (%s)", (number,))


@pytest.mark.full_run
def test_no_commit_is_lost_in_a_restart_or_a_failover(store, drill):
    store.server.sql("CREATE TABLE orders (number int)")
    d = drill(children, 1, env={"URL": "postgresql://postgres@{store}/postgres"}, store=store)
    orders = d.clients(insert, 2, interval=0.1)
    port = store.server.port
    for operation in (d.restart_store, d.fail_over_store):
        operation()
        d.settle()
    orders.stop()
    done = [number for (number,) in store.server.sql("SELECT number FROM orders")]
    orders.count(done).check(failed=None)
    assert store.server.port != port
