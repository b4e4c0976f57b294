"""``otpy keys`` and ``otpy inspect`` show stored keys, in a program that lacks their classes."""

import json
import re
import sqlite3
from contextlib import closing, contextmanager
from functools import partial

import pytest

from otpy.tools.look._stores import _of_one_group
from otpy.tools.look.errors import CommandError
from tests.helpers import programs
from tests.helpers.programs import PYTHON
from tests.tools.looking import LOOK, Shop
from tests.tools.running import Running

PLANS = """
import os, sys, threading
from dataclasses import dataclass
from datetime import UTC, datetime
from uuid import UUID
from otpy import GenServer, Ok, Reply, horde, start_node, supervisor

STARTS = []

@dataclass
class Plan:
    name: str
    token: str = "hunter2"

class Trial(GenServer, green=True):
    def init(self, key):
        STARTS.append(key)
        return Ok(None)
    def handle_call(self, plan, from_, state):
        horde.set_alarm(datetime(2077, 6, 15, tzinfo=UTC))
        return Reply(None, plan)
    def handle_alarm(self, state):
        pass

class Hidden(Trial, hide_state=True): pass
class Many(Trial): pass
class Damaged(Trial): pass
class Gone(Trial): pass
class Feed(Trial): pass

class Formatted(Trial):
    def format_status(self, why, status):
        return {"state": "a plan"}

class NeedsInit(Trial):
    def format_status(self, why, status):
        return {"state": self.summary}

def put(cls, key, name, stops=True):
    horde.call("trials", (cls, key), Plan(name))
    if stops:
        horde.stop("trials", (cls, key))

children = [horde.child_spec(name="trials", store="sqlite:///trials.db")]

def save(*keys):
    supervisor.start_link(children)
    for key in keys:
        put(Trial, key, __name__)

if __name__ == "__main__":
    if "run" in sys.argv:
        with start_node("a@127.0.0.1", cookie=os.environ["OTPY_COOKIE"]).attached():
            save()
            print("started", flush=True)
            threading.Event().wait()
    save(*sys.argv[1:])
"""


@pytest.fixture(scope="module")
def plans(tmp_path_factory):
    with closing(Shop(tmp_path_factory.mktemp("plans"))) as shop:
        (shop.folder / "plans.py").write_text(PLANS)
        shop.start("a", "b", target="plans:children")
        yield shop


def put(shop, cls, keys, name="gold", stops=True):
    expression = f"[plans.put(plans.{cls}, key, {name!r}, {stops}) for key in {keys!r}]"
    shop.look("eval", "a", expression.replace("UUID", "plans.UUID"), "--timeout", "60")


def database(shop):
    return closing(sqlite3.connect(shop.folder / "trials.db", isolation_level=None, timeout=30))


def export(shop, *words, code=0):
    lines, errors = shop.run("keys", "trials", *words, "--export", code=code)
    return [*map(json.loads, lines.splitlines())], errors


@pytest.mark.parametrize(("key", "stops"), [("ann", True), ("bob", False), (("a", b"1", 2), True)])
def test_inspect_shows_a_key_once_and_does_not_start_it(plans, key, stops):
    put(plans, "Trial", [key], stops=stops)
    text = plans.look("inspect", str(key))
    assert text.count("Plan(name='gold', token='***')") == 1
    assert re.search(r"alarm +2077-06-15 00:00:00 UTC, in \d+ d\nfailures +0\nlast save +20", text)
    assert sum(int(plans.eval(node, f"plans.STARTS.count({key!r})")) for node in "ab") == 1


@pytest.mark.parametrize("cls", ["Hidden", "Formatted", "NeedsInit"])
def test_a_hidden_state_is_shown_only_in_an_export_that_asks_for_it(plans, cls):
    put(plans, cls, [cls.lower()])
    assert "gold" not in plans.look("inspect", cls.lower(), "--json")
    lines, errors = export(plans, cls)
    assert "gold" not in str(lines)
    assert "hid secrets of 1 key; --with-secrets" in errors
    (line,), _ = export(plans, cls, "--with-secrets")
    assert line["state"] == {"name": "gold", "token": "hunter2"}


