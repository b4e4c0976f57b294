"""``horde.stored_states`` in a cluster. ``test_key_table.py`` tries it with each database."""

import asyncio

import pytest

from otpy import BadArgument, GenServer, Reply, StoreError, StoreRefused, aio, horde
from tests.horde.key_shop import A, B
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, SavedBasket, sql, stored


class Note(GenServer, green=True):
    def handle_call(self, text, from_, state):
        return Reply(None, text)


@pytest.fixture
def notes(shop):
    made = shop(Note, store=URL)
    for key in range(12):
        made.call(A, f"text {key}", key)
    return made


def test_the_loop_may_delete_the_keys_that_it_gets(notes):
    def delete_all():
        for one in horde.stored_states("carts", Note):
            horde.delete("carts", (Note, one.key))
            yield one.key, one.state

    assert notes.sim.call(B, sorted, delete_all()) == [(key, f"text {key}") for key in range(12)]
    assert stored(notes) == {}


@pytest.mark.parametrize(
    "damage", ["state = x'c1'", "format = 99", "identity = x''", "alarm = 'x'"]
)
def test_an_unreadable_row_raises_after_all_others(notes, damage):
    sql(notes, f"UPDATE otpy_keys SET {damage} WHERE key_text = '3'")
    found = []
    with pytest.raises(StoreRefused, match=r"left out 1 of the keys of .*Note, including 3 \("):
        notes.sim.call(B, lambda: found.extend(horde.stored_states("carts", Note)))
    assert {one.key for one in found} == {*range(12)} - {3}


def test_the_advice_to_delete_an_unreadable_key_says_that_its_state_is_lost(notes):
    sql(notes, "UPDATE otpy_keys SET state = x'c1' WHERE key_text = '3'")
    with pytest.raises(StoreRefused, match=r"Deploy code .* horde.delete .* lost for good"):
        notes.sim.call(B, lambda: [*horde.stored_states("carts", Note)])
    notes.sim.call(B, horde.delete, "carts", (Note, 3))
    left = notes.sim.call(B, lambda: {one.key for one in horde.stored_states("carts", Note)})
    assert left == {*range(12)} - {3}


def test_a_wrong_class_or_horde_is_no_empty_result(shop):
    sim = shop().sim
    with pytest.raises(BadArgument, match="has save_state"):
        sim.call(A, horde.stored_states, "carts", SavedBasket)
    with pytest.raises(BadArgument, match="has no store="):
        sim.call(A, lambda: [*horde.stored_states("carts", Note)])
    with pytest.raises(StoreError, match="no connected node runs it"):
        sim.call(A, lambda: [*horde.stored_states("cards", Note, timeout=1.0)])


def test_a_coroutine_iterates(node, start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="notes", store=tmp_path / "notes.db"))
    for key in range(12):
        horde.call("notes", (Note, str(key)), key)

    async def states():
        return [one.state async for one in aio.horde.stored_states("notes", Note, node=node)]

    assert sorted(asyncio.run(states())) == [*range(12)]
