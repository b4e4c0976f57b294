"""A member stops if a replay of its log gives another state than the commands gave at first."""

import itertools
from collections import defaultdict

import pytest

from otpy import ra, self_pid
from otpy.ra import _replay_checks
from otpy.ra._machines.digest_pace import Allowance
from otpy.ra._state_checks import LARGE_STATE
from otpy.ra._state_record import StateRecord
from tests.ra.simulated_counters import A, B, C

PRICES = {}  # by node: the price of an order in the release that it runs
SENT = []
TICKS = itertools.count()  # stands in for a clock


class Till(ra.Machine):
    def init(self, config):
        return defaultdict(int)

    def apply(self, meta, command, state):
        match command:
            case "order" | ("order", _) | {"do": "order"} | -1:
                state["cents"] += PRICES[self_pid().node]
                return state, state["cents"], [ra.Call(SENT.append, (state["cents"],))]
            case "stamp":
                state["at"] = next(TICKS) + 1
            case "grow":
                state["ballast"] = bytes(LARGE_STATE)
            case "checkpoint":
                return state, None, [ra.Checkpoint()]
            case "snapshot":
                return state, None, [ra.ReleaseCursor()]
            case _:
                state["visits"] += 1
        return state, None


class Shop:
    """A cluster whose nodes each run a release with one price."""

    def __init__(self, group):
        self.group, self.sim = group, group.sim

    def send(self, *commands, on=A):
        def send_all(name):
            return [ra.process_command(name, one, timeout=30.0).reply for one in commands]

        return self.group.do(send_all, on=on)[-1]

    def kill(self, *nodes):
        for node in nodes:
            self.sim.kill(node)

    def start(self, price, *nodes, release=None):
        Till.release_name = release or f"price {price}"
        for node in nodes:
            PRICES[node] = price
            self.sim.restart(node)
        self.sim.let_pass(0.1)

    def deploy(self, price, *nodes, **options):
        self.kill(*nodes)
        self.start(price, *nodes, **options)

    def cents(self, on=A):
        read = ra.consistent_query
        return self.group.do(read, lambda state: state.get("cents"), on=on, timeout=30.0).value

    def refusal(self, on=A):
        return str(self.group.refusal(ra.consistent_query, dict, on=on, timeout=30.0))

    def awaits(self, cents, *nodes):
        for node in nodes:
            self.sim.wait(lambda node=node: "raft_stopped" not in self.group.problems(node))
            assert self.cents(node) == cents

    def record(self, node):
        return StateRecord.decode(self.group.stores[node].checkpoints.read_digest("counter"))


@pytest.fixture
def shop(counters, monkeypatch):
    def make(size=1, **timings):
        monkeypatch.setattr(Till, "release_name", "price 100")
        PRICES.update(dict.fromkeys((A, B, C), 100))
        return Shop(counters(size, Till, **timings))

    return make


@pytest.fixture
def costly_digests(monkeypatch):
    """Each digest counts for 2 ms, although it takes no virtual time."""
    spend = Allowance.spend
    monkeypatch.setattr(Allowance, "spend", lambda self, now, _: spend(self, now, 0.002))


@pytest.mark.parametrize("keeps_log", [False, True])
def test_a_new_price_is_refused_and_the_old_release_has_the_confirmed_state(
    shop, monkeypatch, keeps_log
):
    monkeypatch.setattr(Till, "keeps_log", keeps_log)
    shop = shop()
    shop.send("order", "order")
    SENT.clear()
    for _ in range(2):
        shop.deploy(120, A)
        assert "start the previous release here once more" in shop.refusal()
        shop.sim.let_pass(10.0)
        assert "ra.accept_replay('counter')" in shop.group.problems()["raft_stopped"]
        shop.group.do(ra.stop_server)
    assert not SENT
    shop.deploy(100, A)
    assert shop.cents() == 200
    shop.group.do(ra.stop_server)  # as the error advises
    shop.deploy(120, A)
    assert shop.send("order") == 320
    shop.deploy(120, A)
    assert shop.cents() == 320


