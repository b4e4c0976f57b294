"""The newsletter of the page on saved tasks, which is no part of the shop's program."""

import re
import sys
from types import ModuleType, SimpleNamespace

import pytest

from otpy import horde
from tests.helpers.paths import DOCS
from tests.horde.workers import World, work
from tests.horde.workers import workshop as workshop

PAGE = DOCS / "saved-tasks.md"


def program(monkeypatch, kind):
    module = ModuleType(kind)
    monkeypatch.setitem(sys.modules, kind, module)
    exec(re.findall(rf"```python {kind}\n(.*?)```", PAGE.read_text(), re.DOTALL)[0], vars(module))
    return module


def test_ten_newsletters_are_sent_at_a_time(monkeypatch, workshop):
    pytest.importorskip("django")
    news = program(monkeypatch, "newsletter")
    users = SimpleNamespace(get=lambda pk: SimpleNamespace(email_user=lambda *_: work(pk, 1)))
    news.get_user_model = lambda: SimpleNamespace(objects=users)
    s = workshop(hosts="a")
    s.do(lambda _: [horde.start_task(news.send_newsletter, n, "News", "Hello") for n in range(25)])
    s.sim.let_pass(1.5)
    assert (len(World.finished), len(World.attempts)) == (10, 20)
