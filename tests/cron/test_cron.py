"""Cron on real ledgers: an SQLite file, and PostgreSQL."""

import threading
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from otpy import GenServer, Ok, Reply, StartError, cron, gen_server, process
from otpy.cron import Call, Cron, SlotLost
from otpy.cron._machines.slots import Terms
from otpy.cron.ledger import Claim, Due, End, Ledger, instant, micros
from otpy.cron.urls import open_database
from otpy.terms.errors import BadArgument
from otpy.testing import assert_receive, eventually

pytestmark = pytest.mark.usefixtures("node")
RARELY = "0 0 29 2 *"


@pytest.fixture
def start(start_supervised, ledger):
    """Start ``Cron`` with a crontab and options."""

    def begin(*crontab, **options):
        return start_supervised((Cron, {"crontab": crontab, "ledger": ledger, **options}))

    return begin


@pytest.fixture
def database(ledger):
    with closing(open_database(ledger)) as database:
        database.open()
        yield database


def notify(pid, seconds=0.0):
    """A job that sends its slot to a process."""

    def job(slot):
        process.send(pid, ("ran", slot))
        process.sleep(seconds)

    return job


def next_slot():
    return assert_receive(tuple, timeout=30.0)[1]


def ended(name, state="done"):
    """Wait for the last row of an entry to end so."""
    return eventually(lambda: (row := cron.last_run(name)) and row.state == state and row)


def test_cron_10_the_slot_of_a_run(start):
    start(("* * * * * *", notify(process.self_pid()), {"name": "job"}))
    slot = next_slot()
    assert slot.id == f"job@{slot.at:%Y-%m-%dT%H:%M:%SZ}"
    assert slot.at.utcoffset() == timedelta(0)
    assert 0.0 <= (datetime.now(UTC) - slot.at).total_seconds() < 10.0


def test_cron_11_one_node_of_many_gets_a_slot(database, ledger):
    nodes, got = 6, []
    ready = threading.Barrier(nodes)

    def claim(number):
        with closing(open_database(ledger)) as own:
            one = Ledger(own, f"node{number}", 60.0)
            ready.wait()
            for slot in range(20):
                with one.turn() as turn:
                    turn.add([Due("job", f"{slot:02}", instant(slot))])
                    found = turn.settle([], {"job": Terms(overlap="allow")}, {"default": 1})
                got.extend((claim.slot, number) for claim in found.run)

    threads = [threading.Thread(target=claim, args=(number,)) for number in range(nodes)]
    for one in threads:
        one.start()
    for one in threads:
        one.join()
    assert sorted(slot for slot, _ in got) == [f"{slot:02}" for slot in range(20)]


def test_cron_12_a_row_says_who_ran_a_slot_and_how_it_ended(start):
    start((RARELY, notify(process.self_pid()), {"name": "job"}))
    id_ = cron.run_now("job")
    assert next_slot().id == id_
    row = ended("job")
    assert (row.id, row.attempt, row.claimed_until, row.reason) == (id_, 1, None, None)
    assert row.holder.startswith(f"{process.self_pid().node}/")
    assert row.started <= row.finished


def test_cron_12_a_change_compares_state_and_attempt(database):
    one, two = Ledger(database, "one", 60.0), Ledger(database, "two", 60.0)
    terms, room = {"job": Terms("at_least_once")}, {"default": 9}
    with one.turn() as turn:
        turn.add([Due("job", "1", instant(1))])
        (first,) = turn.settle([], terms, room).run
        turn.finish(End(first, "waiting"))
    with two.turn() as turn:
        (second,) = turn.settle([], terms, room).run
    assert (first.attempt, second.attempt) == (1, 2)
    with one.turn() as turn:
        assert not turn.finish(End(first, "done"))
        assert [claim for claim, _ in turn.settle([first], terms, room).lost] == [first]
    with two.turn() as turn:
        assert turn.finish(End(second, "done"))
        assert not turn.finish(End(second, "failed"))


