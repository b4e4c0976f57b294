"""The steps for durable servers, their values and their rows."""

import sqlite3
from contextlib import closing

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import step

CART = """
from dataclasses import dataclass, field
from typing import ClassVar

from otpy import GenServer, Ok, formerly, gen_server, horde, supervisor

class Cart(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items, item):
        items.append(item)
        return items[:]

def main():
    supervisor.start_link([horde.child_spec(name="shop", store="sqlite:///shop.db")])
    print("cart:", horde.call("shop", (Cart, 7), Cart.add("tea")))

if __name__ == "__main__":
    main()
"""
ONE, TWO, THREE = (f"cart: {['tea'] * count}" for count in (1, 2, 3))
CLASS = "class Cart(GenServer):"
CALL = '    print("cart:", horde.call("shop", (Cart, 7), Cart.add("tea")))\n'
APPEND = "items.append(item)"
WITHOUT_STORE = (', store="sqlite:///shop.db"', "")
NEW_KEY = ("(Cart, 7)", "(Cart, 8)")  # because 0.9 has saved the first one
UNSAVED = "has changed in ..., and is not saved"


def with_attribute(line):
    return CLASS, f"{CLASS}\n    {line}\n"


def sql(release, statement):
    with closing(sqlite3.connect(release.folder / "shop.db")) as database, database:
        return database.execute(statement).fetchall()


# Data that would not be saved.


@step("data-on-self", error=UNSAVED, warning="has no state and changes self.items")
def test_data_on_self_moves_into_the_state(release):
    on_self = edited(
        CART,
        ("return Ok([])", "self.items = []\n        return Ok(None)"),
        (APPEND, "self.items.append(item)"),
        ("return items[:]", "return self.items[:]"),
    )
    release.breaks(on_self, prints=ONE)
    release.runs(edited(CART, NEW_KEY), prints=ONE)


@step("data-on-self", error=UNSAVED)
def test_a_cache_on_self_is_declared_transient(release):
    cached = edited(
        CART,
        ("return Ok([])", "self.cache = {}\n        return Ok([])"),
        (APPEND, f"self.cache[item] = 250\n        {APPEND}"),
    )
    release.breaks(cached, prints=ONE)
    mended = edited(cached, with_attribute('transient = ["cache"]'), NEW_KEY)
    release.runs(mended, prints=ONE)


@step("data-on-self", error=UNSAVED)
def test_a_list_on_the_class_is_declared_transient(release):
    counted = edited(
        CART, with_attribute("sold = []"), (APPEND, f"self.sold.append(item)\n        {APPEND}")
    )
    release.breaks(counted, prints=ONE)
    mended = edited(counted, with_attribute('transient = ["sold"]'), NEW_KEY)
    release.runs(mended, prints=ONE)


@step("data-on-self", error=UNSAVED, warning="has no annotation, so it is not a field")
def test_a_list_in_the_class_of_the_state_becomes_a_field(release):
    shared = edited(
        CART,
        (CLASS, f"@dataclass\nclass Basket:\n    items = []\n\n{CLASS}"),
        ("Ok([])", "Ok(Basket())"),
        ("self, items, item):", "self, basket, item):\n        items = basket.items"),
    )
    release.breaks(shared, prints=ONE)
    field = ("items = []", "items: list = field(default_factory=list)")
    release.runs(edited(shared, field, NEW_KEY), prints=ONE)


PRICES = """
import threading

def refresh():
    Cart.prices["tea"] = 250

def look_up(prices, item):
    (meanwhile := threading.Thread(target=refresh)).start()
    meanwhile.join()
    return prices[item]
"""


@step("data-on-self", error=UNSAVED)
def test_a_table_that_other_code_changes_during_a_call_is_a_class_variable(release):
    priced = edited(
        CART,
        with_attribute('prices = {"tea": 200}'),
        (CLASS, f"{PRICES}\n{CLASS}"),
        (APPEND, f"look_up(self.prices, item)\n        {APPEND}"),
    )
    release.breaks(priced, prints=ONE)
    release.runs(edited(priced, ("prices = ", "prices: ClassVar = "), NEW_KEY), prints=ONE)


@step(
    "state-in-self",
    error="keeps its state, or a part of it, in",
    warning="init returns self.items as the state",
)
def test_the_first_state_is_no_attribute_of_self(release):
    kept = edited(CART, ("return Ok([])", "self.items = []\n        return Ok(self.items)"))
    release.breaks(kept, prints=ONE)
    release.runs(edited(CART, NEW_KEY), prints=ONE)


