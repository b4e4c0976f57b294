"""Old rows, rows that a node cannot read, and many entries that change at once."""

from datetime import timedelta

import pytest

from otpy.cron import _pruning as pruning
from otpy.cron._deploy import MAX_WARNINGS
from tests.cron.ledger_faults import change
from tests.cron.virtual import DAY, HOUR, Ran, World

SLOW = {"poll": HOUR, "claim_time": DAY}  # less to simulate


def restart(world, seconds, crontab, **options):
    world.stop()
    world.let_pass(seconds)
    world.start(crontab, **SLOW | options)
    world.let_pass(1.0)


@pytest.mark.parametrize(("age", "left"), [(HOUR - 10, {"over", "removed"}), (HOUR + 10, set())])
def test_only_entries_that_have_been_over_for_keep_seconds_are_deleted(age, left):
    world, options = World(), {"jobs": {"job": Ran()}, "keep": HOUR}
    world.start([], **options)
    world.ask("add", "over", "job", at=world.now)
    for name in ("removed", "paused", "active"):
        world.ask("add", name, "job", "@yearly")
        world.ask("run_now", name)
    world.let_pass(2.0)
    world.ask("remove", "removed")
    world.ask("pause", "paused")
    restart(world, age, [], **options)
    assert {row.name for row in world.ask("runs")} == {"paused", "active"} | left


def test_an_entry_that_is_over_stays_while_it_has_a_recent_run():
    world, options = World(), {"jobs": {"job": Ran()}, "keep": HOUR}
    world.start([], **options | SLOW)
    world.ask("add", "over", "job", at=world.now)
    world.let_pass(HOUR)
    slot = world.ask("run_now", "over")
    world.let_pass(1.0)
    restart(world, HOUR / 2, [], **options)
    assert [row.id for row in world.ask("get", "over").runs] == [slot]
    restart(world, 2 * HOUR, [], **options)
    assert world.ask("get", "over") is None


def test_an_old_open_slot_is_given_up_only_if_no_node_has_its_job():
    world, job = World(), Ran(DAY)
    for name, of in (("first", "job"), ("second", "job"), ("orphan", "gone")):
        world.ask("add", name, of, "@yearly", ledger=world.ledger)
        world.ask("run_now", name, ledger=world.ledger)
    world.let_pass(2 * HOUR)
    world.start([], jobs={"job": job}, queues={"default": 1}, keep=HOUR)
    assert world.ask("last_run", "orphan").reason == "no node has this entry"
    assert sorted(row.state for row in world.ask("runs")) == ["claimed", "interrupted", "waiting"]


def test_rows_that_cannot_be_deleted_are_a_problem_until_they_can():
    world, crontab = World(), [("@yearly", Ran(), {"name": "job"})]
    world.start(crontab)
    for _ in range(4):
        world.ask("run_now", "job")
        world.let_pass(1.0)
    change(world, "CREATE TRIGGER bad BEFORE DELETE ON otpy_cron_slot BEGIN SELECT * FROM t; END")
    restart(world, 0.0, crontab, keep=0)
    assert not world.problems()
    world.let_pass(pruning.FAILURE_TIME + pruning.RETRY_INTERVAL)
    assert list(world.problems()) == ["cron_pruning"]
    change(world, "DROP TRIGGER bad")
    world.let_pass(2 * pruning.RETRY_INTERVAL)
    assert (world.problems(), len(world.ask("runs"))) == ({}, 1)


@pytest.mark.parametrize("columns", [["schedule"], ["schedule", "given"]])
def test_an_entry_runs_by_its_own_schedule_if_it_cannot_read_that_of_the_ledger(columns, caplog):
    world, job = World(), Ran()
    crontab = [("@hourly", job, {"name": "job"})]
    world.start(crontab, **SLOW)
    sql = "UPDATE otpy_cron_entry SET {} = '@sunrise | UTC | either' WHERE name = 'job'"
    change(world, *map(sql.format, columns))
    restart(world, 0.0, crontab)
    world.let_pass(HOUR)
    assert job.slots == ["01-01T01:00:00Z"]
    assert "job keeps its schedule" in caplog.text


@pytest.mark.parametrize(
    ("old", "new", "runs"),
    [("@reboot", "@hourly", 2), ("@hourly", "@reboot", 1), ("@reboot", "@REBOOT", 2)],
)
def test_a_deploy_changes_an_entry_from_or_to_reboot(old, new, runs):
    world, job = World(), Ran()
    world.start([(old, job)], **SLOW)
    restart(world, HOUR, [(new, job)])
    world.let_pass(HOUR)
    assert (len(job.runs), world.problems()) == (runs, {})


@pytest.mark.parametrize("more", [0, 1])
def test_a_deploy_records_each_lost_slot_and_sums_up_the_warnings(more, caplog):
    world, count = World(), MAX_WARNINGS + more
    old, new = (
        [(timedelta(hours=hours), Ran(), {"name": str(number)}) for number in range(count)]
        for hours in (1, 2)
    )
    world.start(old)
    restart(world, HOUR, new)
    assert len(world.noted("skipped")) == count
    assert caplog.text.count("were left out") == MAX_WARNINGS
    assert caplog.messages[MAX_WARNINGS:] == ["a@sim: cron has 1 more such warnings"] * more