def test_all_keys_are_listed_and_exported(plans):
    put(plans, "Many", range(40))
    assert re.search(r"trials +plans.Many +40\n", plans.look("keys"))
    assert len(plans.look("keys", "trials", "Many").splitlines()) == 41
    assert len(plans.json("keys", "trials", "plans.Many")["items"]) == 40
    lines, _ = export(plans, "Many")
    assert sorted(line["key"] for line in lines) == [*range(40)]
    assert lines[0]["state"] == {"name": "gold", "token": "***"}
    assert lines[0]["alarm"] == "2077-06-15T00:00:00+00:00"
    with plans.terminal("keys", "trials", "Many", "--export") as terminal:
        terminal.prints("--]  20%  8 of 40 keys", "##] 100%", "exported 40 keys")
        assert terminal.wait() == 0


@contextmanager
def without_row(shop, key):
    """Hide a row, so that the block can save a key that only earlier releases accept beside it."""
    with database(shop) as connection:
        connection.execute(f"UPDATE otpy_keys SET id = '-' || id WHERE key_text = '{key}'")
    yield
    with database(shop) as connection:
        connection.execute("UPDATE otpy_keys SET id = substr(id, 2) WHERE id LIKE '-%'")


def test_a_number_and_its_string_are_told_apart(plans):
    put(plans, "Trial", [77, "x" * 3000], "number", stops=False)
    with without_row(plans, 77):
        put(plans, "Trial", ["77"], "string", stops=False)
    top = plans.look("top", "--once", "--all")
    assert "Trial 77 " in top
    assert "Trial '77' " in top
    assert len(top.splitlines()[1]) < 150
    assert "string" in plans.json("inspect", '"77"')["items"][0]["state"]
    delete = ("keys", "trials", "Trial", "77", "--delete")
    assert plans.look(*delete) == "Deleted plans.Trial 77.\n"
    assert """for the string, write "'77'\"""" in plans.look(*delete, code=2)
    assert "string" in plans.look("inspect", "77")


def test_a_password_in_a_key_is_hidden_and_the_whole_key_still_works(plans):
    first, second = (f"https://ann:{password}@shop.test/feed" for password in ("s3cret", "0ther"))
    put(plans, "Feed", [first, second], stops=False)
    lines, errors = export(plans, "Feed")
    for text in (
        plans.look("keys", "trials", "Feed", "--json"),
        plans.look("top", "--once", "--all", "--json"),
        plans.look("inspect", first, "--json"),
        str(lines),
    ):
        assert "https://ann:***@shop.test/feed" in text
        assert "s3cret" not in text
    assert "--with-secrets" in errors
    (found,) = plans.json("inspect", first)["items"]
    assert "pid" in found
    plans.look("keys", "trials", "Feed", first, "--delete")
    assert [line["key"] for line in export(plans, "Feed", "--with-secrets")[0]] == [second]


def test_a_damaged_row_is_reported_and_can_be_deleted(plans):
    put(plans, "Damaged", ["bad", "good"])
    with database(plans) as connection:
        connection.execute("UPDATE otpy_keys SET state = x'c1' WHERE key_text = 'bad'")
    assert "the stored state cannot be read" in plans.look("inspect", "bad", code=1)
    lines, errors = export(plans, "Damaged", code=1)
    assert {line["key"]: "state" in line for line in lines} == {"bad": False, "good": True}
    assert "could not read 1 state" in errors
    plans.look("keys", "trials", "Damaged", "bad", "--delete")
    assert len(export(plans, "Damaged")[0]) == 1


