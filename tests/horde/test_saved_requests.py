"""Saved requests between keys, and calls with ids, are handled exactly once."""

import threading
from functools import partial

import pytest

from otpy import (
    BadArgument,
    CallExit,
    CallTimeout,
    MaybeHandled,
    NotSendable,
    Stop,
    StoreError,
    aio,
    gen_server,
    horde,
    hours,
    process,
    task,
)
from otpy.horde._key.receipts import MAX_BYTES_IN_ROW
from otpy.horde._storage.table import Table
from tests.horde.key_shop import A, B, errors
from tests.horde.stored_shop import batches as batches
from tests.horde.stored_shop import sql
from tests.horde.workers import Declined, Worker, World, every_kind, running
from tests.horde.workers import workshop as workshop

BOTH = {"then": Worker.note, "on_error": Worker.failed}


def tell(s, *values, key="ann", to="bob", **options):
    def send(_):
        for value in values:
            horde.tell("carts", (s.cls, to), Worker.note(value), **options)

    s.do(send, key)


def archived(s):
    return sql(s, "SELECT count(*) FROM otpy_keys WHERE horde LIKE 'receipts of %'")[0][0]


def skip(s, seconds):
    s.sim.jump_clock(seconds)
    s.sim.let_pass(62)


@every_kind
def test_replies_and_declared_exceptions_come_back_in_order(workshop, caplog, cls):
    s = workshop(cls)
    tell(s, "x", "declined", "y", **BOTH)
    assert (s.after(1), s.saved("bob")) == ([1, "Declined(1)", 2], ["x", "y"])
    assert errors(caplog) == []


def test_two_keys_send_to_each_other_in_order_and_in_few_saves(workshop, batches):
    s = workshop()
    for key in ("ann", "bob"):
        for node in s.sim.nodes:
            s.call(node, Worker.notes(), key)
    tell(s, *range(120))
    tell(s, *range(120), key="bob", to="ann")
    assert s.after(3) == s.saved("bob") == [*range(120)]
    assert sum(batches) < 50


def test_a_key_can_send_to_itself(workshop):
    s = workshop()
    tell(s, "x", to="ann", **BOTH)
    assert s.after(1) == ["x", 1]


def test_a_request_that_crashes_holds_up_the_later_ones_and_then_is_never_handled(workshop):
    s = workshop(hosts="a")
    World.poison.add("bad")
    s.call(A, Worker.notes(), "bob")
    tell(s, "x", "bad", "y", **BOTH)
    assert s.after(5, "bob") == ["x"]
    sql(s, "CREATE TABLE sender AS SELECT * FROM otpy_keys WHERE key_text = 'ann'")
    error = "TaskFailed('the call has failed with (RuntimeError) bad')"
    for _ in range(2):
        s.hurry(11)
        assert (s.saved(), s.saved("bob")) == ([1, error, 2], ["x", "y"])
        World.poison.clear()
        sql(s, "REPLACE INTO otpy_keys SELECT * FROM sender")


def test_a_later_request_does_not_overtake_one_that_was_refused(workshop, monkeypatch):
    s = workshop(hosts="a")
    s.call(A, Worker.notes(), "bob")

    def send(_):
        horde.tell("carts", (Worker, "bob"), Worker.failed("first"))
        horde.tell("carts", (Worker, "bob"), Worker.note("second"))
        monkeypatch.delitem(Worker._otpy_methods, "failed")

    s.do(send)
    assert (s.after(10, "bob"), s.problems()) == ([], ["horde_tasks"])
    monkeypatch.undo()
    assert s.after(30, "bob") == ["'first'", "second"]


def test_a_declined_request_without_on_error_is_kept_and_can_be_sent_anew(workshop):
    s = workshop(hosts="a")
    tell(s, "declined", "x")
    assert (s.after(2, "bob"), s.problems()) == (["x"], ["horde_tasks"])
    s.command("retry", s.tasks()[0].id)
    s.sim.let_pass(1)
    assert s.tasks()[0].error.endswith("Declined: 1")


def test_a_receipt_lasts_as_long_as_its_sender_is_down_and_outlives_its_key(workshop, batches):
    s = workshop(hosts="a")
    tell(s, "x", **BOTH)
    sql(s, "CREATE TABLE sender AS SELECT * FROM otpy_keys WHERE key_text = 'ann'")
    assert s.after(1, "bob") == ["x"]
    s.sim.call(A, horde.stop, "carts", (Worker, "ann"))
    s.sim.call(A, horde.delete, "carts", (Worker, "bob"))
    # The sender has not saved the reply, and is not woken.
    sql(s, "UPDATE sender SET alarm = NULL; REPLACE INTO otpy_keys SELECT * FROM sender")
    for _ in range(3):
        skip(s, hours(24 * 100))
    assert s.call(A, Worker.notes()) == []
    assert (s.after(1), s.saved("bob")) == ([1], None)
    for count in (1, 0):
        skip(s, hours(25))
        assert archived(s) == count


class Large(Worker):
    def hand_off(self, notes):
        process.sleep(0.2)  # as for a large state, and so also after a repeated request
        return notes