@pytest.mark.parametrize("copy", ["checkpoint", "snapshot", "visit"])
def test_a_replay_stores_no_copy_before_it_is_checked(shop, monkeypatch, copy):
    shop = shop()
    with monkeypatch.context() as patch:  # only the next release takes copies on the way
        patch.setattr("otpy.ra._copies.Copies.saved", lambda self: None)
        shop.send("order", copy, *["visit"] * 5)
    shop.group.timings = ra.Timings(heartbeat=0.5, election=2.0, snapshot_entries=4)
    shop.deploy(120, A)
    shop.refusal()
    shop.deploy(100, A)
    assert shop.cents() == 100


@pytest.mark.parametrize("copy", ["checkpoint", "snapshot"])
def test_only_the_commands_after_the_last_copy_must_keep_their_meaning(shop, copy):
    shop = shop()
    shop.send("order", copy, "visit")
    shop.sim.let_pass(0.1)
    shop.deploy(120, A)
    assert shop.send("order") == 220
    shop.deploy(130, A)
    shop.refusal()


@pytest.mark.parametrize(
    ("usual", "last"),
    [("visit", "order"), (("visit", 1), ("order", 1)), ({"do": 0}, {"do": "order"}), (1, -1)],
)
@pytest.mark.usefixtures("costly_digests")
def test_a_change_of_only_the_last_command_of_a_burst_is_noticed(shop, usual, last):
    shop = shop()
    shop.send(*[usual] * 20)
    applied = shop.group.do(ra.local_query, len).applied
    assert shop.record(A).index < applied, "the burst has used up its allowance"
    shop.send(last)
    shop.deploy(120, A)
    shop.refusal()


@pytest.mark.usefixtures("costly_digests")
def test_the_end_of_a_burst_is_recorded_soon_and_digests_keep_to_their_allowance(shop, monkeypatch):
    def digest_of(state, original=_replay_checks.digest_of):
        digests.append(None)
        return original(state)

    digests = []
    monkeypatch.setattr(_replay_checks, "digest_of", digest_of)
    shop = shop()
    shop.send(*["visit"] * 50)
    shop.sim.let_pass(0.5)
    assert len(digests) < 12
    assert shop.record(A).index == shop.group.do(ra.local_query, len).applied


def test_a_large_state_is_recorded_only_in_a_lull(shop):
    shop = shop()
    shop.send("grow", "checkpoint")
    before = shop.record(A)
    for _ in range(10):
        shop.send("order")
        shop.sim.let_pass(0.3)
    assert shop.record(A) == before
    shop.sim.let_pass(1.0)
    shop.deploy(120, A)
    shop.refusal()


def test_a_clock_in_apply_is_refused_until_the_operator_accepts_the_replay(shop):
    shop = shop()
    shop.send("order", "stamp")
    assert shop.group.refusal(ra.accept_replay).reason == "not_stopped"
    shop.deploy(100, A)
    assert "use meta.time" in shop.refusal()
    shop.group.do(ra.accept_replay)
    accepted = shop.group.do(ra.consistent_query, dict).value
    assert not shop.group.problems()
    shop.sim.let_pass(0.1)
    shop.deploy(100, A)
    assert shop.group.do(ra.consistent_query, dict, timeout=30.0).value == accepted


def test_a_query_that_reads_a_missing_key_stops_no_replay(shop):
    shop = shop()
    shop.group.do(ra.consistent_query, lambda state: state["stranger"])
    shop.send("order")
    shop.deploy(100, A)
    assert shop.cents() == 100


