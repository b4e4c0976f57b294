"""A stored value holds an object wherever the original held it."""

import dataclasses
import gc
import os
import subprocess
import sys
import weakref
from collections import deque
from random import Random

import msgspec
import pytest

from otpy import NotSendable
from otpy._distribution.codec import (
    DecodeError,
    common_fingerprint,
    decode_exact,
    encode_stored,
    shares_objects,
)
from tests.distribution.graphs import Box, Checked, Frozen, Job, again, random_graph
from tests.distribution.releases import release
from tests.helpers.simulations import small_and_full


@dataclasses.dataclass
class Town:
    name: str
    roads: set

    def __hash__(self):
        return hash(self.name)

    def __eq__(self, other):
        return self.name == other.name


def held_by(value):
    if isinstance(value, dict):
        return [*value, *value.values()]
    if isinstance(value, (list, tuple, deque)):
        return [*value]
    return [value.first, value.second]


def structure(root):
    """Return a value as a list of its objects, with numbers in place of the objects in them."""
    objects, numbers, rows = [root], {id(root): 0}, []
    for one in objects:
        row = []
        for held in held_by(one):
            if isinstance(held, (int, str, type(None))):
                row.append(repr(held))
                continue
            if numbers.setdefault(id(held), len(objects)) == len(objects):
                objects.append(held)
            row.append(numbers[id(held)])
        rows.append((type(one), getattr(one, "maxlen", None), row))
    return rows


@pytest.mark.search
@small_and_full("seeds", 40, 150)
def test_a_random_graph_comes_back_with_its_structure(seeds):
    for seed in range(seeds * int(os.environ.get("OTPY_SEEDS_TIMES", "1"))):
        value = random_graph(Random(seed))
        back = again(value)
        assert structure(back) == structure(value), f"seed {seed}"
        assert common_fingerprint(back) == common_fingerprint(value), f"seed {seed}"


def test_jobs_by_id_and_in_a_queue_are_the_same_jobs():
    jobs = [{"id": number} for number in range(2000)]
    back = again({"by_id": dict(enumerate(jobs)), "queue": deque(jobs)})
    assert all(job is back["by_id"][job["id"]] for job in back["queue"])


def test_sets_and_bytearrays_are_shared_too():
    members, data = {1, 2}, bytearray(b"x")
    back = again([members, data, (members, data)])
    assert back == [members, data, (members, data)]
    assert back[0] is back[2][0]
    assert back[1] is back[2][1]


@pytest.mark.parametrize("link", [Job, Box, Frozen, lambda *items: items])
def test_a_long_chain_needs_no_recursion(link):
    chain = None
    for number in range(5000):
        chain = link(number, chain)
    assert structure(again(chain)) == structure(chain)
    assert common_fingerprint(again(chain)) == common_fingerprint(chain)


def test_instances_that_are_hashed_by_a_field_may_be_in_each_others_sets():
    towns = [Town(f"town {number}", set()) for number in range(500)]
    for number, town in enumerate(towns):
        town.roads |= {towns[number - 1], towns[(number + 1) % 500], towns[number * 7 % 500]}
    back = again({town: town.name for town in towns})
    by_name = {name: town for town, name in back.items()}
    for town in towns:
        roads = by_name[town.name].roads
        assert roads == town.roads
        assert all(other is by_name[other.name] for other in roads)


def test_such_instances_may_hold_each_other_directly():
    first = Town("first", None)
    first.roads = (Town("second", (first,)),)
    for back in (again(first), again(first.roads)[0].roads[0]):
        assert back.roads[0].roads[0] is back


class Ring(msgspec.Struct, weakref=True):
    next: object = None


def test_the_collector_frees_a_cycle_of_structs_that_was_read():
    ring = Ring()
    ring.next = ring
    copy = weakref.ref(decode_exact(encode_stored(ring)))
    gc.collect()
    assert copy() is None


def test_a_cycle_that_could_not_be_read_is_refused_by_the_writer():
    one = Checked()
    one.first = Checked(one)
    with pytest.raises(NotSendable, match="circle through a Checked"):
        encode_stored(one)


def test_a_graph_with_a_class_that_is_not_loaded_is_refused():
    shop = release("@dataclass\nclass Order:\n    lines: Any")
    lines = []
    lines.append(shop.Order(lines))
    written = [encode_stored(value) for value in (lines, lines[0], [shop.Order(1)] * 2)]
    release("")
    for data in written:
        with pytest.raises(DecodeError, match="Order is not loaded"):
            decode_exact(data)


def test_changed_bytes_of_a_graph_raise_only_a_decode_error():
    random = Random(1)
    graphs = [encode_stored(random_graph(Random(seed))) for seed in range(10)]
    for _ in range(300):
        data = bytearray(random.choice(graphs))
        data[random.randrange(len(data))] = random.randrange(256)
        try:
            decode_exact(bytes(data))
        except DecodeError:
            continue


def test_an_attribute_that_is_no_field_is_stored_unless_it_is_a_cache(caplog):
    shop = release("""
        import functools
        @dataclass
        class Order:
            lines: list
            def __post_init__(self):
                self.index = self.size
            @functools.cached_property
            def size(self):
                return len(self.lines)
    """)
    assert vars(again(shop.Order([]))) == {"lines": [], "index": 0}
    assert not caplog.messages


def test_only_mutable_objects_count_as_shared():
    job, pair = Job(), (1, Frozen())
    assert shares_objects([job, (job,)])
    assert not shares_objects([pair, pair, Job(), Job()])


def test_a_fingerprint_is_the_same_under_every_hash_seed():
    program = (
        "from tests.distribution.test_sharing import *\n"
        "from tests.distribution.graphs import Pair\n"
        "towns = [Town(str(number), set()) for number in range(20)]\n"
        "for town in towns: town.roads.update(towns[:5])\n"
        "print(common_fingerprint([set(towns), {*'abcdefghij', Frozen('x'), Pair('y', 1)}]))"
    )
    found = {
        subprocess.check_output(
            [sys.executable, "-c", program], env={**os.environ, "PYTHONHASHSEED": seed}
        )
        for seed in "12"
    }
    assert len(found) == 1
