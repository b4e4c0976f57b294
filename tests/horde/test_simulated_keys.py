"""Keys on simulated nodes, with clients that send during every fault by the seed.

Each client sends numbered items to a few keys, by calls and casts. At the end no cart has an item
twice, and the items of a client are in its order. What else must be there depends on the faults.
"""

import os
from collections import Counter
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random

import pytest

from otpy import MaybeHandled, NotHandled, Ok, OtpyError, Reply, horde, process
from otpy._distribution.codec import decode
from otpy._simulation.faults import KINDS
from otpy.horde import dynamic_supervisor
from otpy.horde._hosting.shards import Shards
from otpy.horde._hosting.waker import Waker
from otpy.horde._key.loop import KeyLoop
from otpy.horde._routing._machines.directory import Directory
from otpy.horde._routing._machines.routes import Routes
from otpy.horde._storage.sqlite import twin_of
from tests.helpers.simulations import in_parts
from tests.horde.carts import Cart, SavedCart, Store, processes, start
from tests.horde.key_shop import enlarge_map
from tests.horde.stored_shop import URL
from tests.horde.stored_shop import batches as batches
from tests.simulation.searches import NAMES, Search, breaks_within

pytestmark = [pytest.mark.usefixtures("quiet_log", "batches"), pytest.mark.search]
SEEDS = int(os.environ.get("OTPY_KEYS_SEEDS", "3"))


class Clients:
    """A client on each node. An item is the number of its client and its own."""

    def __init__(self, sim, cls, pause):
        self.sim, self.cls, self.pause = sim, cls, pause
        self.draw = Random(f"clients {sim.seed}")
        self.numbers = count()
        self.nodes = {}
        self.sending = {}  # the clients that go on, by their nodes
        self.running = set()  # the nodes whose clients have not ended
        self.keys = set()
        self.outcomes = {}  # "answered", "cast", "maybe" or "not", by item
        self.errors = []
        self.longest = 0.0  # the seconds of the longest call

    def let_pass(self, seconds):
        """Start a client on each node that lacks one, and let time pass."""
        for name, node in self.sim.nodes.items():
            if self.nodes.get(name) is not node and node.state == "running":
                self.nodes[name] = node
                self.sending[name] = client = next(self.numbers)
                self.running.add(name)
                node.make("green", self.send, (name, client)).start()
        self.sim.let_pass(seconds)

    def send(self, name, client):
        process.sleep(0.01)
        while self.sending.get(name) == client:
            key = self.draw.randrange(3 + int(self.sim.elapsed / 3))  # new ones keep coming
            self.keys.add(key)
            item = (client, next(self.numbers))
            self.outcomes[item] = "maybe"
            began = self.sim.elapsed
            try:
                if self.draw.random() < 0.4:
                    horde.cast("carts", (self.cls, key), item)
                    self.outcomes[item] = "cast"
                else:
                    horde.call("carts", (self.cls, key), item, 10.0)
                    self.outcomes[item] = "answered"
            except NotHandled:
                self.outcomes[item] = "not"
            except MaybeHandled:
                pass
            except OtpyError as error:
                self.errors.append(error)
            self.longest = max(self.longest, self.sim.elapsed - began)
            process.sleep(self.draw.uniform(0.0, self.pause))
        self.running.discard(name)

    def cast_on_all_nodes(self, key):
        self.keys.add(key)
        for name in self.sim.names:
            item = (-1 - self.sim.names.index(name), next(self.numbers))
            self.outcomes[item] = "cast"
            self.sim.call(name, horde.cast, "carts", (self.cls, key), item)

    def check(self, *kept, unasked=None):
        """Stop the clients, and check the carts. Items with these outcomes must be there."""
        self.sending.clear()
        self.sim.let_pass(20.0)
        if unasked is not None:  # before any request wakes a key
            unasked()
        running = Counter(key for key, _ in processes(self.sim))
        assert all(number == 1 for number in running.values()), f"run twice: {running}"
        assert not self.errors
        found = Counter()
        for key in sorted(self.keys):
            items = self.sim.call("a@sim", horde.call, "carts", (self.cls, key), "items")
            found.update(items)
            for client in {client for client, _ in items}:
                own = [x for x in items if x[0] == client and self.outcomes[x] != "maybe"]
                assert own == sorted(own), f"the cart {key} has another order"
        assert max(found.values()) == 1, "an item is there twice"
        assert not [item for item in found if self.outcomes[item] == "not"]
        lost = [item for item, how in self.outcomes.items() if how in kept and item not in found]
        assert not lost, f"lost: {lost}"


def saved_items_outlast_every_fault(sim, cls=SavedCart, check_unasked=None):
    Store.reset()
    clients = Clients(sim, cls, 1.0)
    while sim.calm > sim.sched.clock.time:
        Store.is_away = clients.draw.random() < 0.1
        Store.lost_answers = clients.draw.randrange(3)
        clients.let_pass(clients.draw.uniform(0.5, 3.0))
    Store.is_away = False
    sim.heal()
    clients.let_pass(5.0)
    sim.wait(sim.meshed)
    clients.check("answered", unasked=check_unasked)


