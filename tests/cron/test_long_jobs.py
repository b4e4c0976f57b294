"""Jobs that still run when their next slot is due, or when ``Cron`` stops."""

import threading

import pytest

from otpy import cron, supervisor
from otpy.cron import Cron, MemoryLedger
from otpy.cron import _jobs as jobs
from otpy.cron._jobs import STOPPED
from tests.cron.virtual import HOUR, Ran, World

pytestmark = pytest.mark.usefixtures("quiet_log")


@pytest.mark.parametrize("overlap", ["skip", "queue"])
@pytest.mark.parametrize("timeout", [None, HOUR])
def test_a_job_is_a_problem_from_the_first_slot_that_it_holds_up(overlap, timeout):
    world = World()
    world.start([("* * * * *", Ran(HOUR), {"overlap": overlap, "timeout": timeout})])
    world.until("2026-01-01T00:01:59")
    assert not world.problems()
    world.let_pass(2.0)
    (text,) = world.problems().values()
    assert "keeps later slots of its entry from running" in text
    assert ("give the entry a timeout" in text) == (timeout is None)


@pytest.mark.parametrize(
    ("promise", "attempts"), [("at_most_once", [1]), ("at_least_once", [1, 2])]
)
def test_a_stopping_cron_kills_its_job_and_hands_the_slot_on_at_once(promise, attempts):
    world, job = World(), Ran(HOUR)
    crontab = [("1 0 * * *", job, {"promise": promise})]
    world.start(crontab)
    world.until("2026-01-01T00:01:01")
    world.stop()
    assert [reason for _, reason in world.noted("interrupted")] == [STOPPED]
    world.start(crontab, "b@sim")
    assert [attempt for _, _, attempt, _ in job.runs] == attempts


def test_a_stopping_cron_waits_for_a_killed_job_to_unwind(node, monkeypatch):
    began, may_end, wait = threading.Event(), threading.Event(), jobs.Jobs.wait

    def export():
        began.set()
        may_end.wait()

    def end_killed_jobs_and_wait(self, seconds):
        if all(job.outcome for job in self.running.values()):
            may_end.set()
        wait(self, seconds)

    monkeypatch.setattr(jobs.Jobs, "wait", end_killed_jobs_and_wait)
    options = {"crontab": [("0 0 29 2 *", export, {"name": "export"})], "ledger": MemoryLedger()}
    child = supervisor.child_spec((Cron, options | {"shutdown": 0}), shutdown=30.0)
    top = supervisor.start_link([child], strategy="one_for_one")
    try:
        cron.run_now("export")
        assert began.wait(30.0)
        supervisor.stop(top)
        assert may_end.is_set()
    finally:
        may_end.set()
