"""The exchange between replicas: in the end all are equal, and an idle one sends little."""

import os

import msgspec
import pytest

from otpy._crdt._machines.exchange import ABSENCE_TIMEOUT, ANSWER_TIMEOUT, Exchange, SendChanges
from otpy._crdt._machines.messages import Rows, Update, packed, read
from otpy._crdt._machines.replicated_map import ReplicatedMap, Version
from otpy._distribution.codec import decode, encode
from otpy.terms.pid import Pid
from tests.crdt.pure.replicas import Network, play
from tests.helpers.simulations import in_parts

pytestmark = pytest.mark.search

SEEDS = int(os.environ.get("OTPY_MAP_SEEDS", "100"))


@in_parts(SEEDS, 2)
def test_replicas_are_equal_and_tidy_once_the_cluster_is_whole_and_quiet(seeds):
    for seed in seeds:
        try:
            play(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


def test_a_value_that_was_on_its_way_when_it_was_deleted_does_not_come_back():
    """Its author has ended, so nobody else would ever remove the value from the new replica."""
    network = Network(0, size=3)
    network.deliver_all()
    author = network.replicas["n2"]
    author.map.put(7, "old")
    network.do("n2", author.flush())
    network.deliver_all()
    for name in ("n2", "n1"):
        for other in ("n0", "n1"):
            network.cut(name, other, ended=True)
        del network.replicas[name]
    for _ in range(12):
        network.tick()
    network.start("n1")
    network.deliver("n1", "n0")  # which sends the value
    first, new = network.replicas.values()
    assert first.map.delete(7)
    network.tick()
    network.deliver_all()
    assert new.map.versions(7) == []
    network.settle()
    network.check()


def test_a_replica_that_never_returns_is_forgotten_and_one_that_does_gets_the_whole_map():
    network = Network(0, size=3)
    first, second, lost = network.replicas.values()
    lost.map.put("stale", 1)
    network.settle()
    for other in ("n0", "n1"):
        network.cut("n2", other)
    second.map.delete("stale")
    network.do("n1", second.flush())
    network.deliver_all()
    network.cut("n0", "n1", ended=True)
    del network.replicas["n1"]
    for _ in range(int(ABSENCE_TIMEOUT) + 5):
        network.tick()
    assert set(first.map.vector) <= {first.me}
    assert not first.away
    assert not first.map.entries
    network.settle()
    assert not lost.map.versions("stale")
    lost.map.put("new", 2)
    network.settle()
    network.check()


class NeverAnswers(Exchange):
    """A replica gets no more than it is sent while it is connected."""

    def _answer(self, peer, now):
        return []


class AnswersForItself(Exchange):
    """An answer has only the events of its author, so those of ended replicas are lost."""

    def _answer(self, peer, now):
        self.sent, sent = peer.seen.get(self.me, 0), self.sent
        effects = [effect for effect in self.flush() if effect.pid == peer.pid]
        self.sent = max(self.sent, sent)
        return effects


class SendsOnce(Exchange):
    """Own events are sent without those before them."""

    def flush(self):
        self.sent = max(self.sent, self.map.vector.get(self.me, 0) - 1)
        return super().flush() if self.map.vector else []

    def _answer(self, peer, now):
        return super()._answer(peer, now) if peer.new else []


@pytest.mark.full_run
@pytest.mark.parametrize("mistake", [NeverAnswers, AnswersForItself, SendsOnce])
def test_a_seeded_mistake_is_found(mistake):
    for seed in range(2000):
        try:
            play(seed, mistake)
        except AssertionError, KeyError:
            return
    pytest.fail("2000 seeds found nothing")


class Counting(Network):
    """Counts messages and their encoded bytes."""

    def send(self, name, node, message):
        self.bytes["messages"] += 1
        self.bytes["bytes"] += len(encode(("horde", message.to_tuple())))
        super().send(name, node, message)


@pytest.mark.parametrize("keys", [100, 10_000])
def test_hbet_18_crdt_15_16_an_idle_pair_exchanges_few_bytes_and_a_change_is_one_message(keys):
    network = Counting(0, size=3)
    first = network.replicas["n0"]
    for key in range(keys):
        first.map.put(f"user:{key}", (first.me, None, 0))
    network.settle()
    network.bytes.clear()
    for _ in range(30):
        network.tick()
        network.deliver_all()
    pairs = 3
    assert network.bytes["bytes"] / pairs / 30 < 200
    network.bytes.clear()
    first.map.put("user:7", (first.me, 1, 0))
    network.do("n0", first.flush())
    network.deliver_all()
    assert network.bytes["messages"] == 2  # one for each peer
    assert network.bytes["bytes"] < 2 * 500


def test_crdt_09_11_all_writes_since_the_last_message_travel_in_one():
    network = Network(0, size=2)
    first, second = network.replicas.values()
    network.deliver_all()
    for key in range(100):
        first.map.put(key, key + 1)
    first.map.delete(0)
    network.do("n0", first.flush())
    (message,) = network.sessions["n0", "n1"]
    changed, _ = second.message(read(message), 0.0)
    assert sorted(changed) == list(range(100))  # one list for each message
    found = [[one.value for one in second.map.versions(key)] for key in range(100)]
    assert found == [[], *([key + 1] for key in range(1, 100))]


def test_a_replica_that_asks_is_answered_when_its_changes_have_waited_for_others():
    network = Network(0, size=3)
    network.settle()
    first, _, third = network.replicas.values()
    third.map.put("x", 1)
    network.do("n2", third.flush())
    network.deliver("n2", "n0")  # and not yet to n1
    first.map.put("y", 1)
    network.do("n0", first.flush(ask=True))
    network.deliver("n0", "n1")
    network.deliver("n1", "n0")
    assert not first.seen_by_one(1)
    network.deliver("n2", "n1")
    network.deliver("n1", "n0")
    assert first.seen_by_one(1)


def test_changes_that_wait_for_others_outlast_the_first_tick_after_a_suspension():
    network = Network(0, size=3)
    network.settle()
    first, second, third = network.replicas.values()
    network.now += 60.0
    third.map.put("x", 1)
    network.do("n2", third.flush())
    network.deliver("n2", "n0")  # and not yet to n1
    first.map.put("y", 1)
    network.do("n0", first.flush())
    network.deliver("n0", "n1")
    second.tick(network.now)
    assert second.awaits(first.me)
    network.deliver("n2", "n1")
    assert second.map.versions("y")


ME, OTHER = Pid(1, "a", 0, 1), Pid(1, "b", 0, 1)


def update(**fields):
    good = {
        "pid": ME,
        "answer": False,
        "replicas": [ME],
        "numbers": [1],
        "after": [0],
        "entries": [("x", [0, 1], ["value"])],
        "floor": None,
        "dropped": [],
        "nodes": [ME],
        "blocks": [],
    }
    return Update(**{**good, **fields}).to_tuple()


def block(**columns):
    good = {
        "keys": ["x"],
        "replicas": [0],
        "events": [1],
        "nodes": [0],
        "processes": [7],
        "values": [None],
        "numbers": [0],
    }
    return msgspec.msgpack.encode(Rows(**{**good, **columns}))


def test_an_invalid_message_is_no_message():
    assert read(update()).changes.entries == {"x": (Version(ME, 1, "value"),)}
    bad = [
        update(replicas=[ME, OTHER]),
        update(entries=[("x", [1, 1], ["value"])]),
        update(entries=[("x", [0, 1], [])]),
        update(entries=[("x", [0], [])]),
        update(entries=[(1.5, [0, 1], ["value"])]),
        update(floor=[1, 2]),
    ]
    assert [read(one) for one in bad] == [None] * len(bad)
    assert read(("unknown", 1)) is None


def test_an_invalid_block_is_no_message():
    good = read(update(entries=[], blocks=[block()]))
    assert good.changes.entries["x"][0].value == (Pid(1, "a", 0, 7), None, 0)
    bad = [
        b"",
        b"no block",
        block(keys=[]),
        block(keys=["x", "y"]),
        block(keys=[1.5]),
        block(keys=[["text"]]),
        block(values=[{}]),
        block(values=[[b"", b""]]),
        block(replicas=[1]),
        block(replicas=[-1]),
        block(nodes=[1]),
        block(events=[0]),
        block(numbers=["text"]),
    ]
    assert [read(update(blocks=[one])) for one in bad] == [None] * len(bad)


def test_all_entries_arrive_as_they_were_sent():
    row = Pid(1, "c", 2, 3), "value", 0
    values = [row, (row[0], (b"encoded",), 1), (row[0], 2**63, 0), (row[0], row[0], 0), (1,), None]
    keys = ["text", 5, None, b"bytes", (b"encoded",), 2**70, ("meta", "x"), ME]
    source, target = ReplicatedMap(ME), ReplicatedMap(OTHER)
    for number, key in enumerate(keys):
        source.put(key, values[number % len(values)])
        for value in values:
            source.put((b"%d" % len(source.entries),), value)
    source.put("deleted", row)
    source.delete("deleted")
    message = packed(ME, source.changes_since({}), False)
    assert message.blocks
    assert message.entries
    target.receive(read(decode(encode(message.to_tuple()))).changes)
    assert target.entries == source.entries
    for key, versions in source.entries.items():
        assert target.versions(key) == source.versions(key)
        assert [one.value for one in target.entries[key]] == [one.value for one in versions]


def test_crdt_13_a_new_replica_gets_the_whole_map_at_once():
    network = Network(0, size=2)
    for key in range(1000):
        network.replicas["n0"].map.put(key, 1)
    network.do("n0", network.replicas["n0"].flush())
    network.deliver_all()
    network.end("n1")
    network.start("n1")
    network.deliver_all()
    assert len(network.replicas["n1"].map.entries) == 1000


def test_only_one_replica_sends_a_large_map_to_a_new_one():
    network = Counting(0, size=3)
    for key in range(3000):
        network.replicas["n0"].map.put(key, 1)
    network.settle()
    network.end("n2")
    network.start("n2")
    large = []
    while any(network.sessions.values()):
        for queue in network.sessions.values():
            large += [one for one in queue if one[0] == "update" and len(one[6]) > 1000]
        network.deliver(*next(pair for pair, queue in network.sessions.items() if queue))
    assert len(network.replicas["n2"].map.entries) == 3000
    assert len({one[1] for one in large}) == 1  # the senders
    network.settle()
    network.check()


def joining_a_large_map():
    """Return a network in which n2 has met the others, and n0's map is on its way to n2."""
    network = Network(0, size=3)
    network.end("n2")
    for key in range(20_000):
        network.replicas["n0"].map.put(key, True)
    network.deliver_all()
    for _ in range(2):
        network.tick()
        network.deliver_all()
    network.start("n2")
    for other in ("n0", "n1"):
        network.deliver(other, "n2")
        network.deliver("n2", other)
    return network


def answers_to_a_request(network, name):
    greeting = read(network.replicas["n2"].greeting().to_tuple())
    _, effects = network.replicas[name].message(greeting, network.now)
    return [one for one in effects if isinstance(one, SendChanges)]


def test_a_large_map_is_waited_for_and_not_sent_again_while_it_may_be_on_its_way():
    network = joining_a_large_map()
    new = network.replicas["n2"]
    for _ in range(int(ANSWER_TIMEOUT) + 2):
        network.tick()
    assert answers_to_a_request(network, "n0") == answers_to_a_request(network, "n1") == []
    assert (new.is_catching_up, new.is_synced()) == (True, False)
    network.deliver_all()
    assert (new.is_catching_up, new.is_synced()) == (False, True)


def test_another_replica_sends_the_large_map_if_the_first_one_is_lost():
    network = joining_a_large_map()
    network.end("n0")
    network.deliver_all()
    assert network.replicas["n2"].map.versions(0)


def test_a_large_answer_is_not_left_to_an_older_replica_that_lacks_the_map():
    older, holder, new = (Exchange(Pid(age, f"n{age}", 0, 1)) for age in range(3))
    for key in range(2_000):
        holder.map.put(key, True)
    for peer in (older, new):
        _, effects = holder.message(read(peer.greeting().to_tuple()), 0.0)
        assert [one.pid for one in effects if isinstance(one, SendChanges)] == [peer.me]


def test_a_replica_that_has_the_map_has_caught_up_even_if_a_peer_is_always_ahead():
    network = joining_a_large_map()
    busy, new = network.replicas["n1"], network.replicas["n2"]
    busy.map.put("ahead", True)
    new.message(read(busy.greeting().to_tuple()), network.now)
    while network.sessions["n0", "n2"]:
        network.deliver("n0", "n2")
    network.tick()
    assert (new.is_behind(), new.is_catching_up) == (True, False)


def test_a_new_replica_stops_waiting_for_a_map_that_nobody_has_any_more():
    network = joining_a_large_map()
    network.end("n0")
    network.end("n1")
    assert not network.replicas["n2"].is_catching_up


def test_a_replica_asks_for_missing_changes_although_its_peer_never_pauses():
    network = Network(0, size=2)
    network.deliver_all()
    busy, lagging = network.replicas.values()
    busy.map.put("missing", 1)
    busy.flush()  # this change never arrives, as if too many had been waiting
    for number in range(4):
        busy.map.put(number, 1)
        network.tick()
        network.deliver_all()
    assert lagging.map.versions("missing")
