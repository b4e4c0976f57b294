"""A job that keeps failing or hangs is a lasting problem."""

from contextlib import closing

import pytest

from otpy import Node, cron, process, supervisor
from otpy.cron import Cron
from otpy.cron._claims import Due
from otpy.cron._database import instant
from otpy.cron._ledger import Ledger
from otpy.cron._urls import open_database
from otpy.testing import eventually
from tests.cron.virtual import HOUR, MINUTE, Ran, World

MINUTELY = "* * * * *"
SLOW = {"poll": 10.0, "claim_time": MINUTE}  # less to simulate


def problems(world):
    found = [one for node in world.sim.nodes.values() for one in node.problems.current()]
    return {(one["kind"], one["subject"]): one["text"] for one in found}


def sync_prices():
    raise ConnectionError("the supplier answered 502")


def failing_world():
    world = World()
    world.start([(MINUTELY, sync_prices, {"name": "prices"})])
    world.let_pass(MINUTE)
    assert not problems(world)  # one failure is in the log, and may be the last
    world.let_pass(2 * MINUTE)
    return world


def test_an_entry_that_keeps_failing_is_reported_with_its_cause():
    (text,) = problems(failing_world()).values()
    assert "prices has failed at least 3 times in a row" in text
    assert "the supplier answered 502" in text


def test_attempts_count_as_failures_and_a_success_ends_the_problem():
    def job(slot):
        assert slot.attempt == 4

    world = World()
    world.start([("1 0 * * *", job, {"name": "job", "max_attempts": 4, "backoff": MINUTE})])
    world.let_pass(3 * MINUTE)
    assert list(problems(world)) == [("cron_job_failing", "job")]
    world.let_pass(MINUTE)
    assert not problems(world)


def test_a_success_on_another_node_ends_the_problem():
    world = World()
    world.start([("1,2 0 * * *", sync_prices, {"name": "prices"})], poll=HOUR)
    world.let_pass(5 * MINUTE)
    world.start([("1,2 0 * * *", Ran(), {"name": "prices"})], "b@sim")
    world.let_pass(5 * MINUTE)
    assert list(problems(world)) == [("cron_job_failing", "prices")]
    world.ask("run_now", "prices", node="b@sim")
    world.let_pass(MINUTE)
    assert world.ask("last_run", "prices").state == "done"
    assert not problems(world)


def test_failures_on_different_nodes_count_together():
    world, crontab = World(), [("1 * * * *", sync_prices, {"name": "prices"})]
    world.start(crontab)
    world.let_pass(5 * MINUTE)
    assert not problems(world)
    world.stop()
    world.start(crontab, "b@sim", **SLOW)
    world.let_pass(HOUR)
    assert "b@sim: the job prices has failed" in problems(world)["cron_job_failing", "prices"]


@pytest.mark.parametrize(
    ("expression", "options"), [("1,2 0 * * *", {}), ("1 0 * * *", {"max_attempts": 2})]
)
def test_the_problem_outlasts_a_restart_until_the_job_succeeds(expression, options):
    world, options = World(), {"name": "prices", **options}
    world.start([(expression, sync_prices, options)])
    world.let_pass(5 * MINUTE)
    world.stop()
    world.start([(expression, Ran(), options)])
    assert "the supplier answered 502" in problems(world)["cron_job_failing", "prices"]
    world.ask("run_now", "prices")
    world.let_pass(1.0)
    assert not problems(world)
    world.stop()
    world.start([(expression, Ran(), options)])
    assert not problems(world)


