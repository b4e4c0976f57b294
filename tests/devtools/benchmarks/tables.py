"""Rows of ``ets``: looking up, searching, inserting, counting; the table is named and public."""

import gc
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from otpy import ets
from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.peers import on_node, timed
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge

COUNT = 1_000_000
KEYS = 10_000  # so many rows are inserted, again and again
USER = {  # as an application keeps it in a cache
    "id": 42,
    "name": "Ada Lovelace",
    "email": "ada@example.org",
    "admin": False,
    "roles": ["author", "editor"],
    "city": "London",
    "age": 36,
    "orders": 7,
    "language": "en",
    "seen": 1_700_000_000,
}


def _lookups(count: int) -> None:
    ets.insert("bench", ("user:42", USER))
    for _ in range(count):
        ets.lookup("bench", "user:42")


def _large_lookups(count: int) -> None:
    ets.insert("bench", ("feed", list(range(100))))
    for _ in range(count):
        ets.lookup("bench", "feed")


def _small_lookups(count: int) -> None:
    ets.insert("bench", (7, 1))
    for _ in range(count):
        ets.lookup("bench", 7)


def _inserts(count: int) -> None:
    for number in range(count):
        ets.insert("bench", (number % KEYS, 1))


def _counts(count: int) -> None:
    ets.insert("bench", (7, 0))
    for _ in range(count):
        ets.update_counter("bench", 7, 1)


def _searches(count: int) -> None:
    rows = min(count, KEYS)
    ets.insert("bench", [(number, number % 7, "x") for number in range(rows)])
    for _ in range(count // rows):
        ets.match_object("bench", (ets.ANY, 3, ets.ANY))


def _measure(work: Callable[[int], None], green: bool, count: int) -> float:
    def body() -> float:
        ets.new("bench", named_table=True, access="public")
        gc.collect()
        return timed(count, partial(work, count))

    return on_node(body, green, watchdog=False)  # it holds its scheduler, and knows


def _row(title: str, work: Callable[[int], None], plan: Plan, *reaches: Reach) -> list[Figure]:
    count = plan.count(COUNT)
    candidates: dict[str, Callable[[], float]] = {
        "otpy green": partial(_measure, work, True, count),
        "otpy thread": partial(_measure, work, False, count),
    }
    absent = beam.absent(plan)
    with ExitStack() as stack:
        if not absent:
            node = stack.enter_context(beam.alone())
            candidates["BEAM"] = partial(node.ask, f"{title} {count} 0")
        made = figures(title, "op", alternate(candidates, plan.rounds))
    if absent:
        made.append(Figure(title, "BEAM", "op", skipped=absent))
    judge(made, "otpy green", *reaches)
    return made


def lookup(plan: Plan) -> list[Figure]:
    """Rows with a list of 100 numbers, with a dict of ten fields, and of two integers.

    The BEAM copies a row. otpy does not, but takes longer to call the function.
    """
    return [
        *_row("ets_lookup_large", _large_lookups, plan, Reach("<= 1 x BEAM", 1.0, "BEAM")),
        *_row("ets_lookup", _lookups, plan, Reach("<= 3 x BEAM", 3.0, "BEAM")),
        *_row("ets_lookup_small", _small_lookups, plan),
    ]


def search(plan: Plan) -> list[Figure]:
    """A row that a search looks at; one in seven matches."""
    return _row("ets_search", _searches, plan, Reach("<= 4 x BEAM", 4.0, "BEAM"))


def write(plan: Plan) -> list[Figure]:
    reach = Reach("<= 6 x BEAM", 6.0, "BEAM")
    return [
        *_row("ets_insert", _inserts, plan, reach),
        *_row("ets_update_counter", _counts, plan, reach),
    ]
