"""A key of very many nested tuples is refused wherever otpy takes a key, a name or an id."""

import asyncio
from functools import reduce

import pytest

from otpy import (
    BadArgument,
    CallExit,
    GenServer,
    Global,
    Ok,
    aio,
    cron,
    ets,
    gen_server,
    global_,
    horde,
    pg,
    process,
    registry,
    supervisor,
)
from otpy._inspection._key_labels import key_from, label_of
from otpy.terms.hashing import phash2

REFUSAL = "nested more than 200 levels deep"
CRASHING_DEPTH = 300_000  # hashing such a tuple overflows the stack of the interpreter


def nested(levels, kind=tuple):
    return reduce(lambda inner, _: kind([inner]), range(levels), 1)


class Counter(GenServer):
    def init(self, key):
        return Ok({"count": 0})

    @gen_server.request
    def add(self, state):
        state["count"] += 1
        return state["count"]

    @gen_server.request
    def pass_on(self, state):
        horde.tell("shop", (Counter, nested(5_000)), Counter.add())


ENTRIES = [
    lambda key: horde.call("shop", (Counter, key), Counter.add()),
    lambda key: horde.call(key, (Counter, "ann"), Counter.add()),
    lambda key: asyncio.run(aio.horde.call("shop", (Counter, key), Counter.add())),
    lambda key: horde.cast("shop", (Counter, key), Counter.add()),
    lambda key: horde.stop("shop", (Counter, key)),
    lambda key: horde.delete("shop", (Counter, key)),
    lambda key: next(horde.watch("shop", (Counter, key), Counter.add())),
    lambda key: horde.stored_keys("shop", Counter, after=(Counter, key)),
    lambda key: horde.dynamic_supervisor.start_child(
        "shop", supervisor.child_spec(Counter, id=key)
    ),
    lambda key: horde.registry.lookup("everywhere", key),
    lambda key: registry.register("here", key, None),
    pg.get_members,
    Global,
    lambda key: global_.set_lock((key, 1)),
    lambda key: ets.lookup(ets.new("table"), key),
    lambda key: process.put(key, 1),
    phash2,
    lambda key: supervisor.start_child("x", supervisor.child_spec(Counter, id=key)),
    lambda key: supervisor.terminate_child("x", key),
    cron.run_now,
]


@pytest.fixture
def shop(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="shop", store=f"sqlite:///{tmp_path}/shop.db"))


def test_every_entry_refuses_a_deep_key(shop, start_supervised):
    start_supervised(registry.child_spec(keys="unique", name="here"))
    start_supervised(horde.registry.child_spec(keys="unique", name="everywhere"))
    start_supervised(pg.child_spec())
    for key in (nested(201), nested(CRASHING_DEPTH)):
        for use in ENTRIES:
            with pytest.raises(BadArgument, match=REFUSAL):
                use(key)
    with pytest.raises(BadArgument, match=REFUSAL):
        registry.lookup("here", nested(5_000, frozenset))
    with pytest.raises(CallExit, match=REFUSAL):
        horde.call("shop", (Counter, "ann"), Counter.pass_on())


def test_the_deepest_key_that_can_be_stored_opens_again(shop):
    child = Counter, nested(200)
    assert horde.call("shop", child, Counter.add()) == 1
    horde.stop("shop", child)
    assert horde.call("shop", child, Counter.add()) == 2


def test_a_typed_key_that_is_too_deep_stands_for_itself():
    assert key_from(label_of(nested(200))) == nested(200)
    text = "(" * 9_999 + "1" + ",)" * 9_999
    assert key_from(text) == text
