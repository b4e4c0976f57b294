"""Checks of the SQL for receipts and tasks. Each takes an empty table, of a URL or of Django."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import patch

from otpy import GenServer
from otpy._system import clocks
from otpy.horde._routing.key_values import identity
from otpy.horde._storage import archive, task_rows
from otpy.horde._storage._machines.books import Books, Receipt, Task
from otpy.horde._storage.archive import HOLD_TIME, RETENTION, Hold
from otpy.horde._storage.browsing import first_rows
from otpy.horde._storage.row_body import Body, packed
from otpy.horde._storage.table import LAST_TIME, StateRow, Write


class Account(GenServer):
    pass


NOW = 2e9
WEEK = 7 * RETENTION
MARGIN = 600  # seconds by which a check stays away from the moment of an expiry
ANN = identity((Account, "ann"))
BOB = identity((Account, "bob"))
SENDER = ("bänk", BOB)
OPEN = Receipt(NOW, b"\0\xff", None)
DONE = Receipt(NOW, b"\0\xff", None, b"'%s :id \\\xff")
HELD = Receipt(NOW, b"", SENDER, b"reply")
FAILED = Task("1", "charge", b"\xff", None, None, at=None, error="declined")
REQUEST = Task("2", "credit", b"", None, None, at=NOW, receiver=b"bob")


def add(table, key, receipts):
    assert archive.add(table, [(key, receipts)]) == [None]


def found(table, *ids):
    return [*archive.find(table, [(ANN, ids)])[0].values()]


def save(table, expected, tag, books, alarm):
    row = StateRow(packed(Body(b"state", None, books)), tag, alarm, 0)
    is_troubled = any(task.is_troubled for task in books.tasks.values())
    assert table.write([Write(ANN, (Account, "ann"), expected, row, is_troubled)]) == [True]


def receipts_belong_to_one_key_and_are_no_keys(table):
    add(table, ANN, {"a": DONE, "A": HELD})
    assert archive.find(table, [(ANN, ["a", "A", "b"]), (BOB, ["a"])]) == [
        {"a": DONE, "A": HELD, "b": None},
        {"a": None},
    ]
    assert table.due(LAST_TIME, None, 10) == first_rows(table) == []


def a_receipt_gains_its_reply_and_never_loses_it(table):
    for given, stored in [(OPEN, OPEN), (OPEN, OPEN), (DONE, DONE), (DONE, DONE), (OPEN, DONE)]:
        add(table, ANN, {"a": given})
        assert found(table, "a") == [stored]


def let_pass(table, seconds):
    """Make all rows older, as if the database's clock and all others had advanced."""
    with table._request() as sql:
        saved_at = sql.after_save.format(-int(seconds)).replace("+-", "-")
        alarm = saved_at.replace("saved_at", "alarm")
        sql.ask(f"UPDATE otpy_keys SET saved_at = {saved_at}, alarm = {alarm}")


def expire(table, offset=0.0, limit=10):
    """Expire receipts on a node whose clock is ``offset`` seconds ahead."""
    return archive.expire(table, time.time() + offset, limit)


def add_now(table, ids, offset=0.0, sender=None):
    """Archive new receipts on a node whose clock is ``offset`` seconds ahead."""
    wall = time.time() + offset
    with patch.object(clocks, "unix_time", lambda: wall):
        add(table, ANN, dict.fromkeys(ids, Receipt(wall, b"", sender, b"reply")))


def kept(table, *ids):
    return [id_ for id_, receipt in zip(ids, found(table, *ids), strict=True) if receipt]


def receipts_expire_page_by_page_and_not_early(table):
    add_now(table, "abc")
    let_pass(table, RETENTION - MARGIN)
    assert expire(table) == (0, {})
    let_pass(table, 2 * MARGIN)
    assert [expire(table, limit=2)[0] for _ in range(3)] == [2, 1, 0]
    assert kept(table, *"abc") == []


def a_receipt_from_a_clock_that_is_behind_lasts_a_day(table):
    add_now(table, "abc", -WEEK)
    assert [expire(table, limit=2)[0] for _ in range(3)] == [2, 1, 0]  # each is read only once
    let_pass(table, RETENTION - MARGIN)
    expire(table)
    assert kept(table, *"abc") == [*"abc"]
    let_pass(table, 2 * MARGIN)
    expire(table)
    assert kept(table, *"abc") == []


