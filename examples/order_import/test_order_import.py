"""The import, with stages that crash on their own and stages that are killed."""

from collections.abc import Iterator
from contextlib import closing
from itertools import cycle
from pathlib import Path

import pytest

from examples.order_import import order_import
from examples.order_import.order_import import (
    Job,
    Line,
    Order,
    Parser,
    Reader,
    Writer,
    connect,
    run,
)
from otpy import Node, process

LINES = 5000


@pytest.fixture
def node() -> Iterator[Node]:
    with Node("import@127.0.0.1") as made, made.attached():
        process.flag(trap_exit=True)  # the supervisor is linked to the test
        yield made


@pytest.fixture
def job(tmp_path: Path) -> Job:
    """A file of orders, of which two lines cannot be read."""
    lines = [f"tea {number};{number / 100:.2f}" for number in range(1, LINES + 1)]
    lines[70] = "coffee"
    lines[4000] = "milk;cheap"
    source = tmp_path / "orders.txt"
    source.write_text("\n".join(lines), encoding="utf-8")
    return Job(source, tmp_path / "orders.db")


def rows(job: Job, query: str) -> list[tuple[object, ...]]:
    with closing(connect(job)) as connection:
        return connection.execute(query).fetchall()


def check(job: Job) -> None:
    """Every order is there once, and the lines that crashed the parser are kept apart."""
    orders = rows(job, "SELECT line, cents FROM orders ORDER BY line")
    assert orders == [(n, n) for n in range(1, LINES + 1) if n not in (71, 4001)]
    assert rows(job, "SELECT * FROM rejected") == [(71, "coffee"), (4001, "milk;cheap")]


@pytest.mark.usefixtures("node")
def test_lines_that_crash_the_parser_cost_no_order(job: Job) -> None:
    run(job)
    check(job)


@pytest.mark.usefixtures("node")
def test_killed_stages_cost_no_order(job: Job, monkeypatch: pytest.MonkeyPatch) -> None:
    # The kills follow the progress of the import, so a fast machine cannot outrun them.
    kills = dict(zip(range(300, 3900, 300), cycle((Reader, Parser, Writer))))
    parsed = order_import.parsed

    def kill_and_parse(line: Line) -> Order:
        if (stage := kills.get(line.number)) and (pid := process.whereis(stage)):
            del kills[line.number]
            process.exit(pid, "kill")
        return parsed(line)

    monkeypatch.setattr(order_import, "parsed", kill_and_parse)
    run(job)
    check(job)
    assert kills == {}
