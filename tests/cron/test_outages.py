"""A ledger that is out of reach, leaves a commit unanswered or loses its rows, in virtual time."""

from contextlib import closing

import pytest

from otpy import process
from otpy.cron._tables import TABLES
from tests.cron.ledger_faults import change
from tests.cron.virtual import HOUR, MINUTE, Ran, World, at

pytestmark = pytest.mark.usefixtures("quiet_log")
MINUTELY, ONCE = "* * * * *", "1 0 * * *"
PROMISES = ["at_most_once", "at_least_once"]


def job_on_a(world, crontab, others=("b@sim",)):
    """Let the slot of 0:01 begin on one node, and then start others."""
    world.start(crontab)
    world.until("2026-01-01T00:01:01")
    for node in others:
        world.start(crontab, node)
    world.let_pass(20.0)


def states(world, node="a@sim"):
    return [(row.state, row.attempt) for row in reversed(world.ask("runs", node=node))]


@pytest.mark.parametrize("promise", PROMISES)
@pytest.mark.parametrize("first", ["b@sim", "c@sim"], ids=["an idle node", "a new node"])
def test_an_outage_kills_no_job_whichever_node_is_back_first(faults, promise, first):
    job, world = Ran(5 * MINUTE), World()
    crontab = [(ONCE, job, {"promise": promise})]
    job_on_a(world, crontab)
    faults.cut_off = {"a@sim", "b@sim"}
    world.let_pass(MINUTE)
    faults.cut_off = {"a@sim", "b@sim"} - {first}
    if first == "c@sim":
        world.start(crontab, first)
    world.let_pass(6.0)
    faults.cut_off = set()
    world.let_pass(5 * MINUTE)
    assert len(job.runs) == len(job.ended) == 1
    assert states(world) == [("done", 1)]


def test_a_node_that_dies_during_an_outage_is_found_afterwards(faults):
    job, world = Ran(HOUR), World()
    job_on_a(world, [(ONCE, job, {"promise": "at_least_once"})])
    faults.cut_off = {"a@sim", "b@sim"}
    world.kill()
    world.let_pass(MINUTE)
    faults.cut_off = set()
    world.let_pass(17.0)
    assert [(node, attempt) for node, _, attempt, _ in job.runs] == [("a@sim", 1), ("b@sim", 2)]


def test_a_slot_is_not_skipped_for_the_job_of_a_node_that_turns_out_to_be_dead():
    job, world = Ran(HOUR), World()
    crontab = [("1 * * * *", job)]
    job_on_a(world, crontab, others=())
    world.kill()
    world.until("2026-01-01T01:01:02")
    world.start(crontab)
    assert states(world) == [("claimed", 1), ("waiting", 0)]
    world.let_pass(9.0)
    assert job.slots == ["01-01T00:01:00Z", "01-01T01:01:00Z"]


def after_a_gap(seconds, **options):
    """Return the slot and the lateness of each run, after 41 s without a node."""
    job, world = Ran(seconds), World()
    crontab = [("*/2 * * * * *", job, options)]
    world.start(crontab)
    world.stop()
    job.runs.clear()
    world.until("2026-01-01T00:01:11")
    world.start(crontab)
    world.let_pass(2 * MINUTE)
    return [(slot[-9:-1], began - at(slot[-20:-1]).timestamp()) for _, slot, _, began in job.runs]


@pytest.mark.parametrize("catch_up", ["skip", "once"])
@pytest.mark.parametrize("grace", [10.0, 60.0])
def test_a_slow_job_does_not_work_off_the_slots_of_an_outage(catch_up, grace):
    first, *others = [late for _, late in after_a_gap(25.0, catch_up=catch_up, grace=grace)]
    assert first < grace
    assert len(others) == 4
    assert max(others) < 1.0


def test_no_slot_of_an_outage_begins_after_its_grace():
    assert max(late for _, late in after_a_gap(2.9, catch_up="skip", grace=9.5)) < 9.5


