"""The programs of the page on saved tasks."""

import re
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from otpy import horde, process, supervisor
from otpy.testing import Simulation
from tests.horde.workers import World, work
from tests.horde.workers import workshop as workshop

PAGE = Path(__file__).parents[2] / "docs" / "saved-tasks.md"


def program(monkeypatch, kind):
    module = ModuleType(kind)
    monkeypatch.setitem(sys.modules, kind, module)
    exec(re.findall(rf"```python {kind}\n(.*?)```", PAGE.read_text(), re.DOTALL)[0], vars(module))
    return module


def states_after(cls, *requests):
    def body():
        supervisor.start_link([horde.child_spec(name="bank", store="sqlite:///bank.db")])
        for key, request in requests:
            horde.call("bank", (cls, key), request)
        process.sleep(5)
        return {one.key: one.state for one in horde.stored_states("bank", cls)}

    return Simulation(seed=1).run(body)


def test_an_order_is_paid_at_the_second_attempt_and_declined_only_for_its_card(monkeypatch):
    shop = program(monkeypatch, "order")
    seen = set()

    def charge(cents, idempotency_key):
        if cents == 0:
            raise KeyError("an answer that nobody understands")
        if cents > 100:
            raise ValueError("too much")
        if idempotency_key not in seen:
            seen.add(idempotency_key)
            raise ConnectionError
        return "receipt"

    shop.provider = SimpleNamespace(charge=charge, CardDeclined=ValueError)
    states = states_after(shop.Order, *enumerate(map(shop.Order.place, (0, 5, 500))))
    assert states[0].status == "payment unknown"
    assert (states[1].status, states[2].status) == ("paid: receipt", "declined: too much")


def test_a_refused_transfer_is_refunded(monkeypatch):
    account = program(monkeypatch, "accounts").Account
    states = states_after(account, *[("ann", account.transfer(30, "bob"))] * 2)
    assert (states["ann"].cents, states["bob"].cents) == (70, 130)


def test_ten_newsletters_are_sent_at_a_time(monkeypatch, workshop):
    pytest.importorskip("django")
    news = program(monkeypatch, "newsletter")
    users = SimpleNamespace(get=lambda pk: SimpleNamespace(email_user=lambda *_: work(pk, 1)))
    news.get_user_model = lambda: SimpleNamespace(objects=users)
    s = workshop(hosts="a")
    s.do(lambda _: [horde.start_task(news.send_newsletter, n, "News", "Hello") for n in range(25)])
    s.sim.let_pass(1.5)
    assert (len(World.finished), len(World.attempts)) == (10, 20)
