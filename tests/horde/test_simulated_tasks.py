"""Accounts on simulated nodes, which move money by saved requests during every fault by the seed.

A transfer goes straight to its receiver, or first waits for a task or a timer, or passes through a
key that deletes itself. A receiver may decline it, and the sender then takes the money back.
"""

import os
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random

import pytest

from otpy import GenServer, Ok, OtpyError, Stop, StoreError, gen_server, horde, process
from otpy._distribution.codec import decode
from otpy.horde._hosting.waker import Waker
from otpy.horde._key.receipts import KeyReceipts
from otpy.horde._storage import archive
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.sqlite import twin_of
from otpy.horde._storage.table_store import TableStore
from tests.helpers.simulations import in_parts
from tests.horde.carts import Store, start
from tests.horde.stored_shop import URL
from tests.horde.stored_shop import batches as batches
from tests.simulation.searches import Search, breaks_within

pytestmark = [pytest.mark.usefixtures("quiet_log", "batches", "archive_faults"), pytest.mark.search]
SEEDS = int(os.environ.get("OTPY_TASKS_SEEDS", "3"))
ACCOUNTS = range(4)
WAYS = ("straight", "straight", "task", "timer", "courier")


@pytest.fixture
def archive_faults(monkeypatch):
    def faulty(function, *arguments, **keywords):
        if Store.is_away:
            raise StoreError("the store is away")
        result = function(*arguments, **keywords)
        process.sleep(0.005)
        return result

    for name in ("find", "add"):
        monkeypatch.setattr(archive, name, partial(faulty, getattr(archive, name)))


class Declined(Exception):
    pass


def may_crash(chance=0.01):
    if Bank.current.is_open and Bank.current.draw.random() < chance:
        raise RuntimeError("by chance")


def approve(coin):
    Bank.current.task_ids.add((coin, horde.task_id()))
    process.sleep(Bank.current.draw.choice([0, 0.1, 2, 7]))
    may_crash(0.2)
    return coin


