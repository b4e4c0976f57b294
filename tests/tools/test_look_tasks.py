"""``otpy tasks`` lists, retries and discards saved tasks, and the views of a key show them."""

import json
import re
import sqlite3
from contextlib import closing

import pytest

from otpy.horde._storage.row_body import BEGINNING
from tests.helpers.waiting import until
from tests.tools.looking import Shop

ORDERS = """
import os
from tenacity import stop_after_attempt
from otpy import GenServer, Ok, gen_server, horde, process

@horde.task_options(stop=stop_after_attempt(1))
def charge(card):
    if not os.path.exists("repaired"):
        raise ConnectionError("no bank\\x1b[2J")

def linger():
    process.receive()

class Order(GenServer, green=True):
    def init(self, key):
        if os.path.exists("broken"):
            raise RuntimeError("no start")
        return Ok([])
    @gen_server.request
    def place(self, notes, timers):
        for _ in range(timers):
            horde.start_task(Order.paid("visa"), after=9000)
        return horde.start_task(charge, "visa", then=Order.paid)
    @gen_server.request
    def paid(self, notes, receipt):
        notes.append("is paid")
    @gen_server.request
    def close(self, notes):
        id_ = horde.start_task(linger)
        horde.delete("orders", (Order, "ann"))
        return id_

def call(key, name, *args):
    return horde.call("orders", (Order, key), getattr(Order, name)(*args))

def stop(key):
    horde.stop("orders", (Order, key))

def clear():
    for key in horde.stored_keys("orders", Order):
        horde.delete("orders", key)

children = [horde.child_spec(name="orders", store="sqlite:///orders.db")]
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with closing(Shop(tmp_path_factory.mktemp("orders"))) as shop:
        (shop.folder / "orders.py").write_text(ORDERS)
        shop.start("a", "b", target="orders:children")
        yield shop


@pytest.fixture
def shop(nodes):
    yield nodes
    for name in ("repaired", "broken"):
        (nodes.folder / name).unlink(missing_ok=True)
    nodes.eval("a", "orders.clear()")


def failed_task(shop, key="ann", timers=0, stops=True):
    id_ = shop.eval("a", f"orders.call({key!r}, 'place', {timers})").strip("'")
    until(lambda: f"{id_}  failed" in shop.look("tasks", code=1), 30)
    if stops:
        shop.eval("a", f"orders.stop({key!r})")
    return id_


def database(shop):
    return closing(sqlite3.connect(shop.folder / "orders.db", isolation_level=None, timeout=30))


@pytest.mark.parametrize("stops", [False, True])
def test_the_views_of_a_key_have_its_tasks_without_their_arguments(shop, stops):
    id_ = failed_task(shop, f"eve-{stops}", 11, stops)
    text = shop.look("inspect", f"eve-{stops}")
    assert re.search(rf"charge: failed, 1 attempt\n +id +{id_}\n.*no bank\\x1b", text)
    assert "and 2 more tasks" in text
    export, _ = shop.run("keys", "--export", "--with-secrets")
    failed, timer, *_ = json.loads(export)["tasks"]
    assert (failed["id"], timer["status"]) == (id_, "pending")
    assert timer["next_attempt"].endswith("+00:00")
    assert "visa" not in text + export + shop.look("tasks", "--json", code=1)
    assert shop.json("keys", "orders", "Order")["items"][0]["alarm"] is None


def test_failed_tasks_come_first(shop):
    assert shop.json("tasks")["items"] == []
    ids = [failed_task(shop, key, timers=8) for key in range(3)]
    shop.look("tasks", "--discard", ids[0])
    tasks = shop.json("tasks", "orders", code=1)["items"]
    assert [task["status"] for task in tasks] == ["failed"] * 2 + ["pending"] * 24
    with shop.terminal("tasks") as terminal:
        terminal.prints("charge of orders.Order 1 in orders", "--all shows the rest")
        assert terminal.wait() == 1


def test_a_retried_task_reaches_its_key(shop):
    id_ = failed_task(shop)
    (shop.folder / "repaired").touch()
    assert "charge of orders.Order ann" in shop.look("tasks", "--retry", id_)
    shop.nodes["a"].until(f"retries the task {id_}")
    until(lambda: "is paid" in shop.look("keys", "orders", "Order", "ann"), 30)
    assert "there is no task" in shop.look("tasks", "--retry", id_, code=2)


def test_a_discarded_task_no_longer_holds_up_a_deletion(shop):
    id_ = shop.eval("a", "orders.call('ann', 'close')").strip("'")
    until(lambda: "is deleted when its tasks have ended" in shop.look("inspect", "ann"), 30)
    assert "already running" in shop.look("tasks", "--retry", id_)
    assert shop.json("tasks", "--discard", id_)["items"][0]["is_deleting"]
    shop.nodes["a"].until(f"discards the task {id_}")
    until(lambda: shop.json("keys")["items"] == [], 30)


def test_a_key_that_does_not_start_keeps_its_task(shop):
    id_ = failed_task(shop, "bob")
    (shop.folder / "broken").touch()
    assert re.search("not confirmed.*no start", shop.look("tasks", "--discard", id_, code=1))
    assert id_ in shop.look("tasks", code=1)


def test_damaged_tasks_are_reported(shop):
    failed_task(shop)
    with database(shop) as connection:
        connection.execute("UPDATE otpy_keys SET state = ? WHERE key_text = 'ann'", [BEGINNING])
    assert "cannot read the tasks of orders.Order ann" in shop.look("tasks", code=1)


def test_an_outage_does_not_look_like_an_unknown_id(shop):
    with database(shop) as connection:
        connection.execute("BEGIN EXCLUSIVE")
        assert "did not answer" in shop.look("tasks", "--retry", "7", "--timeout", "2", code=1)
