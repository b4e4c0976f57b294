"""The record of an attempt in the ledger, in the events and in the log, and the next attempt."""

from itertools import pairwise

import pytest

from otpy import process
from otpy._behaviours.results import IGNORE
from otpy.cron import _jobs as jobs
from otpy.terms.errors import StartError
from tests.cron.running import RARELY
from tests.cron.virtual import DAY, HOUR, Ran, World


class Failing(Ran):
    def __call__(self, slot, /):
        super().__call__(slot)
        raise OSError("no server")


def requested(job, **options):
    """Return a node that was asked a second ago to run a job."""
    world = World()
    world.start([(RARELY, job, {"name": "job", **options})], poll=HOUR)
    world.ask("run_now", "job")
    world.let_pass(1.0)
    return world


def test_the_backoff_gets_the_number_of_the_attempt_and_only_the_last_one_is_an_error(caplog):
    job = Failing()
    world = requested(job, max_attempts=3, backoff=lambda attempt: 2.0 * attempt)
    world.let_pass(15.0)
    assert [two[3] - one[3] for one, two in pairwise(job.runs)] == pytest.approx([2, 4], abs=0.1)
    row = world.ask("last_run", "job")
    assert (row.state, row.attempt, row.claimed_until) == ("failed", 3, None)
    logged = [one for one in caplog.records if f"{row.id} failed" in one.message]
    assert [one.levelname for one in logged] == ["WARNING", "WARNING", "ERROR"]
    assert "attempt 2 of 3 follows in 2 s" in logged[0].message
    assert "at least 3 times" in world.problems()["cron_job_failing"]


@pytest.mark.parametrize(
    "backoff", [lambda _: 1 / 0, lambda _: None, lambda _: -1, lambda _: 1000 * 365 * DAY]
)
def test_a_bad_backoff_does_not_cost_the_next_attempt(backoff):
    world = requested(Failing(), max_attempts=2, backoff=backoff)
    row = world.ask("last_run", "job")
    assert (row.state, row.attempt, row.finished) == ("waiting", 1, None)
    assert 0 < (row.claimed_until - world.now).total_seconds() <= 365 * DAY


def test_a_job_for_which_there_is_no_thread_runs_later(monkeypatch):
    launch, job = jobs.launch, Ran()

    def fail_once(*args, **options):
        monkeypatch.setattr(jobs, "launch", launch)
        raise StartError("can't start new thread")

    monkeypatch.setattr(jobs, "launch", fail_once)
    world = requested(job)
    world.let_pass(jobs.START_RETRY_INTERVAL)
    assert (len(job.runs), world.ask("last_run", "job").state) == (1, "done")


def test_any_reason_is_stored_in_a_form_that_each_database_takes():
    def job():
        raise OSError("bad \0\ud800" + "x" * 10_000)

    reason = requested(job).ask("last_run", "job").reason
    assert b"bad" in reason.encode()
    assert "\0" not in reason
    assert len(reason) < 2 * jobs.MAX_REASON_LENGTH


@pytest.mark.parametrize(("result", "state"), [(IGNORE, "done"), (None, "failed")])
def test_a_class_that_starts_no_process_must_return_ignore(result, state):
    class Server:
        @classmethod
        def start_link(cls, slot):
            return result

    assert requested(Server).ask("last_run", "job").state == state


def test_the_event_has_the_length_of_each_attempt_and_the_lateness_of_the_first():
    world, events = World(), []
    world.sim.nodes["a@sim"].events.attach("own", "cron_ran", lambda _, data: events.append(data))
    world.start([], jobs={"mail": (Failing(2.0), {"max_attempts": 2, "backoff": 1.0})})
    world.ask("add", "once", "mail", at=world.now.replace(second=20, microsecond=0))
    world.let_pass(6.0)
    assert [(one["entry"], one["job"]) for one in events] == [("once", "mail")] * 2
    assert [one["seconds"] for one in events] == pytest.approx([2, 2], abs=0.1)
    assert [one["late_seconds"] for one in events] == [pytest.approx(10, abs=0.1), None]


def test_stray_messages_do_not_disturb_a_job():
    world = requested(Ran(2.0))
    for message in ("hello", (), (jobs.TIME_LIMIT,), (jobs.TIME_LIMIT, "job"), ("a", "b", 1)):
        world.sim.run(process.send, "otpy_cron", message)
    world.let_pass(2.0)
    assert world.ask("last_run", "job").state == "done"


def test_a_long_job_without_later_slots_is_no_problem():
    world, job = World(), Ran(HOUR)
    world.start([("@reboot", job)], jobs={"job": job})
    world.ask("add", "once", "job", at=world.now)
    world.let_pass(20.0)
    assert [row.state for row in world.ask("runs")] == ["claimed"] * 2
    assert not world.problems()


def test_a_waiting_slot_runs_the_new_job_of_its_entry_even_in_another_queue():
    world, slow, quick = World(), Ran(10.0), Ran()
    world.start([], jobs={"slow": (slow, {"queue": "one"}), "quick": quick}, queues={"one": 1})
    now = world.now
    for name, job in (("first", "slow"), ("second", "slow"), ("second", "quick")):
        world.ask("add", name, job, at=now)
        world.let_pass(3.0)
    world.let_pass(5.0)
    assert (len(slow.runs), len(quick.runs)) == (1, 1)
