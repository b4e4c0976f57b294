"""``horde.Row`` warns of a function that may return None by accident."""

import runpy
from functools import cache, partial
from textwrap import indent

import pytest

from otpy import horde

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
]


@pytest.mark.parametrize("body", FORGETFUL + EXPLICIT)
def test_only_a_path_without_a_value_gets_a_warning(tmp_path, caplog, body):
    path = tmp_path / "orders.py"
    path.write_text(f"def columns(x):\n{indent(body, '    ')}\n")
    horde.Row("orders", runpy.run_path(str(path))["columns"])
    assert caplog.text.count(f"columns ({path}:1) can end without") == (body in FORGETFUL)


class Columns:
    def __call__(self, order):
        order["text"] = """a line
that is not indented"""

    @staticmethod
    @cache
    def decorated(order):
        pass


def test_the_function_is_found_behind_other_callables(caplog):
    functions = [Columns(), Columns().__call__, partial(Columns.__call__, None), Columns.decorated]
    for function in functions:
        horde.Row("orders", function)
    assert caplog.text.count("row from the table orders") == len(functions)


def test_a_lambda_or_a_function_without_source_gets_no_warning(caplog):
    scope = {}
    exec("def columns(x): pass", scope)
    for function in (scope["columns"], dict, vars, lambda order: None):
        horde.Row("orders", function)
    assert "horde.Row" not in caplog.text