class AlarmedCart(Cart):
    """Each item sets the alarm, which notes how many items it has seen."""

    def init(self, key):
        return Ok({"items": [], "seen": 0})

    def handle_call(self, request, from_, state):
        if request != "items":
            self.handle_cast(request, state)
        return Reply(state["items"])

    def handle_cast(self, item, state):
        state["items"].append(item)
        horde.set_alarm(item[1] % 9)

    def handle_alarm(self, state):
        state["seen"] = len(state["items"])


def stored_items_and_alarms_outlast_every_fault(sim):
    def check_alarms():
        rows = twin_of(sim.sched).ask("SELECT state FROM otpy_keys WHERE horde = 'carts'")
        states = [decode(x) for (x,) in rows]
        assert {len(state["items"]) - state["seen"] for state in states} == {0}

    saved_items_outlast_every_fault(sim, AlarmedCart, check_alarms)


def deploys_lose_and_fail_nothing(sim):
    """Each node stops as soon as the last one has started its horde."""
    sim.wait(sim.meshed)
    clients = Clients(sim, Cart, 0.01)
    clients.let_pass(0.2)
    for name in sim.names * 2:
        del clients.sending[name]
        # As behind a load balancer, its requests end first.
        sim.wait(lambda name=name: name not in clients.running)
        node = sim.nodes[name]
        node.halt("normal", 8.0)
        sim.wait(lambda node=node: node.state == "stopped")
        sim.kill(name)
        sim.restart(name)
        sim.wait(sim.meshed)
        clients.let_pass(clients.draw.uniform(0.011, 0.03))
    clients.check("answered", "cast")
    assert set(clients.outcomes.values()) == {"answered", "cast"}


def short_splits_lose_nothing(sim):
    sim.wait(sim.meshed)
    clients = Clients(sim, Cart, 0.1)
    for number in range(4):
        clients.let_pass(2.0)
        alone = clients.draw.choice(sim.names)
        clients.cast_on_all_nodes(0)  # so that casts are on their way at the split
        sim.partition([alone], [name for name in sim.names if name != alone])
        clients.let_pass(clients.draw.uniform(0.0, 0.002))
        clients.cast_on_all_nodes(-1 - number)  # a new key
        clients.let_pass(clients.draw.uniform(0.01, 1.5))
        sim.heal()
        sim.wait(sim.meshed)
    clients.check("answered", "cast")


class LoneCart(Cart):
    """It notes if its key has another process on a node that is not paused."""

    sim, doubled = None, None

    def init(self, key):
        paused = self.sim.sched.drawn.paused
        running = [node for one, node in processes(self.sim) if one == key]
        if sum(self.sim.nodes[node] not in paused for node in running) > 1:
            self.doubled.append((self.sim.elapsed, key, running))
        return Ok([])


class ListeningCart(LoneCart):
    def handle_info(self, message, items):
        pass


class LingeringCart(LoneCart):
    """It has a runner, and gets an entry while it stops."""

    def __init__(self):
        self.seconds = 0.15

    def terminate(self, reason, items):
        process.sleep(self.seconds)


def lone_clients(sim, pause):
    LoneCart.sim, LoneCart.doubled = sim, []
    return Clients(sim, (LoneCart, ListeningCart, LingeringCart)[sim.seed % 3], pause)


def hordes_that_come_and_go_at_once_lose_nothing(sim):
    """Hordes stop and start without waiting for each other, but one always stays."""

    def restart(pause):
        dynamic_supervisor.stop("carts")
        process.sleep(pause)
        start_unsupervised()

    sim.wait(sim.meshed)
    clients = lone_clients(sim, 0.02)
    draw = clients.draw
    for number in range(8):
        restarts = {}
        for name in draw.sample(sim.names, draw.randrange(1, len(sim.names))):
            clients.let_pass(draw.choice((0.0005, 0.002, 0.02)))
            restarts[name] = sim.call(name, process.spawn, restart, draw.choice((0, 0.001, 0.1)))
            clients.cast_on_all_nodes(-1 - number)
        while any(pid in sim.nodes[name].procs for name, pid in restarts.items()):
            clients.let_pass(0.002)
        if draw.random() < 0.3:
            sim.call(draw.choice(sim.names), dynamic_supervisor.redistribute, "carts")
    clients.check("answered", "cast")
    assert (set(clients.outcomes.values()), LoneCart.doubled) == ({"answered", "cast"}, [])


def start_unsupervised():
    def keep(starter):
        process.send(starter, dynamic_supervisor.start_link(name="carts"))
        process.sleep(float("inf"))

    process.spawn(keep, process.self_pid())
    process.receive()


