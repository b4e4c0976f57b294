"""Intervals, single runs and stored entries, in virtual time."""

import random
import sys
from collections import Counter
from contextlib import contextmanager, suppress
from datetime import timedelta

import pytest

from otpy import cron, process
from otpy.cron import Entry, MemoryLedger
from otpy.cron._client import IDLE_TIME, Clients
from otpy.cron._ledger import MAX_STEP, Turn
from otpy.cron._scheduler import Scheduler
from otpy.cron._stored import StoredTable
from otpy.cron._tables import STORED
from otpy.sys import get_state
from otpy.terms.errors import BadArgument, StoreError
from tests.cron.distance import distance, longest_pause  # noqa: F401 - a fixture
from tests.cron.virtual import HOUR, MINUTE, Ran, World, at
from tests.helpers.work import counted

pytestmark = pytest.mark.usefixtures("quiet_log")
NODES = ("a@sim", "b@sim")
SLOW = {"poll": 10 * MINUTE, "claim_time": HOUR}  # less to simulate


def world_with(job, nodes=NODES[:1], declared=None, **options):
    world = World()
    for node in nodes:
        world.start([], node, jobs={"job": (job, declared or {})}, **options)
    return world


def states(world, name):
    return [(row.state, row.reason) for row in reversed(world.ask("runs", name))]


@pytest.mark.parametrize("form", ["tuple", "every", "text"])
def test_an_interval_of_a_crontab_runs_once_in_the_cluster(form):
    job, world, every = Ran(), World(), timedelta(minutes=90)
    entry = {
        "tuple": (every, job),
        "every": Entry(job=job, every=every),
        "text": ("@every 90m", job),
    }
    for node in NODES:
        world.start([entry[form]], node, **SLOW)
        world.let_pass(HOUR)
    world.let_pass(3 * HOUR)
    assert job.slots == ["01-01T01:30:00Z", "01-01T03:00:00Z", "01-01T04:30:00Z"]


def test_a_stored_interval_counts_from_its_addition_even_if_that_is_repeated():
    job = Ran()
    world = world_with(job, NODES, **SLOW)
    for _ in range(4):
        world.ask("add", "report", "job", every=timedelta(minutes=90))
        world.let_pass(HOUR)
    assert job.slots == ["01-01T01:30:30Z", "01-01T03:00:30Z"]
    assert world.ask("explain", "report") == "every 1 hour 30 minutes from 2026-01-01T00:00:30Z"
    world.ask("reschedule", "report", timedelta(minutes=10))
    world.let_pass(15 * MINUTE)
    assert job.slots[2:] == ["01-01T04:10:30Z"]


@pytest.mark.parametrize(("ago", "first"), [(2, ["01-01T00:10:28Z"]), (5 * MINUTE, [])])
def test_an_interval_that_has_only_just_begun_gets_its_first_run(ago, first):
    job = Ran()
    world = world_with(job, **SLOW)
    world.until("2026-01-01T00:10:30")
    start = world.now - timedelta(seconds=ago)
    for _ in range(2):
        world.ask("add", "report", "job", every=HOUR, at=start)
        world.let_pass(5.0)
    assert job.slots == first


def test_a_single_run_is_on_time_and_not_repeated():
    job, when = Ran(), at("2026-01-01T09:00:00")
    world = world_with(job, NODES, **SLOW)
    for _ in range(2):
        world.ask("add", "once", "job", at=when - timedelta(seconds=0.5))
        world.let_pass(12 * HOUR)
    assert [(slot, time) for _, slot, _, time in job.runs] == [
        ("once@2026-01-01T09:00:00Z", pytest.approx(when.timestamp(), abs=0.01))
    ]


@pytest.mark.parametrize(("catch_up", "count"), [("skip", 0), ("once", 1), ("all", 5)])
def test_missed_slots_are_caught_up(catch_up, count):
    job, world = Ran(), World()
    world.ask("add", "hourly", "job", "@hourly", catch_up=catch_up, ledger=world.ledger)
    world.until("2026-01-01T05:30:00")
    world.start([], jobs={"job": job})
    world.let_pass(5.0)
    assert len(job.runs) == count
    assert len(world.noted("skipped")) == 5 - count


