"""A file finds its stored keys however it is run, and is refused those of another script."""

import re
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from tests.horde.key_tables import Database, only
from tests.horde.key_tables import db as db
from tests.horde.scripts import run_script

CART = """
import enum, multiprocessing, subprocess, sys, threading
from dataclasses import dataclass, field
from otpy import GenServer, Ok, Reply, OtpyError, formerly, horde, supervisor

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
    supervisor.start_link([horde.child_spec(name="carts", store=open("store").read())])
    try:
        print(eval(sys.argv[-1]))
    except OtpyError as error:
        print("refused:", error)

if __name__ == "__main__":
    if "spawn" in sys.argv:
        multiprocessing.get_context("spawn").Process(target=main).start()
    else:
        main()
"""
SCRIPT = ("cart.py",)
MODULE = ("-m", "cart")
SPAWNED = ("cart.py", "spawn")


def imported(module):
    return "-c", f"import {module}; {module}.main()"


class Project:
    def __init__(self, folder, db):
        self.folder = folder
        self.sql = db.sql
        self.write("store", db.store)
        self.write("cart.py")

    def write(self, name, text=CART):
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(text)

    def run(self, way, expression="add()", warns="", forked=True):
        done = run_script(self.folder, *way, expression, forked=forked)
        log = [line for line in done.stderr.splitlines() if "fsync = off" not in line]
        assert len(log) == bool(warns), done.stderr
        assert warns in done.stderr
        return done.stdout.strip()

    def refusal(self, way, expression="add()"):
        """Return the error of an expression, which must not have written anything."""
        rows = self.sql("SELECT id, tag FROM otpy_keys ORDER BY id")
        printed = run_script(self.folder, *way, expression).stdout
        assert printed.startswith("refused:")
        assert self.sql("SELECT id, tag FROM otpy_keys ORDER BY id") == rows
        return printed

    def follow(self, advice, file, source=CART, cls="Cart"):
        line = re.search(r"@formerly\(.*?\)", advice)[0]
        self.write(file, source.replace(f"class {cls}(", f"{line}\nclass {cls}("))

    def ids(self):
        return self.sql("SELECT id FROM otpy_keys WHERE horde = 'carts'")


@pytest.fixture
def project(tmp_path):
    with ExitStack() as stack:
        yield Project(tmp_path, Database(SimpleNamespace(param="sqlite"), tmp_path, stack))


@pytest.mark.parametrize("first", [SCRIPT, MODULE, SPAWNED], ids=" ".join)
def test_all_ways_share_one_row(project, first):
    """How Python runs the file matters here, so each run has a new interpreter."""
    project.run(first, forked=False)
    ids = project.ids()
    ways = [imported("cart"), SCRIPT, MODULE, SPAWNED, SCRIPT]
    assert [project.run(way, forked=False) for way in ways] == [*"23456"]
    assert project.ids() == ids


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
    assert project.ids() == []


def test_stored_states_has_each_key_once(project):
    project.run(SCRIPT, "[*map(add, 'aab')]")
    assert project.run(MODULE, "[*map(add, 'ac')] and states()") == "a3 b1 c1"
    assert project.run(SCRIPT, "states()") == "a3 b1 c1"


def test_a_running_key_finds_the_first_row_that_a_script_saves(project):
    script = "int(subprocess.check_output([sys.executable, 'cart.py', 'add()']))"
    expression = f"add(alarm='count'), {script}, add()"
    assert project.run(MODULE, expression, warns="outside this cluster") == "(0, 1, 2)"


@only("sqlite", "postgres", "mariadb")
@pytest.mark.parametrize("way", [("shop.py",), imported("shop")], ids=["script", "imported"])
def test_a_renamed_script_is_told_its_declaration(tmp_path, db, way):
    project = Project(tmp_path, db)
    project.run(SCRIPT)
    (tmp_path / "cart.py").rename(tmp_path / "shop.py")
    project.follow(project.refusal(way), "shop.py")
    assert project.run(way) == "2"


@pytest.mark.parametrize("way", [("other.py",), ("-m", "other")], ids=" ".join)
def test_another_script_is_refused_until_it_has_its_own_horde(project, way):
    project.run(SCRIPT)
    project.write("other.py")
    for expression in ("add('bob')", "users()", "horde.delete('carts', (Cart, 'ann'))"):
        assert "give this program's horde another name" in project.refusal(way, expression)
    project.write("other.py", CART.replace('"carts"', '"others"'))
    assert [project.run(way), project.run(SCRIPT)] == ["1", "2"]


def test_a_script_with_rows_of_its_own_is_refused_a_single_row_of_another(project):
    project.run(SCRIPT, "[*map(add, 'ab')]")
    [(last, id_)] = project.sql(
        "SELECT key_text, id FROM otpy_keys WHERE horde = 'carts' ORDER BY id DESC LIMIT 1"
    )
    project.sql(f"UPDATE otpy_keys SET tag = substr(tag, 1, 32) || '-0badf00d-' WHERE id = '{id_}'")
    assert project.run(SCRIPT, "add('c')") == "1"
    project.follow(project.refusal(SCRIPT, f"add('{last}')"), "cart.py")
    assert project.run(SCRIPT, f"add('{last}')") == "2"


def test_a_row_without_a_mark_needs_a_declaration_outside_a_script(project):
    project.run(SCRIPT)
    project.sql("UPDATE otpy_keys SET tag = substr(tag, 1, 32)")
    assert project.run(SCRIPT, "add(alarm='count')") == "1"
    project.follow(project.refusal(imported("cart")), "cart.py")
    assert project.run(imported("cart")) == "2"


def test_a_key_with_two_rows_is_refused_and_both_are_deleted(project):
    project.run(SCRIPT)
    project.sql("CREATE TABLE copied AS SELECT * FROM otpy_keys", "DELETE FROM otpy_keys")
    project.run(MODULE)
    project.sql("INSERT OR IGNORE INTO otpy_keys SELECT * FROM copied")
    for way in (SCRIPT, MODULE):
        assert "saved more than once" in project.refusal(way)
    assert project.run(SCRIPT, "users(deletes=True)", warns="more than once") == "ann"
    assert project.ids() == []


@pytest.mark.parametrize("way", [SCRIPT, imported("cart")], ids=["script", "imported"])
def test_a_renamed_class_is_refused_until_it_is_declared(project, way):
    project.run(way)
    source = CART.replace("Cart", "Basket")
    project.write("cart.py", source)
    project.follow(project.refusal(way, "add('bob')"), "cart.py", source, "Basket")
    assert [project.run(one) for one in (MODULE, SCRIPT)] == ["2", "3"]


def test_two_scripts_with_different_classes_share_a_horde(project):
    project.write("lists.py", CART.replace("Cart", "List"))
    assert [project.run(way) for way in (SCRIPT, ("lists.py",), SCRIPT)] == [*"112"]


def test_a_script_and_a_module_that_it_imports_each_have_a_class_of_one_name(project):
    project.write("other.py")
    add = "horde.call('carts', (__import__('other').Cart, 'ann'), None)"
    assert project.run(SCRIPT, f"add(), add(), {add}") == "(1, 2, 1)"
