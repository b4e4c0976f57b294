"""Exactly one node works, for every kind of child, election and event.

``python -m tests.exactly_one --log CELL`` repeats a cell that has failed.
"""

import logging

import pytest

from tests.exactly_one.cells import CHILDREN, ELECTIONS, all_cells, pairwise
from tests.exactly_one.play import fault_of


@pytest.fixture(autouse=True)
def _no_log():
    """Keep the reports of hundreds of planted crashes out of a failure."""
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


def check(cells):
    assert cells
    if faults := [f"{cell}: {fault}" for cell in cells if (fault := fault_of(cell))]:
        pytest.fail("\n".join([f"{len(faults)} of {len(cells)} cells:", *faults]), pytrace=False)


@pytest.mark.parametrize("child", CHILDREN)
def test_each_pair_of_values_holds_or_is_refused(child):
    check([cell for cell in pairwise() if cell.child == child])


@pytest.mark.long
@pytest.mark.parametrize("elected_by", ELECTIONS)
@pytest.mark.parametrize("child", CHILDREN)
def test_each_cell_holds_or_is_refused(child, elected_by):
    check([cell for cell in all_cells() if (cell.child, cell.elected_by) == (child, elected_by)])
