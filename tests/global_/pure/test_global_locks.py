"""The locks of ``global`` (GLOB-08 to 12): one node's table, and the attempts of one client."""

from hypothesis import given
from hypothesis import strategies as st

from otpy.global_._locks import lock_all
from otpy.global_._machines.locks import GONE, HELD, REFUSED, TAKEN, Locks
from otpy.terms.pid import Pid

NODES = ("a", "b", "c")
PIDS = [Pid(0, node, 0, number) for node in NODES for number in (1, 2)]
STEPS = st.tuples(
    st.sampled_from(("take", "release", "end")),
    st.sampled_from("xy"),
    st.sampled_from("12"),
    st.sampled_from(PIDS),
)


@given(st.lists(STEPS, max_size=40))
def test_a_table_answers_as_a_set_of_holders_would(steps):
    table, holders = Locks(), set()
    for what, resource, requester, pid in steps:
        hold = resource, requester, pid
        if what == "release":
            table.release(*hold)
            holders.discard(hold)
        elif what == "end":
            table.release_all(pid)
            holders = {one for one in holders if one[2] != pid}
        elif any(r == resource and q != requester for r, q, _ in holders):
            assert table.take(*hold) == REFUSED
        else:
            assert table.take(*hold) == (HELD if hold in holders else TAKEN)
            holders.add(hold)
        assert table.held_by.keys() == {pid for _, _, pid in holders}
        assert table.table.keys() == {resource for resource, _, _ in holders}
        assert {
            (resource, held.requester, pid)
            for resource, held in table.table.items()
            for pid in held.pids
        } == holders


@given(st.lists(st.sampled_from(NODES), max_size=6), st.data())
def test_an_attempt_gives_back_what_it_took_and_nothing_else(places, data):
    answers, released = [], []

    def lock(node):
        answers.append((node, data.draw(st.sampled_from((TAKEN, HELD, REFUSED, GONE)))))
        return answers[-1][1]

    has_lock = lock_all(places, lock, released.append)
    asked = [node for node, _ in answers]
    if any(answer == REFUSED for _, answer in answers):
        assert not has_lock
        assert asked == sorted(set(places))[: len(asked)]
        assert released == [node for node, answer in reversed(answers) if answer == TAKEN]
    else:
        assert (has_lock, asked, released) == (True, sorted(set(places)), [])