def test_a_node_that_has_the_class_is_preferred(plans):
    put(plans, "Gone", ["old"])
    plans.eval("a", "delattr(plans, 'Gone')")
    assert "gold" in plans.look("inspect", "old")
    assert "gold" in plans.look("keys", "trials", "Gone", "old")
    plans.eval("b", "delattr(plans, 'Gone')")
    assert "@formerly" in plans.look("inspect", "old", code=1)
    assert export(plans, "Gone", "--with-secrets")[0][0]["state"]["name"] == "gold"


@pytest.fixture
def scripts(tmp_path):
    """Rows under both names of a class. That of ``old`` does not say which script has saved it."""
    with closing(Shop(tmp_path)) as shop:
        (shop.folder / "plans.py").write_text(PLANS)
        run = partial(programs.run, preload=LOOK, cwd=shop.folder, env=shop.environment)
        run([PYTHON, "plans.py", "ann", "old"])
        with database(shop) as connection:
            connection.execute(
                "UPDATE otpy_keys SET tag = substr(tag, 1, 32) WHERE key_text = 'old'"
            )
        with without_row(shop, "old"):
            run([PYTHON, "-c", "import plans; plans.save('bob', 'old')"])
        yield shop


def writers(shop, cls):
    return sorted((line["key"], line["state"]["name"]) for line in export(shop, cls)[0])


def counts(shop):
    return [(one["class"], one["keys"]) for one in shop.json("keys")["items"]]


def test_a_module_shows_the_keys_that_it_has_saved_as_a_script(scripts):
    scripts.start("a", target="plans:children")
    assert counts(scripts) == [("__main__.Trial", 1), ("plans.Trial", 3)]
    assert writers(scripts, "plans.Trial") == [
        ("ann", "__main__"),
        ("bob", "plans"),
        ("old", "plans"),
    ]
    assert scripts.look("inspect", "ann").count("Plan(name='__main__'") == 1
    put(scripts, "Trial", ["ann"], stops=False)
    assert scripts.look("inspect", "ann").count("last save") == 1
    for key in ("ann", "old"):
        assert scripts.look("keys", "trials", "plans.Trial", key, "--delete").count("Deleted") == 1
    assert counts(scripts) == [("__main__.Trial", 1), ("plans.Trial", 1)]


def test_a_script_shows_the_keys_that_it_has_saved_as_a_module(scripts):
    scripts.nodes["a"] = Running(scripts.folder, "run", entry=("plans.py",))
    scripts.nodes["a"].until("started")
    assert [number for _, number in counts(scripts)] == [3]
    assert writers(scripts, "Trial") == [("ann", "__main__"), ("bob", "plans"), ("old", "__main__")]
    for key in ("bob", "old"):
        assert scripts.look("inspect", key).count("Plan(") == 1
        scripts.look("keys", "trials", "Trial", key, "--delete")
    assert writers(scripts, "Trial") == [("ann", "__main__")]


def test_an_outage_does_not_look_like_a_typo(plans):
    put(plans, "Trial", ["eve"], stops=False)
    assert "there is no process evy" in plans.look("inspect", "evy", code=2)
    with database(plans) as connection:
        connection.execute("BEGIN EXCLUSIVE")
        assert "may be stored" in plans.look("inspect", "evy", "--timeout", "2", code=1)
        assert re.search(r"gold.*\nlast save +unknown", plans.look("inspect", "eve"))
        assert "did not answer" in plans.look("keys", "--export", "--timeout", "2", code=1)


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("trails", "try trials"),
        ("trials Trail", "no stored keys of Trail"),
        ("trials Trial --delete", "needs a horde, a class and a key"),
    ],
)
def test_mistakes_are_named(plans, words, text):
    assert text in plans.look("keys", *words.split(), code=2)


def test_the_user_chooses_between_separate_hordes_of_one_name():
    answers = [{"node": node, "hordes": {"carts": [node]}} for node in ("a@h", "b@h")]
    with pytest.raises(CommandError, match="choose one with --node"):
        _of_one_group(answers, "carts", None)
    assert _of_one_group(answers, "carts", "b@h:9100") == answers[1:]