def test_a_backup_carries_the_record_of_its_log(shop, monkeypatch, tmp_path):
    monkeypatch.setattr("otpy.ra.write_new", lambda path, data: files.append(data))
    files, shop = [], shop()
    shop.send("order")
    shop.group.do(ra.backup, tmp_path / "healthy")
    shop.send("order")
    shop.deploy(120, A)
    shop.refusal()
    shop.group.do(ra.backup, tmp_path / "stopped", local=True)

    def restore(data, price):
        shop.kill(A)
        (tmp_path / "file").write_bytes(data)
        shop.group.stores[A] = ra.MemoryStore()
        ra.restore(tmp_path / "file", shop.group.stores[A], A)
        shop.start(price, A)

    healthy, stopped = files
    restore(healthy, 120)
    assert shop.send("order") == 220
    restore(stopped, 120)
    shop.refusal()
    shop.deploy(100, A)
    assert shop.send("order") == 300
    shop.deploy(120, A)  # the new epoch is checked, too
    shop.refusal()


# Three members.


@pytest.fixture
def crashed(shop):
    """All members were killed after an order that only the leader A had applied."""
    shop = shop(3)
    shop.send("visit")
    shop.sim.let_pass(1.0)
    assert shop.send("order") == 100
    shop.kill(A, B, C)
    assert shop.record(A).index > max(shop.record(B).index, shop.record(C).index)
    return shop


def elect(shop, node):
    shop.group.do(ra.trigger_election, on=node)


@pytest.mark.parametrize("leader", [A, B])
def test_the_others_do_not_outvote_the_old_leader(crashed, leader):
    crashed.start(120, A, B, C)
    elect(crashed, leader)
    for node in (leader, A, B, C):
        crashed.refusal(node)
    crashed.sim.let_pass(20.0)
    for node in (A, B, C):
        assert "a different state" in crashed.refusal(node)
    crashed.deploy(100, A, B, C)
    crashed.awaits(100, A, B, C)


@pytest.mark.parametrize("release", [None, "price 100"], ids=["code", "setting"])
@pytest.mark.parametrize("mended", [A, C])
def test_a_late_old_leader_stops_the_others_and_one_old_release_mends_all(crashed, release, mended):
    crashed.start(120, B, C, release=release)
    crashed.sim.let_pass(10.0)
    crashed.start(120, A, release=release)
    crashed.sim.let_pass(300.0)
    for node in (A, B, C):
        crashed.refusal(node)
    crashed.deploy(100, mended)
    began = crashed.sim.elapsed
    crashed.awaits(100, A, B, C)
    assert crashed.sim.elapsed - began < 15.0


def test_one_call_accepts_the_replay_for_all_members(crashed):
    crashed.start(120, A, B, C)
    crashed.refusal(C)
    crashed.sim.let_pass(2.0)
    crashed.group.do(ra.accept_replay, on=C)
    crashed.awaits(120, A, B, C)
    crashed.sim.let_pass(1.0)
    crashed.deploy(120, A, B, C)
    assert crashed.send("order") == 240


@pytest.mark.parametrize("command", ["visit", "snapshot"])
def test_members_that_have_answered_since_go_on_and_the_old_leader_waits(crashed, command):
    crashed.start(120, B, C)
    crashed.send(command, on=B)
    crashed.start(120, A)
    crashed.sim.let_pass(150.0)  # by now A seldom asks for a copy
    assert crashed.cents(B) == crashed.cents(C) == 120
    assert "accept_replay" in crashed.refusal(A)
    crashed.group.do(ra.accept_replay)
    crashed.sim.let_pass(1.0)
    assert crashed.cents(A) == 120


def test_a_harmless_release_passes_on_all_members(crashed):
    crashed.start(100, A, B, C, release="refactored")
    assert crashed.send("order", on=B) == 200
    crashed.sim.let_pass(5.0)
    assert not any(map(crashed.group.problems, (A, B, C)))


def test_a_rolling_deploy_with_kills_keeps_the_confirmed_state(shop):
    shop = shop(3)
    shop.send("order")
    for node in (C, B, A):
        shop.sim.let_pass(2.0)
        shop.deploy(120, node)
        shop.sim.let_pass(10.0)
        shop.awaits(100, A, B, C)


def test_a_clock_in_apply_does_not_stop_the_members_that_outlive_their_leader(shop):
    shop = shop(3)
    shop.send("order", "stamp")
    shop.deploy(100, A)
    shop.sim.let_pass(20.0)
    shop.awaits(100, A, B, C)
