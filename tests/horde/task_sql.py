"""Checks of the SQL for receipts and tasks. Each takes an empty table, of a URL or of Django."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from otpy import GenServer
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
    for given, kept in [(OPEN, OPEN), (OPEN, OPEN), (DONE, DONE), (DONE, DONE), (OPEN, DONE)]:
        add(table, ANN, {"a": given})
        assert found(table, "a") == [kept]


def receipts_expire_page_by_page_and_not_early(table):
    add(table, ANN, dict.fromkeys("abc", DONE))
    assert archive.expire(table, NOW + RETENTION - 1, 2) == (0, {})
    assert [archive.expire(table, NOW + RETENTION, 2)[0] for _ in range(3)] == [2, 1, 0]
    assert found(table, *"abc") == [None] * 3


def a_held_receipt_expires_only_after_its_release(table):
    add(table, ANN, {"held": HELD, "released": HELD})
    wall = NOW + 10 * RETENTION
    rows = {hold.request_id: row for row, hold in archive.expire(table, wall, 10)[1].items()}
    archive.renew(table, wall, [rows["held"]], [rows["released"]])
    assert archive.expire(table, wall + HOLD_TIME - 1, 10) == (0, {})
    holds = {rows["held"]: Hold(SENDER, "held")}
    assert archive.expire(table, wall + RETENTION - 1, 10) == (1, holds)
    assert archive.expire(table, wall + RETENTION, 10) == (2, holds)
    assert found(table, "held", "released") == [HELD, None]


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
    a_held_receipt_expires_only_after_its_release,
    a_troubled_row_is_found_and_woken_until_it_recovers,
    a_removed_row_loses_its_requests_and_keeps_its_receipts,
    one_batch_archives_several_keys_and_prefers_a_reply,
    two_programs_can_archive_the_same_receipts_at_once,
)
