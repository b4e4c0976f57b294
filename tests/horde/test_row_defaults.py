"""A field that the function of a ``horde.Row`` no longer names gets its default."""

import pytest

from otpy import horde
from otpy.horde.dynamic_supervisor import members
from otpy.testing import eventually
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.row_shop import ORDERS, PATIENCE, Thing, refusal, save_of, update
from tests.horde.row_shop import empty_shop as empty_shop

THINGS = """CREATE TABLE things (id VARCHAR(9) PRIMARY KEY, status VARCHAR(9), coupon VARCHAR(9),
rate VARCHAR(9) DEFAULT '5%', staff VARCHAR(9))"""
FULL = {"status": "new", "coupon": "TEN", "rate": "9%"}


@pytest.fixture
def things(db, empty_shop):
    db.sql(THINGS)
    empty_shop.keep_things_in("things", lambda state: state["row"])
    return lambda: db.sql("SELECT status, coupon, rate, staff FROM things")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_only_the_fields_of_the_previous_state_are_reset(db, things, is_restarted):
    update("a", Thing, row=FULL)
    db.sql("UPDATE things SET staff = 'ann'")
    if is_restarted:
        horde.stop("shop", (Thing, "a"))
    update("a", Thing, row={"status": "paid"})
    assert things() == [("paid", None, "5%", "ann")]
    db.sql("UPDATE things SET coupon = 'STAFF'")
    update("a", Thing, row={})
    assert things() == [(None, "STAFF", "5%", "ann")]


class Moving(Thing):
    row = horde.Row("things", lambda state: state["row"])


def set_row(row):
    update("a", Moving, row=row)


@only("postgres")
def test_a_change_that_moves_unsaved_resets_the_fields_of_the_saved_state(db, cluster):
    db.sql(THINGS)
    db.table("shop").write([save_of("a", {"row": FULL}, Moving)])
    db.sql("INSERT INTO things VALUES ('a', 'new', 'TEN', '9', NULL)")
    nodes = cluster(2, modules=[__name__])
    children = [horde.child_spec(name="shop", store=db.url, save_interval=3600)]
    nodes.start("a", children)
    nodes.call("a", set_row, {"status": "open"}, timeout=PATIENCE)
    nodes.start("b", children)
    eventually(lambda: len(nodes.call("a", members, "shop")) == 2)
    staff = db.hold("UPDATE things SET staff = 'ann'")  # keeps the node a from saving
    nodes.stop("a", PATIENCE)
    staff.execute("COMMIT")
    nodes.call("b", set_row, {"status": "paid"}, timeout=PATIENCE)
    nodes.stop("b", PATIENCE)
    assert db.sql("SELECT status, coupon, rate FROM things") == [("paid", None, "5%")]


@only("sqlite")
@pytest.mark.parametrize("old", [{"row": {"dropped": 1, "id": "a"}}, {"older": "shape"}])
def test_an_old_state_that_no_longer_fits_is_replaced(db, things, old):
    db.table("shop").write([save_of("a", old, Thing)])
    db.sql("INSERT INTO things (id) VALUES ('a')")
    update("a", Thing, row={"status": "paid"})
    assert db.sql("SELECT id, status FROM things") == [("a", "paid")]


def test_a_model_gives_its_own_default_and_a_required_field_is_refused(empty_shop):
    empty_shop.keep_things_in(ORDERS, lambda state: state["row"])
    update("a", Thing, row={"status": "new", "note": "call"})
    update("a", Thing, row={"status": "paid"})
    assert "status" in refusal("a", Thing, row={"cents": 1})
    assert empty_shop.row("a", "status, note") == ("paid", "none yet")


@only("sqlite")
@pytest.mark.parametrize("default", ["pending", '"pending"', "'it''s'", "-1", "TRUE", "(1 + 2)"])
def test_sqlite_gives_the_default_of_a_new_row(db, empty_shop, default):
    db.sql(f"CREATE TABLE things (id TEXT PRIMARY KEY, Status DEFAULT {default})")
    empty_shop.keep_things_in("things", lambda state: state["row"])
    update("a", Thing, row={"STATUS": "paid"})
    for key in "ab":
        update(key, Thing, row={})
    assert len(db.sql("SELECT DISTINCT status FROM things")) == 1
