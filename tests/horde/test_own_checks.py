"""A key with a thread checks its row on the connection of an idle worker."""

import threading
from contextlib import contextmanager, nullcontext
from queue import SimpleQueue

import pytest

from otpy import GenServer, Ok, StoreError, gen_server, horde, process, task
from otpy._runtime._current import current
from otpy.horde._storage.job import Job
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.row_checks import RowChecks
from otpy.horde._storage.table import Table
from otpy.testing import eventually
from tests.horde.key_tables import POOLED, only
from tests.horde.key_tables import db as db

PATIENT = 60.0  # seconds
LENDERS = only("sqlite", "postgres", POOLED)
ROWS = """INSERT INTO otpy_keys (id, tag, horde, class_name, key_text, state, saved_at, failures,
identity, horde_id) VALUES ('ann', '1', '', '', '', '', CURRENT_TIMESTAMP, 0, '', ''),
('bob', '2', '', '', '', '', CURRENT_TIMESTAMP, 0, '', '')"""


class Counter(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state):
        state[0] += 1

    @gen_server.request(read_only=True)
    def read(self, state):
        return state[0]


class GreenCounter(Counter, green=True):
    pass


class AsyncCounter(Counter):
    async def init(self, key):
        return Ok([0])


@pytest.fixture
def attempts(monkeypatch):
    """The result of each check on a borrowed connection, which is None if a worker took over."""
    results = []
    try_tags = Table.try_tags

    def noted(table, ids):
        results.append(try_tags(table, ids))
        return results[-1]

    monkeypatch.setattr(Table, "try_tags", noted)
    return results


@pytest.fixture
def queue(node, db):
    """A queue with one idle worker, whose periodic comparison of the table is never due."""
    made = TableQueue(current(), db.table(), 1)
    made.ask("tags", Job(["ann"]))
    made.query(lambda table: setattr(table, "_compared_at", float("inf")))
    db.sql(ROWS)
    wait_until_idle(made)
    yield made
    made.close()


def wait_until_idle(queue):
    eventually(lambda: not queue.workers.running, PATIENT)


def check(queue, id_):
    return queue.check([id_], lambda job, ask: ask(job))


def on_a_thread(function, *arguments):
    """Call a function in a thread process, because the process of a test does not borrow."""

    def run():
        try:
            return function(*arguments)
        except StoreError as error:
            return str(error)

    return task.await_(task.async_(run), PATIENT)


def connection_of(queue):
    [worker] = queue.workers.workers
    return worker.table._dialect


@contextmanager
def locked(db):
    cursor = db.closed_later(db.connect()).cursor()
    cursor.execute("BEGIN EXCLUSIVE" if db.kind == "sqlite" else "BEGIN; LOCK otpy_keys")
    try:
        yield
    finally:
        cursor.execute("ROLLBACK")


@LENDERS
def test_a_key_sees_a_change_by_plain_sql(db, start_supervised, attempts):
    def call(request):
        return horde.call("counters", (Counter, 1), request, PATIENT)

    start_supervised(horde.child_spec(name="counters", store=db.url))
    call(Counter.add())
    eventually(lambda: call(Counter.read()) == 1 and any(attempts), PATIENT)
    db.sql("DELETE FROM otpy_keys")
    assert call(Counter.read()) == 0


@only("sqlite")
@pytest.mark.parametrize("cls", [GreenCounter, AsyncCounter])
def test_a_key_that_shares_its_thread_never_borrows(db, start_supervised, attempts, cls):
    start_supervised(horde.child_spec(name="counters", store=db.url))
    for _ in range(20):
        horde.call("counters", (cls, 1), cls.read(), PATIENT)
    assert attempts == []


@LENDERS
@pytest.mark.parametrize("is_killed", [False, True])
def test_the_worker_finishes_a_check_that_meets_a_lock(db, queue, attempts, is_killed):
    answers = SimpleQueue()
    connection = connection_of(queue)
    with locked(db):
        key = process.spawn(lambda: answers.put(check(queue, "ann")))
        eventually(lambda: attempts == [None], PATIENT)
        other = task.async_(check, queue, "bob")
        if is_killed:
            process.exit(key, "kill")
    assert task.await_(other, PATIENT) == ["2"]
    assert is_killed or answers.get(timeout=PATIENT) == ["1"]
    assert connection_of(queue) is connection


