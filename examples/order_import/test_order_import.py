"""The import, with stages that crash on their own and stages that are killed."""

import random
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from examples.order_import.order_import import Job, Parser, Reader, Writer, connect, run
from otpy import Node, process
from otpy.testing import eventually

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


def test_killed_stages_cost_no_order(node: Node, job: Job) -> None:
    over = threading.Event()
    killed: list[type] = []

    def kill() -> None:
        rng = random.Random(1)
        with node.attached():
            eventually(lambda: rows(job, "SELECT * FROM orders LIMIT 1") != [])
            while not over.wait(0.02):
                stage = rng.choice((Reader, Parser, Writer))
                pid = process.whereis(stage)
                if pid is not None:
                    killed.append(stage)
                    process.exit(pid, "kill")
                if len(killed) == 12:
                    return

    killer = threading.Thread(target=kill)
    killer.start()
    run(job)
    over.set()
    killer.join()
    check(job)
    assert len(killed) > 3
