"""Exactly one node works, for every kind of child, election and event.

``python -m tests.across.exactly_one --log CELL`` repeats a cell that has failed.
"""

from contextlib import closing

import pytest

from otpy import IGNORE, ChildSpec, process
from tests.across.exactly_one.cells import CHILDREN, ELECTIONS, Cell, all_cells, pairwise
from tests.across.exactly_one.play import Play, fault_of

pytestmark = pytest.mark.usefixtures("quiet_log")


def check(cells):
    assert cells
    if faults := [f"{cell}: {fault}" for cell in cells if (fault := fault_of(cell))]:
        pytest.fail("\n".join([f"{len(faults)} of {len(cells)} cells:", *faults]), pytrace=False)


@pytest.mark.parametrize("child", CHILDREN)
def test_each_pair_of_values_holds_or_is_refused(child):
    check([cell for cell in pairwise() if cell.child == child])


def test_a_first_start_is_refused_if_the_registry_of_a_horde_knows_the_holder():
    """In the matrix the child starts right after the registry, which is still empty then."""

    def slow_start():
        process.sleep(0.2)
        return IGNORE

    class Late(Play):
        def services(self):
            return [*super().services(), ChildSpec("slow", (slow_start, ()))]

    with closing(Late(Cell("server", "plain", "alone", "green", "name", "horde", "crash"))) as play:
        play.start()
        assert play.one_works() == play.order[0]
        assert ["already_started" in repr(one.reason) for one in play.start_errors] == [True, True]


@pytest.mark.long
@pytest.mark.parametrize("elected_by", ELECTIONS)
@pytest.mark.parametrize("child", CHILDREN)
def test_each_cell_holds_or_is_refused(child, elected_by):
    check([cell for cell in all_cells() if (cell.child, cell.elected_by) == (child, elected_by)])
