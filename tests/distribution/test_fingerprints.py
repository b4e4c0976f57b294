"""A digest covers values, and two releases compare the fields that both have."""

from collections import Counter, defaultdict, deque
from copy import copy
from decimal import Decimal
from random import Random

import pytest

from otpy import NotSendable
from otpy._distribution.codec import common_fingerprint, decode, encode_stored
from otpy.terms.atom import Atom
from tests.distribution.classes import KINDS, order
from tests.distribution.graphs import Frozen, Job, Pair, again, random_graph
from tests.distribution.releases import NAME
from tests.helpers.simulations import small_and_full

STATE = "class State(enum.Enum):\n    NEW = 1"
RENAMED = "@formerly('State')\nclass Status(enum.Enum):\n    NEW = 1"
CHANGES = "'Purchase', fields={'payee': 'receiver'}, convert={'cents': lambda price: price * 100}"


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("shared", [False, True])
def test_releases_agree_once_their_own_fields_are_left_out(kind, shared):
    def state(last):
        old = order("payer: Any; receiver: Any; price: Any", kind, name="Purchase", more=STATE)
        status, lines = __import__(NAME).State.NEW, []
        rows = [old(payer=[n], receiver=status, price=n) for n in range(40)]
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


def test_a_graph_keeps_its_digest_when_it_is_stored():
    digests = set()
    for seed in range(40):
        value = random_graph(Random(seed))
        assert common_fingerprint(again(value)) == common_fingerprint(value), f"seed {seed}"
        digests.add(common_fingerprint(value))
    assert len(digests) > 30


def ring(*labels):
    jobs = [Job(label) for label in labels]
    for job, following in zip(jobs, [*jobs[1:], jobs[0]], strict=True):
        job.second = following
    return jobs[0]


def unequal_values():
    return [
        *(None, 0, False, 0.0, 2**63, 2**70, "", b"", "x" * 300, "x" * 5000, "x" * 4999 + "y"),
        *([], (), {}, set(), frozenset(), [None], [[]], [1, 2], [2, 1], {1, 2}, {1, 3}, {(1, 2)}),
        *({1: 2, 3: 4}, {3: 4, 1: 2}, Counter({1: 2, 3: 4}), defaultdict(int), defaultdict(list)),
        *(deque(), deque(maxlen=1), bytearray(b"x"), Decimal(1), Frozen([1]), Job([1]), Pair(1, 2)),
        *([1, [], 1, []] * 9, [1, 1, [], []] * 9),
        *(ring(1), ring(1, 2, 3), ring(1, 3, 2), ring(*[1] * 20, 2), ring(*[1] * 20, 3)),
    ]


@pytest.mark.parametrize("count", [2, 41])
def test_a_digest_tells_values_apart_whatever_they_share(count):
    digests = set()
    for value in unequal_values():
        shared = common_fingerprint([ring(0), [value] * count])
        assert common_fingerprint([ring(0), [again(value) for _ in range(count)]]) == shared
        digests |= {shared[1], common_fingerprint([*[[None]] * count, value, [None], [None]])[1]}
    assert len(digests) == 2 * len(unequal_values())


@pytest.mark.parametrize("kind", [*KINDS, "array"])
@pytest.mark.parametrize("count", [2, 40])
def test_a_shared_instance_equals_its_copies(kind, count):
    if kind == "array":
        value = pytest.importorskip("numpy").arange(600)
    else:
        value = order("lines: Any", kind)(lines=[1])
    copies = [again(value) for _ in range(count)]
    assert common_fingerprint([value] * count) == common_fingerprint(copies)


def test_an_atom_equals_the_text_as_which_it_is_stored():
    value = [Atom("ok"), [Atom("ok")] * 40, {Atom("\N{ROCKET}" * 250)}]
    assert common_fingerprint(value) == common_fingerprint(again(value))


@small_and_full("seeds", 8, 20)
def test_a_graph_keeps_its_digest_when_parts_of_it_are_copied(seeds):
    for seed in range(seeds):
        value = random_graph(Random(seed))
        apart = [value, copy(value), again(value)]
        assert common_fingerprint(apart) == common_fingerprint([value] * 3), f"seed {seed}"


@pytest.mark.parametrize("double", [Job, lambda *two: two, lambda *two: [*two] * 20])
def test_a_value_that_doubles_sixty_times_is_not_unfolded(double):
    def digest(value):
        for _ in range(60):
            value = double(value, value)
        return common_fingerprint(value)

    assert digest(1) == digest(1) != digest(2)


def test_a_large_constant_is_read_once():
    constants = ["x" * 2**20, bytearray(2**20), [*range(200_000)]]
    value = [[Job(constant)] * 100_000 for constant in constants]
    before = common_fingerprint(value)
    constants[-1][-1] = 0
    assert common_fingerprint(value) != before


def test_the_error_has_the_path_to_what_cannot_be_stored():
    with pytest.raises(NotSendable, match=r"state\['jobs'\]\[0\].first"):
        common_fingerprint({"jobs": [Job(object())]})
