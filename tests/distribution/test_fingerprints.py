"""Two releases compare their values by the fields that both have."""

from random import Random

import pytest

from otpy.distribution.codec import common_fingerprint, decode, encode_stored
from tests.distribution.classes import KINDS, order
from tests.distribution.graphs import again, random_graph
from tests.distribution.releases import NAME

STATE = "class State(enum.Enum):\n    NEW = 1"
RENAMED = "@formerly('State')\nclass Status(enum.Enum):\n    NEW = 1"
CHANGES = "'Purchase', fields={'payee': 'receiver'}, convert={'cents': lambda price: price * 100}"


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("shared", [False, True])
def test_releases_agree_once_their_own_fields_are_left_out(kind, shared):
    def state(last):
        old = order("payer: Any; receiver: Any; price: Any", kind, name="Purchase", more=STATE)
        status, lines = __import__(NAME).State.NEW, []
        rows = [old(payer=[n], receiver=status, price=n) for n in range(20)]
        ends = [old(payer=last, receiver=lines if shared else [], price=1) for _ in range(2)]
        return {"rows": rows, "last": ends[0], "again": ends[1]}

    own = {f"{NAME}:Purchase.price", f"{NAME}:Purchase.note"}
    other, data = common_fingerprint(state("bob"), own), encode_stored(state("ann"))
    before, common = common_fingerprint(state("ann")), common_fingerprint(state("ann"), own)
    fields = "cents: Any; payee: Any; payer: Any; note: Any = None"
    order(fields, kind, CHANGES, more=RENAMED)
    after = decode(data)
    assert {*before[0]} ^ {*common_fingerprint(after)[0]} == own
    assert common_fingerprint(after, own) == common
    assert other[0] == common[0]
    assert other[1] != common[1]


def test_the_members_of_a_set_are_sorted_alike_in_both_releases():
    old = order("first: int; second: int", "frozen")
    value = {old(number, -number) for number in range(20)}
    before, data = common_fingerprint(value), encode_stored(value)
    order("second: int; first: int", "frozen")
    assert common_fingerprint(decode(data)) == before


@pytest.mark.second_tier
def test_a_graph_keeps_its_digest_when_it_is_stored():
    digests = set()
    for seed in range(40):
        value = random_graph(Random(seed))
        assert common_fingerprint(again(value)) == common_fingerprint(value), f"seed {seed}"
        digests.add(common_fingerprint(value))
    assert len(digests) > 30
