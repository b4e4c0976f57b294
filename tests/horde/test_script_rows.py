"""A file finds its stored keys however it is run, and a program reports rows that nothing uses."""

import sqlite3
import subprocess
from contextlib import ExitStack, closing

import pytest

from tests.helpers import programs
from tests.horde.scripts import options_in, run_script

CART = """
import enum, multiprocessing, subprocess, sys, threading
from dataclasses import dataclass, field
from otpy import GenServer, Ok, Reply, formerly, horde, supervisor

RUNG = threading.Event()

class Kind(enum.Enum):
    TEA = 1

@dataclass
class Item:
    kind: Kind
    cart: object

@dataclass
class State:
    items: list = field(default_factory=list)

class Cart(GenServer):
    def init(self, user):
        return Ok(State())

    def handle_call(self, alarm, from_, state):
        assert type(state) is State and all(one.kind is Kind.TEA for one in state.items)
        if alarm == "count":
            return Reply(len(state.items))
        state.items.append(Item(Kind.TEA, state))
        horde.set_alarm(alarm)
        return Reply(len(state.items))

    def handle_alarm(self, state):
        RUNG.set()

def add(user="ann", alarm=None):
    return horde.call("carts", (Cart, user), alarm)

def users(deletes=False):
    found, page = [], [None]
    while page := horde.stored_keys("carts", Cart, after=page[-1], limit=2):
        found += [user for cls, user in page if cls is Cart]
        for one in page if deletes else ():
            horde.delete("carts", one)
    return "".join(sorted(found))

def states():
    found = [*horde.stored_states("carts", Cart)]
    assert all(type(one.state) is State for one in found)
    return " ".join(sorted(f"{one.key}{len(one.state.items)}" for one in found))

def main():
    supervisor.start_link([horde.child_spec(name="carts", store="sqlite:///shop.db")])
    print(eval(sys.argv[-1]))

if __name__ == "__main__":
    if "spawn" in sys.argv:
        multiprocessing.get_context("spawn").Process(target=main).start()
    else:
        main()
"""
NODE = """
import {module}
from otpy import horde, start_node, supervisor

with start_node("{name}@127.0.0.1", directory="nodes", cookie="a cookie for two nodes").attached():
    supervisor.start_link([horde.child_spec(name="carts", store="sqlite:///shop.db")])
    input("started\\n")
"""
SCRIPT = ("cart.py",)
MODULE = ("-m", "cart")
SPAWNED = ("cart.py", "spawn")


def imported(module):
    return "-c", f"import {module}; {module}.main()"


class Project:
    def __init__(self, folder):
        self.folder = folder
        self.write("cart.py")

    def write(self, name, text=CART):
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(text)

    def run(self, way, expression="add()", warns="", forked=True):
        done = run_script(self.folder, *way, expression, forked=forked)
        assert len(done.stderr.splitlines()) == bool(warns), done.stderr
        assert warns in done.stderr
        return done.stdout.strip()

    def sql(self, statement):
        with closing(sqlite3.connect(self.folder / "shop.db")) as database, database:
            return database.execute(statement).fetchall()


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.parametrize("first", [SCRIPT, MODULE, SPAWNED], ids=" ".join)
def test_all_ways_share_one_row(project, first):
    """How Python runs the file matters here, so each run has a new interpreter."""
    project.run(first, forked=False)
    ids = project.sql("SELECT id FROM otpy_keys")
    ways = [imported("cart"), SCRIPT, MODULE, SPAWNED, SCRIPT]
    assert [project.run(way, forked=False) for way in ways] == [*"23456"]
    assert project.sql("SELECT id FROM otpy_keys") == ids


@pytest.mark.parametrize(
    ("stem", "has_init"), [("cart", True), ("cart", False), ("__main__", True)]
)
def test_a_file_in_a_package(project, stem, has_init):
    project.write(f"shop/{stem}.py")
    if has_init:
        project.write("shop/__init__.py", "")
    ways = [(f"shop/{stem}.py",), ("-m", f"shop.{stem}"), imported(f"shop.{stem}")]
    assert [project.run(way) for way in ways] == [*"123"]
    assert [project.run(way, "add('bob')") for way in reversed(ways)] == [*"123"]