@pytest.mark.parametrize(
    ("promise", "attempts", "state"),
    [("at_most_once", [1], "interrupted"), ("at_least_once", [1, 2], "done")],
)
def test_the_promise_holds_when_the_node_dies(promise, attempts, state):
    job = Ran(5.0)
    world = world_with(job, declared={"promise": promise})
    world.ask("add", "once", "job", at=world.now)
    world.let_pass(2.0)
    world.start([], "b@sim", jobs={"job": (job, {"promise": promise})})
    world.kill("a@sim")
    world.let_pass(MINUTE)
    assert [attempt for _, _, attempt, _ in job.runs] == attempts
    assert world.ask("last_run", "once", node="b@sim").state == state


def test_the_options_of_an_entry_replace_those_of_its_job():
    def job():
        raise ValueError

    world = world_with(job, declared={"max_attempts": 2, "backoff": lambda attempt: 1.0})
    world.ask("add", "declared", "job", at=world.now)
    world.ask("add", "own", "job", at=world.now, max_attempts=4, backoff=timedelta(seconds=2))
    world.let_pass(MINUTE)
    assert [world.ask("last_run", name).attempt for name in ("declared", "own")] == [2, 4]
    assert world.ask("get", "own").health == "failing"
    assert "cron_job_failing" not in world.problems()  # they have no further runs


def test_a_failing_entry_is_a_problem_after_a_restart_and_until_it_is_removed():
    def job():
        raise ValueError

    world = world_with(job)
    world.ask("add", "bad", "job", "* * * * *")
    world.until("2026-01-01T00:02:10")
    world.stop()
    world.start([], jobs={"job": job})
    world.let_pass(10.0)
    assert "the job bad has failed" in world.problems()["cron_job_failing"]
    world.ask("remove", "bad")
    world.let_pass(10.0)
    assert world.problems() == {}


def test_single_runs_that_keep_failing_are_a_problem_until_one_succeeds_anywhere():
    world = world_with(lambda by: 1 / by)
    for number in range(2):
        assert world.problems() == {}
        world.ask("add", f"bad {number}", "job", at=world.now, args=[0])
        world.let_pass(10.0)
    assert "2 single runs of the job job" in world.problems()["cron_single_runs_failing"]
    world.start([], "b@sim", jobs={"job": lambda by: 1 / by})
    world.ask("add", "good", "job", at=world.now - timedelta(seconds=1), args=[1], node="b@sim")
    world.let_pass(10.0)
    assert world.ask("last_run", "good").holder.startswith("b@sim")
    assert world.problems() == {}


def test_a_single_run_that_was_left_out_shows_as_missed():
    world = world_with(Ran())
    world.ask("add", "once", "job", at=world.now - timedelta(hours=2), max_lateness=HOUR)
    world.let_pass(1.0)
    assert (world.ask("get", "once").health, states(world, "once")) == (
        "missed",
        [("skipped", "missed")],
    )


@pytest.mark.parametrize(("options", "count"), [({}, 2), ({"overlap": "skip"}, 1)])
def test_a_single_run_waits_for_the_one_that_it_has_replaced(options, count):
    job = Ran(2 * MINUTE)
    world = world_with(job)
    for _ in range(2):
        world.ask("add", "once", "job", at=world.now, **options)
        world.let_pass(5.0)
    assert len(job.runs) == 1
    world.let_pass(2 * MINUTE)
    assert len(job.runs) == count


def test_jitter_and_overlap_apply():
    job = Ran(150.0)
    world = world_with(job, declared={"jitter": 20.0})
    world.ask("add", "slow", "job", "* * * * *")
    world.until("2026-01-01T00:03:25")
    ((_, _, _, began),) = job.runs
    assert 0.0 < began - at("2026-01-01T00:01:00").timestamp() <= 21.0
    assert world.ask("get", "slow").health == "hanging"


def test_a_waiting_slot_gets_the_latest_arguments_or_is_removed():
    got = []

    def job(text):
        got.append(text)
        process.sleep(10.0)

    world = world_with(job, queues={"default": 1})
    when = world.now - timedelta(seconds=1)
    for name in ("first", "changed", "removed", "moved", "back"):
        world.ask("add", name, "job", at=when, args=[name])
        world.let_pass(0.1)
    other = {"node": "b@sim", "ledger": world.ledger}
    world.ask("add", "changed", "job", at=when, args=["anew"], **other)
    world.ask("add", "moved", "job", at=when + timedelta(seconds=40), args=["later"], **other)
    world.ask("remove", "removed", **other)
    world.ask("remove", "back", **other)
    world.ask("add", "back", "job", at=when, args=["again"], **other)
    world.let_pass(MINUTE)
    assert got == ["first", "anew", "again", "later"]
    assert states(world, "removed") == [("skipped", "its entry was removed")]
    assert states(world, "moved") == [("skipped", "its entry got another schedule"), ("done", None)]


