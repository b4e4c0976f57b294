"""Carts under ``Via`` names that are started on first use, and that need PostgreSQL to work."""

import os
from contextlib import closing, suppress

import psycopg

from otpy import AlreadyStarted, GenServer, Ok, Reply, Via, gen_server, horde
from otpy.horde import dynamic_supervisor, registry

USERS = range(12)


def name(user):
    return Via(registry, ("users", user))


def query_prices():
    url = f"postgresql://postgres@{os.environ['ADDRESS']}/postgres"
    with closing(psycopg.connect(url, connect_timeout=10)) as connection:
        connection.execute("SELECT 1")


class Cart(GenServer[list[int]], shutdown=30.0):
    @classmethod
    def start_link(cls, user):
        return gen_server.start_link(cls, user, name=name(user))

    def init(self, user):
        query_prices()
        return Ok(dynamic_supervisor.handed_over([]))

    def handle_call(self, number, from_, items):
        if number == "prices":
            query_prices()
        elif number is not None:
            return Reply(None, [*items, number])
        return Reply(items)

    def hand_off(self, items):
        return items


def children():
    return [registry.child_spec(name="users"), dynamic_supervisor.child_spec(name="carts")]


def call(user, request):
    if gen_server.whereis(name(user)) is None:
        with suppress(AlreadyStarted):
            horde.dynamic_supervisor.start_child("carts", (Cart, user), timeout=2.0)
    return gen_server.call(name(user), request)


def add(number):
    call(number % len(USERS), number)


def ask_prices(number):
    gen_server.call(name(number % len(USERS)), "prices")


def all_run():
    counts = dynamic_supervisor.count_children("carts")
    named = all(gen_server.whereis(name(user)) for user in USERS)
    return named and counts.specs == counts.active == len(USERS)


def fill():
    for user in USERS:
        call(user, None)


def items():
    return [number for user in USERS for number in gen_server.call(name(user), None)]