@pytest.mark.parametrize(
    ("seconds", "options"), [(0.01, {}), (3.0, {"catch_up": "all"})], ids=["quick", "all"]
)
def test_the_slots_of_an_outage_run_if_the_job_is_quick_or_all_are_wanted(seconds, options):
    slots = [slot for slot, _ in after_a_gap(seconds, **options)]
    assert slots[:20] == [f"00:{one // 60:02}:{one % 60:02}" for one in range(32, 72, 2)]


def test_the_slots_of_an_outage_are_skipped_while_an_earlier_run_goes_on(faults):
    job, world = Ran(25.0), World()
    world.start([("*/2 * * * * *", job)])
    world.let_pass(3.0)
    faults.cut_off = {"a@sim"}
    world.let_pass(22.5)
    faults.cut_off = set()
    world.let_pass(10.0)
    assert job.slots == ["01-01T00:00:32Z", "01-01T00:00:58Z"]


def test_an_outage_is_a_problem_until_jobs_run_again(faults):
    job, world = Ran(), World()
    world.start([(MINUTELY, job)])
    faults.cut_off = {"a@sim"}
    world.let_pass(MINUTE)
    assert "the network is down" in world.problems()["cron_ledger"]
    faults.cut_off = set()
    world.let_pass(1.1)
    assert (len(job.runs), world.problems()) == (1, {})


@pytest.mark.parametrize("away", [0.0, MINUTE], ids=["briefly", "until it is taken for dead"])
def test_a_slot_runs_although_its_claim_was_not_answered(faults, away):
    job, world = Ran(), World()
    world.start([(ONCE, job)])
    faults.unanswered, faults.then_cut_off = "SET state = 'claimed'", {"a@sim"}
    world.until("2026-01-01T00:01:00.500")
    world.start([(ONCE, job)], "b@sim")
    assert (faults.unanswered, job.runs) == (None, [])
    world.let_pass(away)
    faults.cut_off = set()
    world.let_pass(2.0)
    assert [attempt for _, _, attempt, _ in job.runs] == [1]
    assert states(world) == [("done", 1)]


@pytest.mark.parametrize("others", [(), ("b@sim",)], ids=["alone", "taken for dead"])
@pytest.mark.parametrize("promise", PROMISES)
def test_a_node_that_froze_during_a_claim_does_not_start_the_job_blindly(faults, promise, others):
    job, world = Ran(1.0), World()
    crontab = [(ONCE, job, {"promise": promise})]
    faults.freezes = MINUTE
    job_on_a(world, crontab, others)
    world.let_pass(2 * MINUTE)
    assert (len(job.runs), len(job.ended)) == (1, 1)
    assert [state for state, _ in states(world)] == ["done"]


def test_reboot_runs_once_although_its_claim_was_not_answered(faults):
    job, world = Ran(), World()
    faults.unanswered = "SET state = 'claimed'"
    world.start([("@reboot", job)])
    world.let_pass(MINUTE)
    assert (faults.unanswered, len(job.runs)) == (None, 1)


def test_a_slot_that_an_unanswered_commit_has_skipped_is_reported_once(faults):
    world = World()
    world.start([(MINUTELY, Ran(90.0))])
    faults.unanswered = "was still running"
    world.let_pass(2 * MINUTE)
    assert (faults.unanswered, len(world.noted("skipped"))) == (None, 1)


def test_a_job_that_ended_well_while_its_node_was_cut_off_is_done(faults):
    job, world = Ran(MINUTE), World()
    job_on_a(world, [(ONCE, job)])
    faults.cut_off = {"a@sim"}
    world.let_pass(MINUTE)
    assert states(world, "b@sim") == [("interrupted", 1)]
    faults.cut_off = set()
    world.let_pass(2.0)
    assert states(world) == [("done", 1)]