def set_back(database, name, **time):
    """Make the ledger believe that an entry was last seen some time ago."""
    last = micros(datetime.now(UTC) - timedelta(**time))
    with database.transaction() as made:
        made.change("UPDATE otpy_cron_entry SET last = ? WHERE name = ?", last, name)


def test_cron_13_and_23_missed_slots_are_found_after_an_outage(start, database, stop_supervised):
    job = notify(process.self_pid())
    entry = ("0 * * * *", job, {"name": "job", "catch_up": "all", "max_runs": 2, "grace": 1.0})
    start(entry)
    stop_supervised(("cron", "otpy_cron"))
    set_back(database, "job", hours=10)
    start(entry)
    first, second = next_slot(), next_slot()
    assert second.at - first.at == timedelta(hours=1)
    assert timedelta(0) < datetime.now(UTC) - second.at < timedelta(hours=1, seconds=60)
    states = [row.state for row in eventually(lambda: len(cron.runs()) == 10 and cron.runs())]
    assert states.count("skipped") == 8


def test_cron_16_the_transaction_of_a_slot_is_refused_to_its_late_holder(start, database):
    with database.transaction() as made:
        made.change("CREATE TABLE effect (slot TEXT)")
    me = process.self_pid()

    def job(slot):
        try:
            with slot.transaction() as connection:
                connection.execute(f"INSERT INTO effect VALUES ('{slot.id}')")
                if slot.attempt == 1 and slot.name == "late":
                    raise LookupError
        except LookupError:
            with database.again().transaction() as made:
                made.change("UPDATE otpy_cron_slot SET attempt = 7 WHERE name = 'late'")
            try:
                with slot.transaction() as connection:
                    connection.execute("INSERT INTO effect VALUES ('never')")
            except SlotLost as error:
                process.send(me, ("lost", str(error)))
                raise
        process.send(me, ("ran", slot))

    start((RARELY, job, {"name": "good"}), (RARELY, job, {"name": "late"}), claim_time=60.0)
    good, late = cron.run_now("good"), None
    next_slot()
    assert ended("good").id == good
    late = cron.run_now("late")
    assert next_slot() == f"{late} belongs to another node by now"
    with database.transaction() as made:
        assert made.rows("SELECT slot FROM effect") == [(good,)]


def test_cron_20_the_clock_of_the_server_counts(ledger, postgres, monkeypatch):
    if ledger.startswith("sqlite"):
        pytest.skip("an SQLite file has no clock of its own")
    import time

    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + 30.0)
    with closing(open_database(ledger)) as database:
        ahead = database.now().timestamp() - real()
    assert -1.0 < ahead < 0.1


def test_a_ledger_that_is_down_delays_slots_and_ends_nothing(ledger, postgres, start, quiet_log):
    if ledger.startswith("sqlite"):
        pytest.skip("an SQLite file is never down")
    postgres.kill()
    try:
        started = start(("* * * * * *", notify(process.self_pid()), {"name": "job"}))
    finally:
        postgres.start()
    next_slot()
    postgres.kill()
    postgres.start()
    after = datetime.now(UTC)
    eventually(lambda: next_slot().at > after)
    assert process.whereis("otpy_cron") == started


def test_cron_22_the_last_row_of_an_entry_stays(database):
    one = Ledger(database, "one", 60.0)
    with one.turn() as turn:
        turn.add([Due("job", str(slot), instant(slot), reason="missed") for slot in range(5)])
    with one.turn() as turn:
        turn.made.change("UPDATE otpy_cron_slot SET finished = at")
        assert turn.prune(1.0) == 4
        assert [row.slot for row in turn.slots()] == ["4"]