def test_an_entry_that_is_removed_while_it_runs_gets_no_further_attempt():
    def job():
        process.sleep(5.0)
        raise ValueError

    world = world_with(job, declared={"max_attempts": 5})
    world.ask("add", "once", "job", at=world.now)
    world.let_pass(2.0)
    world.ask("remove", "once")
    world.let_pass(MINUTE)
    row = world.ask("last_run", "once")
    assert (row.attempt, row.state, row.reason) == (1, "skipped", "its entry was removed")


def test_a_job_adds_entries_while_its_node_stops():
    def job():
        process.sleep(5.0)
        for number in range(400):
            cron.add(f"next {number}", "job", "@yearly")

    world = world_with(job)
    world.ask("add", "first", "job", at=world.now)
    world.let_pass(2.0)
    world.stop()
    assert world.ask("last_run", "first", ledger=world.ledger).state == "done"
    assert len(world.ask("find", "next", most=1000, ledger=world.ledger)) == 400


def test_each_node_runs_only_the_jobs_that_it_has():
    one, two, world = Ran(), Ran(), World()
    world.start([], "a@sim", jobs={"one": one})
    world.start([], "b@sim", jobs={"two": two})
    for name in ("one", "two"):
        world.ask("add", name, name, every=10)
    world.let_pass(35.0)
    assert [[run[0] for run in job.runs] for job in (one, two)] == [["a@sim"] * 3, ["b@sim"] * 3]
    assert world.problems() == {}
    world.stop("b@sim")
    world.let_pass(30.0)
    assert "its job 'two'" in world.problems()["cron_job_missing"]
    world.ask("pause", "two")
    world.let_pass(10.0)
    assert world.problems() == {}


def test_a_waiting_slot_whose_job_has_gone_is_reported():
    world = world_with(Ran(), NODES)
    world.ask("add", "once", "job", at=world.now)
    world.let_pass(5.0)
    for node in NODES:
        world.stop(node)
    world.ask("run_now", "once", ledger=world.ledger)
    world.start([])
    world.let_pass(30.0)
    assert "'once' waits" in world.problems()["cron_job_missing"]


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("{", "[", "its row in the ledger is damaged"),
        ("entry 1", "entry 2", "a later version of otpy has written it"),
        ('"args":[]', '"args":[{"this.s":"x"}]', "cannot be read"),
        ('"options":{}', '"options":{"zone":"Mars/Base"}', "Mars/Base"),
    ],
)
def test_an_unreadable_row_imports_nothing_and_holds_up_no_other(old, new, why):
    job = Ran()
    world = world_with(job)
    for name in ("bad", "good"):
        world.ask("add", name, "job", every=10)

    def damage():
        with world.ledger.transaction() as made:
            sql = "UPDATE otpy_cron_entry SET given = REPLACE(given, ?, ?) WHERE name = ?"
            assert made.change(sql, old, new, f"{STORED}bad")

    world.sim.run(damage)
    world.let_pass(35.0)
    assert {slot.partition("@")[0] for _, slot, _, _ in job.runs} == {"good"}
    assert why in world.problems()["cron_entry_unreadable"]
    advice = "Replace it with cron.add. To delete it for good, call cron.remove('bad')"
    assert advice in world.problems()["cron_entry_unreadable"]
    assert world.ask("get", "bad").health == "unreadable"
    assert "this" not in sys.modules
    world.ask("add", "bad", "job", every=10)
    world.let_pass(15.0)
    assert (world.problems(), world.ask("get", "bad").health) == ({}, "ok")


def test_arguments_that_no_longer_fit_fail_the_slot():
    world = world_with(lambda user_id, text: None)
    world.ask("add", "old", "job", at=world.now, args=[42])
    world.let_pass(2.0)
    ((state, reason),) = states(world, "old")
    assert state == "failed"
    assert "do not fit the job's parameters (user_id, text): missing" in reason


