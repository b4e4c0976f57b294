"""The table after a crash of its writer, and after ``kill -9`` of the program."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from examples.durable_table import prices
from examples.durable_table.prices import Prices
from otpy import process
from otpy.testing import eventually

WRITER = """
import sys
from examples.durable_table import prices
from otpy import supervisor

supervisor.start_link(prices.children(sys.argv[1]), strategy="one_for_one")
number = int(sys.argv[2])
while True:
    number += 1
    prices.put("tea", number)
    prices.put(f"item {number}", number)
    print(number, flush=True)
"""


@pytest.mark.usefixtures("node")
def test_exb_05_every_committed_price_is_there_after_kill_9(
    start_supervised: Callable[..., Any], tmp_path: Path
) -> None:
    path = str(tmp_path / "prices.db")
    last = 0
    for rounds in (1, 40, 7):
        command = [sys.executable, "-c", WRITER, path, str(last)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as writer:
            assert writer.stdout is not None
            printed = [writer.stdout.readline() for _ in range(rounds)]
            writer.kill()
            printed += writer.stdout.readlines()
            last = int(printed[-1])
    for child in prices.children(path):
        start_supervised(child)
    tea = prices.get("tea")
    assert tea is not None
    assert tea in (last, last + 1)
    assert [prices.get(f"item {number}") for number in range(1, last + 1)] == [*range(1, last + 1)]


@pytest.mark.usefixtures("node")
def test_readers_do_not_notice_a_crash_of_the_writer(
    start_supervised: Callable[..., Any], tmp_path: Path
) -> None:
    for child in prices.children(str(tmp_path / "prices.db")):
        start_supervised(child)
    prices.put("tea", 250)
    old = process.whereis(Prices)
    assert old is not None
    process.exit(old, "kill")
    assert prices.get("tea") == 250
    assert eventually(lambda: process.whereis(Prices) not in (None, old))
    prices.put("tea", 260)
    assert prices.get("tea") == 260
