"""A ``Global`` server restarts after a rival has ticked, and only then. The time is simulated."""

import pytest

from otpy import (
    GenServer,
    Global,
    Ok,
    Reply,
    StoreError,
    Supervisor,
    gen_server,
    global_,
    node,
    process,
    supervisor,
)
from otpy.election._shared.jobs import Busy
from otpy.election._stand_ins import StandInStore
from otpy.testing import ClusterSimulation
from tests.helpers.simulations import begin

A, B = NODES = ("a@sim", "b@sim")
NAME = Global("billing")


class Shop:
    """Two nodes with a database, which has the invoices and can be down for some of them."""

    def __init__(self, monkeypatch):
        self.invoices, self.log, self.cut_off = [], [], set()
        self.init_time = self.tick_time = 0
        self.every = 1
        self.sim = ClusterSimulation(1, NODES, cluster="postgresql://app@127.0.0.1/shop")
        for name in ("last_row", "acquire", "renew", "release", "holder"):
            monkeypatch.setattr(StandInStore, name, self.unless_down(getattr(StandInStore, name)))

    def unless_down(self, request):
        def guarded(*args):
            if node.self_() in self.cut_off:
                raise StoreError("the database is down")
            return request(*args)

        return guarded

    def start(self, name, kind="server"):
        begin(self.sim, name, child(self, kind), max_restarts=0)
        self.sim.let_pass(3)

    def stop(self, name):
        self.sim.call(name, supervisor.stop, "tree")

    def inits(self):
        return [where for where, what in self.log if what == "init"]

    def check_billing(self):
        self.sim.let_pass(15)
        count = len(self.invoices)
        self.sim.let_pass(5)
        assert len(self.invoices) > count, "nobody bills"
        assert self.invoices == list(range(1, len(self.invoices) + 1))


def child(shop, kind):
    class Billing(GenServer, every=shop.every):
        def init(self, arg):
            shop.log.append((node.self_(), "init"))
            self.last, seconds, shop.init_time = len(shop.invoices), shop.init_time, 0
            process.sleep(seconds)
            return Ok(None)

        def handle_tick(self, state):
            self.last += 1
            shop.invoices.append(self.last)
            seconds, shop.tick_time = shop.tick_time, 0
            process.sleep(seconds)

        def handle_cast(self, what, state):
            shop.log.append((node.self_(), what))
            process.sleep(1)

        def handle_call(self, request, from_, state):
            return Reply(node.self_())

        def terminate(self, reason, state):
            shop.log.append((node.self_(), reason))

    class Jobs(Supervisor, name=NAME):
        def init(self, arg):
            return supervisor.init([Billing], max_restarts=0)

    return Jobs if kind == "tree" else type("Billing", (Billing,), {}, name=NAME)


@pytest.fixture
def shop(monkeypatch):
    made = Shop(monkeypatch)
    yield made
    made.sim.close()


each_kind = pytest.mark.parametrize("kind", ["server", "tree"])


@each_kind
@pytest.mark.parametrize("rival", ["stays", "leaves", "is_killed"])
@pytest.mark.parametrize("init_time", [0, 10], ids=["idle", "in_init"])
def test_a_holder_that_was_frozen_restarts(shop, kind, rival, init_time):
    shop.init_time = init_time
    for name in NODES:
        shop.start(name, kind)
    shop.sim.pause(A)
    shop.sim.let_pass(30)
    if rival == "leaves":
        shop.stop(B)
    elif rival == "is_killed":
        shop.sim.kill(B)
    shop.sim.resume(A)
    shop.check_billing()
    assert shop.inits()[:2] == [A, B]
    assert len(shop.inits()) == 3


@pytest.mark.parametrize("delay", [0.03, 0.15])
def test_a_rival_that_leaves_just_after_init_counts_too(shop, delay):
    """A standby that wakes from a freeze takes the holder for gone, and then wins the name."""
    shop.every = 0.01
    for name in (B, A):
        shop.start(name)
    shop.sim.partition([A], [B])
    shop.sim.wait(lambda: shop.inits() == [B, A])
    shop.sim.let_pass(delay)
    shop.stop(B)
    shop.check_billing()


@each_kind
def test_a_holder_that_has_waited_in_a_split_restarts(shop, kind):
    for name in NODES:
        shop.start(name, kind)
    shop.sim.partition([A], [B])
    shop.sim.let_pass(30)
    shop.stop(A)
    shop.check_billing()
    assert shop.inits() == [A, B, B]