def test_the_repeats_of_many_senders_do_not_swamp_a_slow_receiver(workshop, caplog):
    s = workshop(hosts="a")

    def send(number, _):
        horde.tell("carts", (Large, "bob"), Large.note(number))

    senders = range(400)
    for number in senders:
        s.begin(A, running(partial(send, number)), number)
    s.sim.let_pass(1)
    tell(s, "x", to="cay")
    assert s.after(1, "cay") == ["x"]
    assert sorted(s.after(100, "bob")) == [*senders]
    assert [number for number in senders if s.tasks(number)] == []
    assert "timeout" not in caplog.text


def test_two_keys_that_delete_themselves_do_not_wait_for_each_other_forever(workshop, batches):
    s = workshop(hosts="a")

    def close(key, other, _):
        horde.tell("carts", (Worker, other), Worker.note(key), on_error=Worker.failed)
        horde.delete("carts", (Worker, key))

    for key, other in (("ann", "bob"), ("bob", "ann")):
        s.begin(A, running(partial(close, key, other)), key)
    s.hurry(12)
    assert not any(body and body.books.is_deleting for body in map(s.body, ("ann", "bob")))


@every_kind
def test_a_repeat_gets_the_first_reply_or_exception(workshop, cls):
    s = workshop(cls)
    for _ in range(2):
        assert s.once("a", Worker.note("x")) == s.once("a", Worker.note(value="x"), B) == 1
        with pytest.raises(Declined, match="1"):
            s.once("b", Worker.note("declined"))
        assert s.once(7, Worker.note("x")) == 2
        with pytest.raises(horde.RequestIdReused):
            s.once("a", Worker.note("y"))
        s.restart_all()
        s.sim.let_pass(1)
    call = partial(aio.horde.call, "carts", (cls, "ann"), Worker.note("x"), request_id="a")
    assert s.sim.call(A, lambda: task.await_(task.async_(call))) == 1
    assert s.once("a", Worker.note("y"), key="bob") == 1


def test_ids_are_kept_for_a_day_however_many_follow_and_the_row_stays_small(workshop):
    s = workshop(hosts="a")
    for _ in range(2):
        assert [s.once(n, Worker.note(n)) for n in range(100)] == [*range(1, 101)]
        assert len(s.body().books.receipts) <= 16
        skip(s, hours(23))
    assert archived(s) == 0
    assert s.once(0, Worker.note(0)) == 101


def test_simultaneous_repeats_are_handled_once(workshop, batches):
    s = workshop()

    def call(number):
        return horde.call("carts", (Worker, "ann"), Worker.note(number), request_id=number)

    replies = s.sim.call(
        A, lambda: task.await_many([task.async_(call, n % 40) for n in range(120)])
    )
    assert replies == replies[:40] * 3
    assert sorted(s.saved()) == [*range(40)]


@pytest.mark.always
@pytest.mark.parametrize("occasion", ["next call", "deletion"])
def test_a_receipt_is_archived_only_after_its_change_is_saved(workshop, monkeypatch, occasion):
    """Otherwise, the repeat after a kill would get the reply of a payment that was lost."""

    def pay(notes):
        notes.append("paid")
        return bytes(MAX_BYTES_IN_ROW)  # so the receipt is due for the archive at once

    def fail(table, changes):
        raise StoreError("the server's row is locked, but the archive is not")

    s, payment = workshop(hosts="a"), running(pay)
    s.once("first", Worker.note("ordered"))
    with monkeypatch.context() as outage:
        outage.setattr(Table, "write", fail)
        with pytest.raises(CallTimeout):
            s.once("payment", payment, timeout=0.5)
        if occasion == "deletion":
            with pytest.raises(CallExit):
                s.sim.call(A, partial(horde.delete, "carts", (Worker, "ann"), timeout=0.5))
        else:
            with pytest.raises(CallExit):
                s.once("next", Worker.notes(), timeout=0.5)
        s.restart_all()
    s.once("payment", payment)
    assert s.saved() == ["ordered", "paid"]
    s.once("next", Worker.notes())
    assert archived(s) == 2


def test_a_call_that_has_crashed_can_be_repeated(workshop):
    s = workshop()
    World.poison.add("x")
    with pytest.raises(MaybeHandled, match=r"Worker.note\(value='x'\)"):
        s.once("a", Worker.note("x"))
    World.poison.clear()
    assert s.once("a", Worker.note("x")) == 1


@pytest.mark.parametrize("is_saved", [True, False])
def test_otpy_repeats_a_call_whose_node_is_lost(workshop, is_saved):
    s = workshop()
    home, other, _ = s.places()

    def slow(notes):
        notes.append(process.self_pid().node)
        if is_saved:
            horde.after_save(process.sleep, 2)
        else:
            process.sleep(2)
        return notes

    replies = []
    call = partial(horde.call, "carts", (Worker, "ann"), running(slow), request_id="a")
    s.sim.call(other, process.spawn, lambda: replies.append(call()))
    s.sim.let_pass(1)
    s.sim.kill(home)
    (node,) = s.outcome(replies)
    assert (node == home, s.saved()) == (is_saved, [node])


