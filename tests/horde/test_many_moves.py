"""The work that a horde's server has with each of many keys that stop together."""

import pytest

from otpy import Exit, process
from otpy._crdt._machines.replicated_map import ReplicatedMap
from otpy.horde._children import moves
from otpy.horde._hosting.host import KeyHost
from otpy.horde._key._machines.key_records import KeyRecords, Moved
from otpy.horde._routing._machines.directory import shard_of
from tests.helpers.work import counted
from tests.horde.carts import Cart, processes
from tests.horde.key_shop import A, errors
from tests.horde.key_shop import shop as shop


class Staggered(Cart):
    def terminate(self, reason, items):
        process.sleep(items[0] % 199 / 10_000)


def keys_on(sim, node):
    return sum(place == node for _, place in processes(sim))


@pytest.mark.parametrize("hosts", ["a", "ab"])
def test_no_further_keys_stop_while_many_are_slow_to_send_their_exits(
    shop, monkeypatch, caplog, hosts
):
    """Threads that end compete for locks and the GIL, so more of them would slow all down."""
    s, late = shop(hosts=hosts), []
    for key in range(3 * moves.AT_ONCE * len(hosts)):
        s.call(A, 1, key)
    before = keys_on(s.sim, A)
    with monkeypatch.context() as patch:
        patch.setattr(KeyHost, "exited", lambda host, *exit: late.append((host.me, Exit(*exit))))
        s.stop_node(A)
        s.sim.let_pass(2.0)
    assert moves.AT_ONCE <= before - keys_on(s.sim, A) <= 2 * moves.AT_ONCE < before
    for server, message in late:
        server.put(message)
    s.sim.let_pass(1.0)
    assert (keys_on(s.sim, A), errors(caplog)) == (0, [])


def test_keys_that_stop_one_after_another_are_passed_on_in_batches(shop, monkeypatch):
    s, batches, take_over = shop(Staggered, hosts="a"), [], moves.Moves.take_over
    for key in range(3 * moves.AT_ONCE):
        s.call(A, key + 1, key)

    def recorded(moves):
        if moves.waiting and moves.over:
            batches.append(len(moves.over))
        return take_over(moves)

    monkeypatch.setattr(moves.Moves, "take_over", recorded)
    s.stop_node(A)
    s.sim.let_pass(1.0)
    assert keys_on(s.sim, A) == 0
    assert sum(batches) / len(batches) > 20


def rows_with(*identities):
    """Return rows with one parcel for each key."""
    rows = KeyRecords(ReplicatedMap(process.self_pid()))
    for identity in identities:
        rows.pack(Moved(identity, None, False, None))
        rows.write(process.make_ref)
    return rows


def test_the_parcels_of_other_shards_are_not_scanned(node):
    steps = []
    for count in (1, 100):
        rows = rows_with(*[b"ann"] * count)
        with counted() as work:
            assert not list(rows.take(1 << shard_of(b"bob")))
        steps.append(work.steps)
    assert steps[0] == steps[1]


def test_a_shard_has_parcels_until_the_last_one_is_gone(node):
    rows = rows_with(b"ann", b"ann", b"bob")
    ann, bob = 1 << shard_of(b"ann"), 1 << shard_of(b"bob")
    first, second, _ = rows.parcels
    rows.map.delete(first)
    rows.changed([first, first, second])
    assert rows.parcel_shards == ann | bob
    assert [moved.identity for moved in rows.take(ann)] == [b"ann"]
    assert (rows.parcel_shards, list(rows.parcel_counts)) == (bob, [shard_of(b"bob")])
