"""The promises about a slot hold whichever commits the faults strike; see ``slot_histories.py``."""

from operator import attrgetter

import pytest

from otpy.cron import _jobs as jobs
from otpy.cron import _ledger as ledger
from otpy.cron import _open_slots as open_slots
from otpy.cron import _scheduler as scheduler
from otpy.cron import slot
from otpy.cron._machines import slots
from tests.cron.pure.slot_histories import BRIEF, LONG, Job, Model
from tests.helpers.every_order import Violation, with_mistake
from tests.helpers.simulations import small_and_full

pytestmark = pytest.mark.usefixtures("quiet_log")
SLOW = LONG + 2 * BRIEF  # such a job is still running when its node comes back
JOBS = {
    "once": Job("at_most_once", seconds=2, shutdown=2),
    "once-retry": Job("at_most_once", failures=1),
    "once-write": Job("at_most_once", writes=True),
    "repeat": Job("at_least_once", seconds=2, shutdown=2),
    "repeat-write": Job("at_least_once", seconds=2, writes=True),
    "repeat-slow": Job("at_least_once", seconds=SLOW),
}


@pytest.mark.every_case
@small_and_full("most_faults", 1, 2)
@pytest.mark.parametrize("job", JOBS)
def test_a_slot_keeps_its_promises(job, most_faults):
    assert Model(JOBS[job], most_faults).check() > 10**most_faults


# For each mistake: the method, its correct and its mistaken text, the job, and the broken promise.
MISTAKES = {
    "a dead node's job is always repeated": (
        (slots, "_Decisions.decide", 'terms.promise == "at_most_once"', "False"),
        ("once", "at_most_once job is repeated"),
    ),
    "a dead node's job is never repeated": (
        (slots, "_Decisions.decide", 'terms.promise == "at_most_once"', "True"),
        ("repeat", "given up"),
    ),
    "a claim never expires": (
        (open_slots, "Settlement._judge", "if not expired:", "if True:"),
        ("once", "does not end"),
    ),
    "silence counts during an outage": (
        (open_slots, "Settlement._judge", "trusts_at <= self.now and", "True and"),
        ("repeat-slow", "healthy node loses"),
    ),
    "an unanswered claim is forgotten": (
        (ledger, "Ledger._recover", "(turn.now, self.holder,", '(turn.now, "",'),
        ("once", "never begins"),
    ),
    "a job begins after a freeze": (
        (scheduler, "Scheduler.turn", "self.ledger.put_back_if_lapsed(turn)", "False"),
        ("repeat", "without the claim"),
    ),
    "a failure drops the ends of jobs": (
        (scheduler, "Scheduler.failed", "self.step // 2)", "self.step // 2); self.ends.clear()"),
        ("once", "success is not recorded"),
    ),
    "a lost job is not killed": (
        (scheduler, "Scheduler.carry_out", "in verdicts.lost:", "in ():"),
        ("repeat-slow", "goes on"),
    ),
    "a lost job is not killed during a stop": (
        (scheduler, "Scheduler.write_down", "in lost:", "in ():"),
        ("repeat-slow", "goes on"),
    ),
    "a stop hands on every job": (
        (jobs, "Jobs.give_up", "0.0 if again else None", "0.0"),
        ("once", "at_most_once job is repeated"),
    ),
    "a lost connection counts as the job's failure": (
        (slot, "SlotTransaction._note_loss", " or self.database.is_lost", ""),
        ("repeat-write", "given up"),
    ),
    "an unanswered transaction counts as committed": (
        (slot, "SlotTransaction._is_done", "turn.is_done(self.claim)", "True"),
        ("once-write", "exactly once"),
    ),
    "a transaction commits without the slot": (
        (
            slot,
            "SlotTransaction.__exit__",
            'End(self.claim, "done")):',
            'End(self.claim, "done")) and False:',
        ),
        ("repeat-write", "exactly once"),
    ),
}


@pytest.mark.full_run
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_planted_mistake_is_found(mistake, monkeypatch):
    (module, name, correct, mistaken), (job, broken) = MISTAKES[mistake]
    method_of = attrgetter(name)
    planted = method_of(with_mistake(module, correct, mistaken))
    monkeypatch.setattr(method_of(module), "__code__", planted.__code__)
    with pytest.raises(Violation, match=f"^.*{broken}"):
        Model(JOBS[job], most_faults=2).check()
