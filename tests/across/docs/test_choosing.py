"""The advisory lock of choosing.md works, and so does the command that compares it with otpy."""

import math
import re
from collections import defaultdict

import pytest

from tests.devtools.benchmarks.advisory_lock import Outcome, measure, table
from tests.devtools.benchmarks.page import PAGE
from tests.helpers.programs import TIMEOUT

DOUBLES_A_NUMBER = {
    ("the lock with timeouts of 5 s", "freeze"): False,
    ("the lock without timeouts", "`kill -9`"): False,
    ("a lock for each transaction", "closed connections"): False,
    ("the lock beside a pool", "silent network"): True,
    ("otpy", "freeze"): False,
}


@pytest.mark.linux
def test_the_other_copy_takes_over_and_only_a_lock_beside_a_pool_doubles_a_number(own_server):
    results = measure(own_server("postgres"), DOUBLES_A_NUMBER, rounds=1, patience=TIMEOUT)
    for cell, (outcome,) in results.items():
        assert math.isfinite(outcome.seconds), cell
        assert (outcome.doubled > 0) == DOUBLES_A_NUMBER[cell], cell


def test_the_page_has_the_rows_and_columns_that_the_command_prints():
    empty = table(defaultdict(lambda: [Outcome(math.inf, 0)]))
    assert re.search(re.escape(empty).replace("none", "[^|]+"), PAGE.read_text("utf-8"))