class Account(GenServer, green=True):
    """Its state is a list of entries. Each has an event, a coin, and perhaps another account."""

    def init(self, key):
        self.key = key
        return Ok([])

    def enter(self, entries, event, coin, other=None):
        entries.append((event, coin, other))
        horde.after_save(Bank.current.announced.append, (event, coin))
        may_crash()

    @gen_server.request
    def transfer(self, entries, coins, to, way, stops):
        for coin in coins:
            if way == "task":
                horde.start_task(approve, coin, then=partial(Account.send, to))
            elif way == "timer":
                horde.start_task(Account.send(to, coin), after=coin % 8)
            elif way == "courier":
                self.pay((Courier, coin // 8), Courier.carry(coin, to), coin)
            else:
                self.send(entries, to, coin)
            self.enter(entries, "debit", coin)
        return Stop("normal", reply=len(entries)) if stops else len(entries)

    def pay(self, child, request, coin):
        then = partial(Account.confirm, coin)
        horde.tell("carts", child, request, then=then, on_error=partial(Account.refund, coin))

    @gen_server.request
    def send(self, entries, to, coin):
        self.pay((type(self), to), Account.credit(coin, self.key), coin)
        self.enter(entries, "sent", coin, to)

    @gen_server.request(raises=Declined)
    def credit(self, entries, coin, sender):
        if sender is not None and Bank.current.draw.random() < 0.2:
            raise Declined
        self.enter(entries, "credit", coin, sender)
        return coin

    @gen_server.request
    def confirm(self, entries, coin, reply):
        self.enter(entries, "confirmed", reply)

    @gen_server.request
    def refund(self, entries, coin, error):
        self.enter(entries, "refund", coin)


class AsyncAccount(Account):
    async def init(self, key):
        return super().init(key)


class HandingAccount(Account, green=False):
    def hand_off(self, entries):
        return entries


class Courier(GenServer, green=True):
    def init(self, key):
        return Ok(key)

    @gen_server.request
    def carry(self, key, coin, to):
        horde.tell("carts", (Bank.current.cls, to), Account.credit(coin, None))
        horde.delete("carts", (Courier, key))
        may_crash()
        return coin


class Bank:
    """A client on each node, and what the world has seen."""

    current = None

    def __init__(self, sim):
        self.sim = sim
        self.cls = (Account, AsyncAccount, HandingAccount)[sim.seed % 3]
        self.draw = Random(f"bank {sim.seed}")
        self.is_open = True
        self.coins = count()
        self.nodes = {}
        self.orders = []
        self.replies = set()
        self.task_ids = set()
        self.announced = []

    def let_pass(self, seconds):
        for name, node in self.sim.nodes.items():
            if self.nodes.get(name) is not node and node.state == "running":
                self.nodes[name] = node
                node.make("green", self.order).start()
        self.sim.let_pass(seconds)

    def order(self):
        draw = self.draw
        while self.is_open:
            process.sleep(draw.uniform(0.01, 1.5))
            sender, to = draw.sample(ACCOUNTS, 2)
            coins = [next(self.coins) for _ in range(draw.choice([1, 1, 4]))]
            request = Account.transfer(coins, to, draw.choice(WAYS), draw.random() < 0.05)
            self.orders.append((sender, coins[-1], request))
            self.call(*self.orders[-1])
            self.call(*draw.choice(self.orders[-draw.choice([3, 100]) :]))

    def call(self, sender, coin, request):
        with suppress(OtpyError):
            reply = horde.call("carts", (self.cls, sender), request, 3, request_id=coin)
            self.replies.add((sender, coin, reply))

    def deploy(self):
        name = self.draw.choice(self.sim.names)
        node = self.sim.nodes.get(name)
        if node is not None and node.state == "running":
            node.halt("normal", 8.0)

    def restart_stopped(self):
        for name, node in [*self.sim.nodes.items()]:
            if node.state == "stopped":
                self.sim.kill(name)
                self.sim.restart(name)

    def cut_power(self):
        """Kill and restart all nodes, so that only the table knows of unfinished transfers."""
        for name in self.sim.names:
            self.sim.kill(name)
        for name in self.sim.names:
            self.sim.restart(name)

    def bodies(self, name=""):
        rows = twin_of(self.sim.sched).ask(
            "SELECT key_text, state FROM otpy_keys "
            f"WHERE horde = 'carts' AND class_name LIKE '%{name}'"
        )
        return [(key, unpacked(state, None)) for key, state in rows]

    def unfinished(self):
        books = [(key, body.books) for key, body in self.bodies()]
        return [(key, one.tasks) for key, one in books if one.tasks or one.is_deleting]

    def check(self):
        assert not self.unfinished()
        states = {int(key): decode(body.state) for key, body in self.bodies("Account")}
        events = Counter(entry[:2] for entries in states.values() for entry in entries)
        assert [one for one in events if events[one] > 1] == [], "handled twice"
        for coin in range(next(self.coins)):
            assert events["debit", coin] == events["credit", coin] + events["refund", coin], coin
            assert events["confirmed", coin] == events["credit", coin], coin
        for sender, entries in states.items():
            for to in states:
                sent = [x for x in coins_of(entries, "sent", to) if events["credit", x]]
                assert sent == coins_of(states[to], "credit", sender), "another order"
        assert self.replies
        for sender, coin, length in self.replies:
            assert states[sender][length - 1] == ("debit", coin, None), "another reply"
        assert not Counter(self.announced) - events, "announced, but not saved"
        assert len(dict(self.task_ids)) == len(self.task_ids), "a task with two ids"
        assert all(events["debit", coin] for coin, _ in self.task_ids), "an unsaved task has run"


def coins_of(entries, event, other):
    return [entry[1] for entry in entries if entry[::2] == (event, other)]


def money_is_conserved(sim):
    Store.reset()
    bank = Bank.current = Bank(sim)
    draw = bank.draw
    while sim.calm > sim.sched.clock.time or sim.elapsed < 20:
        Store.is_away = draw.random() < (0.5 if Store.is_away else 0.1)
        Store.lost_answers = draw.randrange(3)
        if draw.random() < 0.15:
            bank.deploy()
        bank.let_pass(draw.uniform(0.5, 3.0))
        bank.restart_stopped()
    Store.is_away = False
    sim.heal()
    bank.let_pass(10.0)
    bank.restart_stopped()
    bank.is_open = False
    if sim.seed % 2:
        bank.cut_power()
    for _ in range(60):  # no request wakes a key
        sim.let_pass(10.0)
        if not bank.unfinished():
            break
    bank.check()


def search_with(**options):
    return Search(money_is_conserved, partial(start, store=URL, **options), 4, (2.0, 25.0))


SEARCHES = {
    "idle keys": search_with(idle_timeout=1.0),
    "little room": search_with(check_rows=False, max_running_tasks=2, takeover_after=1),
}


@in_parts(SEEDS, 3)
@pytest.mark.parametrize("name", SEARCHES)
def test_the_promises_hold(name, seeds):
    SEARCHES[name].run(seeds)


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "method"), [(KeyReceipts, "_save"), (TableStore, "archive"), (Waker, "start")]
)
def test_a_missing_step_is_found(monkeypatch, cls, method):
    monkeypatch.setattr(cls, method, lambda *_: None)
    assert breaks_within(20, SEARCHES["idle keys"])
