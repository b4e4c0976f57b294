"""The suite for ledgers of cron. ``cron/_database.py`` says what a database must provide."""

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, timedelta
from typing import Any

import pytest

from otpy import cron, process
from otpy._runtime.node import Node
from otpy._system.dates import datetime
from otpy.cron import Cron, Slot, SlotLost, SlotRow
from otpy.cron._claims import Claim, Due, End, State
from otpy.cron._database import Database, instant, micros
from otpy.cron._ledger import EntryRow, Ledger
from otpy.cron._machines.slots import Room, Terms
from otpy.cron._survey import PAGE
from otpy.cron._urls import open_database
from otpy.terms.errors import StoreRefused
from otpy.testing._assertions import assert_receive, eventually

Start = Callable[..., Any]

RARELY = "0 0 29 2 *"
WAIT = 30.0  # seconds; a busy machine needs them
CLAIM_TIME = 60.0
CHILD = ("cron", "otpy_cron")
ROOM: Room = {"default": 9}


def reporting(seconds: float = 0.0) -> Callable[[Slot], None]:
    me = process.self_pid()

    def job(slot: Slot) -> None:
        process.send(me, slot)
        process.sleep(seconds)

    return job


def next_slot() -> Slot:
    slot: Slot = assert_receive(Slot, timeout=WAIT)
    return slot


def time_of(slot: Slot | SlotRow) -> datetime:
    assert slot.at is not None
    return slot.at


def rows_when(state: State, count: int = 1) -> list[SlotRow]:
    """Return the rows, as soon as so many have this state."""
    eventually(lambda: [row.state for row in cron.runs()].count(state) >= count, WAIT)
    return cron.runs()


def set_back(database: Database, name: str, hours: float) -> None:
    """Make the ledger believe that an entry was last seen some time ago."""
    last = micros(datetime.now(UTC) - timedelta(hours=hours))
    with database.transaction() as made:
        made.change("UPDATE otpy_cron_entry SET last = ? WHERE name = ?", last, name)


def at_once[T](node: Node, database: Database, count: int, work: Callable[[Ledger], T]) -> list[T]:
    """Return the results of several nodes that use the ledger at the same time."""
    ready = threading.Barrier(count)

    def run(number: int) -> T:
        with node.attached(), closing(database.again()) as own:
            own.request_timeout = WAIT  # with an unfair lock, one may wait for all the others
            ready.wait()
            return work(Ledger(own, f"node{number}", CLAIM_TIME))

    with ThreadPoolExecutor(count) as threads:
        return list(threads.map(run, range(count)))


