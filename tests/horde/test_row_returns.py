"""``horde.Row`` refuses a function that may return None by accident."""

import runpy
from functools import cache, partial
from textwrap import indent

import pytest

from otpy import BadArgument, horde

FORGETFUL = [
    "{'a': x}",
    "if x: return {}",
    "if x: return\nreturn {}",
    "if x: return {}\nelif y: return None",
    "for y in x: return {}",
    "for y in x: break\nelse: return {}",
    "while True: break",
    "with x: pass",
    "try: return {}\nexcept KeyError: pass",
    "match x:\n case 1: return {}",
    "match x:\n case _ if y: return {}",
    "match x:\n case 1: pass\n case _: return {}",
    "def inner(): return {}",
    "dict(a=x)",
    "with contextlib.suppress(KeyError): return x['a']",
    "while True:\n for y in x: pass\n else: break",
]
EXPLICIT = [
    "if x: return None\nreturn {}",
    "if x: return {}\nelse: raise ValueError",
    "for y in x: return {}\nelse: return None",
    "while True:\n if x: return {}",
    "with x: return {}",
    "try: x()\nexcept KeyError: return None\nelse: return {}\nfinally: x()",
    "match x:\n case 1: return {}\n case other: return None",
    "match x:\n case 1: return {}\n case _: typing.assert_never(x)",
    "if x: return {}\nassert False",
    "def inner(): return\nreturn {}",
    "match x:\n case 1: return {}\nraise AssertionError",
    "while 1:\n for y in x: break\n if x: return {}",
    "try: return {}\nexcept* KeyError: raise",
]


def defined(tmp_path, body):
    path = tmp_path / "orders.py"
    path.write_text(f"def columns(x):\n{indent(body, '    ')}\n")
    return runpy.run_path(str(path))["columns"]


@pytest.mark.parametrize("body", FORGETFUL)
def test_a_path_without_a_value_is_refused(tmp_path, body):
    with pytest.raises(BadArgument, match=r"columns \(.*orders.py:1\) can end without"):
        horde.Row("orders", defined(tmp_path, body))


@pytest.mark.parametrize("body", EXPLICIT)
def test_a_function_that_always_returns_or_raises_is_accepted(tmp_path, body):
    horde.Row("orders", defined(tmp_path, body))


class Columns:
    def __call__(self, order):
        order["text"] = """a line
that is not indented"""

    @staticmethod
    @cache
    def decorated(order):
        pass


def test_the_function_is_found_behind_other_callables():
    functions = [Columns(), Columns().__call__, partial(Columns.__call__, None), Columns.decorated]
    for function in functions:
        with pytest.raises(BadArgument, match="can end without"):
            horde.Row("orders", function)


def test_a_lambda_or_a_function_without_source_is_accepted():
    scope = {}
    exec("def columns(x): pass", scope)
    for function in (scope["columns"], dict, vars, lambda order: None):
        horde.Row("orders", function)