def test_cron_26_nodes_that_race_never_overlap(database, ledger):
    nodes, wrong, runs = 4, [], []
    ready = threading.Barrier(nodes)

    def race(number):
        with closing(open_database(ledger)) as own:
            one = Ledger(own, f"node{number}", 60.0)
            ready.wait()
            for slot in range(20):
                due = Due("job", f"{slot:02} {number}", instant(slot), kept=True)
                with one.turn() as turn:
                    turn.add([due])
                    found = turn.settle([], {"job": Terms(overlap="queue")}, {"default": 9}).run
                runs.extend(found)
                for claim in found:
                    if sum(row.state == "claimed" for row in one.rows()) != 1:
                        wrong.append(claim)
                    with one.turn() as turn:
                        turn.finish(End(claim, "done"))

    threads = [threading.Thread(target=race, args=(number,)) for number in range(nodes)]
    for one in threads:
        one.start()
    for one in threads:
        one.join()
    assert not wrong
    assert runs


def test_cron_26_overlap_is_decided_in_the_ledger(start):
    start((RARELY, notify(process.self_pid(), 0.5), {"name": "job"}))
    first, second = cron.run_now("job"), cron.run_now("job")
    slots = [next_slot().id, next_slot().id]
    assert sorted(slots) == sorted([first, second])
    rows = eventually(
        lambda: [row for row in cron.runs() if row.state == "done"][1:] and cron.runs()
    )
    assert rows[1].finished <= rows[0].started


def test_cron_29_pause_resume_and_backfill(start, stop_supervised, database):
    entry = ("* * * * * *", notify(process.self_pid()), {"name": "job"})
    start(entry)
    next_slot()
    cron.pause("job")
    stop_supervised(("cron", "otpy_cron"))
    set_back(database, "job", hours=1)
    start(entry)
    resumed = datetime.now(UTC)
    cron.resume("job")
    eventually(lambda: next_slot().at > resumed)
    since = resumed - timedelta(hours=1)
    assert cron.backfill("job", since, since + timedelta(seconds=3)) == 3
    eventually(lambda: next_slot().at < resumed)
    assert min(row.at for row in cron.runs()) == since.replace(microsecond=0) + timedelta(seconds=1)