@step(
    "state-in-self", error="keeps its state, or a part of it, in", warning="the state is not copied"
)
def test_no_part_of_the_first_state_is_on_self(release):
    kept = edited(
        CART,
        ("return Ok([])", 'self.items = []\n        return Ok({"items": self.items})'),
        ("self, items, item):", 'self, cart, item):\n        items = cart["items"]'),
    )
    release.breaks(kept, prints=ONE)
    release.runs(edited(kept, ("self.items", "items"), NEW_KEY), prints=ONE)


@step("none-as-store", error=("BadArgument", "would save nothing"))
def test_none_is_no_store(release):
    release.breaks(edited(CART, ('"sqlite:///shop.db"', "None")), prints=ONE)
    release.runs(edited(CART, WITHOUT_STORE), prints=ONE)


BASKET = """
import functools
import threading

class Note:
    def __init__(self, text):
        self.text = text

@dataclass
class Line:
    item: str

@dataclass
class Basket:
    lines: list = field(default_factory=list)

    def __post_init__(self):
        pass

    def append(self, item):
        self.lines.append(Line(item))
"""
WITH_BASKET = edited(
    CART,
    (CLASS, f"{BASKET}\n{CLASS}"),
    ("Ok([])", "Ok(Basket())"),
    ("return items[:]", "return [line.item for line in items.lines]"),
)
LOCK = "    @functools.cached_property\n    def lock(self):\n        return threading.Lock()\n"
USING_LOCK = ("self.lines.append(", "with self.lock: self.lines.append(")
# The changes that give a basket the attribute, and those that mend it.
ATTRIBUTES = {
    "lock": (
        [("pass", "self.lock = threading.Lock()"), USING_LOCK],
        [("    def __post_init__(self):\n        self.lock = threading.Lock()\n", LOCK)],
    ),
    "data": (
        [("pass", 'self.note = Note("gift")')],
        [
            (
                "class Note:\n    def __init__(self, text):\n        self.text = text",
                "@dataclass\nclass Note:\n    text: str",
            )
        ],
    ),
}


@pytest.mark.parametrize("attribute", ATTRIBUTES)
@step("unsendable-attribute", error="cannot be saved", warning="is copied without its")
def test_an_attribute_that_cannot_be_saved_is_replaced(release, attribute):
    mistake, remedy = ATTRIBUTES[attribute]
    program = edited(WITH_BASKET, *mistake)
    release.breaks(program, prints=ONE)
    release.runs(edited(program, *remedy, NEW_KEY), prints=ONE)


MESSAGE = f"""
from dataclasses import dataclass, field

from otpy import erpc
from otpy.testing import ClusterSimulation
{BASKET}
basket = Basket()
basket.append("tea")
basket.lines[0].parent = 7
sim = ClusterSimulation(1, ("a@sim", "b@sim"))
print("sent:", sim.call("a@sim", erpc.call, "b@sim", repr, basket))
"""


@pytest.mark.parametrize("parent", ["threading.Lock()", "basket"], ids=["lock", "cycle"])
@step("unsendable-attribute", error="NotSendable", warning="is copied without its")
def test_a_message_has_no_lock_and_no_cycle(release, parent):
    release.breaks(edited(MESSAGE, ("parent = 7", f"parent = {parent}")), prints="sent: Basket")
    release.runs(MESSAGE, prints="sent: Basket")


SESSION = edited(
    CART,
    WITHOUT_STORE,
    (CLASS, f"import threading\n\n{CLASS}"),
    ("Ok([])", 'Ok({"lock": threading.Lock(), "items": []})'),
    ("self, items, item):", 'self, session, item):\n        items = session["items"]'),
)
HAND_OFF = with_attribute('def hand_off(self, session):\n        return session["items"]')
REBUILDING = ('"items": []', '"items": horde.handed_over(default=[])')


@step(
    "unmovable-state", error="would lose its state in a move", warning="in a move to another node"
)
def test_a_state_that_cannot_move_gets_a_hand_off(release):
    release.breaks(SESSION, prints=ONE)
    release.runs(edited(SESSION, HAND_OFF, REBUILDING), prints=ONE)


@step(
    "unmovable-state",
    error="hand_off returns only a part of the state",
    warning="will start again with the result of hand_off",
)
def test_init_rebuilds_the_state_from_what_was_handed_off(release):
    stored = edited(SESSION, HAND_OFF, ('name="shop"', 'name="shop", store="sqlite:///shop.db"'))
    release.breaks(stored, prints=ONE)
    release.runs(edited(stored, REBUILDING, NEW_KEY), prints=ONE)