def with_a_quorum_no_key_runs_twice(sim):
    clients = lone_clients(sim, 1.0)
    while sim.calm > sim.sched.clock.time:
        clients.let_pass(2.0)
    sim.heal()
    sim.wait(sim.meshed)
    clients.let_pass(5.0)
    clients.check()
    assert LoneCart.doubled == []


def witnessed_kills_pause_no_call_for_a_second(sim):
    """A dying node's last frames often reach only some peers. Short splits must move nothing."""
    Store.reset()
    clients = lone_clients(sim, 0.05)
    draw = clients.draw
    for number in range(3):
        sim.wait(sim.meshed)
        clients.let_pass(draw.uniform(0.5, 1.0))
        killed, witness, other, _ = draw.sample(sim.names, 4)
        cut = sim.network.cut_one_way(killed, draw.choice((witness, other)))
        for key in range(8):
            clients.cast_on_all_nodes(-1 - 8 * number - key)
        clients.let_pass(draw.uniform(0.0, 0.1))
        for source, target in cut.ways:
            sim.network.break_connection(source, target)
        sim.let_pass(0.0001)
        sim.kill(killed)
        sim.network.mend(cut)
        sim.network.show_exit(killed, witness)
        clients.let_pass(draw.choice((0.0001, 0.01, 1.5)))
        sim.restart(killed)
    clients.let_pass(2.0)
    assert clients.longest < 1.0
    sim.partition(sim.names[:2], sim.names[2:])
    clients.let_pass(2.0)
    sim.heal()
    clients.check("answered")
    assert LoneCart.doubled == []


FAULTS = Search(
    saved_items_outlast_every_fault,
    partial(start, idle_timeout=3.0),
    faults=4,
    window=(2.0, 30.0),
    kinds=KINDS,
)
STORED = Search(
    stored_items_and_alarms_outlast_every_fault,
    partial(start, idle_timeout=1.0, store=URL),
    faults=4,
    window=(2.0, 30.0),
    kinds=KINDS,
)
DEPLOYS = Search(deploys_lose_and_fail_nothing, start, faults=0)
SPLITS = Search(short_splits_lose_nothing, start, faults=0)
CHURN = Search(
    hordes_that_come_and_go_at_once_lose_nothing, start_unsupervised, 0, nodes=(*NAMES, "d@sim")
)
KILLS = Search(
    witnessed_kills_pause_no_call_for_a_second,
    partial(start, store=URL),
    0,
    nodes=(*NAMES, "d@sim"),
)
QUORUM = Search(with_a_quorum_no_key_runs_twice, partial(start, quorum=NAMES, takeover_after=1), 5)


@in_parts(SEEDS, 3)
@pytest.mark.parametrize(
    "search",
    [FAULTS, STORED, DEPLOYS, SPLITS, CHURN, KILLS, QUORUM],
    ids=lambda one: one.test.__name__,
)
def test_the_promises_hold(search, seeds):
    search.run(seeds)


@in_parts(SEEDS, 3)
@pytest.mark.parametrize(
    "search", [FAULTS, DEPLOYS, CHURN, KILLS, QUORUM], ids=lambda one: one.test.__name__
)
def test_the_promises_hold_if_new_nodes_must_catch_up_before_they_get_shards(search, seeds):
    def with_a_large_map(sim):
        sim.wait(sim.meshed)
        sim.let_pass(0.1)
        enlarge_map(sim)
        search.test(sim)

    replace(search, test=with_a_large_map).run(seeds)


# Mistakes, each of which a search must find.


def casts_are_not_sent_again(monkeypatch):
    monkeypatch.setattr(Routes, "_take_back", lambda self, route: route.sent.clear())


def nothing_is_handed_over(monkeypatch):
    monkeypatch.setattr(KeyLoop, "_encode", lambda self: None)


def each_side_adds_keys(monkeypatch):
    follow = Shards._follow
    monkeypatch.setattr(Shards, "_follow", lambda self, gone: follow(self, lambda _: True))


def grants_list_no_keys(monkeypatch):
    monkeypatch.setattr(Directory, "hosts", lambda self, identity: [])


def no_key_is_woken(monkeypatch):
    monkeypatch.setattr(Waker, "start", lambda self: None)


def the_store_ignores_versions(monkeypatch):
    def save_state(self, key, items, version):
        Store.rows[key] = (list(items), version)
        return True

    monkeypatch.setattr(Store, "save_state", save_state)


@pytest.mark.long
@pytest.mark.parametrize(
    ("mistake", "search"),
    [
        (casts_are_not_sent_again, SPLITS),
        (each_side_adds_keys, SPLITS),
        (each_side_adds_keys, QUORUM),
        (each_side_adds_keys, KILLS),
        (grants_list_no_keys, CHURN),
        (nothing_is_handed_over, DEPLOYS),
        (no_key_is_woken, STORED),
        (the_store_ignores_versions, FAULTS),
    ],
)
def test_a_seeded_mistake_is_found(monkeypatch, mistake, search):
    mistake(monkeypatch)
    assert breaks_within(40, search)