@LENDERS
@pytest.mark.parametrize("is_slow", [False, True])
def test_a_key_that_is_killed_in_its_query_returns_the_connection(db, queue, monkeypatch, is_slow):
    borrowers, answers, is_killed = SimpleQueue(), [], threading.Event()
    try_tags = Table.try_tags

    def until_killed(table, ids):
        tags = try_tags(table, ids)
        borrowers.put(current())
        is_killed.wait(PATIENT)
        return tags

    monkeypatch.setattr(Table, "try_tags", until_killed)
    connection, checks = connection_of(queue), RowChecks(queue, 0.0)
    with locked(db) if is_slow else nullcontext():
        process.spawn(lambda: answers.append(checks.tags(["ann"])))
        key = borrowers.get(timeout=PATIENT)
        process.exit(key.pid, "kill")
        eventually(lambda: not key.alive, PATIENT)
        is_killed.set()
        key.join_body(PATIENT)
    assert answers == []  # or the dead key would go on to run its handler
    assert on_a_thread(check, queue, "bob") == ["2"]
    assert connection_of(queue) is connection


@LENDERS
def test_an_unexpected_error_of_the_driver_does_not_crash_the_key(queue):
    def fail(query):
        raise ValueError("a fault of the driver")

    connection_of(queue).try_look_up = fail
    assert on_a_thread(check, queue, "ann") == ["1"]


@only("postgres")
@pytest.mark.parametrize("is_comparison_due", [False, True])
def test_a_slow_query_is_continued_on_its_connection(node, db, is_comparison_due):
    table = db.table()
    table.tags([["ann"]])
    db.sql(ROWS)
    connection = table._dialect._database.connection
    with locked(db):
        assert table.try_tags(["ann"]) is None
    table._compared_at = float("-inf" if is_comparison_due else "inf")
    if not is_comparison_due:
        connection.ask = lambda *_: pytest.fail("the query was repeated")
    assert table.tags([["ann"]]) == [["1"]]
    assert table.tags([["bob"]]) == [["2"]]
    assert table._dialect._database.connection is connection


@only("postgres")
def test_a_frozen_database_is_noticed(db, queue, attempts):
    checks = RowChecks(queue, 0.0)
    db.server.pause()
    try:
        assert "has not answered for a second" in on_a_thread(checks.tags, ["ann"])
    finally:
        db.server.resume()
    assert attempts == [None]
    assert checks.unchecked.is_open
    assert check(queue, "bob") == ["2"]


@only("postgres")
def test_a_connection_that_the_server_has_closed_is_no_outage(db, queue, attempts):
    backend = connection_of(queue)._database.connection.info.backend_pid
    db.sql(f"SELECT pg_terminate_backend({backend}, 60000)")
    assert on_a_thread(check, queue, "ann") == ["1"]
    assert attempts == [None]


@LENDERS
def test_the_worker_reports_an_error(db, queue, attempts):
    db.sql("DROP TABLE otpy_keys")
    assert "the table otpy_keys cannot be used" in on_a_thread(check, queue, "ann")
    assert attempts == [None]


@pytest.fixture
def end_loan(queue, monkeypatch):
    """Let a process borrow the connection. This function lets it go on, and returns its tags."""
    has_borrowed, may_go_on = threading.Event(), threading.Event()

    def slow(table, ids):
        has_borrowed.set()
        may_go_on.wait(PATIENT)
        assert table.can_lend()
        return table.tags([ids])[0]

    def end():
        may_go_on.set()
        return task.await_(borrower, PATIENT)

    monkeypatch.setattr(Table, "try_tags", slow)
    borrower = task.async_(check, queue, "ann")
    assert has_borrowed.wait(PATIENT)
    return end


@only("sqlite")
def test_checks_that_arrive_during_a_loan_share_one_query(queue, end_loan):
    before = queue.client.answers
    others = [task.async_(check, queue, "bob") for _ in range(5)]
    eventually(lambda: len(queue.lanes["tags"].arrivals) == 5, PATIENT)
    assert end_loan() == ["1"]
    assert [task.await_(one, PATIENT) for one in others] == 5 * [["2"]]
    assert queue.client.answers == before + 2


@LENDERS
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_connection_is_closed_only_after_its_loan(queue, end_loan, is_killed):
    [worker] = queue.workers.workers
    stop = task.async_(process.exit, worker.pid, "kill") if is_killed else task.async_(queue.close)
    eventually(lambda: not queue.workers.workers, PATIENT)
    assert end_loan() == ["1"]
    task.await_(stop, PATIENT)
    eventually(lambda: worker.table._dialect is None, PATIENT)
