"""A node whose wall clock differs from the database's. ``task_sql.py`` has more on receipts."""

import sys
import time
from pathlib import Path

import pytest
from freezegun import freeze_time

from otpy._system import clocks
from otpy.horde._storage.clock_check import MAX_WARNINGS, WARNING_PERIOD, ClockCheck
from tests.helpers.logs import as_in_production as as_in_production
from tests.helpers.programs import own_home
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until
from tests.horde import task_sql
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only

WEEK = 7 * 86_400


def warned(caplog):
    """Return the offset that each warning names, as in "300 seconds behind"."""
    texts = [text for text in caplog.messages if text.startswith("the clock")]
    return [text.partition("about ")[2].partition(" that of")[0] for text in texts]


def shop(db, home, offset):
    program = Path(__file__).with_name("shifted_shop.py")
    url = f"sqlite:///{db.url}" if db.kind == "sqlite" else db.url
    return Terminal([sys.executable, program, url, offset], env=own_home(home))


@only("postgres", "mariadb")
def test_an_idle_node_warns_of_its_clock_and_of_a_later_step(db, tmp_path):
    with shop(db, tmp_path, -300) as program:
        program.prints("seconds behind that of the database of the horde shop")
        program.press("offset = 300\n").prints("seconds ahead of that of the database")
        assert program.text.count("the clock of this node") == 2


@only("sqlite", "postgres", "mariadb")
def test_a_request_id_outlives_the_correction_of_a_clock(db, tmp_path):
    with shop(db, tmp_path, -WEEK) as program:
        program.press("for number in range(20): pay(number)\n").prints("19 is payment 20")
    receipts = "FROM otpy_keys WHERE class_name = 'otpy receipt 1'"
    assert db.sql(f"SELECT COUNT(*) {receipts} AND alarm < saved_at") == [(16,)]
    with shop(db, tmp_path, 0) as program:
        until(lambda: db.sql(f"SELECT COUNT(*) {receipts} AND alarm < saved_at") == [(0,)])
        program.press("pay(0); pay(19); pay('new')\n").prints("new is payment")
        assert "new is payment 21" in program.text


@pytest.mark.parametrize("is_test", [False, True])
def test_there_is_no_warning_for_sqlite_or_in_a_test(db, request, monkeypatch, caplog, is_test):
    if not is_test:
        request.getfixturevalue("as_in_production")
    monkeypatch.setattr(clocks, "unix_time", lambda: time.time() + WEEK)
    db.table().tags([["0"]])
    assert len(warned(caplog)) == (0 if is_test or db.kind == "sqlite" else 1)


def test_there_is_no_warning_in_frozen_time(as_in_production, caplog):
    check = ClockCheck("shop")
    with freeze_time("2020-01-01"):
        check.note(WEEK, 0, WEEK)
    assert warned(caplog) == []
    check.note(WEEK, 0, WEEK)
    assert len(warned(caplog)) == 1


@only("postgres", "mariadb")
def test_the_time_zone_of_the_database_does_not_matter(db, as_in_production, caplog):
    if db.kind == "mariadb":  # the fixture's PostgreSQL is in Tokyo already
        db.sql("SET GLOBAL time_zone = '-11:00'")
        db.stack.callback(db.sql, "SET GLOBAL time_zone = 'SYSTEM'")
    table = db.table()
    task_sql.a_held_receipt_lasts_a_day_from_its_release(table)
    assert warned(caplog) == []


@pytest.mark.parametrize(
    ("readings", "warnings"),
    [
        pytest.param([(-4, -4), (4, 4)], [], id="small offsets"),
        pytest.param([(-900, 0), (0, 900), (-900, 900)], [], id="slow round trips"),
        pytest.param([(300, 300), (300, 900), (301, 301)], ["300 seconds ahead of"], id="steady"),
        pytest.param([(6, 6), (4, 4)] * 3, ["6 seconds ahead of"], id="near the limit"),
        pytest.param([(-9, -9), (-60, 60), (-9, -9)], ["9 seconds behind"], id="no correction"),
        pytest.param([(-9, -9), (0, 0), (-9, -9)], ["9 seconds behind"] * 2, id="wrong again"),
        pytest.param([(0, -300), (-300, -300)], ["300 seconds behind"], id="step in a query"),
    ],
)
def test_each_certain_offset_is_reported_once(as_in_production, caplog, readings, warnings):
    check = ClockCheck("shop")
    for asked_at, answered_at in readings:
        check.note(asked_at, 0, answered_at)
    assert warned(caplog) == warnings


def test_a_clock_that_keeps_jumping_does_not_flood_the_log(as_in_production, monkeypatch, caplog):
    check = ClockCheck("shop")
    for offset in range(100, 5000, 100):
        check.note(offset, 0, offset)
    assert len(warned(caplog)) == MAX_WARNINGS
    monkeypatch.setattr(clocks, "monotonic", lambda: time.monotonic() + WARNING_PERIOD)
    check.note(-60, 0, -60)
    assert warned(caplog)[MAX_WARNINGS:] == ["60 seconds behind"]