def test_a_request_whose_commit_is_not_answered_is_made_once(faults):
    job, world = Ran(), World()
    world.start([(ONCE, job, {"name": "job"})])
    faults.unanswered = "INSERT INTO otpy_cron_slot"
    slot = world.ask("run_now", "job")
    world.let_pass(2.0)
    assert (faults.unanswered, job.slots) == (None, [slot])


def test_the_transaction_of_a_slot_waits_for_the_ledger_and_looks_up_its_commit(faults):
    world, after = World(), []

    def job(slot):
        faults.cut_off, faults.unanswered = {"a@sim"}, "the job's"
        with slot.transaction() as connection:
            connection.execute("CREATE TABLE effect (slot TEXT)")
        after.append(slot.attempt)

    world.start([(ONCE, job, {"name": "job"})])
    world.until("2026-01-01T00:01:05")
    faults.cut_off = set()
    world.let_pass(5.0)
    assert (faults.unanswered, after, states(world)) == (None, [1], [("done", 1)])


def test_a_slot_runs_again_whose_transaction_waited_in_vain_for_the_ledger(faults):
    def job(slot):
        if slot.attempt == 1:
            faults.cut_off = {"a@sim"}
        with slot.transaction() as connection:
            connection.execute("CREATE TABLE effect (slot TEXT)")

    world = World()
    world.start([(ONCE, job, {"name": "job", "promise": "at_least_once"})])
    world.let_pass(2 * MINUTE)
    faults.cut_off = set()
    world.let_pass(5.0)
    assert states(world) == [("done", 2)]


@pytest.mark.parametrize(("promise", "attempts"), [("at_most_once", 1), ("at_least_once", 2)])
def test_a_stopping_node_that_was_cut_off_kills_its_job_only_if_another_node_repeats_it(
    faults, promise, attempts
):
    job, world = Ran(2 * MINUTE), World()
    crontab = [(ONCE, job, {"promise": promise})]
    world.start(crontab, shutdown=HOUR)
    world.until("2026-01-01T00:01:01")
    world.start(crontab, "b@sim")
    faults.cut_off = {"a@sim"}
    world.sim.run(process.exit, world.trees["a@sim"], "shutdown")
    world.let_pass(MINUTE)
    faults.cut_off = set()
    world.let_pass(2 * MINUTE)
    assert (len(job.runs), len(job.ended)) == (attempts, 1)
    assert states(world, "b@sim") == [("done", attempts)]


def test_a_node_that_stops_waits_a_moment_to_record_an_end(faults):
    world = World()

    def heal():
        process.sleep(3.0)
        faults.cut_off = set()

    def job():
        process.sleep(30.0)
        faults.cut_off = {"a@sim"}
        process.spawn(heal, green=True)

    job_on_a(world, [(ONCE, job, {"name": "job"})])
    world.stop()
    assert states(world, "b@sim") == [("done", 1)]


@pytest.mark.parametrize(
    "statements",
    [
        [f"DROP TABLE {table}" for table in TABLES],
        [f"DELETE FROM {table}" for table in TABLES],
        ["DROP TABLE otpy_cron_slot"],
        ["DELETE FROM otpy_cron_entry"],
    ],
    ids=["dropped", "emptied", "without slots", "without entries"],
)
def test_a_ledger_that_loses_its_rows_kills_no_job_and_repeats_no_slot(statements):
    long, short, paused, world = Ran(3 * MINUTE), Ran(), Ran(), World()
    crontab = [
        (ONCE, long, {"name": "long", "promise": "at_least_once"}),
        (MINUTELY, short, {"name": "short"}),
        ("3 * * * *", paused, {"name": "paused"}),
    ]
    job_on_a(world, crontab)
    world.ask("pause", "paused")
    world.let_pass(2.0)
    change(world, *statements)
    world.until("2026-01-01T00:04:30")
    assert (len(long.runs), len(long.ended), paused.runs) == (1, 1, [])
    assert short.slots == [f"01-01T00:0{minute}:00Z" for minute in (1, 2, 3, 4)]
    assert world.ask("last_run", "long").state == "done"