@step(
    "incomplete-conversion",
    error="which the conversion of ... needs",
    warning="because its conversion lacks",
)
def test_a_conversion_names_the_old_field(release):
    priced = edited(
        CART,
        (CLASS, f"@dataclass\nclass Line:\n    price: float\n\n{CLASS}"),
        ('Cart.add("tea")', "Cart.add(Line(1.5))"),
    )
    release.runs(priced)
    conversion = '{"cents": lambda cost: round(cost * 100)}'
    converted = edited(
        priced,
        ("@dataclass", f"@formerly(convert={conversion}, removed=['price'])\n@dataclass"),
        ("price: float", "cents: int = 0"),
        ("Cart.add(Line(1.5))", "Cart.add(Line(99))"),
        (APPEND, "pass"),
    )
    release.breaks(converted, prints="[Line(cents=0)]")
    release.runs(edited(converted, ("cost", "price")), prints="[Line(cents=150)]")


# States that may be saved under another name.


@step("key-of-two-types", error="this key has no saved state, but", warning="These are two servers")
def test_a_key_has_one_type(release):
    both = edited(CART, (CALL, CALL + CALL.replace("7", '"7"')))
    assert TWO not in release.breaks(both, prints=ONE)
    release.runs(edited(both, ('"7"', 'int("7")')), prints=THREE)
    release.runs(edited(CART, ("(Cart, 7)", '(Cart, ("guest", 7))')), prints=ONE)


@pytest.mark.full_run
@step("key-of-two-types")
def test_keys_of_two_types_that_have_rows_go_on_working(releases):
    both = edited(CART, (CALL, CALL + CALL.replace("7", '"7"')))
    for release, cart in zip(releases, (ONE, TWO), strict=True):
        assert release.runs(both).count(cart) == 2


@step(
    "rows-of-unknown-class",
    error="is new to this horde",
    warning="none of its nodes has that class",
)
def test_a_renamed_class_declares_its_old_name(release):
    release.runs(CART, prints=ONE)
    renamed = edited(CART, ("Cart", "Trolley"))
    release.breaks(edited(renamed, ("(Trolley, 7)", "(Trolley, 8)")), prints=ONE)
    declared = ("class Trolley", '@formerly("__main__:Cart")\nclass Trolley')
    release.runs(edited(renamed, declared), prints=TWO)


@step("rows-of-unknown-class")
def test_a_new_class_starts_once_the_old_servers_are_deleted(release):
    release.runs(edited(CART, (CALL, f'{CALL}    horde.delete("shop", (Cart, 7))\n')), prints=ONE)
    release.runs(edited(CART, ("Cart", "Trolley")), prints=ONE)


FORMERLY_OF_SCRIPT = (CLASS, f'@formerly("__main__:Cart")\n{CLASS}')


@pytest.mark.parametrize("remedy", [FORMERLY_OF_SCRIPT, ('"shop"', '"store"')], ids=["one", "two"])
@step(
    "rows-of-another-script",
    error="may belong to another script",
    warning="a script with another file name",
)
def test_two_scripts_share_their_states_or_have_two_hordes(release, remedy):
    release.runs(CART, prints=ONE)
    seven_and_eight = edited(CART, (CALL, CALL + CALL.replace("7", "8")))
    release.breaks([release.write("store.py", seven_and_eight)], prints=ONE)
    mended = release.runs([release.write("store.py", edited(CART, remedy))])
    assert (ONE not in mended) is (remedy is FORMERLY_OF_SCRIPT), mended


@step(
    "rows-of-another-script",
    error="may belong to another script",
    warning="may belong to another script",
)
def test_a_class_that_has_left_its_script_declares_that(release):
    release.runs(CART, prints=ONE)
    release.write("carts.py", edited(CART, (APPEND, "pass")))
    release.breaks(["-c", "import carts; carts.main()"], prints="cart: []")
    release.write("carts.py", edited(CART, FORMERLY_OF_SCRIPT))
    release.runs(["-c", "import carts; carts.main()"], prints=TWO)


@step(
    "rows-under-two-names",
    error="this key is saved more than once",
    warning="the file was run in two ways",
)
def test_one_of_two_rows_of_a_key_is_deleted(release):
    imported = ["-c", "import shop; shop.main()"]
    release.write("shop.py", CART)
    release.runs(imported, prints=ONE)
    # Only a race of two programs makes the second row, so the first is out of the way meanwhile.
    sql(release, "CREATE TABLE first AS SELECT * FROM otpy_keys WHERE horde = 'shop'")
    sql(release, "DELETE FROM otpy_keys")
    release.runs(CART, prints=ONE)
    sql(release, "INSERT INTO otpy_keys SELECT * FROM first")

    release.breaks(CART, prints=TWO)
    sql(release, "DELETE FROM otpy_keys WHERE horde = 'shop' AND id NOT IN (SELECT id FROM first)")
    release.runs(CART, prints=TWO)


