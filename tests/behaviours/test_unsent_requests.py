"""A line that builds a request and throws it away raises ``TypeError``."""

import sys
import textwrap
from functools import partial

import pytest

from otpy import GenServer, gen_server


class Cart(GenServer):
    @gen_server.request
    def add(self, items, item):
        items.append(item)

    @gen_server.request
    def extend(self, items, more):
        items.extend(more)


class Client:
    def __init__(self):
        self.kind = Cart


def run(lines, is_function=True):
    if is_function:
        lines = f"def body(self, sent):\n{textwrap.indent(lines, '    ')}\nbody(self, sent)"
    names = {"self": Cart(), "sent": [], "client": Client(), "module": sys.modules[__name__]}
    exec(lines, {"Cart": Cart, "partial": partial, **names})


@pytest.mark.parametrize("is_function", [False, True])
@pytest.mark.parametrize(
    "lines",
    [
        "Cart.add('tea')",
        "Cart.add(item='tea')",
        "Cart.add(*['tea'])",
        "for one in 'ab':\n    Cart.add(one.upper() if sent else [x for x in one])",
        "module.Cart.add(1)",
        "client.kind.add(1)",
        "type(self).add(1)",
        "self.__class__.add(1)",
        "add = Cart.add\nadd(1)",
        "try:\n    Cart.add(1)\nfinally:\n    sent.clear()",
    ],
)
def test_a_request_that_is_thrown_away_is_refused(lines, is_function):
    with pytest.raises(TypeError, match=r"only builds a request.*self.add\(items, "):
        run(lines, is_function)


@pytest.mark.parametrize(
    "lines",
    [
        "sent.append(Cart.add(1))",
        "_ = Cart.add(1)",
        "sent.extend(map(Cart.add, 'ab'))",
        "sent.extend(map(Cart.extend, 'ab'))",
        "sent.extend(map(partial(Cart.add), 'ab'))",
        "sent.extend(Cart.add(one) for one in 'ab')",
        "(lambda: Cart.add(1))()",
        "self.add(sent, 1)",
        "if Cart.add(1):\n    pass",
    ],
)
def test_other_lines_run(lines):
    run(f"for _ in range(100):\n{textwrap.indent(lines, '    ')}")  # until Python specializes them


def test_a_prompt_shows_the_request(capsys):
    exec(compile("Cart.add(1)", "<stdin>", "single"))
    assert capsys.readouterr().out == "Cart.add(item=1)\n"
