"""The wrong lines of ``mistakes.md`` fail without a warning, and its right lines work."""

import logging
import re
import textwrap
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

import otpy
from otpy import CallExit, GenServer, Ok, gen_server, horde, supervisor
from otpy.testing import eventually
from tests.across.docs.terminal import OtpyRun
from tests.helpers.paths import DOCS
from tests.helpers.programs import COOKIE, own_home

SECTIONS = dict(re.findall(r"(?ms)^### (.+?)\n(.*?)(?=^##|\Z)", (DOCS / "mistakes.md").read_text()))
USED = ("Cron", "Leader", "Reply", "Task", "election", "gen_server", "horde", "supervisor", "task")
WAIT = 60


@pytest.fixture(params=[False, True], ids=["wrong", "right"])
def is_right(request, caplog):
    yield request.param
    reports = [getattr(one, "otpy_report", {}) for one in caplog.get_records("call")]
    assert [one for one in reports if one.get("label") == "warning"] == []


@pytest.fixture
def lines(is_right):
    def lines(heading):
        (section,) = (text for title, text in SECTIONS.items() if heading in title)
        return re.search(rf"(?s)# {'right' if is_right else 'wrong'}\n(.*?)```", section)[1]

    return lines


@pytest.fixture
def run(lines, node):
    """Run the wrong or the right lines of a section, and return the names that they define."""

    def run(heading, **names):
        names |= {name: getattr(otpy, name) for name in USED} | {"__name__": __name__}
        exec(lines(heading), names)
        return SimpleNamespace(**names)

    return run


@pytest.fixture
def start_tree(node):
    with ExitStack() as started:

        def start_tree(children):
            tree = supervisor.start_link(children)
            started.callback(lambda: otpy.process.alive(tree) and supervisor.stop(tree))
            return tree

        yield start_tree


@pytest.fixture
def with_methods(lines, monkeypatch):
    """Return a subclass that has the methods of a section, under a name that otpy can save."""

    def with_methods(base, heading, options="", **names):
        names |= {name: getattr(otpy, name) for name in USED} | {"__name__": __name__, "Base": base}
        exec(f"class Shown(Base{options}):\n{textwrap.indent(lines(heading), '    ')}", names)
        monkeypatch.setitem(globals(), "Shown", names["Shown"])
        return names["Shown"]

    return with_methods


@dataclass
class Contents:
    items: list = field(default_factory=list)


class Cart(GenServer):
    def init(self, _):
        return Ok(Contents())

    @gen_server.request
    def add(self, cart, item):
        cart.items.append(item)

    @gen_server.request
    def read(self, cart):
        return cart

    @gen_server.request
    def pay(self, cart):
        horde.start_task(globals()["charge"], "visa", 100, then=Cart.add)


def test_each_mistake_has_both_forms():
    assert SECTIONS
    for text in SECTIONS.values():
        assert re.findall(r"```\w+\n# (\w+)", text) == ["wrong", "right"]


def test_a_shared_reply(is_right, with_methods, start_supervised):
    cart = with_methods(Cart, "Replying")
    pid = start_supervised(cart)
    gen_server.call(pid, cart.add("lamp"))
    gen_server.call(pid, cart.items()).clear()
    assert gen_server.call(pid, cart.items()) == (["lamp"] if is_right else [])


def test_a_cast_to_a_server_that_is_down(is_right, run):
    marked, mailer = [], SimpleNamespace(send=Cart.add)
    with suppress(CallExit):
        run("Relying on a cast", Mailer=mailer, invoice=41, mark_as_sent=marked.append)
    assert marked == ([] if is_right else [41])


def test_a_listener_that_returns(is_right, run, start_tree):
    runs = []
    tree = start_tree(run("listener", listen=lambda: runs.append(1)).children)
    if is_right:
        eventually(lambda: len(runs) > 1, WAIT)
    else:
        eventually(lambda: not supervisor.which_children(tree), WAIT)
        assert runs == [1]


JOBS = """
from otpy import GenServer, Global

class Job(GenServer, name=Global("job")):
    def init(self, arg):
        print("the job runs here", flush=True)
        return super().init(arg)

children = [Job]
"""


def test_hosts_without_a_cluster_on_postgres(is_right, lines, postgres_url, tmp_path):
    """Two home folders stand for two hosts, whose nodes do not find each other by themselves."""
    (tmp_path / "jobs.py").write_text(JOBS)
    names = re.findall(r'export (\w+)="\$DATABASE_URL"', lines("form no cluster"))
    variables = dict.fromkeys(names, postgres_url)
    if "OTPY_COOKIE" in lines("form no cluster"):
        variables["OTPY_COOKIE"] = COOKIE
    with ExitStack() as started:
        hosts = []
        for name in "ab":
            (tmp_path / name).mkdir()
            env = own_home(tmp_path / name, **variables)
            hosts.append(started.enter_context(OtpyRun(tmp_path, "jobs:children", name, env)))
            hosts[-1].prints("runs jobs:children")
        hosts[0].prints("the job runs here")
        assert ("the job runs here" in hosts[1].text) != is_right
        assert "WARNING" not in hosts[1].text


def test_a_saved_task_whose_answer_is_lost(
    is_right, run, start_tree, tmp_path, monkeypatch, caplog
):
    payments = {}

    def charge(card, cents, idempotency_key=None):
        is_first = not payments
        payments[idempotency_key or len(payments)] = cents
        if is_first:
            raise TimeoutError("the answer was lost")
        return "receipt"

    caplog.set_level(logging.ERROR)
    shown = run("saved task", provider=SimpleNamespace(charge=charge))
    monkeypatch.setitem(globals(), "charge", shown.charge)
    start_tree([horde.child_spec(name="shop", store=f"sqlite:///{tmp_path}/shop.db")])
    horde.call("shop", (Cart, 1), Cart.pay(), WAIT)
    eventually(lambda: horde.call("shop", (Cart, 1), Cart.read(), WAIT).items, WAIT)
    assert sum(payments.values()) == (100 if is_right else 200)
