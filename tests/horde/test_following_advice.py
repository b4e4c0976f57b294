"""Advice says what it costs. Each test follows a message's advice, and looks at the saved data."""

import re

import pytest

from tests.horde.scripts import run_script

SHOP = """
import sys
from dataclasses import dataclass, field
from otpy import GenServer, Ok, formerly, gen_server, horde, supervisor

@dataclass
class Contents:
    items: list = field(default_factory=list)

class Cart(GenServer):
    def init(self, user):
        return Ok(Contents([]))

    @gen_server.request
    def add(self, cart, item):
        cart.items.append(item)
        if item == "gin": raise ValueError("not for children")
        return cart.items

supervisor.start_link([horde.child_spec(name="carts", store="sqlite:///shop.db")])
try:
    print(horde.call("carts", (Cart, "ann"), Cart.add(sys.argv[1])))
except Exception as error:
    print(error)
"""
APPEND = "        cart.items.append(item)\n"
CHECK = '        if item == "gin": raise ValueError("not for children")\n'


@pytest.fixture
def add(tmp_path):
    """``add(item, source)`` runs the script, and returns what it prints and what it logs."""

    def run(item, source=SHOP, file="shop.py"):
        (tmp_path / file).write_text(source)
        done = run_script(tmp_path, file, item)
        return done.stdout.strip(), done.stderr

    assert run("tea")[0] == "['tea']"
    return run


def declared(source, declaration):
    return source.replace("@dataclass", f"{declaration}\n@dataclass")


def test_a_declared_exception_keeps_the_changes_before_it(add):
    advice, _ = add("gin")
    assert re.search(r"raise it before the method changes the state.*raises=.*saved", advice)
    expected = SHOP.replace("@gen_server.request", "@gen_server.request(raises=ValueError)")
    as_advised = expected.replace(APPEND + CHECK, CHECK + APPEND)
    assert add("gin", as_advised)[0] == "not for children"
    assert add("milk")[0] == "['tea', 'milk']"
    assert add("gin", expected)[0] == "not for children"
    assert add("jam")[0] == "['tea', 'milk', 'gin', 'jam']"


@pytest.mark.parametrize("default", [" = field(default_factory=list)", ""])
def test_the_first_advice_for_a_renamed_field_keeps_its_data(add, default):
    renamed = SHOP.replace("items", "products").replace(" = field(default_factory=list)", default)
    advice, _ = add("milk", renamed)
    first = re.search(r"@formerly\(.*?\)", advice).group()
    assert first == '@formerly(fields={"products": "items"})'
    assert add("milk", declared(renamed, first))[0] == "['tea', 'milk']"


def test_the_advice_to_remove_a_field_says_that_its_data_is_lost(add):
    renamed = SHOP.replace("items", "products")
    advice, _ = add("milk", renamed)
    last = re.search(r"To lose what is stored in that field for good, write (@.*?\))", advice)
    assert add("milk", declared(renamed, last.group(1)))[0] == "['milk']"


def test_the_advice_to_rename_a_horde_says_that_its_keys_begin_again(add):
    advice, _ = add("milk", file="other.py")
    assert "another name, under which its servers begin with new states" in advice
    assert add("jam", SHOP.replace('"carts"', '"others"'), "other.py") == ("['jam']", "")


def test_the_first_advice_for_a_renamed_class_keeps_its_rows(add):
    renamed = SHOP.replace("Cart", "Basket")
    advice, _ = add("milk", renamed)
    assert re.search(r"renamed or moved.*@formerly.*If it is a new class.*@formerly", advice)
    for line, items in zip(
        re.findall(r'@formerly\(".*?"\)', advice), ["['tea', 'jam']", "['jam']"], strict=True
    ):
        assert add("jam", renamed.replace("class Basket", f"{line}\nclass Basket"))[0] == items


def test_the_first_advice_for_a_field_that_has_lost_its_annotation_keeps_its_data(add):
    bare = SHOP.replace("items: list = field(default_factory=list)", "items = []")
    advice, _ = add("milk", bare.replace("Contents([])", "Contents()"))
    assert advice.index("give it an annotation") < advice.index("removed=")
    assert add("milk")[0] == "['tea', 'milk']"


def test_the_advice_to_save_a_part_of_the_state_says_how_to_get_the_whole_back(add):
    with_lock = SHOP.replace("import sys", "import sys, threading").replace(
        "class Cart", "    lock: object = field(default_factory=threading.Lock)\n\nclass Cart"
    )
    advice, _ = add("milk", with_lock)
    assert re.search(r"hand_off.* init must rebuild the state with horde.handed_over", advice)
    rebuilding = "return Ok(Contents(horde.handed_over(default=[])))"
    hand_off = "\n\n    def hand_off(self, cart):\n        return cart.items"
    as_advised = with_lock.replace("return Ok(Contents([]))", rebuilding + hand_off)
    as_advised = as_advised.replace('"ann"', '"bob"')
    assert [add(item, as_advised)[0] for item in ("a", "b")] == ["['a']", "['a', 'b']"]


def test_a_state_with_an_unknown_field_or_a_missing_class_names_the_form_of_a_library(add):
    for old, new in [("items", "products"), ("Contents", "Goods")]:
        advice, _ = add("milk", SHOP.replace(old, new))
        assert "keep its objects in that library's own stored form" in advice