@pytest.mark.parametrize(
    ("expression", "promise"), [("1 0 * * *", "at_least_once"), (MINUTELY, "at_most_once")]
)
def test_a_job_whose_nodes_keep_dying_is_reported(expression, promise, caplog):
    world = World()
    crontab = [(expression, Ran(5 * MINUTE), {"name": "export", "promise": promise})]
    world.start(crontab)
    for deaths in (1, 2):
        world.let_pass(40.0)
        world.kill()
        world.start(crontab)
        world.let_pass(25.0)
        assert bool(problems(world)) == (deaths == 2)
    assert "its node died (export@" in problems(world)["cron_job_failing", "export"]
    lines = [one for one in caplog.messages if "interrupted" in one and "export@2026" in one]
    assert len(lines) == 2
    if promise == "at_least_once":
        assert "its node died (a@sim); attempt 2 begins here" in lines[0]
    world.kill()
    world.start(crontab)
    assert "export@" in problems(world)["cron_job_failing", "export"]


def test_a_pause_ends_the_problem():
    world = failing_world()
    world.ask("pause", "prices")
    world.let_pass(MINUTE)
    assert not problems(world)


@pytest.mark.parametrize("overlap", ["skip", "queue"])
def test_a_job_is_reported_while_it_keeps_later_slots_from_running(overlap, caplog):
    world = World()
    world.start([("1,31 0 * * *", Ran(HOUR), {"name": "export", "overlap": overlap})], **SLOW)
    world.until("2026-01-01T00:30:50")
    assert not problems(world)
    world.until("2026-01-01T01:00:00")
    assert "keeps later slots" in problems(world)["cron_job_hanging", "export"]
    assert 5 <= caplog.text.count("keeps later slots") <= 10  # at growing intervals
    world.until("2026-01-01T01:02:00")
    assert not problems(world)


@pytest.mark.parametrize("timeout", [None, 2 * HOUR])
def test_a_timeout_is_suggested_only_for_an_entry_without_one(timeout):
    world = World()
    world.start([("1,31 0 * * *", Ran(HOUR), {"name": "export", "timeout": timeout})], **SLOW)
    world.until("2026-01-01T00:40:00")
    assert ("a timeout" in problems(world)["cron_job_hanging", "export"]) == (timeout is None)


def test_a_long_job_that_holds_up_nothing_is_no_problem():
    world = World()
    crontab = [("1 0 * * *", Ran(HOUR)), (MINUTELY, Ran(90.0), {"name": "b", "overlap": "allow"})]
    world.start(crontab)
    for _ in range(10):
        world.let_pass(MINUTE + 7.0)
        assert not problems(world)


def test_a_full_queue_is_reported_while_slots_wait_for_it():
    def export():
        process.sleep(20 * MINUTE)

    world = World()
    crontab = [("1 0 * * *", export, {"name": "export"}), ("10 0 * * *", Ran())]
    world.start(crontab, queues={"default": 1}, **SLOW)
    world.until("2026-01-01T00:10:30")
    assert not problems(world)
    world.until("2026-01-01T00:12:00")
    assert "the oldest is export@" in problems(world)["cron_queue_full", "default"]
    world.until("2026-01-01T00:21:30")
    assert not problems(world)


def test_each_database_answers_what_the_problems_need(ledger):
    outcomes = {"broken": "dff", "mended": "ffd", "flaky": "fdf", "first": "f", "stuck": ""}
    crontab = [("0 0 29 2 *", outcome_of(runs), {"name": name}) for name, runs in outcomes.items()]
    with Node("jobs@127.0.0.1") as node, node.attached():
        options = {"crontab": crontab, "ledger": ledger}
        tree = supervisor.start_link([(Cron, options)], strategy="one_for_one")
        for name, runs in outcomes.items():
            for _ in runs:
                cron.run_now(name)
                eventually(lambda name=name: cron.last_run(name).finished)
        supervisor.stop(tree)
    with closing(open_database(ledger)) as database, Ledger(database).turn() as turn:
        turn.request([Due("stuck", "by hand", None)])
        assert [row.name for row in turn.failing(list(outcomes))] == ["broken"]
        assert set(turn.successes(instant(0))) == {"broken", "mended", "flaky"}


def outcome_of(runs):
    """Return a job whose runs are done ("d") or fail ("f") in this order."""
    left = iter(runs)
    return lambda: next(left) == "d" or sync_prices()
