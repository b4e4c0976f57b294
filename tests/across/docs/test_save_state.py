"""The example of ``load_state``, and the move to a store that ``save_state`` shows."""

import inspect
import re
import sqlite3
import sys
import textwrap
from contextlib import closing
from types import ModuleType

import pytest

from otpy import CallExit, horde, supervisor
from otpy.horde._api.callbacks import load_state, save_state
from otpy.testing import ClusterSimulation

CALLBACKS, IMPORT = (
    textwrap.dedent(re.search(r"(?s)::\n(.*?\n)\S", inspect.getdoc(callback))[1])
    for callback in (load_state, save_state)
)


def release(monkeypatch, code, **names):
    """Return the code as a module, which replaces the previous one."""
    module = ModuleType("durable_shop")
    vars(module).update(names)
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(code, vars(module))
    return module


class Shop:
    """A simulated cluster with the carts of the example, and their old table."""

    def __init__(self, monkeypatch, database):
        self.monkeypatch, self.database, self.options = monkeypatch, database, {}
        self.code = release(monkeypatch, CALLBACKS, execute=self.execute)
        self.execute(self.code.TABLE)
        self.sim = ClusterSimulation(1, ("a@sim", "b@sim"), start=self.start)
        self.sim.wait(self.sim.meshed)

    def execute(self, statement, *values):
        with self.database:
            return self.database.execute(statement, values).fetchall()

    def start(self):
        supervisor.start_link([horde.child_spec(name="carts", **self.options)])

    def restart(self, code=CALLBACKS + IMPORT, **options):
        for name in self.sim.names:
            self.sim.kill(name)
        self.code = release(self.monkeypatch, code, execute=self.execute)
        self.options |= options
        for name in self.sim.names:
            self.sim.restart(name)
        self.sim.wait(self.sim.meshed)

    def add(self, user, *items):
        return self.sim.run(
            horde.call, "carts", (self.code.Cart, user), self.code.Cart.add([*items])
        )


@pytest.fixture
def shop(monkeypatch):
    """The new release, after the old one has saved two carts."""
    with closing(sqlite3.connect(":memory:")) as database:
        made = Shop(monkeypatch, database)
        made.add("ann", "tea")
        made.add("bob", "jam")
        made.restart(CALLBACKS)
        assert made.add("ann", "milk") == ["tea", "milk"]
        made.restart(store="sqlite:///shop.db")
        yield made
        made.sim.close()


def test_used_idle_and_new_keys_need_no_old_rows_after_the_import(shop):
    assert shop.add("ann", "rice") == ["tea", "milk", "rice"]
    assert shop.add("eve", "salt") == ["salt"]
    shop.restart()
    shop.sim.run(shop.code.import_all)
    shop.execute("DROP TABLE carts")
    shop.restart()
    carts = [shop.add(user) for user in ("ann", "bob", "eve")]
    assert carts == [["tea", "milk", "rice"], ["jam"], ["salt"]]


def test_a_deleted_key_does_not_return_whether_or_not_it_was_imported(shop):
    shop.add("ann")
    for user in ("ann", "bob"):
        shop.sim.run(shop.code.delete_cart, user)
    shop.sim.run(shop.code.import_all)
    assert shop.sim.run(horde.stored_keys, "carts", shop.code.Cart) == []
    assert shop.add("ann") == shop.add("bob") == []


def test_an_import_that_fails_raises_and_can_be_repeated(shop):
    shop.execute("UPDATE carts SET items = '!' || items")
    with pytest.raises(CallExit):
        shop.sim.run(shop.code.import_all)
    shop.execute("UPDATE carts SET items = substr(items, 2)")
    shop.sim.run(shop.code.import_all)
    assert shop.add("ann") == ["tea", "milk"]
