"""Which of the functions that give a store's address count as the same one."""

import os
from functools import partial
from pathlib import Path

import pytest

from otpy._stores.function_keys import function_key


def reading(name):
    return lambda: os.environ[name]


def returning(value):
    return lambda: value


def with_setter(url):
    def change(new):
        nonlocal url
        url = new

    return lambda: url, change


def counting(number):
    def url():
        nonlocal number
        number += 1
        return f"postgresql:///shop{number}"

    return url


def reassigning(url):
    yield lambda: url
    url = "B"
    yield


def hidden(function):
    return lambda *args: function(*args)


@hidden
def with_hidden_setter(url):
    def change(new):
        nonlocal url
        url = new

    return lambda: url, change


class Settings:
    def url(self):
        return os.environ["DATABASE_URL"]

    @staticmethod
    def returning(url):
        return lambda: url


SETTINGS = Settings()


def in_module(url):
    return eval("lambda: URL", {"URL": url})


def count_keys(functions):
    return len({function_key(one) for one in functions})


@pytest.mark.parametrize(
    "make",
    [
        lambda name: lambda: os.environ["DATABASE_URL"],
        lambda name: lambda name=name: os.environ[name],
        lambda name: lambda *, name=name: os.environ[name],
        lambda name: partial(os.environ.get, name),
        lambda name: partial(os.getenv, key=name),
        lambda name: partial(reading(name)),
        lambda name: returning((name, os.environ)),
        lambda name: SETTINGS.url,
        lambda name: Path(name).read_text,
        Settings.returning,
        reading,
    ],
)
def test_functions_from_a_loop_are_the_same(make):
    assert count_keys([make("url".upper()) for _ in range(3)]) == 1


def test_the_line_of_a_lambda_does_not_matter():
    functions = [
        lambda: os.environ["A"],
        lambda: os.environ["A"],
        lambda: os.environ["B"],
    ]
    assert count_keys(functions) == 2


def test_closures_with_one_variable_are_the_same():
    settings = {}
    assert count_keys([lambda: settings["url"] for _ in range(3)]) == 1


@pytest.mark.parametrize(
    "functions",
    [
        [reading("A"), reading("B")],
        [lambda name=name: name for name in "AB"],
        [lambda *, name=name: name for name in "AB"],
        [partial(os.getenv, name) for name in "AB"],
        [partial(os.getenv, key=name) for name in "AB"],
        [partial({}.get, "url"), partial({}.get, "url")],
        [returning({}), returning({})],
        [returning(1), returning(True)],
        [counting(0), counting(0)],
        [next(reassigning("A")), next(reassigning("A"))],
        [Settings().url, Settings().url],
        [Path(name).read_text for name in "AB"],
        [in_module("A"), in_module("B")],
    ],
)
def test_functions_that_may_give_other_addresses_differ(functions):
    assert count_keys(functions) == 2


@pytest.mark.parametrize("make", [with_setter, with_hidden_setter])
def test_closures_differ_if_other_code_can_change_their_variables(make):
    pairs = [make("A"), make("A")]
    assert count_keys([function for function, _ in pairs]) == 2


def test_a_function_keeps_its_key():
    function, change = with_setter("A")
    key = function_key(function)
    change("B")
    del change
    assert function_key(function) == key


def test_a_variable_may_lack_its_value():
    def make():
        return lambda: url
        url = "never assigned"

    assert count_keys([make(), make()]) == 2
