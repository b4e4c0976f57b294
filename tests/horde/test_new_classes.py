"""A renamed class is refused until it is declared, while a class that is really new works."""

import importlib
import re
import sys
from contextlib import contextmanager

import pytest

from otpy import BadArgument, StartError, StoreError, horde, supervisor
from otpy.horde._storage import class_notes
from otpy.horde._storage.class_sources import module_may_define
from tests.helpers.paths import FORMATS
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.scripts import HEAD, server

everywhere = only("sqlite", "postgres", "mariadb")


class Program:
    """Deploys releases of the package ``firm``, which share a database."""

    def __init__(self, folder, db):
        self.folder = folder / "firm"
        self.folder.mkdir()
        self.db = db

    @contextmanager
    def release(self, horde_name="shop", **modules):
        """Run a horde with these files. A module is imported only when a test uses its class."""
        for file in self.folder.glob("*.py"):
            file.unlink()
        for name, source in {"__init__": "", **modules}.items():
            (self.folder / f"{name}.py").write_text(HEAD + source)
        importlib.invalidate_caches()
        self.horde = horde_name
        tree = supervisor.start_link([horde.child_spec(name=horde_name, store=self.db.store)])
        try:
            yield
        finally:
            supervisor.stop(tree)
            for name in [x for x in sys.modules if x.partition(".")[0] == "firm"]:
                del sys.modules[name]

    def cls(self, path):
        module, name = path.split(".")
        return getattr(importlib.import_module(f"firm.{module}"), name)

    def add(self, path, *items, key="ann"):
        cls = self.cls(path)
        return horde.call(self.horde, (cls, key), cls.add(*items), 60)

    def refused(self, path, key="ann"):
        """Return the ``@formerly`` lines of a refusal, which must not have written anything."""
        rows = self.rows()
        with pytest.raises(StartError) as caught:
            self.add(path, "lost", key=key)
        assert self.rows() == rows
        return re.findall(r"@formerly\(.*?\)", str(caught.value))

    def rows(self):
        return self.db.sql("SELECT id, tag FROM otpy_keys ORDER BY id")

    def drop_notes(self):
        """Leave the table as otpy 0.9 would have written it."""
        self.db.sql(f"DELETE FROM otpy_keys WHERE class_name = '{class_notes.FORMAT}'")