def test_a_name_belongs_to_the_crontab_or_to_a_stored_entry():
    job, other, world = Ran(), Ran(), World()
    world.ask("add", "taken", "job", every=10, ledger=world.ledger)
    world.start([("0 9 * * *", other, {"name": "taken"})], jobs={"job": job})
    world.let_pass(15.0)
    assert job.runs == other.runs == []
    assert "the crontab has an entry of the same name" in world.problems()["cron_entry_unreadable"]
    with pytest.raises(BadArgument, match="a crontab has that name"):
        world.ask("add", "taken", "job", every=10, ledger=world.ledger)
    assert world.ask("remove", "taken")
    with pytest.raises(BadArgument, match="belongs to a crontab"):
        world.ask("remove", "taken")


@pytest.mark.parametrize("meanwhile", ["nothing", "a restart", "a rollback"])
def test_an_entry_goes_on_when_the_clock_is_set_back(monkeypatch, meanwhile):
    job, now, set_back = Ran(), MemoryLedger.now, StoredTable.set_back

    def fails_once(table, jobs):
        monkeypatch.setattr(StoredTable, "set_back", set_back)
        monkeypatch.setattr(StoredTable, "first_due", rolls_back)

    def rolls_back(table, jobs, first_due=StoredTable.first_due):
        monkeypatch.setattr(StoredTable, "first_due", first_due)
        raise StoreError("it was rolled back")

    with monkeypatch.context() as patch:
        patch.setattr(MemoryLedger, "now", lambda self: now(self) + timedelta(days=365))
        world = world_with(job)
        world.ask("add", "job", "job", "* * * * *")
        world.let_pass(5.0)
        if meanwhile == "a restart":
            world.stop()
    if meanwhile == "a restart":
        world.start([], jobs={"job": job})
    elif meanwhile == "a rollback":
        monkeypatch.setattr(StoredTable, "set_back", fails_once)
    world.let_pass(MINUTE)
    assert job.slots == ["01-01T00:01:00Z"]


def lose_entry(world, name):
    """Undo the latest ``add``, as a failover to a replica that is behind does."""

    def undo():
        with world.ledger.transaction() as made:
            made.write("DELETE FROM otpy_cron_entry WHERE name = ?", STORED + name)
            made.write("UPDATE otpy_cron_number SET value = value - 1 WHERE name = 'stored'")

    world.sim.run(undo)


def test_the_loss_of_an_entry_is_warned_of(caplog):
    caplog.set_level("WARNING", "otpy.cron")
    world = world_with(Ran())
    world.ask("add", "lost", "job", "@daily")
    world.let_pass(2.0)
    lose_entry(world, "lost")
    world.let_pass(10.0)
    assert caplog.text.count("the ledger of cron has lost rows") == 1


def test_an_entry_runs_that_was_added_right_after_another_was_lost():
    job = Ran()
    world = world_with(job)
    world.ask("add", "lost", "job", "@daily")
    world.let_pass(2.5)
    lose_entry(world, "lost")
    world.ask("add", "once", "job", at=world.now, node="b@sim", ledger=world.ledger)
    world.let_pass(10.0)
    assert len(job.runs) == 1


def test_a_program_has_one_connection_and_its_callers_share_a_failure(monkeypatch):
    world, errors, tries = World(), [], []
    names = world.sim.nodes["a@sim"].own(Clients)

    def away(self):
        tries.append(self)
        process.sleep(5.0)
        raise StoreError("no answer in time")

    def call():
        with pytest.raises(StoreError) as raised:
            cron.runs(ledger=world.ledger)
        errors.append(str(raised.value))

    with monkeypatch.context() as patch:
        patch.setattr(MemoryLedger, "open", away)
        world.sim.run(lambda: [process.spawn(call) for _ in range(20)])
        world.let_pass(6.0)
    assert (errors, len(tries), len(names)) == (["no answer in time"] * 20, 1, 1)
    assert world.ask("runs", ledger=world.ledger) == []
    world.let_pass(2 * IDLE_TIME)
    assert not names
    assert world.ask("runs", ledger=world.ledger) == []


def fill(world, count):
    """Copy the row of the entry "model"."""

    def copy():
        with world.ledger.transaction() as made:
            made.change(
                "WITH RECURSIVE copy(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copy WHERE n < ?) "
                "INSERT INTO otpy_cron_entry SELECT name || n, given, schedule, last, paused, "
                "change FROM otpy_cron_entry, copy WHERE name = ?",
                count - 1,
                f"{STORED}model",
            )

    world.sim.run(copy)


