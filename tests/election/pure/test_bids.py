"""The choice of bids leads to even shares, with no more moves than necessary."""

import random
from collections import Counter

from otpy.election._spread.bids import wanted


def random_holders(draw):
    nodes = [f"node{n}" for n in range(draw.randint(1, 6))]
    weights = [draw.random() ** 3 for _ in nodes]
    return nodes, {f"part{n}": draw.choices(nodes, weights)[0] for n in range(draw.randint(1, 40))}


def shares(nodes, holders):
    counts = Counter(holders.values())
    return sorted((counts[node] for node in nodes), reverse=True)


def even_shares(nodes, holders):
    least, rest = divmod(len(holders), len(nodes))
    return [least + (rank < rest) for rank in range(len(nodes))]


def bid(node, holders, bidders):
    """Return the bids after one node has renewed its own."""
    others = {name: bidder for name, bidder in bidders.items() if bidder != node}
    return others | dict.fromkeys(wanted(node, holders, bidders), node)


def test_plans_settle_on_even_shares_with_the_fewest_moves():
    for seed in range(300):
        draw = random.Random(seed)
        nodes, holders = random_holders(draw)
        bidders = {}
        for _ in range(20):
            before = bidders
            for node in draw.sample(nodes, len(nodes)):
                bidders = bid(node, holders, bidders)
            if bidders == before:
                break
        assert bidders == before, seed
        even = even_shares(nodes, holders)
        assert shares(nodes, holders | bidders) == even, seed
        fewest = sum(
            max(0, has - due) for has, due in zip(shares(nodes, holders), even, strict=True)
        )
        assert sum(holders[name] != node for name, node in bidders.items()) == fewest, seed


def test_the_moves_end_in_even_shares_whenever_leaders_make_way():
    for seed in range(300):
        draw = random.Random(seed)
        nodes, holders = random_holders(draw)
        bidders = {}
        for _ in range(30):
            for node in draw.sample(nodes, len(nodes)):
                bidders = bid(node, holders, bidders)
                holders |= {name: one for name, one in bidders.items() if draw.random() < 0.3}
            if not bidders:
                break
        assert not bidders, seed
        assert shares(nodes, holders) == even_shares(nodes, holders), seed


def test_elections_whose_workers_have_failed_here_are_chosen_last():
    assert wanted("b", dict.fromkeys("wxyz", "a"), {}, failed={"w", "x"}) == {"y", "z"}


def test_a_bid_stands_while_its_election_has_no_leader():
    assert wanted("b", {"x": None, "y": "a"}, {"x": "b"}) == {"x"}
