"""For how long the server of a horde waits for the other nodes when it stops."""

from types import SimpleNamespace

import pytest

from otpy.horde._children.shutdown import CONFIRM_TIMEOUT, RETURN_TIMEOUT, STATE_TIMEOUT, Shutdown
from otpy.horde._members._machines.admission import Admission

STOPPED, CHANGES = 100.0, 1


def time_left(hand_off, peers=(), informed=(), leaving=(), unanswered=(), lost_ago=()):
    """Return the time that is left half a second after the only child has stopped."""
    children = SimpleNamespace(
        owned={"me": ["child"]},
        leaving=leaving,
        entries={"child": (None, SimpleNamespace(hand_off=hand_off))},
    )
    exchange = SimpleNamespace(
        me="me",
        map=SimpleNamespace(seen={"me": CHANGES}.get),
        peers={
            pid: SimpleNamespace(pid=pid, seen={"me": CHANGES} if pid in informed else {})
            for pid in peers
        },
        unanswered=unanswered,
        away={ago: (None, STOPPED - ago) for ago in lost_ago},
    )
    replica = SimpleNamespace(exchange=exchange, admission=Admission())
    horde = SimpleNamespace(children=children, replica=replica)
    shutdown = Shutdown(horde)
    shutdown.time_left(STOPPED)
    return shutdown.time_left(STOPPED + 0.5)


@pytest.mark.parametrize(
    "others",
    [
        {"peers": "b"},
        {"peers": "b", "leaving": "b"},
        {"peers": "bc", "leaving": "b", "informed": "b"},
        {"unanswered": "b"},
    ],
    ids=["a peer", "a peer that stops", "the peer that stays", "a node that may run the horde"],
)
def test_a_silent_node_is_awaited_for_a_limited_time_and_longer_with_a_state(others):
    assert time_left(None, **others) == CONFIRM_TIMEOUT - 0.5
    assert time_left(b"state", **others) == STATE_TIMEOUT - 0.5


@pytest.mark.parametrize("leaving", ["", "bc"])
def test_one_peer_that_has_all_changes_is_enough(leaving):
    assert time_left(b"state", peers="bc", informed="b", leaving=leaving) == 0


def test_the_last_node_waits_only_with_a_state_and_for_a_node_that_was_just_lost():
    assert time_left(b"state", lost_ago=[1.0]) == RETURN_TIMEOUT - 0.5
    assert time_left(b"state", lost_ago=[STATE_TIMEOUT]) == time_left(None, lost_ago=[1.0]) == 0
