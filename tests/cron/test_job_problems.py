"""A job that keeps failing or hangs is a lasting problem, in virtual time."""

import pytest

from otpy import process
from tests.cron.virtual import HOUR, MINUTE, Ran, World

MINUTELY = "* * * * *"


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
    assert "prices has failed 3 times in a row" in text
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


def test_a_pause_ends_the_problem():
    world = failing_world()
    world.ask("pause", "prices")
    world.let_pass(MINUTE)
    assert not problems(world)


@pytest.mark.parametrize("overlap", ["skip", "queue"])
def test_a_job_is_reported_while_it_keeps_later_slots_from_running(overlap, caplog):
    world = World()
    world.start([("1,31 0 * * *", Ran(HOUR), {"name": "export", "overlap": overlap})])
    world.until("2026-01-01T00:30:50")
    assert not problems(world)
    world.until("2026-01-01T01:00:00")
    assert "keeps later slots" in problems(world)["cron_job_hanging", "export"]
    assert 5 <= caplog.text.count("keeps later slots") <= 10  # at growing intervals
    world.until("2026-01-01T01:02:00")
    assert not problems(world)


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
    world.start(crontab, queues={"default": 1})
    world.until("2026-01-01T00:10:30")
    assert not problems(world)
    world.until("2026-01-01T00:12:00")
    assert "the oldest is export@" in problems(world)["cron_queue_full", "default"]
    world.until("2026-01-01T00:21:30")
    assert not problems(world)
