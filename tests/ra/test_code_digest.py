"""The digest by which members know whether they run the same code."""

import types

import pytest

from otpy.ra._code_digest import code_digest

SOURCE = """
from otpy import ra

LIMIT = 100
calls = []

class Order:
    def total(self):
        return 1

def check(amount):
    return amount in {"a", "b"} or amount < LIMIT

HANDLERS = {"check": check}

class Base(ra.Machine):
    def apply(self, meta, command, state):
        calls.append(command)
        return state, isinstance(command, Order) or HANDLERS[command](2)

class Shop(Base):
    pass

def unused():
    return 3
"""


def digest(source):
    module = types.ModuleType("shop")
    exec(source, vars(module))
    return code_digest(module.Shop)


@pytest.mark.parametrize(
    ("old", "new", "same"),
    [
        ("(2)", "(4)", False),
        ("amount <", "amount <=", False),
        ("LIMIT = 100", "LIMIT = 200", False),
        ("return 1", "return 5", False),
        ("return 3", "return 5", True),
        ("calls = []", "calls = [1]\n# a further line", True),
    ],
)
def test_the_digest_changes_with_what_apply_uses_and_with_nothing_else(old, new, same):
    assert (digest(SOURCE.replace(old, new)) == digest(SOURCE)) == same
