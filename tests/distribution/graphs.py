"""Values with shared parts and cycles."""

import dataclasses
from collections import Counter, OrderedDict, defaultdict, deque
from typing import Any, NamedTuple

import msgspec

from otpy._distribution.codec import (
    decode_exact,
    encode_stored,
)


@dataclasses.dataclass
class Job:
    first: Any = None
    second: Any = None


@dataclasses.dataclass(eq=False, slots=True)
class Cell:
    first: Any = None
    second: Any = None


@dataclasses.dataclass(frozen=True)
class Frozen:
    first: Any = None
    second: Any = None


class Box(msgspec.Struct):
    first: Any = None
    second: Any = None


class Checked(Box):
    def __post_init__(self):
        pass


class Pair(NamedTuple):
    first: Any
    second: Any


def again(value):
    return decode_exact(encode_stored(value))


def random_graph(random):
    mutable = [list, dict, Job, Cell, Box, OrderedDict, Counter, lambda: deque(maxlen=40)]
    kinds = random.sample([*mutable, lambda: defaultdict(list)], random.randrange(1, 5))
    objects = [random.choice(kinds)() for _ in range(random.choice([2, 5, 30, 300]))]
    fillable, share = objects[:], random.choice([0.1, 0.5, 0.9])

    def anything():
        return random.choice(objects) if random.random() < share else random.randrange(5)

    for _ in range(random.randrange(len(objects))):
        rigid = random.choice([Frozen, Pair, Checked, lambda *items: items])
        objects.append(rigid(anything(), anything()))
    for one in fillable:
        count = random.choice([1, 2, 12])
        if isinstance(one, dict):
            for number in range(count):
                one[number] = anything()
        elif isinstance(one, (list, deque)):
            one.extend(anything() for _ in range(count))
        else:
            one.first, one.second = anything(), anything()
    return random.choice([objects, random.choice(objects)])