@pytest.mark.parametrize(("end", "inits"), [("stop", [A, B, B]), ("kill", [A, B])])
def test_a_holder_that_has_never_seen_its_rival_restarts_if_that_has_left(shop, end, inits):
    for name in NODES:
        shop.start(name)
    shop.cut_off = {B}
    shop.sim.kill(A) if end == "kill" else shop.sim.partition([A], [B])
    shop.sim.let_pass(30)
    if end == "stop":
        shop.stop(A)
        shop.sim.let_pass(1)
    shop.cut_off = set()
    shop.check_billing()
    assert shop.inits() == inits


def test_a_holder_restarts_if_its_predecessor_has_finished_a_tick_without_the_name(shop):
    shop.start(A)
    shop.start(B)
    shop.tick_time = 0.5
    shop.sim.wait(lambda: not shop.tick_time)
    shop.sim.call(A, global_.unregister_name, "billing")
    shop.sim.wait(lambda: shop.inits() == [A, B])
    shop.invoices.append(len(shop.invoices) + 1)  # the end of that tick, still under its lease
    shop.stop(A)
    shop.check_billing()


def test_it_handles_its_casts_and_terminates_before_it_restarts(shop, caplog):
    caplog.set_level("INFO", "otpy.supervisor")
    for name in NODES:
        shop.start(name)
    shop.sim.partition([A], [B])
    shop.sim.let_pass(30)
    for number in range(3):
        shop.sim.call(B, gen_server.cast, NAME, number)
    shop.stop(A)
    shop.sim.let_pass(1)
    shop.sim.call(B, gen_server.cast, NAME, "too late")
    shop.check_billing()
    ends = ("lease_lost", "billing")
    assert [what for where, what in shop.log if where == B] == ["init", 0, 1, 2, ends, "init"]
    assert caplog.text.count("may be outdated") == 1
    assert "dropping 1 unhandled cast" in caplog.text


@each_kind
@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("offset", [0, 0.3, 0.6, 0.99])
def test_the_successor_of_a_holder_that_has_ended_starts_once(shop, kind, end, offset):
    for name in NODES:
        shop.start(name, kind)
    shop.sim.let_pass(offset)
    (shop.stop if end == "stop" else shop.sim.kill)(A)
    shop.check_billing()
    assert shop.inits() == [A, B]


@each_kind
@pytest.mark.parametrize("begins", ["before", "during"])
def test_outages_alone_keep_the_state(shop, kind, begins):
    shop.cut_off = set(NODES) if begins == "during" else set()
    for name in NODES:
        shop.start(name, kind)
    for seconds in (7, 120):
        shop.cut_off = set(NODES)
        shop.sim.let_pass(seconds)
        shop.cut_off = set()
        shop.check_billing()
    assert shop.inits() == [A]


def test_a_read_that_other_elections_crowd_out_is_no_outage(shop, monkeypatch, caplog):
    read, refusals = StandInStore.last_row, [Busy("others came first")] * 40

    def crowded(*args):
        if refusals:
            raise refusals.pop()
        return read(*args)

    monkeypatch.setattr(StandInStore, "last_row", crowded)
    shop.start(A)
    assert shop.invoices
    assert "others came first" not in caplog.text


def test_a_freeze_without_a_rival_keeps_the_state(shop):
    shop.start(A)
    shop.sim.pause(A)
    shop.sim.let_pass(30)
    shop.sim.resume(A)
    shop.check_billing()
    assert shop.inits() == [A]


@each_kind
@pytest.mark.parametrize("has_standby", [True, False])
def test_a_tick_that_hangs_after_an_outage_leaves_the_name_to_a_standby(shop, kind, has_standby):
    for name in NODES[: 1 + has_standby]:
        shop.start(name, kind)
    shop.tick_time = 100
    shop.sim.let_pass(2)
    shop.cut_off = set(NODES)
    shop.sim.let_pass(20)
    shop.cut_off = set()
    shop.sim.let_pass(0 if has_standby else 70)
    shop.check_billing()
    assert shop.inits() == [A, B][: 1 + has_standby]


def test_a_long_tick_that_keeps_its_lease_keeps_the_name(shop):
    for name in NODES:
        shop.start(name)
    shop.tick_time = 100
    shop.sim.let_pass(90)
    shop.check_billing()
    assert shop.inits() == [A]