@pytest.mark.parametrize(("first", "second"), [(SCRIPT, imported("cart")), (MODULE, SCRIPT)])
def test_alarms_listings_and_deletions_follow_the_row(project, first, second):
    project.run(first, "[add(user, 3600) for user in 'abcde']")
    project.sql("UPDATE otpy_keys SET alarm = '2001-01-01 00:00:00' WHERE key_text = 'a'")
    assert project.run(second, "RUNG.wait(30), add('a')") == "(True, 2)"
    assert project.run(second, "[*map(add, 'fgh')] and users()") == "abcdefgh"
    project.sql("UPDATE otpy_keys SET state = x'c1' WHERE key_text = 'b'")
    assert project.run(second, "users(deletes=True)", warns="cannot be read") == "abcdefgh"
    assert project.sql("SELECT id FROM otpy_keys") == []


def test_stored_states_has_each_key_once_with_the_state_that_it_would_load(project):
    project.run(SCRIPT, "[*map(add, 'aab')]")
    project.sql("UPDATE otpy_keys SET tag = substr(tag, 1, 32) WHERE key_text = 'a'")
    assert project.run(imported("cart"), "states()", warns="another script") == "b1"
    assert project.run(MODULE, "[*map(add, 'ac')] and states()", warns="another") == "a1 b1 c1"
    assert project.run(SCRIPT, "states()", warns="both") == "a2 b1 c1"


def test_a_running_key_finds_the_first_row_that_a_script_saves(project):
    script = "int(subprocess.check_output([sys.executable, 'cart.py', 'add()']))"
    expression = f"add(alarm='count'), {script}, add()"
    assert project.run(MODULE, expression, warns="outside this cluster") == "(0, 1, 2)"


def test_the_row_of_another_script_is_left_alone(project):
    project.write("other.py")
    project.run(("other.py",))
    assert project.run(MODULE, "users(), add()", warns="another script") == "('', 1)"
    assert project.run(("other.py",)) == "2"


def test_a_row_without_a_mark_needs_a_declaration(project):
    project.run(SCRIPT)
    project.sql("UPDATE otpy_keys SET tag = substr(tag, 1, 32)")
    assert project.run(imported("cart"), "users()", warns='@formerly("__main__:Cart")') == ""
    project.write("cart.py", CART.replace("class Cart", '@formerly("__main__:Cart")\nclass Cart'))
    assert project.run(imported("cart")) == "2"


def test_of_two_rows_the_own_one_counts_and_both_are_deleted(project):
    project.run(SCRIPT, "add(), add()")
    project.sql("UPDATE otpy_keys SET tag = substr(tag, 1, 32)")
    assert project.run(MODULE, warns="another script") == "1"
    assert project.run(SCRIPT, "add(), users(deletes=True)", warns="both") == "(3, 'ann')"
    assert project.sql("SELECT id FROM otpy_keys") == []


@pytest.mark.parametrize("way", [SCRIPT, imported("cart")], ids=["script", "imported"])
def test_a_renamed_class_is_reported_until_it_is_declared(project, way):
    project.run(way)
    source = CART.replace("Cart", "Basket")
    project.write("cart.py", source)
    project.run(way, "add('bob')", warns=':Cart") above')
    project.sql("DELETE FROM otpy_keys WHERE key_text = 'bob'")
    project.write("cart.py", source.replace("class Basket", '@formerly("Cart")\nclass Basket'))
    assert [project.run(one) for one in (MODULE, SCRIPT)] == ["2", "3"]


def test_a_module_that_could_be_imported_is_not_reported(project):
    project.write("lists.py", CART.replace("Cart", "List"))
    project.run(imported("cart"))
    project.run(imported("lists"), "add(), __import__('cart')")
    assert project.run(imported("cart")) == "2"
    (project.folder / "lists.py").unlink()
    assert project.run(imported("cart"), warns="lists.List") == "3"


def test_a_class_that_only_another_node_has_is_not_reported(project):
    for name in ("elsewhere", "gone"):
        project.write(f"{name}.py")
    project.run(imported("elsewhere"))
    project.run(imported("gone"), "add(), __import__('elsewhere')")
    (project.folder / "gone.py").unlink()
    with ExitStack() as stack:
        for name, module in (("a", "elsewhere"), ("b", "os")):
            command = [programs.PYTHON, "-c", NODE.format(name=name, module=module)]
            pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
            options = options_in(project.folder) | pipes
            node = stack.enter_context(programs.running(command, **options))
            node.stdout.readline()
        (project.folder / "elsewhere.py").unlink()
        assert "gone.Cart" in next(line for line in node.stderr if "formerly" in line)