def a_clock_that_is_ahead_removes_only_old_receipts(table):
    add_now(table, ["old"])
    let_pass(table, 2 * MARGIN)
    add_now(table, ["young"])
    let_pass(table, RETENTION - MARGIN)
    assert expire(table, WEEK) == (1, {})
    assert kept(table, "old", "young") == ["young"]


def other_wrong_clocks_only_delay_the_removal(table):
    add_now(table, ["ahead"], WEEK)
    add_now(table, ["right"])
    let_pass(table, WEEK + RETENTION + MARGIN)
    expire(table, -WEEK)
    assert kept(table, "ahead", "right") == ["ahead"]
    expire(table)
    assert kept(table, "ahead") == []


def a_held_receipt_lasts_a_day_from_its_release(table):
    add_now(table, ["held", "released", "released behind"], sender=SENDER)
    let_pass(table, 10 * RETENTION)
    rows = {hold.request_id: row for row, hold in expire(table)[1].items()}
    archive.renew(table, time.time(), [rows["held"]], [rows["released"]])
    let_pass(table, HOLD_TIME - MARGIN)
    assert expire(table)[1].keys() == {rows["released behind"]}
    archive.renew(table, time.time() - WEEK, [], [rows["released behind"]])
    let_pass(table, RETENTION - HOLD_TIME)
    assert expire(table)[1] == {rows["held"]: Hold(SENDER, "held")}
    assert kept(table, *rows) == [*rows]
    let_pass(table, HOLD_TIME + MARGIN)
    expire(table)
    assert kept(table, *rows) == ["held"]


def a_troubled_row_is_found_and_woken_until_it_recovers(table):
    save(table, None, "1", Books({"1": FAILED}), LAST_TIME)
    assert task_rows.first_troubled(table) == (f"{__name__}.Account ann", FAILED, 1, True)
    assert table.due(NOW, None, 10, troubled=True) == []
    assert table.keys(Account, None, 10) == [ANN]

    save(table, "1", "2", Books({"2": REQUEST, "1": FAILED}), NOW)
    assert task_rows.first_troubled(table)[1] == FAILED
    assert [one.identity for one in table.due(NOW, None, 10, troubled=True)] == [ANN]

    save(table, "2", "3", Books({"2": REQUEST}), NOW)
    assert task_rows.first_troubled(table) is None
    assert [one.identity for one in table.due(NOW, None, 10)] == [ANN]


def a_removed_row_loses_its_requests_and_keeps_its_receipts(table):
    save(table, None, "1", Books({"1": FAILED, "2": REQUEST}, {"a": DONE}), NOW)
    assert task_rows.request_ids(table, [ANN, BOB]) == [[REQUEST.request_id], []]
    task_rows.remove_row(table, ANN, None)
    assert table.load([ANN]) == [None]
    assert found(table, "a") == [DONE]


def one_batch_archives_several_keys_and_prefers_a_reply(table):
    entries = [(ANN, {"a": OPEN, "b": DONE}), (BOB, {"a": HELD}), (ANN, {"a": DONE, "b": OPEN})]
    assert archive.add(table, entries) == [None] * 3
    assert found(table, "a", "b") == [DONE, DONE]
    assert archive.find(table, [(BOB, ["a"])]) == [{"a": HELD}]


def two_programs_can_archive_the_same_receipts_at_once(table):
    def add_to(one, number):
        add(one, ANN, {f"{number} {part}": DONE for part in range(16)})

    with closing(table.again()) as other, ThreadPoolExecutor(2) as threads:
        for number in range(20):
            list(threads.map(add_to, [table, other], [number, number]))


CHECKS = (
    receipts_belong_to_one_key_and_are_no_keys,
    a_receipt_gains_its_reply_and_never_loses_it,
    receipts_expire_page_by_page_and_not_early,
    a_receipt_from_a_clock_that_is_behind_lasts_a_day,
    a_clock_that_is_ahead_removes_only_old_receipts,
    other_wrong_clocks_only_delay_the_removal,
    a_held_receipt_lasts_a_day_from_its_release,
    a_troubled_row_is_found_and_woken_until_it_recovers,
    a_removed_row_loses_its_requests_and_keeps_its_receipts,
    one_batch_archives_several_keys_and_prefers_a_reply,
    two_programs_can_archive_the_same_receipts_at_once,
)
