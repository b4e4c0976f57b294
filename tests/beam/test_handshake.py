"""The handshake as a machine: both sides, ties, and what is no handshake."""

import random

import pytest

from otpy.beam._machines.handshake import (
    FLAGS,
    HELLO,
    Accepted,
    Answering,
    Dialing,
    Here,
    Refused,
    Yielded,
    status,
)


def meet(dialer, answerer):
    """Exchange messages until both sides have a verdict, and return the verdicts."""
    verdicts = [None, None]
    waiting = [(answerer, 1, dialer.begin())]
    while waiting:
        side, place, message = waiting.pop(0)
        if verdicts[place] is not None:
            continue
        step = side.take(message)
        verdicts[place] = step.verdict
        other = (dialer, 0) if side is answerer else (answerer, 1)
        waiting += [(*other, answer) for answer in step.send]
    return verdicts


def sides(a="a@h", b="b@h", cookies=("c", "c"), standing=("none", "none")):
    dialer = Dialing(Here(a, 1, cookies[0]), b, 11, lambda _: standing[0])
    return dialer, Answering(Here(b, 2, cookies[1]), 22, lambda _: standing[1])


def test_dist_03_two_nodes_with_one_cookie_accept_each_other():
    ours, theirs = meet(*sides())
    assert (ours.peer.name, ours.peer.creation) == ("b@h", 2)
    assert (theirs.peer.name, theirs.peer.creation) == ("a@h", 1)


def test_bsec_04_another_cookie_is_refused():
    dialer, answerer = sides(cookies=("c", "d"))
    before = dialer.closed()
    ours, theirs = meet(dialer, answerer)
    assert ours is None  # the connection ends without an answer
    assert theirs == Refused("has another cookie")
    assert dialer.closed() == "has another cookie" != before


@pytest.mark.parametrize(
    ("here", "standing", "answer"),
    [
        ("b", "none", "ok"),
        ("b", "connected", "alive"),
        ("b", "dialing", "nok"),  # the greater name dials on
        ("a", "dialing", "ok_simultaneous"),
    ],
)
def test_dist_05_one_of_two_connections_remains(here, standing, answer):
    peer = "a" if here == "b" else "b"
    assert status(here, peer, standing) == answer


def test_dist_05_the_lesser_name_gives_way():
    assert meet(*sides(standing=("dialing", "dialing"))) == [Yielded(), Yielded()]
    ours, theirs = meet(*sides("b@h", "a@h", standing=("dialing", "dialing")))
    assert isinstance(ours, Accepted)
    assert isinstance(theirs, Accepted)


def test_dist_06_a_node_that_is_back_early_is_let_in():
    ours, theirs = meet(*sides(standing=("none", "connected")))
    assert isinstance(ours, Accepted)
    assert isinstance(theirs, Accepted)
    assert meet(*sides(standing=("connected", "connected"))) == [Yielded(), Yielded()]


def test_an_old_node_is_refused_with_the_flags_that_it_lacks():
    _, answerer = sides()
    step = answerer.take(HELLO.pack(b"N", FLAGS & ~(1 << 24 | 1 << 26 | 1 << 36), 1, 3) + b"a@h")
    assert step.send == (b"snot_allowed",)
    assert step.verdict == Refused("is older than OTP 23: it lacks the flags 0x1000000")


def test_a_node_with_another_name_than_the_dialed_one_is_refused():
    dialer, _ = sides(b="b@h")
    _, answerer = sides(b="c@h")
    assert meet(dialer, answerer)[0] == Refused("is called c@h")


def test_what_is_no_handshake_is_refused():
    """Damaged messages never raise, and are never accepted."""
    chance = random.Random(5)
    for _ in range(3000):
        dialer, answerer = sides()
        first = bytearray(dialer.begin())
        for _ in range(chance.randrange(1, 4)):
            first[chance.randrange(len(first))] = chance.randrange(256)
        step = answerer.take(bytes(first[: chance.randrange(len(first) + 1)]))
        for message in step.send:
            dialer.take(message[: chance.randrange(len(message) + 1)])
        assert not isinstance(answerer.take(chance.randbytes(21)).verdict, Accepted)
