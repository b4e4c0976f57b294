"""A slot runs only the definition that made it, in virtual time."""

from datetime import timedelta

import pytest

from otpy import cron, process
from otpy.cron._definition import Definition
from otpy.cron._stored import StoredTable
from tests.cron.virtual import DAY, HOUR, MINUTE, World

RETRIED = {"max_attempts": 2, "backoff": 10.0, "promise": "at_least_once"}
RUNS, WAITS = 3.0, 9.0  # seconds after which a first attempt runs, or has failed


class Shop(World):
    """Each job takes five seconds, and the first attempt of ``remind`` fails."""

    def __init__(self):
        super().__init__()
        self.ran, self.busy, self.most_busy = [], 0, 0

    def work(self, *what):
        self.ran.append(what)
        self.busy += 1
        self.most_busy = max(self.most_busy, self.busy)
        process.sleep(5.0)
        self.busy -= 1

    def remind(self, slot, step):
        self.work("remind", step)
        if slot.attempt == 1:
            raise ConnectionError

    def close(self, step):
        self.work("close", step)

    def serve(self, *jobs, node="a@sim", **options):
        jobs = {job: (getattr(self, job), {"queue": job}) for job in jobs or ("remind", "close")}
        self.start([], node, jobs=jobs, **options)

    def call(self, function, *args, name="one", **options):
        return self.ask(function, name, *args, **options, node="c@sim", ledger=self.ledger)

    def add(self, job, step, seconds=0.0, **options):
        options.setdefault("at", self.now + timedelta(seconds=seconds))
        self.call("add", job, args=[step], **options)

    def outcomes(self):
        self.let_pass(MINUTE)
        return sorted((row.state, row.reason) for row in self.call("runs"))


@pytest.fixture
def shop():
    return Shop()


@pytest.mark.parametrize("job", ["remind", "close"])
@pytest.mark.parametrize("seconds", [RUNS, WAITS])
@pytest.mark.parametrize("event", [None, World.kill, World.stop])
def test_a_further_attempt_has_the_job_the_arguments_and_the_options(shop, job, seconds, event):
    shop.serve()
    shop.add("remind", 1, **RETRIED)
    shop.let_pass(seconds)
    shop.add(job, 2, DAY)
    if event:
        event(shop)
        shop.serve("remind", node="b@sim")
    assert shop.outcomes() == [("done", None)]
    assert shop.ran == [("remind", 1)] * 2


def test_several_replacements_each_leave_a_slot_and_the_last_one_is_not_early(shop):
    shop.serve()
    for step in range(3):
        shop.add("remind", step, max_attempts=2, backoff=30.0)
        shop.let_pass(WAITS)
    later = shop.now + timedelta(days=1)
    for step in (3, 4):
        shop.add("close", step, at=later)
    assert shop.outcomes() == [("done", None)] * 3
    assert shop.ran == [("remind", step) for step in range(3)] * 2


@pytest.mark.parametrize("seconds", [0, 1, 30])
@pytest.mark.parametrize("every", [None, HOUR])
def test_a_job_plans_its_next_step_and_raises(shop, seconds, every):
    def job(slot, step):
        shop.ran.append((step, slot.attempt))
        if step == 1:
            cron.add("one", "job", at=slot.at + timedelta(seconds=seconds), args=[2])
            assert slot.attempt == 2

    shop.start([], jobs={"job": job}, poll=HOUR, claim_time=HOUR)
    shop.ask("add", "one", "job", at=shop.now, every=every, args=[1], **RETRIED)
    assert shop.outcomes() == [("done", None)] * 2
    assert shop.ran == ([(1, 1), (1, 2), (2, 1)] if seconds == 30 else [(1, 1), (2, 1), (1, 2)])


def test_single_runs_for_one_second_follow_each_other_on_nodes_with_one_job_each(shop):
    shop.serve("remind")
    shop.serve("close", node="b@sim")
    when = shop.now
    shop.add("remind", 1, at=when, **RETRIED)
    shop.let_pass(RUNS)
    shop.add("remind", 1, at=when)  # other options alone ask for no further run
    assert len(shop.call("runs")) == 1
    for step in (2, 3, 3):
        shop.add("close", step, at=when)
    assert shop.outcomes() == [("done", None)] * 2
    assert (shop.ran, shop.most_busy) == ([("remind", 1), ("close", 3), ("remind", 1)], 1)


def test_requested_slots_wait_for_a_node_with_their_job(shop):
    shop.serve("close")
    shop.call("add", "remind", "@hourly", args=[1])
    shop.call("run_now")
    assert shop.call("backfill", shop.now - timedelta(hours=20), shop.now) == 20
    shop.call("add", "close", "@hourly", args=[2])
    shop.let_pass(30.0)
    assert "its job 'remind'" in shop.problems()["cron_job_missing"]
    shop.serve("remind", node="b@sim")
    shop.let_pass(2 * MINUTE)
    assert (shop.ran, shop.most_busy, shop.problems()) == ([("remind", 1)] * 21, 1, {})


@pytest.mark.parametrize(("job", "step"), [("close", 2), ("remind", 1)])
def test_a_recurring_slot_that_waits_for_its_queue_never_gets_another_job(shop, job, step):
    shop.serve(queues={"close": 1})
    shop.add("close", 0, name="other")
    when = shop.now + timedelta(seconds=2)
    shop.add("close", 1, at=when, every=DAY)
    shop.let_pass(4.0)
    shop.add(job, 2, at=when, every=DAY)
    assert shop.outcomes() == [("done", None)]
    assert shop.ran == [("close", 0), ("close", step)]


@pytest.mark.parametrize("why", ["removed", "replaced and removed", "not marked"])
def test_a_slot_whose_definition_is_gone_fails(shop, why, monkeypatch, caplog):
    if why == "not marked":  # as by otpy 0.3
        monkeypatch.setattr(StoredTable, "_keep_slots", lambda *_: None)
    shop.serve()
    shop.add("remind", 1, **RETRIED)
    shop.let_pass(RUNS)
    if "replaced" in why:
        shop.add("close", 2, HOUR)
    if "removed" in why:
        shop.call("remove")
    shop.add("close", 3, DAY, **RETRIED)
    assert shop.outcomes() == [("failed", "its entry was replaced")]
    assert shop.ran == [("remind", 1)]
    assert "is failed: its entry was replaced" in caplog.text


def test_a_pause_only_postpones_a_step_for_the_second_of_the_running_one(shop):
    shop.serve()
    when = shop.now
    shop.add("close", 1, at=when)
    shop.let_pass(RUNS)
    shop.call("pause")
    for step in (2, 3):
        shop.add("close", step, at=when)
    assert shop.outcomes() == [("done", None), ("waiting", None)]
    shop.call("resume")
    assert shop.outcomes() == [("done", None)] * 2
    assert shop.ran == [("close", 1), ("close", 3)]


def test_a_step_that_an_older_node_has_skipped_behind_a_retry_runs(shop, monkeypatch, quiet_log):
    with monkeypatch.context() as patch:  # as by otpy 0.3
        patch.setattr(StoredTable, "_keep_slots", lambda *_: None)
        patch.setattr(Definition, "has_made", lambda *_: True)
        shop.serve()
        shop.add("remind", 1, **RETRIED)
        shop.let_pass(WAITS)
        shop.add("close", 2)
        shop.let_pass(2.0)
        assert shop.call("last_run").state == "skipped"
    assert shop.outcomes() == [("done", None), ("failed", "its entry was replaced")]
    assert shop.ran == [("remind", 1), ("close", 2)]