@pytest.fixture
def program(tmp_path, db, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    return Program(tmp_path, db)


@pytest.fixture
def with_cart(program):
    with program.release(carts=server("Cart")):
        program.add("carts.Cart", "tea")
    return program


@everywhere
@pytest.mark.parametrize(
    ("path", "left"),
    [
        ("carts.Basket", ""),
        ("sales.Cart", None),
        ("sales.Cart", "from firm.sales import Cart"),
        ("sales.Cart", server("Cart")),  # the old file is still there, but nothing imports it
        ("sales.Basket", "TAX = 19"),
    ],
)
def test_the_advice_for_a_renamed_or_moved_class_finds_its_state(with_cart, path, left):
    module, name = path.split(".")

    def release(line):
        files = {} if left is None else {"carts": left}
        return with_cart.release(**files | {module: files.get(module, "") + server(name, line)})

    with release(""):
        line, *_ = with_cart.refused(path)
        assert with_cart.refused(path, key="bob")[0] == '@formerly("firm.carts:Cart")'
    with release(line):
        assert with_cart.add(path, "jam") == ["tea", "jam"]
    with release(""):  # somebody has tidied the line away
        assert with_cart.refused(path)[0] == line


@only("sqlite")
def test_two_loaded_classes_may_have_one_name(with_cart):
    with with_cart.release(carts=server("Cart"), sales=server("Cart")):
        with_cart.cls("carts.Cart")
        assert with_cart.add("sales.Cart", "jam") == ["jam"]
    with with_cart.release(carts=server("Cart"), sales=server("Cart")):
        assert with_cart.add("sales.Cart", "ham", key="bob") == ["ham"]


@only("sqlite")
def test_a_plain_class_cannot_take_the_name_of_a_renamed_server(with_cart):
    with with_cart.release(carts="class Cart: pass" + server("Basket")):
        line, _ = with_cart.refused("carts.Basket")
    with (
        with_cart.release(carts="class Cart: pass" + server("Basket", line)),
        pytest.raises(BadArgument, match="give that another name"),
    ):
        with_cart.add("carts.Basket")


@only("sqlite")
def test_listings_and_deletions_of_a_renamed_class_are_refused(with_cart):
    with with_cart.release(carts=server("Basket")):
        cls = with_cart.cls("carts.Basket")
        for request in (
            lambda: horde.stored_keys("shop", cls),
            lambda: [*horde.stored_states("shop", cls)],
            lambda: horde.delete("shop", (cls, "ann")),
        ):
            with pytest.raises(StoreError, match=r"firm\.carts:Cart"):
                request()


@only("sqlite")
@pytest.mark.parametrize("wrong", ['@formerly("firm.cart:Cart")', '@formerly("Cart")'])
def test_a_wrong_declaration_is_refused(with_cart, wrong):
    with with_cart.release(sales=server("Cart", wrong)):
        (line,) = with_cart.refused("sales.Cart")
    with with_cart.release(sales=server("Cart", line)):
        assert with_cart.add("sales.Cart") == ["tea"]


@everywhere
@pytest.mark.parametrize("use", ["saved", "saved by 0.9", "only read", "never called"])
def test_a_deploy_that_adds_a_class_and_its_rollback(program, use):
    items = ["tea"] if use.startswith("saved") else []
    old = {"carts": server("Cart")}
    with program.release(**old):
        if use != "never called":
            program.add("carts.Cart", *items)
    with program.release(**old, coupons=server("Coupon")):
        if use == "never called":
            program.cls("carts.Cart")
        program.add("coupons.Coupon", "ten")
        assert ("firm.carts" in sys.modules) == (use == "never called")
    if use == "saved by 0.9":
        program.drop_notes()
    with program.release(**old):
        assert program.add("carts.Cart", "jam", key="bob") == ["jam"]
        assert program.add("carts.Cart") == items
    with program.release(**old, coupons=server("Coupon")):
        assert program.add("coupons.Coupon") == ["ten"]


@only("sqlite")
def test_a_note_of_format_1_admits_the_neighbours_of_its_class(program):
    """The sample has a row of ``Coupon``, whose note lists ``Cart``."""
    program.db.table("shop").tags([["0"]])  # creates the table
    program.db.sql(*(FORMATS / "otpy-class-1.sql").read_text().splitlines())
    with program.release(carts=server("Cart") + server("Voucher")):
        assert program.refused("carts.Voucher")[0] == '@formerly("firm.carts:Coupon")'
        assert program.add("carts.Cart", "tea") == ["tea"]


@everywhere
def test_a_class_stays_admitted_when_its_rows_are_deleted(with_cart):
    with with_cart.release(carts=server("Cart"), coupons=server("Coupon")):
        with_cart.add("coupons.Coupon", "ten")
    with_cart.drop_notes()
    with with_cart.release(carts=server("Cart")):
        horde.delete("shop", (with_cart.cls("carts.Cart"), "ann"))
    with with_cart.release(carts=server("Cart")):
        assert with_cart.add("carts.Cart", "jam") == ["jam"]


@everywhere
def test_two_programs_share_a_database(with_cart):
    with with_cart.release("billing", bills=server("Bill")):
        assert with_cart.add("bills.Bill", "rent") == ["rent"]
    with with_cart.release(notes=server("Note")):  # a program with the same name for its horde
        _, pin = with_cart.refused("notes.Note")
    with with_cart.release(notes=server("Note", pin)):
        assert with_cart.add("notes.Note", "hello") == ["hello"]
    with with_cart.release(carts=server("Cart")):
        assert with_cart.add("carts.Cart") == ["tea"]
    with with_cart.release(notes=server("Memo", pin)):
        assert with_cart.add("notes.Memo") == ["hello"]


@everywhere
@pytest.mark.parametrize("way", ["horde.delete", "SQL"])
def test_a_class_is_retired_by_deleting_its_servers(with_cart, way):
    if way == "SQL":
        with_cart.db.sql(
            "DELETE FROM otpy_keys WHERE horde = 'shop' AND class_name = 'firm.carts.Cart'"
        )
    else:
        with with_cart.release(carts=server("Cart")):
            for one in horde.stored_states("shop", with_cart.cls("carts.Cart")):
                horde.delete("shop", (with_cart.cls("carts.Cart"), one.key))
    with with_cart.release(bills=server("Bill")):
        assert with_cart.add("bills.Bill", "rent") == ["rent"]


@only("sqlite")
def test_a_declared_class_in_a_module_that_is_not_imported_yet_is_not_missing(with_cart):
    sales = server("Sale", '@formerly("firm.carts:Cart")')
    with with_cart.release(sales=sales):
        with_cart.add("sales.Sale", "jam")
    with with_cart.release(sales=sales, bills=server("Bill")):
        assert with_cart.add("bills.Bill", "rent") == ["rent"]


@everywhere
def test_a_late_declaration_hides_nothing(with_cart):
    with with_cart.release(carts=server("Cart") + server("Basket")):
        with_cart.add("carts.Basket", "gin")
        with_cart.add("carts.Basket", "jam", key="bob")
    with with_cart.release(carts=server("Basket", '@formerly("Cart")')):
        assert with_cart.add("carts.Basket", "ham", key="bob") == ["jam", "ham"]
        cls = with_cart.cls("carts.Basket")
        assert sorted(key for _, key in horde.stored_keys("shop", cls)) == ["ann", "bob"]
        with pytest.raises(StartError, match="saved more than once") as caught:
            with_cart.add("carts.Basket", "lost")
        id_ = re.search(r"carts:Cart with the id '(\w+)'", str(caught.value))[1]
        with_cart.db.sql(f"DELETE FROM otpy_keys WHERE id = '{id_}'")
        assert with_cart.add("carts.Basket") == ["gin"]


@only("sqlite")
def test_a_class_that_takes_a_former_name_of_another_keeps_its_rows_apart(program):
    with program.release(carts=server("Sale", '@formerly(["Order", "Cart"])') + server("Cart")):
        assert program.add("carts.Cart", "tea") == ["tea"]
        assert program.add("carts.Sale", "jam") == ["jam"]


@pytest.mark.parametrize(
    ("source", "may_define"),
    [
        ("class Cart(Base): pass", True),
        ("if True:\n    Cart = make_server()", True),
        ("class Cart(", True),
        ("class Shop:\n    class Cart(Base): pass", False),
        ("def view():\n    Cart = apps.get_model()", False),
        ("from elsewhere import Cart", False),
        ("Cart = elsewhere.Cart", False),
        ("# class Cart(Base)", False),
    ],
)
def test_the_search_for_a_class_imports_nothing(tmp_path, monkeypatch, source, may_define):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "lazy_firm/no_init").mkdir(parents=True)
    (tmp_path / "lazy_firm/__init__.py").write_text("raise SystemExit")
    (tmp_path / "lazy_firm/no_init/carts.py").write_text(source)
    assert module_may_define("lazy_firm.no_init.carts", "Cart") == may_define
    for module in ("lazy_firm.no_init", "lazy_firm.gone.carts", "gone_firm.carts", "", ".."):
        assert not module_may_define(module, "Cart")
    assert "lazy_firm" not in sys.modules
