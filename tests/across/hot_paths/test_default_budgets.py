"""Budgets of calls, as in ``test_budgets.py``, for a thread server that a plain thread uses."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.across.hot_paths.counting import Calls
from tests.devtools.benchmarks.defaults_ends import Callbacks, Methods

pytestmark = pytest.mark.otpy_leaves_processes


@pytest.mark.parametrize(
    ("style", "operation", "count", "budget"),
    [
        (Callbacks, "call", 1, 24),
        (Methods, "call", 1, 27),
        (Callbacks, "cast", 10, 102),
        (Methods, "cast", 10, 148),
        (Methods, "start_and_stop", 1, 134),
    ],
)
def test_an_operation_from_a_plain_thread(node, style, operation, count, budget):
    def body():
        repeat = getattr(style(), operation)
        for _ in calls.steps():
            repeat(count)

    with Calls() as calls, ThreadPoolExecutor(1) as thread:
        thread.submit(body).result()
    calls.check(budget)