def test_100_000_entries_that_are_not_due_cost_nothing(distance, monkeypatch):  # noqa: F811
    lines, tick = Counter(), Scheduler.tick

    def counted_tick(self):
        with counted() as work:
            tick(self)
        lines["python"] += work.steps

    def cost(count):
        job, world = Ran(), World()
        world.ask("add", "model", "job", "0 9 * * *", ledger=world.ledger)
        fill(world, count)
        distance.steps = lines["python"] = 0
        world.start([], jobs={"job": job, "other": print})
        for number in range(5):
            world.ask("add", f"steady {number}", "job", every=5)
            world.let_pass(4.0)
        assert job.runs
        return distance.steps, lines["python"]

    monkeypatch.setattr(Scheduler, "tick", counted_tick)
    monkeypatch.setattr("tests.cron.distance.ROUND_TRIP", 0.0)
    (few_sql, few_python), (many_sql, many_python) = cost(2), cost(100_000)
    assert many_sql <= 1.1 * few_sql
    assert many_python <= 1.1 * few_python


def test_thousands_that_are_due_at_once_run_in_steps_beside_other_jobs(distance):  # noqa: F811
    job, steady, world = Ran(), Ran(), World()
    world.ask("add", "model", "job", at=at("2026-01-01T00:00:40"), ledger=world.ledger)
    world.ask("add", "steady", "steady", every=1, ledger=world.ledger)
    fill(world, 3000)
    distance.changes.clear()
    jobs = {"job": job, "steady": (steady, {"queue": "steady"})}
    world.start([], jobs=jobs)
    world.let_pass(13.0)
    state = world.sim.run(get_state, "otpy_cron")
    assert len(state.stored.terms) < MAX_STEP < len(state.ledger.backlog)
    world.let_pass(2 * MINUTE)
    assert len(job.runs) == len({run[1] for run in job.runs}) == 3000
    assert max(distance.changes) < 4 * MAX_STEP
    assert longest_pause(steady) < 1.5
    assert len(state.stored.terms) <= 1


@pytest.mark.parametrize("seed", range(4))
def test_the_promises_hold_while_entries_arrive_nodes_die_and_commits_fail(seed, monkeypatch):
    job, world, dice = Ran(1.5), World(seed=seed), random.Random(seed)
    transaction, failing = MemoryLedger.transaction, 0.1

    @contextmanager
    def unreliable(database, exclusive=True):
        with transaction(database, exclusive) as made:
            yield made
            if dice.random() < failing:
                raise StoreError("it was rolled back")
        if dice.random() < failing:
            raise StoreError("the answer was lost")

    def ask(*request, **options):
        while True:
            with suppress(StoreError):
                return world.ask(*request, **options, node="c@sim", ledger=world.ledger)

    monkeypatch.setattr(MemoryLedger, "transaction", unreliable)
    options = {"jobs": {"job": job}, "queues": {"default": 3}, "claim_time": 6.0}
    for node in NODES:
        world.start([], node, **options)
    promises = {f"e{n}": dice.choice(["at_most_once", "at_least_once"]) for n in range(60)}
    for name, promise in promises.items():
        ask(
            "add",
            name,
            "job",
            at=world.now + timedelta(seconds=dice.randint(-5, 5)),
            promise=promise,
        )
        world.let_pass(dice.random())
        if dice.random() < 0.1:
            dice.choice([world.kill, world.stop])(node := dice.choice(NODES))
            world.start([], node, **options)
    failing = 0.0
    world.let_pass(2 * MINUTE)
    began = Counter(slot.partition("@")[0] for _, slot, _, _ in job.runs)
    for name, promise in promises.items():
        (row,) = ask("runs", name)
        if promise == "at_least_once" or row.state == "done":
            assert (row.state, row.id in job.ended) == ("done", True)
        assert promise == "at_least_once" or (began[name] <= 1 and row.finished is not None)


def test_an_entry_stays_due_if_its_transaction_is_rolled_back(monkeypatch):
    job, settle, failures = Ran(), Turn.settle, [StoreError("it was rolled back")]
    world = world_with(job)

    def fails_once(turn, *args, **options):
        verdicts = settle(turn, *args, **options)
        if verdicts.run and failures:
            raise failures.pop()
        return verdicts

    monkeypatch.setattr(Turn, "settle", fails_once)
    world.ask("add", "once", "job", at=world.now + timedelta(seconds=5))
    world.let_pass(10.0)
    assert (failures, len(job.runs)) == ([], 1)
