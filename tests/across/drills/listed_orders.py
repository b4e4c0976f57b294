"""Stored orders that have rows. Requests and saved tasks change them, and some are deleted."""

import os
import sqlite3
from contextlib import closing
from urllib.parse import urlsplit

from otpy import GenServer, Ok, gen_server, horde

TABLE = "CREATE TABLE orders (name VARCHAR(40) PRIMARY KEY, placed INTEGER, paid INTEGER)"
LASTING = 12  # orders that are never deleted
PATIENT = 120.0  # seconds; for a busy machine


def children():
    return [horde.child_spec(name="orders", store=os.environ["STORE"], takeover_after=1.0)]


def query(url, statement):
    """Return the rows of a statement, which runs on a connection of its own."""
    parts = urlsplit(url)
    if parts.scheme == "postgresql":
        import psycopg

        connection = psycopg.connect(url, autocommit=True)
    elif parts.scheme == "mysql":
        import pymysql

        options = {"user": parts.username, "database": parts.path[1:], "ssl_disabled": True}
        connection = pymysql.connect(host=parts.hostname, port=parts.port, **options)
    else:
        connection = sqlite3.connect(parts.path[1:], timeout=PATIENT)
    with closing(connection):
        cursor = connection.cursor()
        cursor.execute(statement)
        return [*cursor.fetchall()] if cursor.description else []


def charge(number):
    return number


class Order(GenServer, green=True):
    row = horde.Row("orders", lambda order: {name: len(items) for name, items in order.items()})

    def init(self, name):
        return Ok({"placed": [], "paid": []})

    @gen_server.request
    def place(self, order, number):
        order["placed"].append(number)
        horde.start_task(charge, number, then=Order.pay)
        return len(order["placed"])

    @gen_server.request
    def pay(self, order, number):
        order["paid"].append(number)


def placed_in_row(name):
    rows = query(os.environ["STORE"], f"SELECT placed FROM orders WHERE name = '{name}'")
    return rows[0][0] if rows else None


def place(number, name=None):
    """Add an item to an order; return whether its row is as new as the reply."""
    name = name or f"lasting {number % LASTING}"
    placed = horde.call("orders", (Order, name), Order.place(number), PATIENT)
    return (placed_in_row(name) or 0) >= placed


def place_and_delete(number):
    """Create and delete an order; return whether its row has followed both steps."""
    name = f"brief {number}"
    was_listed = place(number, name)
    horde.delete("orders", (Order, name), PATIENT)
    return was_listed and placed_in_row(name) is None
