"""When a supervisor must give up its children, and when others may take them."""

import pytest

from otpy.horde._members._machines.liveness import CHILDREN_TIMEOUT, Liveness
from tests.crdt.pure.replicas import Network

TAKEOVER, TICKTIME, LOST_AT = 3.0, 20.0, 100.0


def horde(size=3, quorum=True):
    network = Network(1, size)
    network.settle(2)
    network.now, names = LOST_AT, tuple(network.names) if quorum else None
    return network, [Liveness(one, TAKEOVER, names, TICKTIME) for one in network.replicas.values()]


def lose_the_last(network, ended=False):
    *others, last = network.names
    for other in others:
        network.cut(other, last, ended)
    return network.replicas[last].me


def test_a_minority_keeps_then_stops_then_kills_its_children_until_the_majority_returns():
    network, (*_, last) = horde()
    lose_the_last(network)
    stop, kill = LOST_AT + TAKEOVER, LOST_AT + TAKEOVER + CHILDREN_TIMEOUT
    assert [last.may(now) for now in (LOST_AT, stop - 0.1, stop)] == ["keep", "keep", "stop"]
    assert [last.must_kill(now) for now in (kill - 0.1, kill)] == [False, True]
    network.settle(2)
    assert (last.may(kill), last.must_kill(kill)) == ("start", False)


@pytest.mark.parametrize("ended", [False, True])
def test_without_a_quorum_only_a_supervisor_that_has_ended_is_gone_before_takeover_after(ended):
    network, (first, *_) = horde(quorum=False)
    pid = lose_the_last(network, ended)
    gone = [first.gone(pid, LOST_AT + seconds) for seconds in (0, TAKEOVER - 0.1, TAKEOVER)]
    assert gone == [ended, ended, True]


def test_with_a_quorum_the_children_of_an_ended_supervisor_get_their_time_to_stop():
    network, (first, *_) = horde()
    pid = lose_the_last(network, ended=True)
    assert not first.gone(pid, LOST_AT + CHILDREN_TIMEOUT)
    assert first.gone(pid, LOST_AT + 2 * CHILDREN_TIMEOUT)


@pytest.mark.parametrize(("size", "majority"), [(3, 2), (4, 3), (5, 3)])
def test_a_supervisor_is_gone_when_a_majority_has_given_it_time_to_kill_its_children(
    size, majority
):
    network, (first, *others) = horde(size)
    pid, killed = lose_the_last(network), LOST_AT + TICKTIME + TAKEOVER + CHILDREN_TIMEOUT
    later = killed + 10
    for voter in others[: majority - 1]:
        for now in (killed, later):
            assert not first.gone(pid, later)
            voter.announce([pid], now)
            network.do(voter.exchange.me.node, voter.exchange.flush())
            network.deliver_all()
    assert (first.gone(pid, killed), first.gone(pid, later)) == (False, True)


@pytest.mark.parametrize(
    ("seen", "agreed"), [((0, 0), 0), ((1, 2), 2), ((3, 1, 0), 1), ((0, 3, 2, 1), 2)]
)
def test_an_event_is_agreed_when_a_majority_has_seen_it(seen, agreed):
    network, (first, *_) = horde(len(seen) + 1)
    for number in range(3):
        first.exchange.map.put("key", number)
    for peer, number in zip(first.exchange.peers.values(), seen, strict=True):
        peer.seen = {first.exchange.me: number} if number else {}
    assert first.agreed() == agreed
    for other in network.names[1:]:
        network.cut(network.names[0], other)
    assert first.agreed() == 0