@step("class-rows")
def test_a_query_of_the_keys_filters_by_horde(release):
    release.runs(CART, prints=ONE)
    assert len(sql(release, "SELECT * FROM otpy_keys")) == (1 if release.is_old else 2)
    assert len(sql(release, "SELECT * FROM otpy_keys WHERE horde = 'shop'")) == 1


# Rows for SQL.


def with_row(body):
    columns = (CLASS, f"def columns(items):\n    {body}\n\n{CLASS}")
    return edited(CART, columns, with_attribute('row = horde.Row("carts", columns)'))


@pytest.mark.parametrize(
    ("body", "ending"),
    [
        ('if items:\n        return {"size": len(items)}', "return None"),
        ('match items:\n        case [*_]: return {"size": len(items)}', "raise AssertionError"),
    ],
    ids=["if", "match"],
)
@step("row-without-return", error=("BadArgument", "can end without returning a value"))
def test_the_function_of_a_row_ends_explicitly(release, body, ending):
    sql(release, "CREATE TABLE carts (id INTEGER PRIMARY KEY, size INTEGER)")
    release.breaks(with_row(body), prints=ONE)
    release.runs(edited(with_row(f"{body}\n    {ending}"), NEW_KEY), prints=ONE)
    assert sql(release, "SELECT size FROM carts WHERE id = 8") == [(1,)]


VERSIONED = """
import sqlalchemy as sa
from sqlalchemy import orm

class Base(orm.DeclarativeBase):
    pass

class CartRow(Base):
    __tablename__ = "carts"
    id = sa.Column(sa.Integer, primary_key=True)
    version = sa.Column(sa.String)
    __mapper_args__ = {"version_id_col": version, "version_id_generator": lambda _: "random"}
"""


@step("row-version", error=("BadArgument", "cannot advance the version_id_col"))
def test_the_function_of_a_row_sets_a_version_that_is_no_number(release):
    sql(release, "CREATE TABLE carts (id INTEGER PRIMARY KEY, version TEXT)")
    mapped = edited(with_row("return {}"), ('"carts"', "CartRow"), (CLASS, f"{VERSIONED}\n{CLASS}"))
    release.breaks(mapped, prints=ONE)
    version = ("return {}", 'return {"version": str(items)}')
    release.runs(edited(mapped, ('lambda _: "random"', "False"), version, NEW_KEY), prints=ONE)
    assert sql(release, "SELECT version FROM carts WHERE id = 8") == [("['tea']",)]


@pytest.mark.parametrize("column", ["first TEXT DEFAULT 'none'", "first TEXT NOT NULL"])
@step("row-field")
def test_a_column_keeps_its_value_only_if_the_function_names_it(release, column):
    sql(release, f"CREATE TABLE carts (id INTEGER PRIMARY KEY, size INTEGER, {column})")
    body = 'return {"size": len(items)} | ({"first": items[0]} if len(items) < 2 else {})'
    twice = edited(with_row(body), (CALL, 2 * CALL))
    if "NOT NULL" in column:
        release.breaks(twice, prints=TWO)
    else:
        release.runs(twice, prints=TWO)
        assert sql(release, "SELECT first FROM carts") == [("tea" if release.is_old else "none",)]
    release.runs(edited(twice, ("len(items) < 2", "items")), prints=THREE)
    assert sql(release, "SELECT first FROM carts") == [("tea",)]


EXPORT = """\
    command = [sys.executable, "-m", "otpy", "keys", "shop", "--export", "--node", node.name]
    subprocess.run(command, check=True)
"""


@step("exported-keys", error="hid secrets of 1 key")
def test_an_export_has_the_whole_key_only_with_secrets(release):
    key = "https://ann:s3cret@shop.test"
    cookie = release.variables["OTPY_COOKIE"] = "c" * 32
    start = f'otpy.start_node("shop@127.0.0.1", host="127.0.0.1", cookie="{cookie}")'
    program = edited(
        CART,
        ("from typing", "import otpy, subprocess, sys\nfrom typing"),
        ("    main()", f"    with {start} as node, node.attached():\n        main()"),
        (CALL, CALL + EXPORT),
        ("(Cart, 7)", f"(Cart, {key!r})"),
    )
    assert (key in release.runs(program)) == release.is_old
    release.runs(edited(program, ('"--export"', '"--export", "--with-secrets"')), key)