class LedgerSuite:
    """The tests of a ledger. They need the fixture ``ledger``: an empty one, as ``Cron`` takes it.

    ``has_transactions`` says whether the ledger supports ``slot.transaction()``. Its connection
    must then have the methods of PEP 249.
    """

    has_transactions = True

    @pytest.fixture
    def start(self, start_supervised: Start, ledger: Any) -> Start:
        """Start ``Cron`` with a crontab and options."""

        def begin(*crontab: Any, **options: Any) -> Any:
            return start_supervised((Cron, {"crontab": crontab, "ledger": ledger, **options}))

        return begin

    @pytest.fixture
    def database(self, node: Node, ledger: Any) -> Iterator[Database]:
        """The database of the ledger, open."""
        with closing(open_database(ledger)) as database:
            database.open()
            yield database

    # The database.

    def test_a_transaction_that_raises_changes_nothing(self, database: Database) -> None:
        def fail() -> None:
            with Ledger(database).turn() as turn:
                turn.add([Due("job", "1", instant(1))])
                assert turn.slots()
                raise LookupError

        with pytest.raises(LookupError):
            fail()
        with closing(database.again()) as other, Ledger(other).turn() as turn:
            assert turn.slots() == []
        assert Ledger(database).rows() == []

    def test_texts_and_numbers_are_kept_exactly(self, database: Database) -> None:
        names = ["job", "Job", "job ", "jöb", "job 🕰", "100% 'j\\o?b\" _", "j" * 199]
        rows = [EntryRow(name, name * 400, instant(2**57 + 1), False, name) for name in names]
        with Ledger(database).turn() as turn:
            turn.put_entries(rows)
        with closing(database.again()) as other, Ledger(other).turn() as turn:
            assert set(turn.entries()) == set(rows)

    def test_a_ledger_of_a_later_version_is_refused(self, database: Database) -> None:
        assert database.exists()
        with Ledger(database).turn() as turn:
            turn.set_number("format", 2)
        with pytest.raises(StoreRefused, match=r"a later version of otpy .* \(format 2\)"):
            database.open()

    # Claims.

    def test_cron_11_one_node_of_many_gets_a_slot(self, node: Node, database: Database) -> None:
        slots = [f"{number:02}" for number in range(20)]

        def claim(ledger: Ledger) -> list[str]:
            claimed: list[str] = []
            for slot in slots:
                with ledger.turn() as turn:
                    turn.add([Due("job", slot, instant(int(slot)))])
                    found = turn.settle([], {"job": Terms(overlap="allow")}, {"default": 1})
                claimed += [one.slot for one in found.run]
            return claimed

        assert sorted(slot for got in at_once(node, database, 6, claim) for slot in got) == slots

    def test_cron_26_nodes_that_race_never_overlap(self, node: Node, database: Database) -> None:
        def race(ledger: Ledger) -> int:
            runs = 0
            for slot in range(20):
                with ledger.turn() as turn:
                    turn.add([Due("job", f"{slot:02} {ledger.holder}", instant(slot), kept=True)])
                    found = turn.settle([], {"job": Terms(overlap="queue")}, ROOM).run
                for claim in found:
                    runs += 1
                    assert [row.state for row in ledger.rows()].count("claimed") == 1
                    with ledger.turn() as turn:
                        turn.finish(End(claim, "done"))
            return runs

        assert sum(at_once(node, database, 4, race))

    def test_cron_12_a_change_compares_state_and_attempt(self, database: Database) -> None:
        one, two = Ledger(database, "one", CLAIM_TIME), Ledger(database, "two", CLAIM_TIME)
        terms = {"job": Terms("at_least_once")}
        with one.turn() as turn:
            turn.add([Due("job", "1", instant(1))])
            (first,) = turn.settle([], terms, ROOM).run
            turn.finish(End(first, "waiting"))
        with two.turn() as turn:
            (second,) = turn.settle([], terms, ROOM).run
        assert (first.attempt, second.attempt) == (1, 2)
        with one.turn() as turn:
            assert not turn.finish(End(first, "done"))
            assert [claim for claim, _ in turn.settle([first], terms, ROOM).lost] == [first]
        with two.turn() as turn:
            assert turn.finish(End(second, "done"))
            assert not turn.finish(End(second, "failed"))
        with one.turn() as turn:
            assert turn.taken_over([first, second]) == [first]

    def test_the_slot_of_a_dead_node_is_taken_over(self, database: Database) -> None:
        dead, other = Ledger(database, "dead"), Ledger(database, "other")  # claims lapse at once
        terms = {"job": Terms("at_least_once")}
        with dead.turn() as turn:
            turn.add([Due("job", "1", instant(1))])
            assert turn.settle([], terms, ROOM).run
        with other.turn() as turn:
            taken_over = turn.settle([], terms, ROOM).taken_over
        assert taken_over == {Claim("job", "1", instant(1), 2): "dead"}

    def test_a_claim_that_the_ledger_has_lost_is_written_again(self, database: Database) -> None:
        ledger, claim = Ledger(database, "one", CLAIM_TIME), Claim("job", "1", instant(1), 2)
        with ledger.turn() as turn:
            turn.add([Due("job", "1", instant(1))])
            assert not turn.settle([claim], {"job": Terms()}, ROOM).lost
        assert [(row.state, row.attempt) for row in ledger.rows()] == [("claimed", 2)]

    def test_a_node_finds_more_waiting_slots_than_it_reads_at_once(
        self, database: Database
    ) -> None:
        one, two = Ledger(database, "one", CLAIM_TIME), Ledger(database, "two", CLAIM_TIME)
        terms = {f"{'aBé'[number % 3]} {number}": Terms() for number in range(PAGE + 50)}
        with one.turn() as turn:
            turn.add([Due(name, "1", instant(1)) for name in terms])
            assert not turn.settle([], terms, {}).run
        begun: list[str] = []
        for _ in range(2):
            with two.turn() as turn:
                claims = turn.settle([], terms, {"default": PAGE}).run
                turn.finish_all([End(claim, "done") for claim in claims])
            begun += [claim.name for claim in claims]
        assert sorted(begun) == sorted(terms)

    def test_a_backfill_runs_what_was_skipped_in_order(self, database: Database) -> None:
        ledger, terms = Ledger(database, "one", CLAIM_TIME), {"job": Terms()}
        due = [Due("job", f"{number:02}", instant(number)) for number in range(40)]
        with ledger.turn() as turn:
            turn.add([due[0], Due("job", "01", instant(1), reason="missed")])
            turn.finish_all([End(one, "done") for one in turn.settle([], terms, ROOM).run])
        with ledger.turn() as turn:
            assert turn.request(due) == 39
        for expected in due[1:4]:
            with ledger.turn() as turn:
                (claim,) = turn.settle([], terms, ROOM).run
                turn.finish_all([End(claim, "done")])
            assert claim.slot == expected.slot
        assert {row.reason for row in ledger.rows()} == {None}

    # Old rows.

    def test_cron_22_the_last_row_of_an_entry_stays(self, database: Database) -> None:
        ledger = Ledger(database, "one", CLAIM_TIME)
        with ledger.turn() as turn:
            turn.add([Due("job", str(slot), instant(slot), reason="missed") for slot in range(5)])
        with ledger.turn() as turn:
            assert len(turn.slots()) == 5
            turn.made.change("UPDATE otpy_cron_slot SET finished = at")
            assert turn.prune(1.0, 3) == 3
            assert turn.prune(1.0) == 1
        with closing(database.again()) as other:
            assert [row.slot for row in Ledger(other).rows()] == ["4"]

    def test_old_slots_of_an_entry_that_no_node_has_are_ended(self, database: Database) -> None:
        with Ledger(database).turn() as turn:
            turn.add([Due(name, "1", instant(1)) for name in ("gone", "known")])
            assert turn.abandon(1.0, ["known"]) == 1
            states = {row.name: row.state for row in turn.slots()}
        assert states == {"gone": "interrupted", "known": "waiting"}

    # ``Cron`` on the ledger.

    def test_cron_10_the_slot_of_a_run(self, start: Start) -> None:
        start(("* * * * * *", reporting(), {"name": "job"}))
        slot = next_slot()
        assert slot.id == f"job@{slot.at:%Y-%m-%dT%H:%M:%SZ}"
        assert time_of(slot).utcoffset() == timedelta(0)
        assert 0.0 <= (datetime.now(UTC) - time_of(slot)).total_seconds() < 10.0

    def test_cron_12_a_row_says_who_ran_a_slot_and_how_it_ended(self, start: Start) -> None:
        start((RARELY, reporting(), {"name": "job"}))
        id_ = cron.run_now("job")
        assert next_slot().id == id_
        (row,) = rows_when("done")
        assert (row.id, row.attempt, row.claimed_until, row.reason) == (id_, 1, None, None)
        assert str(row.holder).startswith(f"{process.self_pid().node}/")
        assert row.started is not None
        assert row.finished is not None
        assert row.started <= row.finished

    def test_cron_30_failures_with_any_text_are_recorded(
        self, start: Start, database: Database, request: pytest.FixtureRequest
    ) -> None:
        logging.disable()  # pytest-xdist cannot send a captured log that is no valid Unicode
        request.addfinalizer(lambda: logging.disable(logging.NOTSET))

        def job() -> None:
            raise ValueError("caf\udce9\0 is missing")  # as in the name of a file

        start((RARELY, job, {"name": "job", "max_attempts": 2, "backoff": 0.0}))
        cron.run_now("job")
        (row,) = rows_when("failed")
        assert "caf?? is missing" in str(row.reason)
        with Ledger(database).turn() as turn:
            assert turn.failing(["job"]) == [row]
            assert turn.successes(instant(0)) == {}

    def test_cron_13_and_23_missed_slots_are_found_after_an_outage(
        self, start: Start, database: Database, stop_supervised: Start
    ) -> None:
        options = {"name": "job", "catch_up": "all", "max_runs": 2, "grace": 1.0}
        start(entry := ("0 * * * *", reporting(), options))
        stop_supervised(CHILD)
        set_back(database, "job", hours=10)
        start(entry)
        first, second = time_of(next_slot()), time_of(next_slot())
        assert second - first == timedelta(hours=1)
        assert timedelta(0) < datetime.now(UTC) - second < timedelta(hours=1, seconds=60)
        assert [row.state for row in rows_when("done", 2)].count("skipped") == 8

    def test_cron_26_overlap_is_decided_in_the_ledger(self, start: Start) -> None:
        start((RARELY, reporting(0.5), {"name": "job"}))
        ids = {cron.run_now("job"), cron.run_now("job")}
        assert {next_slot().id, next_slot().id} == ids
        later, earlier = rows_when("done", 2)
        assert earlier.finished is not None
        assert later.started is not None
        assert earlier.finished <= later.started

    def test_cron_29_pause_resume_and_backfill(
        self, start: Start, stop_supervised: Start, database: Database
    ) -> None:
        start(entry := ("* * * * * *", reporting(), {"name": "job"}))
        next_slot()
        cron.pause("job")
        stop_supervised(CHILD)
        set_back(database, "job", hours=1)
        start(entry)
        resumed = datetime.now(UTC)
        cron.resume("job")
        eventually(lambda: time_of(next_slot()) > resumed, WAIT)
        since = resumed - timedelta(hours=1)
        assert cron.backfill("job", since, since + timedelta(seconds=3)) == 3
        eventually(lambda: time_of(next_slot()) < resumed, WAIT)
        assert min(map(time_of, cron.runs())) == since.replace(microsecond=0) + timedelta(seconds=1)

    def test_a_program_without_cron_stores_entries_and_reads_their_runs(
        self, start: Start, ledger: Any
    ) -> None:
        past = datetime.now(UTC) - timedelta(hours=1)
        cron.add("due", "job", at=past, ledger=ledger)
        cron.add("later", "job", at=past + timedelta(days=1), args=["ü" * 9999], ledger=ledger)
        start(jobs={"job": reporting()})
        assert next_slot().name == "due"
        rows_when("done")
        found = {one.name: (one.args, len(one.runs)) for one in cron.find(ledger=ledger)}
        assert found == {"due": ([], 1), "later": (["ü" * 9999], 0)}
        assert cron.remove("later", ledger=ledger)
        assert cron.get("later") is None

    def test_cron_31_a_node_that_stops_writes_down_how_its_jobs_ended(
        self, start: Start, stop_supervised: Start, database: Database
    ) -> None:
        start((RARELY, reporting(0.3), {"name": "job"}))
        id_ = cron.run_now("job")
        assert next_slot().id == id_
        stop_supervised(CHILD)
        assert [(row.id, row.state) for row in Ledger(database).rows()] == [(id_, "done")]

    def test_cron_16_the_transaction_of_a_slot_is_refused_to_its_late_holder(
        self, start: Start, database: Database
    ) -> None:
        me = process.self_pid()

        def job(slot: Slot) -> None:
            if slot.name == "late":
                with closing(database.again()) as other, other.transaction() as made:
                    made.change("UPDATE otpy_cron_slot SET attempt = 7 WHERE name = 'late'")
            try:
                with slot.transaction() as connection:
                    connection.cursor().execute(f"INSERT INTO effect VALUES ('{slot.id}')")
                    if slot.name == "fails":
                        raise LookupError
            except (LookupError, SlotLost, StoreRefused) as error:
                process.send(me, error)

        if self.has_transactions:
            with database.transaction() as made:
                made.change("CREATE TABLE effect (slot TEXT)")
        jobs = [(RARELY, job, {"name": name}) for name in ("good", "fails", "late")]
        start(*jobs, claim_time=CLAIM_TIME)
        good = cron.run_now("good")
        if not self.has_transactions:
            assert "slot.transaction() needs" in str(assert_receive(StoreRefused, timeout=WAIT))
            return
        rows_when("done")
        cron.run_now("fails")
        assert_receive(LookupError, timeout=WAIT)
        late = cron.run_now("late")
        lost = assert_receive(SlotLost, timeout=WAIT)
        assert str(lost) == f"{late} belongs to another node by now"
        with database.transaction() as made:
            assert made.rows("SELECT slot FROM effect") == [(good,)]
