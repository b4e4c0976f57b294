"""The call in ``docs/architecture.md`` passes through the functions that the page names."""

import re
import sqlite3
import sys
import threading
from contextlib import closing
from pathlib import Path
from types import ModuleType

import pytest

from otpy import horde
from otpy.testing import eventually
from tests.helpers.paths import DOCS

PAGE = (DOCS / "architecture.md").read_text(encoding="utf-8")
SECTION = PAGE.partition("### The way of a request")[2].partition("\n### ")[0]
EXAMPLE = re.findall(r"```python\n(.*?)```", SECTION, re.DOTALL)[0]
STEPS = SECTION.partition("####")[2]
NO_FUNCTIONS = {"otpy_keys", "horde.Row"}
HORDE = Path(horde.__file__).parent


@pytest.fixture(autouse=True)  # so that it precedes the threads of the node
def called():
    seen = set()
    is_over = False

    def note(frame, event, arg):
        seen.add((frame.f_code.co_qualname, frame.f_code.co_filename))
        if is_over:
            sys.setprofile(None)

    threading.setprofile(note)
    sys.setprofile(note)
    yield seen
    threading.setprofile(None)
    is_over = True


def test_the_call_takes_the_described_way(called, start_supervised, tmp_path, monkeypatch):
    shop = ModuleType("described_shop")
    monkeypatch.setitem(sys.modules, shop.__name__, shop)
    exec(EXAMPLE, vars(shop))
    with closing(sqlite3.connect(tmp_path / "shop.db", timeout=60)) as db:
        db.execute("CREATE TABLE orders (id TEXT PRIMARY KEY, status TEXT)")
        start_supervised(horde.child_spec(name="shop", store=f"sqlite:///{tmp_path}/shop.db"))
        horde.call("shop", (shop.Order, "A-1"), shop.Order.place(500))
        eventually(lambda: db.execute("SELECT * FROM orders").fetchall() == [("A-1", "paid")], 60)

    seen = called.copy()
    functions = set(re.findall(r"`([\w.]+)`", STEPS)) - NO_FUNCTIONS
    places = re.findall(r"`([\w.]+)`\s+in\s+`(\S+\.py)`", STEPS)
    assert ("DurableLoop.handle", "_key/durable_loop.py") in places
    assert functions - {name for name, _ in seen} == set()
    assert {(name, str(HORDE / file)) for name, file in places} - seen == set()
