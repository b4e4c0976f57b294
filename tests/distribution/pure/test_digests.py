"""A node learns the view of each peer from digests, and asks for few lists."""

import random

import pytest

from otpy._distribution._machines.digests import MAX_QUESTIONS, Digests, digest_of


def seeing(view: str) -> Digests:
    digests = Digests()
    digests.announce(view)
    return digests


def test_peers_that_agree_share_one_table():
    digests = seeing("abc")
    ((_, of_b),), ((_, of_c),) = (digests.on_digest(peer, digest_of("cab")) for peer in "bc")
    assert of_b is of_c
    assert set(of_b) == set("abc")
    assert not digests.unknown


def test_a_view_that_lacks_one_node_needs_no_list():
    assert seeing("abc").on_digest("b", digest_of("ab")) == [("b", {"a": None, "b": None})]


def test_a_digest_is_read_when_this_node_comes_to_the_same_view():
    digests = seeing("ab")
    assert digests.on_digest("b", digest_of("abcd")) == []
    assert digests.announce("abcd") == [("b", dict.fromkeys("abcd"))]
    assert digests.questions() == digests.questions() == []


def test_one_peer_is_asked_for_a_view_and_another_if_it_stays_silent():
    digests = seeing("abcd")
    for peer in "bcd":
        digests.on_digest(peer, digest_of("abcdxy"))
    assert [digests.questions() for _ in range(3)] == [[], ["b"], ["c"]]
    assert [peer for peer, _ in digests.on_list("c", "abdxy")] == ["b", "c", "d"]
    assert digests.questions() == []


def test_a_round_asks_for_a_limited_number_of_lists():
    digests = seeing("a")
    for number in range(MAX_QUESTIONS + 1):
        digests.on_digest(str(number), digest_of([str(number), "x"]))
    assert [len(digests.questions()) for _ in range(4)] == [0, MAX_QUESTIONS, 1, 0]


@pytest.mark.parametrize("seed", range(30))
def test_each_report_is_the_peers_latest_view_and_none_is_missed(seed):
    draw, digests, views, known = random.Random(seed), Digests(), {}, {}

    def take(reports):
        for peer, table in reports:
            assert set(table) == views[peer]
            known[peer] = set(table)

    def answer():
        for peer in digests.questions():
            take(digests.on_list(peer, views[peer] - {peer}))

    for _ in range(100):
        node = draw.choice("abcdef")
        views[node] = {node, *draw.sample("abcdef", draw.randint(3, 6))}
        if node == "a":
            take(digests.announce(views.pop("a")))
        else:
            take(digests.on_digest(node, digest_of(views[node])))
        if draw.random() < 0.2:
            answer()
    answer()
    answer()
    assert known == views
    digests.announce("a")
    assert len(digests.tables) <= len(views) + 1