def test_otpy_repeats_a_call_whose_save_is_superseded(workshop):
    s = workshop(check_rows=False)
    s.call(A, Worker.note("x"))
    sql(s, "UPDATE otpy_keys SET tag = 'f'")
    assert s.once("a", Worker.note("y")) == 2


def test_a_later_reply_reaches_the_repeats_and_is_saved(workshop):
    s = workshop()
    with pytest.raises(CallTimeout):
        s.once("a", "later", timeout=0.5)
    for number in range(40):
        s.once(number, Worker.notes())
        assert number != 20 or s.once("a", "later") == 1
    s.do(lambda _: horde.tell("carts", (Worker, "ann"), "told", then=Worker.note), "bob")
    assert (s.once("a", "later"), s.after(3, "bob")) == (1, [2])


def test_a_reply_that_was_not_saved_is_an_error_and_no_second_run(workshop):
    s = workshop(hosts="a")
    unstorable = running(lambda _: threading.Event())
    assert isinstance(s.once("b", unstorable), threading.Event)
    with pytest.raises(CallTimeout):
        s.once("a", "later", timeout=0.5)
    s.restart_all()
    s.sim.let_pass(1)
    for id_, request in (("a", "later"), ("b", unstorable)):
        with pytest.raises(MaybeHandled, match="its reply was not saved"):
            s.once(id_, request)
    assert s.saved() == ["later"]


@pytest.mark.parametrize("stops", [True, False])
def test_the_id_of_a_call_that_deletes_its_key_is_kept(workshop, stops):
    s = workshop()
    s.call(A, Worker.note("code"))

    def redeem(notes):
        horde.delete("carts", (Worker, "ann"))
        return Stop("normal", reply=notes) if stops else notes

    request = running(redeem)
    assert [s.once(id_, request) for id_ in "aab"] == [["code"], ["code"], []]
    assert s.after(1) is None


def test_bad_ids_and_requests_are_refused(workshop):
    s = workshop()
    for id_ in ("", True, 1.5, ["a"]):
        with pytest.raises(BadArgument, match="request_id="):
            s.once(id_, Worker.note(1))
    with pytest.raises(NotSendable, match="value"):
        s.once("a", Worker.note(threading.Lock()))


def test_a_replaced_process_does_not_save_a_request_that_has_deleted_its_new_key(workshop):
    s = workshop(takeover_after=1)
    home, *others = s.places()

    def forward(_):
        process.sleep(40 if process.self_pid().node == home else 0)
        horde.tell("carts", (Worker, "bob"), Worker.note("coin"))
        horde.delete("carts", (Worker, "ann"))

    request = running(forward)
    with pytest.raises(CallTimeout):
        s.once("a", request, home, timeout=0.5)
    s.sim.partition([home], others)
    s.once("a", request, others[0])
    assert (s.after(5), s.saved("bob")) == (None, ["coin"])
    assert (s.after(60), s.saved("bob")) == (None, ["coin"])


def test_receipts_leave_the_row_even_if_each_shares_the_save_of_a_cast(workshop):
    s = workshop(hosts="a")
    pid = s.call(A, "pid")
    wait = running(lambda _: process.sleep(0.01))
    large = running(lambda _: bytes(5_000))
    for number in range(12):
        s.sim.call(A, lambda: [gen_server.cast(pid, one) for one in (wait, Worker.note(0))])
        s.once(number, large)
    assert len(s.body().books.receipts) <= 4


def test_a_huge_reply_is_given_but_not_saved(workshop):
    s = workshop(hosts="a")
    huge = running(lambda _: bytes(3_000_000))
    assert len(s.once("a", huge)) == 3_000_000
    with pytest.raises(MaybeHandled, match="its reply was not saved"):
        s.once("a", huge)


class Narrow(Worker, max_queue=3, overflow="exit"):
    pass


def test_the_requests_of_one_sender_do_not_overflow_their_receiver(workshop, batches):
    s = workshop(Narrow, hosts="a")
    pid = s.call(A, "pid", "bob")
    tell(s, *range(20))
    assert (s.after(2, "bob"), s.call(A, "pid", "bob")) == ([*range(20)], pid)


def test_requests_stand_in_one_line_whether_or_not_their_class_is_in_a_script(
    workshop, monkeypatch
):
    s = workshop(hosts="a")
    in_script = type("Worker", (Worker,), {"__module__": "__main__"})
    monkeypatch.setattr("__main__.Worker", in_script, raising=False)
    s.do(lambda _: [horde.tell("carts", (cls, "bob"), "later") for cls in (in_script, Worker)])
    assert [len(line) for line in s.body().books.lines] == [2]


def test_a_retried_request_waits_for_the_one_that_is_under_way(workshop):
    s = workshop(hosts="a")
    tell(s, "declined")
    s.sim.let_pass(1)
    s.do(lambda _: horde.tell("carts", (Worker, "bob"), "later"))
    s.command("retry", s.tasks()[0].id)
    s.sim.let_pass(1)
    assert [one.refusals for one in s.tasks()] == [0, 1]
