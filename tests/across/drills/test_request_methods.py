"""Decorated methods through a deploy, a rollback and an outage, while requests arrive."""

import pytest

from otpy.testing import eventually
from tests.across.drills.key_databases import database

PROGRAM = """
import os
from contextlib import suppress

from otpy import GenServer, NotHandled, Ok, gen_server, horde, process

IS_NEW = os.environ["RELEASE"] == "2"
KEYS = 12


class Twice(Exception):
    pass


class Book(GenServer):
    def init(self, key):
        process.flag(trap_exit=key % 2 == 0)
        return Ok([])

    def enter(self, numbers, number):
        if number in numbers:
            raise Twice(number)
        numbers.append(number)

    if IS_NEW:

        @gen_server.request(raises=Twice)
        def add(self, numbers, note="", number=None):
            self.enter(numbers, number)
            return note

        @gen_server.request
        def count(self, numbers):
            return len(numbers)

    else:

        @gen_server.request(raises=Twice)
        def add(self, numbers, number):
            self.enter(numbers, number)

    @gen_server.request
    def read(self, numbers):
        return [*numbers]


class GreenBook(Book, green=True):
    pass


class AsyncBook(Book):
    @gen_server.request
    async def read(self, numbers):
        return super().read(numbers)


def ask(number, request):
    key = (Book, GreenBook, AsyncBook)[number % 3], number % KEYS
    return horde.call("books", key, request, 120)


def children():
    return [horde.child_spec(name="books", store=os.environ["STORE"])]


def add(number):
    if not IS_NEW:
        return ask(number, Book.add(number))
    try:
        assert ask(number, Book.add("new", number)) == "new"
    except NotHandled as error:
        # An old server refuses a note that it would lose, but accepts the default.
        assert "takes no argument 'note'" in error.reason[1]
        ask(number, Book.add("", number))


def order(number):
    add(number)
    with suppress(Twice):
        add(number)
        raise AssertionError("the exception was not raised")
    try:
        assert not IS_NEW or ask(number, Book.count())
    except NotHandled as error:
        assert error.reason[0] == "unknown_request"


def stored():
    return [one for key in range(KEYS) for one in ask(key, Book.read())]
"""


@pytest.mark.long
def test_a_new_parameter_and_a_new_method_survive_a_deploy_and_a_rollback(drill, tmp_path):
    (tmp_path / "books.py").write_text(PROGRAM)
    env = {"RELEASE": "{release}", "STORE": "sqlite:///{shared}/books.db"}
    d = drill("books:children", releases=[tmp_path, tmp_path], env=env, min_nodes=3)
    orders = d.clients("books:order")
    for change in (lambda: d.deploy(2), d.roll_back):
        orders.wait(50)
        change()
        d.settle()
    orders.count("books:stored").check(pause=30.0)


@pytest.mark.long
def test_replies_and_expected_exceptions_outlast_an_outage_of_the_store(drill, tmp_path):
    (tmp_path / "books.py").write_text(PROGRAM)
    with database("postgres", tmp_path) as (store, url):
        env = {"RELEASE": "2", "STORE": url}
        d = drill("books:children", releases=[tmp_path], env=env, store=store, min_nodes=3)
        orders = d.clients("books:order", timeout=120)

        def outage():
            eventually(lambda: any("the store fails" in one.text for one in d.notices()), 120)

        orders.wait(50)
        d.restart_store(outage)
        orders.wait(50)
        orders.count("books:stored").check(named="the store fails")