class Counter(GenServer):
    """A server that a job calls, or that is the job itself."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg)

    def init(self, arg):
        if isinstance(arg, cron.Slot):
            raise LookupError(arg.id)
        return Ok(arg)

    def handle_call(self, request, from_, state):
        process.send(state, ("ran", request))
        return Reply(None)


def test_cron_30_jobs_of_every_kind(start, start_supervised):
    me = process.self_pid()
    server = start_supervised((Counter, me))

    async def coroutine(slot):
        process.send(me, ("ran", slot.name))

    def plain():
        process.send(me, ("ran", "plain"))

    start(
        (RARELY, coroutine, {"name": "coroutine"}),
        (RARELY, plain, {"name": "plain"}),
        (RARELY, Call(server, "call"), {"name": "call"}),
        (RARELY, Counter, {"name": "server"}),
    )
    for name in ("coroutine", "plain", "call"):
        cron.run_now(name)
        assert next_slot() == name
        ended(name)
    id_ = cron.run_now("server")
    assert id_ in ended("server", "failed").reason


def test_cron_30_an_error_with_any_text_is_recorded(start, quiet_log):
    def job():
        raise ValueError("caf\udce9\0 is missing")  # as in the name of a file

    start((RARELY, job, {"name": "job"}))
    cron.run_now("job")
    assert "caf?? is missing" in ended("job", "failed").reason


def test_cron_31_a_node_that_stops_writes_down_how_its_jobs_ended(start, stop_supervised, database):
    start((RARELY, notify(process.self_pid(), 0.3), {"name": "job"}))
    id_ = cron.run_now("job")
    assert next_slot().id == id_
    stop_supervised(("cron", "otpy_cron"))
    (row,) = Ledger(database).rows()
    assert (row.id, row.state) == (id_, "done")


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"crontab": [("61 * * * *", print)]}, "entry 'builtins:print': minute '61'"),
        ({"crontab": [(RARELY, print, {"zone": "Berlin"})]}, "zone='Berlin'.*Europe/Berlin"),
        ({"crontab": [(RARELY, print, {"overlaps": 1})]}, "unknown option 'overlaps'.* overlap"),
        ({"crontab": [(RARELY, print, {"grace": 0})]}, "grace=0; expected seconds, at least 1"),
        ({"crontab": [(RARELY, print), (RARELY, print)]}, "two entries have the name"),
        ({"crontab": [(RARELY, lambda: None)]}, "has no name of its own"),
        ({"crontab": [(RARELY, "print")]}, "job 'print'; expected a function"),
        ({"crontab": [(RARELY, divmod)]}, "the job has 2 parameters; expected one for the slot"),
        ({"crontab": "* * * * *"}, "expected a list of"),
        ({"crontab": [cron.Entry(5, print)]}, "entry 5; expected a str such as"),
        ({"crontab": [("9" * 5000, print)]}, r"'9+'\.\.\. is longer than 1000 characters"),
        ({"crontab": [(RARELY, print, {"name": "\ud800"})]}, "name=.* expected a printable str"),
        ({"ledger": "mysql://me:secret@db/jobs"}, r"ledger='mysql://\.\.\.'; expected sqlite"),
        ({"ledger": "sqlite://jobs.db"}, "such as sqlite:///jobs.db"),
        ({"queues": {"reports": 0}}, "queues="),
        ({"claim_time": 0}, "claim_time=0; expected seconds"),
        ({"clain_time": 1}, "Cron got 'clain_time'"),
    ],
)
def test_cron_08_bad_input_is_refused_at_start(options, why):
    with pytest.raises(BadArgument, match=why):
        Cron.start_link({"crontab": [], "ledger": "sqlite:///cron.db", **options})


@pytest.mark.parametrize(
    ("request_", "why"),
    [
        (lambda: cron.pause(["job"]), r"no entry \['job'\]; expected one such as job"),
        (lambda: cron.reschedule("job", "* * * * * | UTC"), "has 7 fields"),
        (lambda: cron.reschedule("job", "@daily", "UTC | both"), "zone='UTC | both'"),
        (lambda: cron.next_runs("job", "all"), "count='all'; expected an int from 0 to 10000"),
        (lambda: cron.runs(most=10**30), "most=1000.*; expected an int from 0 to 1000000"),
    ],
)
def test_cron_08_a_bad_request_harms_only_its_caller(start, request_, why):
    start((RARELY, print, {"name": "job"}))
    with pytest.raises(BadArgument, match=why):
        request_()
    assert cron.entries() == {"job": RARELY}


def test_cron_04_a_machine_without_time_zones(monkeypatch):
    import zoneinfo

    def missing(name):
        raise zoneinfo.ZoneInfoNotFoundError(name)

    monkeypatch.setattr(zoneinfo, "ZoneInfo", missing)
    monkeypatch.setattr(zoneinfo, "available_timezones", set)
    crontab = [(RARELY, print, {"zone": "Europe/Berlin"})]
    with pytest.raises(BadArgument, match="install the package tzdata"):
        Cron.start_link({"crontab": crontab, "ledger": "sqlite:///cron.db"})


def test_a_ledger_that_can_never_be_used_is_refused_at_start(tmp_path, quiet_log):
    process.flag(trap_exit=True)
    (tmp_path / "text").write_text(
        "This is no database, although it is long enough for one.\n" * 99
    )
    for path, why in (("none/cron.db", "there is no folder"), ("text", "not a database")):
        with pytest.raises(StartError, match=why):
            Cron.start_link({"crontab": [], "ledger": f"sqlite:///{tmp_path}/{path}"})


def test_a_claim_names_its_slot():
    assert Claim("job", "2026-01-01T00:00:00Z", instant(0), 1).id == "job@2026-01-01T00:00:00Z"
    assert Claim("job", "ab12", None, 1).id == "job!ab12"
