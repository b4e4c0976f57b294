"""Random operations on tables: ``ets`` does what Erlang's does.

``OTPY_DIFFERENTIAL_CASES`` plays more than 140 tables, ``OTPY_DIFFERENTIAL_FIRST`` other ones.
"""

import os
import random
import subprocess
from pathlib import Path

import pytest

from otpy import BadArgument, ets
from otpy.ets import ANY, Var
from tests.helpers import needs

FIRST = int(os.environ.get("OTPY_DIFFERENTIAL_FIRST", "0"))
CASES = int(os.environ.get("OTPY_DIFFERENTIAL_CASES", "140"))
SCRIPT = str(Path(__file__).with_name("tables.escript"))
TYPES = ("set", "ordered_set", "bag", "duplicate_bag")
KEYS = [1, 2, 1.0, 2.5]
MORE_KEYS = ["a", (1, 2), (1.0, 2)]  # without an order beside numbers
ALWAYS_TRUE = ("insert", "delete", "delete_object", "delete_all_objects", "match_delete")
TRUE = ("$true",)  # the result of a clause that only counts or deletes


class Maker:
    """Draws the operations of one table."""

    def __init__(self, seed):
        self.draw = random.Random(seed)
        self.kind = self.draw.choice(TYPES)
        self.keypos = self.draw.choice((1, 2, 3))
        self.keys = KEYS if self.kind == "ordered_set" else KEYS + MORE_KEYS

    def value(self):
        return self.draw.choice((0, 1, 1, 2, -3, 7, 1.0, "x"))

    def key(self):
        return self.draw.choice(self.keys)

    def row(self, least=0):  # without a key, Erlang/OTP 25 aborts in some functions
        size = self.keypos + self.draw.choice((least, 0, 1, 1, 1, 2, 2))
        parts = [self.value() for _ in range(size)]
        if size >= self.keypos:
            parts[self.keypos - 1] = self.key()
        return tuple(parts)

    def rows(self):
        one = self.row(-1)
        if self.kind == "bag":  # Erlang does not keep the order of a list there
            return one
        return self.draw.choice((one, one, [self.row(), one, self.row()]))

    def position(self):
        return self.draw.choice((1, self.keypos + 1, self.draw.randrange(5)))

    def change(self):
        n = self.draw.choice((-2, -1, 1, 1, 3, 1.0))
        pair = (self.position(), n)
        return self.draw.choice((n, pair, pair, (*pair, self.draw.randrange(5), 0)))

    def pattern(self):
        parts, variables = [], 0
        for position in range(1, self.keypos + self.draw.choice((1, 2, 2, 3))):
            constant = self.key() if position == self.keypos else self.value()
            part = self.draw.choice((ANY, constant, constant, 1, 2))
            if type(part) is int and part in (1, 2) and part is not constant:
                part = Var(f"${min(part, variables + 1)}")  # numbered as they occur
                variables = max(variables, int(part.name[1:]))
            parts.append(part)
        return tuple(parts)

    def operation(self):
        """Return the name of a function and its arguments after the table."""
        draw = self.draw
        name, *arguments = draw.choice(
            (
                lambda: ("insert", self.rows()),
                lambda: ("insert", self.rows()),
                lambda: ("insert", self.rows()),
                lambda: ("insert_new", self.rows()),
                lambda: ("lookup_element", self.key(), self.position()),
                lambda: ("member", self.key()),
                lambda: ("take", self.key()),
                lambda: ("delete", self.key()),
                lambda: ("delete_object", self.row()),
                lambda: ("update_element", self.key(), (self.position(), self.value())),
                lambda: (
                    "update_element",
                    self.key(),
                    [(self.position(), self.value()) for _ in range(2)],
                ),
                lambda: ("update_counter", self.key(), self.change()),
                lambda: ("update_counter", self.key(), self.change()),
                lambda: ("update_counter", self.key(), self.change(), self.row()),
                lambda: ("update_counter", self.key(), [self.pair() for _ in range(2)], self.row()),
                lambda: ("match_object", self.pattern()),
                lambda: ("match", self.pattern()),
                lambda: ("match_delete", self.pattern()),
                lambda: ("select_count", [(self.pattern(), [], [TRUE])]),
                lambda: ("select_delete", [(self.pattern(), [], [TRUE])]),
                lambda: ("next", self.key()),
                lambda: ("prev", self.key()),
            )
        )()
        if name in ("next", "prev") and self.kind != "ordered_set":
            return "delete_all_objects", []
        return name, arguments

    def pair(self):
        return self.position(), self.draw.choice((-1, 1, 2))


def erlang(value):
    """Return a term as Erlang reads and writes it."""
    if value is None:
        return "none"
    if value is ANY:
        return "'_'"
    if value is TRUE:
        return "true"
    if isinstance(value, Var):
        return f"'{value.name}'"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple):
        return f"{{{','.join(map(erlang, value))}}}"
    if isinstance(value, list):
        return f"[{','.join(map(erlang, value))}]"
    return str(value)


def apply_to(table, name, arguments):
    """Return the result of a function as Erlang has it."""
    if name.startswith("select"):
        arguments = [[(pattern, guards) for pattern, guards, _ in arguments[0]]]
    try:
        result = getattr(ets, name)(table, *arguments)
    except BadArgument:
        return "badarg"
    if name in ("match", "match_object") and ets.info(table, "type") != "ordered_set":
        result.sort(key=erlang)
    return True if name in ALWAYS_TRUE else result


def played(made, operations):
    """Play the operations on a table of otpy; return a line for each."""
    table = ets.new("table", type=made.kind, keypos=made.keypos)
    lines = []
    for name, arguments in operations:
        result = apply_to(table, name, arguments)
        rows = [ets.lookup(table, key) for key in made.keys]
        ends = [[ets.first(table), ets.last(table)]] if made.kind == "ordered_set" else []
        lines.append(erlang((result, rows, ends, ets.info(table, "size"))))
    ets.delete(table)
    return lines


@pytest.mark.usefixtures("node")
@pytest.mark.timeout(120 + CASES)
@pytest.mark.search
def test_ets_does_what_erlang_does(tmp_path):
    escript = needs.program("escript")
    cases = []
    for seed in range(FIRST, FIRST + CASES):
        made = Maker(seed)
        cases.append((made, [made.operation() for _ in range(60)]))
    terms = tmp_path / "cases"
    terms.write_text(
        "".join(
            f"{erlang((made.kind, made.keypos, made.keys, operations))}.\n"
            for made, operations in cases
        )
    )
    run = subprocess.run([escript, SCRIPT, terms], capture_output=True, check=True, text=True)
    there = iter(run.stdout.splitlines())
    for seed, (made, operations) in enumerate(cases, FIRST):
        expected = [next(there) for _ in operations]
        for number, line in enumerate(played(made, operations)):
            assert line == expected[number], (
                f"seed {seed}, {made.kind}, keypos {made.keypos}: {operations[: number + 1][-3:]}"
            )
