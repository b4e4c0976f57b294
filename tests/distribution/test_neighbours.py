"""What cannot be sent is the sender's own fault: whoever else sends to that node is not harmed."""

import datetime as dt
import decimal
import uuid
import zoneinfo
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from otpy.terms.errors import NotAName, NotSendable
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.testing._assertions import eventually
from tests.distribution.meshes import Join, meshed

CHARACTERS = "a ä€\0\n\U0001f40d\ud800\udcff"


def text(random: Random) -> str:
    """One in some is not valid Unicode, as names of files are that the system gives."""
    return "".join(random.choices(CHARACTERS, (30, 9, 9, 9, 3, 3, 3, 1, 1), k=random.randrange(8)))


def number(random: Random) -> int:
    return random.choice((-1, 1)) * random.getrandbits(random.choice((3, 31, 63, 64, 65, 200)))


def moment(random: Random) -> dt.datetime:
    zones = (None, dt.UTC, dt.timezone(dt.timedelta(minutes=7)), zoneinfo.ZoneInfo("Europe/Berlin"))
    day, hour = random.randrange(1, 31), random.randrange(24)
    return dt.datetime(2024, 10, day, hour, tzinfo=random.choice(zones), fold=random.randrange(2))


SCALARS: list[Callable[[Random], Any]] = [
    text,
    text,
    number,
    moment,
    lambda random: moment(random).timetz(),
    lambda random: moment(random).date(),
    lambda random: dt.timedelta(random.randrange(-9, 9), 5, random.randrange(10**6)),
    lambda random: random.choice((None, True, 0.5, -0.0, float("inf"), 1e300, 2j)),
    lambda random: random.randbytes(random.choice((0, 3, 70_000))),
    lambda random: decimal.Decimal(number(random)).scaleb(-3),
    lambda random: uuid.UUID(int=random.getrandbits(128)),
    lambda random: Pid(1, random.choice(("a@h", text(random))), 2, number(random)),
    lambda random: Ref(1, "a@h", 2, number(random), 4),
    lambda random: At("x", "a@h"),
    lambda random: random.choice((Random, len, dt.datetime.now, lambda: 1, object())),
]


def value(random: Random, depth: int = 0) -> Any:
    """Of any kind that can be sent, and now and then of one that cannot."""
    if depth == 3 or random.random() < 0.4:
        return random.choice(SCALARS)(random)
    items = [value(random, depth + 1) for _ in range(random.randrange(5))]
    keys = [random.choice(SCALARS)(random) for _ in range(random.randrange(5))]
    shapes: list[Callable[[], Any]] = [
        lambda: items,
        lambda: tuple(items),
        lambda: set(keys),
        lambda: frozenset(keys),
        lambda: dict.fromkeys(keys, items),
        lambda: bytearray(b"x"),
    ]
    return random.choice(shapes)()


@pytest.mark.parametrize("seed", range(5))
def test_a_value_arrives_as_it_was_or_is_refused_and_the_others_arrive(
    seed: int, join: Join
) -> None:
    random = Random(seed)
    a, b = join("a@127.0.0.1"), join("b@127.0.0.1", bits=1)
    eventually(lambda: meshed(a, b))
    sent: list[Any] = []
    refused = 0
    for turn in range(400):
        body = value(random)
        try:
            dest: Any = b.pid(random.choice((1, 1, 1 << 65)))
            if random.random() < 0.2:
                dest = At(text(random) or "x", b.name)
            a.router.stream(a.pid(1), dest, False, body)
            sent.append(body)
        except NotSendable, NotAName:
            refused += 1
        a.send(b.pid(2), ("neighbour", turn))
        sent.append(("neighbour", turn))
    eventually(lambda: len(b.got()) >= len(sent), 20)
    assert 20 < refused < 300

    def shown(values: list[Any]) -> list[str]:
        return sorted(map(plainly, values))

    assert shown(b.got()) == shown(sent)


def plainly(item: Any) -> str:
    """A text that is the same for equal values, and shows the fold and the zone of a time."""
    if isinstance(item, (set, frozenset)):
        return f"{type(item).__name__}({sorted(map(plainly, item))})"
    if isinstance(item, dict):
        return f"dict({[(plainly(key), plainly(item[key])) for key in item]})"
    if isinstance(item, (list, tuple)) and not hasattr(item, "_fields"):
        return f"{type(item).__name__}({[*map(plainly, item)]})"
    return repr(item)