def test_a_job_whose_row_was_lost_still_makes_overlapping_slots_be_skipped():
    job, world = Ran(1.5 * MINUTE), World()
    job_on_a(world, [(MINUTELY, job, {"overlap": "skip", "catch_up": "all"})], others=())
    change(world, "DELETE FROM otpy_cron_slot")
    world.until("2026-01-01T00:03:10")
    assert job.slots == ["01-01T00:01:00Z", "01-01T00:03:00Z"]


def test_a_ledger_that_is_set_back_repeats_no_slot_that_a_node_remembers():
    job, world = Ran(), World()
    world.start([(MINUTELY, job)])
    change(world, *(f"CREATE TABLE copy_{table} AS SELECT * FROM {table}" for table in TABLES))
    world.until("2026-01-01T00:02:10")
    for table in TABLES:
        change(world, f"DELETE FROM {table}", f"INSERT INTO {table} SELECT * FROM copy_{table}")
    world.until("2026-01-01T00:03:10")
    assert job.slots == [f"01-01T00:0{minute}:00Z" for minute in (1, 2, 3)]


def pauses(slot):
    with slot.transaction() as connection:
        connection.execute("INSERT INTO effect VALUES (?)", (slot.attempt,))
        process.sleep(MINUTE)
        connection.execute("INSERT INTO effect VALUES (?)", (slot.attempt,))


def effects(world):
    with closing(world.ledger.again()) as database, database.transaction() as made:
        return made.rows("SELECT * FROM effect")


@pytest.mark.parametrize("promise", PROMISES)
def test_a_job_that_pauses_in_its_transaction_commits_once_and_costs_no_node_its_claims(promise):
    beside, world = Ran(2 * MINUTE), World()
    change(world, "CREATE TABLE effect (attempt INT)")
    other = ("40 0 0 * * *", beside, {"promise": promise})
    crontab = [(ONCE, pauses, {"name": "pauses", "promise": promise}), other]
    world.start([other], "b@sim")
    world.until("2026-01-01T00:00:45")
    job_on_a(world, crontab, ["c@sim"])
    assert "the job pauses@2026-01-01T00:01:00Z keeps it locked" in world.problems()["cron_ledger"]
    assert "slot.transaction()" in world.problems("b@sim")["cron_ledger"]
    world.until("2026-01-01T00:03:00")
    assert (effects(world), len(beside.runs)) == ([(1,), (1,)], 1)
    assert states(world) == [("done", 1)] * 2
    assert not any(map(world.problems, world.sim.nodes))


@pytest.mark.parametrize(
    ("timeout", "state", "written"), [(None, "done", [1, 1, 2]), (30.0, "failed", [1, 1])]
)
def test_a_job_waits_for_the_lock_of_one_that_pauses_until_it_is_killed(timeout, state, written):
    def waits(slot):
        process.sleep(1.0)
        with slot.transaction() as connection:
            connection.execute("INSERT INTO effect VALUES (2)")

    world = World()
    change(world, "CREATE TABLE effect (attempt INT)")
    options = {"name": "waits", "timeout": timeout}
    world.start([(ONCE, pauses, {"name": "pauses"}), (ONCE, waits, options)])
    world.until("2026-01-01T00:03:00")
    assert [number for (number,) in effects(world)] == written
    assert sorted(states(world)) == [("done", 1), (state, 1)]


def test_a_node_whose_job_keeps_the_ledger_locked_stops_in_time_and_records_its_jobs():
    world = World()
    change(world, "CREATE TABLE effect (attempt INT)")
    world.start([("59 0 0 * * *", Ran(5.0)), (ONCE, pauses)], shutdown=10.0)
    world.until("2026-01-01T00:01:12")
    world.stop()
    world.start([])
    assert (states(world), effects(world)) == ([("done", 1), ("interrupted", 1)], [])
