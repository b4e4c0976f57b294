"""The tests of stored entries, which the test file of each ledger imports."""

from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest

from otpy import StoreError, aio, cron, gen_server, process
from otpy.cron import Cron
from otpy.cron._ledger import Ledger
from otpy.terms.errors import StartError, StoreRefused
from otpy.testing import assert_receive, eventually
from otpy.tools.cli import main
from tests.cron.running import RARELY, ended

LATER = datetime(2100, 1, 1, tzinfo=UTC)


def jobs():
    """A declaration whose job sends its slot and its arguments to the test."""
    pid = process.self_pid()

    def remind(slot, *args, **kwargs):
        process.send(pid, ("ran", slot.name, args, kwargs))

    return {"remind": remind}


def next_run():
    return assert_receive(tuple, timeout=30.0)[1:]


def check_a_role_without_the_right(request, url, run_as_owner):
    """``Cron`` is refused until the owner has run the SQL of the error, or of the command."""
    start, capsys, _ = map(request.getfixturevalue, ("start_supervised", "capsys", "quiet_log"))
    with pytest.raises(StoreRefused, match="otpy_cron_definition") as refused:
        cron.add("early", "remind", at=LATER, ledger=url)
    with pytest.raises(StartError, match="otpy_cron_definition"):
        start((Cron, {"crontab": [], "ledger": url}))
    assert main(["cron", "sql", url]) == 0
    run_as_owner(str(refused.value).partition("must run:")[2])
    start((Cron, {"crontab": [], "ledger": url}))
    run_as_owner(capsys.readouterr().out)
    cron.add("replaced", "remind", at=LATER, args=["old"])
    cron.run_now("replaced")
    cron.add("replaced", "remind", at=LATER, args=["new"])
    start((Cron, {"jobs": jobs(), "ledger": url, "name": "worker"}))
    assert next_run() == ("replaced", ("old",), {})


def test_a_stored_entry_outlives_a_restart(start, stop_supervised):
    start(jobs=jobs())
    price = {"price": Decimal("9.90"), "text": "100% ü \0 ? 'x'"}
    cron.add("often", "remind", every=timedelta(seconds=1), args=[42], kwargs=price)
    stop_supervised(("cron", "otpy_cron"))
    start(jobs=jobs())
    assert next_run() == ("often", (42,), price)
    assert next_run()[0] == "often"


def test_a_program_without_cron_adds_entries_and_reads_their_runs(
    ledger,
    start,
    stop_supervised,
):
    cron.add("once", "remind", at=datetime.now(UTC) - timedelta(hours=1), args=[1], ledger=ledger)
    assert cron.runs("once", ledger=ledger) == []
    start((RARELY, print, {"name": "report"}), jobs=jobs())
    assert next_run() == ("once", (1,), {})
    ended("once")
    stop_supervised(("cron", "otpy_cron"))

    async def view():
        await aio.cron.add("later", "remind", at=LATER, ledger=ledger)
        return await aio.cron.get("once", ledger=ledger)

    once = process.await_coroutine(view())
    assert (once.health, once.job, once.args, once.next_run) == ("ok", "remind", [1], None)
    assert [run.state for run in once.runs] == ["done"]
    assert cron.next_runs("later", 2, ledger=ledger) == [LATER]
    assert cron.entries(ledger=ledger) == {"report": RARELY}
    cron.pause("report", ledger=ledger)
    assert cron.get("report", ledger=ledger).health == "paused"


def test_a_stored_entry_is_paused_replaced_and_removed(start):
    start(jobs=jobs())
    cron.add("one", "remind", "0 9 * * *", zone="Europe/Berlin", args=["old"])
    cron.pause("one")
    cron.add("one", "remind", at=datetime.now(UTC) - timedelta(seconds=5), args=["new"])
    assert (cron.get("one").health, cron.runs("one")) == ("paused", [])
    cron.resume("one")
    assert next_run() == ("one", ("new",), {})
    ended("one")
    assert (cron.remove("one"), cron.remove("one")) == (True, False)
    assert (cron.get("one"), cron.find()) == (None, [])
    assert cron.last_run("one").state == "done"


