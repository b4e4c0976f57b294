"""Decorated methods change in a deploy, and change back, while requests arrive."""

import pytest

PROGRAM = """
import os
from contextlib import suppress

from otpy import GenServer, NotHandled, Ok, gen_server, horde

IS_NEW = os.environ["RELEASE"] == "2"
KEYS = 12


class Twice(Exception):
    pass


class Book(GenServer, green=True):
    def init(self, key):
        return Ok([])

    def enter(self, numbers, number):
        if number in numbers:
            raise Twice(number)
        numbers.append(number)

    if IS_NEW:

        @gen_server.request(raises=Twice)
        def add(self, numbers, note="", number=None):
            self.enter(numbers, number)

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


def children():
    return [horde.child_spec(name="books", store=os.environ["STORE"])]


def order(number):
    key, add = (Book, number % KEYS), Book.add("new", number) if IS_NEW else Book.add(number)
    horde.call("books", key, add)
    with suppress(Twice):
        horde.call("books", key, add)
        raise AssertionError("the exception was not raised")
    try:
        assert not IS_NEW or horde.call("books", key, Book.count())
    except NotHandled as error:
        assert error.reason[0] == "unknown_request"


def stored():
    return [one for key in range(KEYS) for one in horde.call("books", (Book, key), Book.read())]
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