def test_a_slot_keeps_its_definition_through_a_restart(start, stop_supervised, database):
    def saved():
        with database.transaction() as made:
            return sorted(made.rows("SELECT job FROM otpy_cron_definition"))

    start()
    for step in (1, 2):
        cron.add("one", "remind", at=LATER, args=[step])
        cron.run_now("one")
    cron.add("one", "close", at=LATER)
    stop_supervised(("cron", "otpy_cron"))
    assert saved() == [("remind",), ("remind",)]
    start(jobs=jobs(), claim_time=0.6, poll=0.05)
    assert {next_run()[1], next_run()[1]} == {(1,), (2,)}
    eventually(lambda: not saved(), 30.0)


def test_stored_entries_are_found_by_name(start, node):
    start((RARELY, print, {"name": "user0"}), jobs=jobs())
    names = ["other", "user1", "user2", "user3"]
    cron.add_many({"name": name, "job": "remind", "at": LATER} for name in names)
    assert [one.name for one in cron.find()] == names
    assert [one.name for one in cron.find("user", after="user1", most=1)] == ["user2"]
    assert cron.find("%") == cron.find("USER") == cron.find("stored") == []
    shown, total = gen_server.call("otpy_cron", ("overview", "user", 2, 2), 30.0)  # the observer's
    assert ([one.name for one in shown], total) == (["user0", "user1", "user2"], 5)
    refusal = gen_server.call("otpy_cron", ("overview", "\0", 2, 2), 30.0)
    assert node.problems.current() == []
    assert "expected a printable str" in str(refusal)


def test_an_entry_whose_job_no_node_has_is_reported_and_waits(
    start,
    start_supervised,
    ledger,
    node,
):
    start(jobs=jobs(), claim_time=0.3)
    past = datetime.now(UTC) - timedelta(minutes=5)
    cron.add("lost", "remindd", at=past)
    cron.add("other", "remind", at=past)
    assert next_run()[0] == "other"
    (problem,) = eventually(node.problems.current)
    assert "no running node has its job 'remindd' (did you mean 'remind'?)" in problem["text"]
    assert (problem["kind"], problem["subject"]) == ("cron_job_missing", "remindd")
    assert 'Declare the job in the option "jobs"' in problem["text"]
    assert cron.get("lost").health == "no job"
    options = {"jobs": {"remindd": jobs()["remind"]}, "ledger": ledger, "name": "new"}
    start_supervised((Cron, options))
    assert next_run()[0] == "lost"
    eventually(lambda: not node.problems.current())


def test_entries_that_are_over_are_deleted_with_their_runs(
    start,
    stop_supervised,
    database,
):
    def names(table):
        with database.transaction() as made:
            database.need(lambda past: past.started(None, 10))
            database.need(lambda past: past.entries(["@stored once", "@stored removed"]))
            rows = made.rows(f"SELECT name FROM otpy_cron_{table}")
        return sorted(name for (name,) in rows if not name.startswith("@crontab"))

    start(jobs=jobs())
    cron.add("once", "remind", at=datetime.now(UTC) - timedelta(seconds=5))
    for name in ("removed", "stays"):
        cron.add(name, "remind", RARELY)
        cron.run_now(name)
    for name in ("once", "removed", "stays"):
        ended(name)
    cron.remove("removed")
    removed_at = database.now()
    stop_supervised(("cron", "otpy_cron"))
    eventually(lambda: database.now() > removed_at + timedelta(seconds=1))
    start(jobs=jobs(), keep=0.0)
    eventually(lambda: names("entry") == ["@stored stays"])
    assert names("slot") == ["stays"]


def test_a_poll_and_a_question_do_not_wait_for_the_lock(database):
    with closing(database.again()) as other:
        other.open()
        ledger = Ledger(other)
        with Ledger(database).write_only_turn(only_whole_rows=True) as turn:
            turn.set_number("stored", 7)
        with suppress(StoreError), Ledger(database).turn() as turn:  # a stall may cost the lock
            turn.set_number("stored", 8)
            found = ledger.idle_counters(1.0)["stored"], ledger.rows()
        assert found == (7, [])
