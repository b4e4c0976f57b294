"""What cron promises, line by line of its contract, in virtual time and with a ledger in memory.

These lines also answer where other tools disappoint: EBET-08 is CRON-13 and CRON-25, EBET-09 is
CRON-24, EBET-10 is CRON-19, EBET-11 is CRON-23, and EBET-12 is CRON-05 and CRON-32.
"""

import itertools
from contextlib import contextmanager
from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest

from otpy import process, self_pid
from otpy.cron import Entry, MemoryLedger
from otpy.cron._ledger import Ledger, Turn
from otpy.terms.errors import BadArgument, StoreError
from tests.cron.virtual import DAY, HOUR, MINUTE, Ran, World, at

pytestmark = pytest.mark.usefixtures("quiet_log")
MINUTELY = "* * * * *"
SLOW = {"poll": HOUR, "claim_time": 4 * HOUR}  # for tests that let days pass


def test_cron_03_reboot_runs_once_per_start_of_the_cluster():
    job, world = Ran(), World()
    crontab = [("@reboot", job)]
    world.start(crontab, "a@sim")
    world.start(crontab, "b@sim")
    world.let_pass(MINUTE)
    world.kill("a@sim")
    world.start(crontab, "a@sim")
    world.let_pass(MINUTE)
    assert len(job.runs) == 1
    world.kill("a@sim")
    world.kill("b@sim")
    world.start(crontab, "b@sim")  # before the ledger takes the others for dead
    world.let_pass(MINUTE)
    assert len(job.runs) == 2
    world.stop("b@sim")
    world.start(crontab, "c@sim")
    world.let_pass(MINUTE)
    assert [slot for _, slot, _, _ in job.runs] == [f"{NAME}!start {n}" for n in (1, 2, 3)]


NAME = "tests.cron.virtual:job"


def around_the_changes(expression):
    """The times that clocks show at the runs of two days on which the clock changes."""
    shown = []
    for day in ("2026-03-29", "2026-10-25"):
        job, world = Ran(), World(f"{day}T00:00:30")
        world.start([(expression, job, {"zone": "Europe/Berlin"})], **SLOW)
        world.until(f"{day}T02:30:30")
        times = [at(slot.partition("@")[2][:-1]) for _, slot, _, _ in job.runs]
        shown.append([f"{one.astimezone(ZoneInfo('Europe/Berlin')):%H:%M%z}" for one in times])
    return shown


def test_cron_05_a_fixed_time_of_day_runs_once_when_the_clock_changes():
    assert around_the_changes("30 2 * * *") == [["03:00+0200"], ["02:30+0200"]]


def test_cron_06_a_star_follows_elapsed_time_when_the_clock_changes():
    assert around_the_changes("30 * * * *") == [
        ["01:30+0100", "03:30+0200", "04:30+0200"],
        ["02:30+0200", "02:30+0100", "03:30+0100"],
    ]


def test_cron_09_every_node_answers_about_every_entry():
    job, world = Ran(), World()
    crontab = [("0 9 * * 1-5", job, {"zone": "Europe/Berlin"}), (MINUTELY, job, {"name": "often"})]
    for node in world.sim.nodes:
        world.start(crontab, node)
    world.let_pass(MINUTE)
    for node in world.sim.nodes:
        words = world.ask("explain", NAME, node=node)
        assert "09:00" in words
        assert "Europe/Berlin" in words
        runs = world.ask("next_runs", NAME, 2, node=node)
        assert [run.isoformat() for run in runs] == [
            "2026-01-01T09:00:00+01:00",
            "2026-01-02T09:00:00+01:00",
        ]
        assert world.ask("last_run", "often", node=node).id == "often@2026-01-01T00:01:00Z"
        assert world.ask("last_run", NAME, node=node) is None
        assert world.ask("entries", node=node) == {NAME: "0 9 * * 1-5", "often": MINUTELY}


def test_cron_10_a_job_gets_the_id_of_its_slot():
    job, world = Ran(), World()
    world.start([("30 9 * * *", job, {"name": "report", "zone": "Asia/Kolkata"})], **SLOW)
    world.let_pass(DAY)
    assert [run[1] for run in job.runs] == ["report@2026-01-01T04:00:00Z"]


@pytest.mark.parametrize("minutes", [3, pytest.param(10, marks=pytest.mark.full_run)])
def test_cron_11_one_of_three_nodes_runs_each_slot(minutes):
    job, world = Ran(), World()
    for node in world.sim.nodes:
        world.start([("*/10 * * * * *", job)], node)
    world.let_pass(minutes * MINUTE)
    assert len(job.slots) == len({*job.slots}) == 6 * minutes
    assert len({run[0] for run in job.runs}) > 1


def test_cron_11_a_job_runs_only_if_its_claim_is_in_the_ledger(monkeypatch):
    job, world = Ran(), World()
    world.start([(MINUTELY, job)])
    transaction = MemoryLedger.transaction

    @contextmanager
    def failing(self, exclusive=True):
        with transaction(self, exclusive) as made:
            yield made
            raise StoreError("the disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(MemoryLedger, "transaction", failing)
        world.let_pass(45.0)
        assert not job.runs
    world.let_pass(2.0)
    assert job.slots == ["01-01T00:01:00Z"]


def test_cron_12_a_slot_is_recorded_once_although_its_entry_has_just_changed(monkeypatch):
    world, recorded, add = World(), [], Turn.add

    def noted(turn, due):
        recorded.extend(one.slot for one in due)
        return add(turn, due)

    monkeypatch.setattr(Turn, "add", noted)
    world.start([(MINUTELY, Ran(), {"name": "job"})], **SLOW)
    world.until("2026-01-01T00:00:59")

    def resume():
        with Ledger(world.ledger).turn() as turn:
            turn.pause("job", True)
            turn.pause("job", False)

    world.sim.run(resume)
    world.until("2026-01-01T00:01:30")
    assert recorded == ["2026-01-01T00:01:00Z"]


def test_cron_13_a_slot_that_every_node_was_down_for_is_found_afterwards():
    job, world = Ran(), World()
    for node in world.sim.nodes:
        world.start([("*/5 * * * *", job)], node)
    world.until("2026-01-01T00:09:59")
    for node in world.sim.nodes:
        world.kill(node)
    world.until("2026-01-01T00:13:00")
    world.start([("*/5 * * * *", job)], "b@sim")
    world.let_pass(1.0)
    assert job.slots == ["01-01T00:05:00Z", "01-01T00:10:00Z"]


def test_ebet_13_a_job_that_has_run_does_not_run_again_after_a_crash():
    job, world = Ran(), World()
    crontab = [("1 0 * * *", job, {"promise": "at_least_once"})]
    world.start(crontab)
    world.let_pass(31.0)
    world.kill()
    world.start(crontab)
    world.let_pass(MINUTE)
    assert len(job.runs) == 1


@pytest.mark.parametrize("minutes", [2, pytest.param(10, marks=pytest.mark.full_run)])
def test_cron_17_a_job_longer_than_its_claim_runs_once(minutes):
    job, world = Ran(seconds=minutes * MINUTE), World()
    crontab = [("1 0 * * *", job, {"promise": "at_least_once"})]
    for node in world.sim.nodes:
        world.start(crontab, node, claim_time=5.0)
    world.let_pass((minutes + 2) * MINUTE)
    assert len(job.runs) == len(job.ended) == 1


def test_cron_18_a_new_entry_has_no_past():
    job, world = Ran(), World("2026-01-01T12:00:00.500")
    world.start([("0 0 * * *", job)])
    world.let_pass(5 * MINUTE)
    assert not job.runs
    assert not world.rows()


def test_cron_18_a_changed_expression_counts_from_the_change_on_every_node():
    old, new, world = Ran(), Ran(), World()
    world.start([("1,7 * * * *", old, {"name": "job"})], "a@sim")
    world.until("2026-01-01T00:03:00")
    world.start([("2,8 * * * *", new, {"name": "job"})], "b@sim")
    world.let_pass(2.0)
    assert world.ask("entries", node="a@sim") == {"job": "2,8 * * * *"}
    world.until("2026-01-01T00:09:00")
    assert sorted(old.slots + new.slots) == ["01-01T00:01:00Z", "01-01T00:08:00Z"]


def test_ebet_14_a_schedule_changes_everywhere_within_a_second_and_without_a_restart():
    job, world = Ran(), World()
    crontab = [("0 3 * * *", job, {"name": "job"})]
    for node in world.sim.nodes:
        world.start(crontab, node)
    world.ask("reschedule", "job", "*/5 * * * * *", node="a@sim")
    world.let_pass(1.1)
    for node in world.sim.nodes:
        assert world.ask("entries", node=node) == {"job": "*/5 * * * * *"}
    world.kill("a@sim")
    world.start(crontab, "a@sim")
    assert world.ask("entries") == {"job": "*/5 * * * * *"}  # the crontab has not changed
    with pytest.raises(BadArgument, match="minute '61'"):
        world.ask("reschedule", "job", "61 * * * *")
    with pytest.raises(BadArgument, match="Europe/Berlin"):
        world.ask("reschedule", "job", MINUTELY, "Europe/Berlim")


def test_cron_19_each_node_claims_what_it_knows():
    old, new, world = Ran(), Ran(), World()
    world.start([(MINUTELY, old, {"name": "old"})], "a@sim")
    world.start([(MINUTELY, new, {"name": "new"})], "b@sim")
    world.start([], "c@sim")
    world.ask("run_now", "new", node="b@sim")
    world.let_pass(10 * MINUTE)
    assert {run[0] for run in old.runs} == {"a@sim"}
    assert {run[0] for run in new.runs} == {"b@sim"}
    assert (len(old.runs), len(new.runs)) == (10, 11)


def test_cron_19_a_slot_that_waits_is_left_to_the_node_that_knows_it():
    slow, other, world = Ran(90.0), Ran(), World()
    world.start([(MINUTELY, slow, {"name": "slow"})], "a@sim")
    world.start([(MINUTELY, other, {"name": "other"})], "b@sim")
    world.let_pass(MINUTE)
    for _ in range(2):
        world.ask("run_now", "slow")  # these wait for the run that goes on
    world.stop("a@sim")
    before = world.ask("runs", None, 100, node="b@sim")
    world.let_pass(3 * MINUTE)
    after = world.ask("runs", None, 100, node="b@sim")
    waiting = [row for row in before if row.state == "waiting"]
    assert len(waiting) == 2
    assert all(row in after for row in waiting)
    assert len(other.runs) >= 4


class Adjusted:
    """The ledger's clock, some seconds beside the true time."""

    def __init__(self, monkeypatch, world):
        self.seconds = 0.0
        monkeypatch.setattr(
            MemoryLedger, "now", lambda _: world.now + timedelta(seconds=self.seconds)
        )


def test_cron_21_a_clock_set_back_runs_nothing_again(monkeypatch):
    job, world = Ran(), World()
    clock = Adjusted(monkeypatch, world)
    world.start([(MINUTELY, job)])
    world.let_pass(10 * MINUTE)
    clock.seconds = -5 * MINUTE
    world.let_pass(10 * MINUTE)
    assert job.slots == [f"01-01T00:{minute:02}:00Z" for minute in range(1, 16)]


def test_cron_21_a_clock_that_was_far_ahead_stops_nothing(monkeypatch):
    job, world = Ran(), World()
    clock = Adjusted(monkeypatch, world)
    world.start([(MINUTELY, job)])
    clock.seconds = 300 * DAY
    world.let_pass(MINUTE)
    world.kill()
    clock.seconds = 0.0
    world.start([(MINUTELY, job)])
    before = len(job.runs)
    world.let_pass(10 * MINUTE)
    assert len(job.runs) == before + 10


def test_cron_21_a_clock_set_forward_is_an_outage(monkeypatch):
    job, world = Ran(), World()
    clock = Adjusted(monkeypatch, world)
    world.start([(MINUTELY, job)])
    world.let_pass(MINUTE)
    clock.seconds = HOUR
    world.let_pass(2.0)
    assert job.slots == ["01-01T00:01:00Z", "01-01T01:01:00Z"]
    assert len(world.noted("skipped")) == 59


def test_cron_22_old_rows_are_removed_but_never_the_last_one():
    job, world = Ran(), World()
    crontab = [("0 * * * *", job), ("30 0 1 1 *", job, {"name": "yearly"})]
    world.start(crontab, keep=DAY, **SLOW)
    world.let_pass(10 * DAY)
    hourly = [row for row in world.rows().values() if row.name == NAME]
    assert 24 <= len(hourly) <= 26
    assert world.ask("last_run", "yearly").state == "done"


def test_cron_22_a_slot_of_an_entry_that_is_gone_does_not_wait_for_ever():
    job, world = Ran(seconds=DAY), World()
    options = {"keep": 2 * DAY, **SLOW}
    world.start([("1 0 * * *", job, {"promise": "at_least_once"})], **options)
    world.let_pass(MINUTE)
    world.kill()
    world.start([], **options)
    world.let_pass(4 * DAY)
    (row,) = world.rows().values()
    assert (row.state, row.reason) == ("interrupted", "no node has this entry")


@pytest.mark.parametrize(
    ("catch_up", "hours"),
    [("skip", []), ("once", [9]), ("all", [7, 8, 9])],
)
def test_cron_23_after_an_outage(catch_up, hours):
    job, world = Ran(seconds=MINUTE), World()
    options = {"catch_up": catch_up, "max_runs": 3}
    world.start([("0 * * * *", job, options)])
    world.kill()
    world.until("2026-01-01T09:30:00")
    world.start([("0 * * * *", job, options)])
    world.let_pass(10 * MINUTE)
    assert job.slots == [f"01-01T{hour:02}:00:00Z" for hour in hours]
    assert job.ended == [slot for _, slot, _, _ in job.runs]
    left_out = {f"{NAME}@2026-01-01T{hour:02}:00:00Z" for hour in range(1, 10) if hour not in hours}
    assert {slot for slot, reason in world.noted("skipped") if reason == "missed"} == left_out
    rows = world.rows()
    assert {slot for slot, row in rows.items() if row.state == "skipped"} == left_out
    assert len(rows) == 9


def test_cron_23_nothing_older_than_max_lateness_runs():
    job, world = Ran(), World()
    options = {"catch_up": "all", "max_lateness": 2 * HOUR}
    world.start([("0 * * * *", job, options)])
    world.kill()
    world.until("2026-01-01T09:30:00")
    world.start([("0 * * * *", job, options)])
    world.let_pass(1.0)
    assert job.slots == ["01-01T08:00:00Z", "01-01T09:00:00Z"]


def test_cron_24_millions_of_missed_slots_stop_nothing(monkeypatch):
    from otpy.cron._machines.expressions import Expression

    job, world = Ran(), World()
    world.start([("* * * * * *", job)])
    world.kill()
    world.until("2026-12-01T00:00:00.500")
    searches = []
    find = Expression.next_after
    monkeypatch.setattr(Expression, "next_after", lambda *args: searches.append(1) or find(*args))
    world.start([("* * * * * *", job, {"grace": 1.0})])
    assert job.slots == ["12-01T00:00:00Z"]
    assert len(searches) < 20_000
    reasons = [reason for _, reason in world.noted("skipped")]
    assert reasons[0] == "missed, and so were earlier ones"
    assert len(reasons) == 100
    world.let_pass(1.0)
    assert job.slots[-1] == "12-01T00:00:01Z"


def test_cron_25_a_node_that_dies_a_second_before_the_slot_costs_no_run():
    job, world = Ran(), World("2026-01-01T00:57:30")
    crontab = [("0 * * * *", job, {"catch_up": "skip"})]
    world.start(crontab, "a@sim")
    world.until("2026-01-01T00:59:59")
    world.kill("a@sim")
    world.until("2026-01-01T01:00:50")
    world.start(crontab, "b@sim")
    world.let_pass(1.0)
    assert job.slots == ["01-01T01:00:00Z"]


def overlapping(overlap, seconds, minutes):
    """The runs of a job that takes longer than a minute and is due each minute, on two nodes."""
    job, world = Ran(seconds), World()
    for node in ("a@sim", "b@sim"):
        world.start([(MINUTELY, job, {"overlap": overlap})], node)
    world.let_pass(minutes * MINUTE)
    return job, world


def minute(slot):
    return int(slot[-6:-4])


def test_cron_26_skip_leaves_out_what_comes_during_a_run():
    job, world = overlapping("skip", 90.0, 6)
    assert [minute(slot) for slot in job.slots] == [1, 3, 5]
    assert [(minute(slot), reason) for slot, reason in world.noted("skipped")] == [
        (2, "2026-01-01T00:01:00Z was still running"),
        (4, "2026-01-01T00:03:00Z was still running"),
        (6, "2026-01-01T00:05:00Z was still running"),
    ]


def test_cron_26_queue_lets_one_wait():
    job, world = overlapping("queue", 150.0, 10)
    assert [minute(slot) for slot in job.slots] == [1, 2, 4, 7]
    begins = [began for _, _, _, began in job.runs]
    assert all(150.0 <= b - a < 152.0 for a, b in itertools.pairwise(begins))
    assert minute(world.noted("skipped")[0][0]) == 3
    assert world.noted("skipped")[0][1] == "2026-01-01T00:02:00Z was waiting"


def test_cron_26_allow_runs_both():
    job, _ = overlapping("allow", 150.0, 5)
    assert [minute(slot) for slot in job.slots] == [1, 2, 3, 4, 5]
    assert len(job.ended) == 3


def test_cron_26_replace_ends_the_old_run_first():
    job, world = overlapping("replace", 90.0, 4)
    assert [minute(slot) for slot in job.slots] == [1, 2, 3, 4]
    assert not job.ended
    replaced = world.noted("interrupted")
    assert [minute(slot) for slot, _ in replaced] == [1, 2, 3]
    assert replaced[0][1] == "replaced by 2026-01-01T00:02:00Z"
    assert all(began % 60 < 2.5 for _, _, _, began in job.runs)


def test_cron_26_replace_begins_no_run_while_the_old_one_lives():
    world, pids, beside = World(), [], []

    def job():
        beside.extend(pid for pid in pids if pid in world.sim.nodes[pid.node].procs)
        pids.append(self_pid())
        process.sleep(90.0)

    for node in ("a@sim", "b@sim"):
        world.start([(MINUTELY, job, {"name": "job", "overlap": "replace"})], node)
    world.let_pass(4 * MINUTE)
    assert len(pids) == 4
    assert beside == []


@pytest.mark.parametrize("overlap", ["skip", "queue", "replace"])
def test_cron_26_a_dead_holder_does_not_block_the_entry(overlap):
    job, world = Ran(seconds=DAY), World()
    for node in ("a@sim", "b@sim"):
        world.start([(MINUTELY, job, {"overlap": overlap})], node)
    world.let_pass(45.0)
    holder = job.runs[0][0]
    world.kill(holder)
    world.let_pass(2 * MINUTE)
    assert len(job.runs) >= 2
    assert job.runs[1][0] != holder


def test_cron_27_jitter_delays_a_slot_by_the_same_on_every_node():
    delays = []
    for node in ("a@sim", "b@sim"):
        job, world = Ran(), World()
        world.start([(MINUTELY, job, {"jitter": 30.0})], node)
        world.let_pass(10 * MINUTE + 30)
        assert [minute(slot) for slot in job.slots][:10] == [*range(1, 11)]
        delays.append([round(began % 60, 1) for _, _, _, began in job.runs][:10])
    assert delays[0] == delays[1]
    assert len({*delays[0]}) > 5
    assert 0 <= min(delays[0]) < max(delays[0]) <= 30


def test_cron_28_run_now_takes_no_scheduled_slot_away():
    job, world = Ran(seconds=40.0), World()
    world.start([(MINUTELY, job)])
    slot = world.ask("run_now", NAME)
    assert slot.startswith(f"{NAME}!")
    world.let_pass(5 * MINUTE)
    assert job.slots[0] == slot
    assert [minute(slot) for slot in job.slots[1:]] == [1, 2, 3, 4, 5]


def test_cron_28_run_now_takes_no_scheduled_slot_away_while_it_waits():
    job, world = Ran(seconds=70.0), World()
    world.start([(MINUTELY, job, {"overlap": "queue"})])
    world.until("2026-01-01T00:01:30")
    slot = world.ask("run_now", NAME)
    world.let_pass(5 * MINUTE)
    assert job.slots[:3] == ["01-01T00:01:00Z", slot, "01-01T00:02:00Z"]


def test_cron_28_run_now_runs_a_paused_entry():
    job, world = Ran(), World()
    world.start([(MINUTELY, job)])
    world.ask("pause", NAME)
    slot = world.ask("run_now", NAME)
    world.let_pass(5 * MINUTE)
    assert job.slots == [slot]
    with pytest.raises(BadArgument, match="no entry 'virtual:job'; expected one such as"):
        world.ask("run_now", "virtual:job")


def test_cron_29_a_pause_holds_for_the_cluster_and_over_restarts():
    job, world = Ran(), World()
    for node in world.sim.nodes:
        world.start([(MINUTELY, job)], node)
    world.ask("pause", NAME, node="b@sim")
    world.let_pass(MINUTE)
    for node in world.sim.nodes:
        world.kill(node)
    world.start([(MINUTELY, job)], "a@sim")
    world.until("2026-01-01T00:05:30")
    assert not job.runs
    world.ask("resume", NAME)
    world.until("2026-01-01T00:06:30")
    assert [minute(slot) for slot in job.slots] == [6]
    since, until = at("2026-01-01T00:02:00"), at("2026-01-01T00:06:00")
    assert world.ask("backfill", NAME, since, until) == 3
    assert world.ask("backfill", NAME, since, until) == 0
    world.let_pass(1.0)
    assert [minute(slot) for slot in job.slots] == [6, 3, 4, 5]
    with pytest.raises(BadArgument, match="more than 10000 slots"):
        world.ask("backfill", NAME, at("2020-01-01T00:00:00"), until)


def test_cron_30_a_crash_harms_neither_the_scheduler_nor_the_next_slot():
    job, world = Ran(), World()

    def crashes(slot):
        job(slot)
        raise LookupError("no data")

    world.start([(MINUTELY, crashes, {"name": "bad"}), (MINUTELY, job, {"name": "good"})])
    world.let_pass(3 * MINUTE)
    assert len(job.runs) == 6
    assert [(minute(slot), reason) for slot, reason in world.noted("failed")] == [
        (number, "(LookupError) no data") for number in (1, 2, 3)
    ]
    assert world.ask("last_run", "bad").reason == "(LookupError) no data"


def test_cron_30_attempts_with_a_back_off():
    job, world = Ran(), World()

    def crashes(slot):
        job(slot)
        if slot.attempt < 4:
            raise LookupError("no data")

    options = {"name": "bad", "max_attempts": 5, "backoff": lambda attempt: 10.0 * attempt}
    world.start([("1 0 * * *", crashes, options)])
    world.let_pass(5 * MINUTE)
    begins = [began for _, _, _, began in job.runs]
    assert [attempt for _, _, attempt, _ in job.runs] == [1, 2, 3, 4]
    waits = [round(b - a) for a, b in itertools.pairwise(begins)]
    assert waits == [10, 20, 30]
    assert world.ask("last_run", "bad").state == "done"


def test_cron_30_a_job_ends_after_its_time():
    job, world = Ran(seconds=HOUR), World()
    world.start([("1 0 * * *", job, {"timeout": 5.0})])
    world.let_pass(MINUTE)
    assert not job.ended
    assert world.noted("failed") == [(f"{NAME}@2026-01-01T00:01:00Z", "it ran for more than 5 s")]


def test_cron_30_a_queue_limits_how_many_run_at_once():
    job, world = Ran(seconds=10.0), World()
    crontab = [(MINUTELY, job, {"name": f"job{n}", "queue": "reports"}) for n in range(5)]
    world.start(crontab, queues={"reports": 2})
    world.let_pass(75.0)
    assert [round(began % 60) for _, _, _, began in job.runs] == [0, 0, 10, 10, 20]
    assert len(job.ended) == 5


def test_cron_31_jobs_may_finish_at_a_graceful_stop():
    job, world = Ran(seconds=20.0), World()
    world.start([("1 0 * * *", job)], claim_time=3.0)
    world.start([], "b@sim", claim_time=3.0)
    world.let_pass(31.0)
    world.stop()
    assert len(job.ended) == 1
    (row,) = world.ask("runs", node="b@sim")
    assert row.state == "done"


@pytest.mark.parametrize("promise", ["at_least_once", "at_most_once"])
def test_cron_31_a_slot_that_cannot_finish_is_handed_on_at_once(promise):
    job, world = Ran(seconds=100.0), World()
    crontab = [("1 0 * * *", job, {"promise": promise})]
    world.start(crontab, shutdown=5.0)
    world.let_pass(31.0)
    world.start(crontab, "b@sim")
    began = world.now
    world.stop()
    assert 3.0 < (world.now - began).total_seconds() < 5.5
    world.let_pass(1.5)
    again = [(node, attempt) for node, _, attempt, _ in job.runs]
    if promise == "at_least_once":
        assert again == [("a@sim", 1), ("b@sim", 2)]
    else:
        assert again == [("a@sim", 1)]
        assert world.ask("last_run", NAME, node="b@sim").state == "interrupted"


@pytest.mark.parametrize("hours", [12, pytest.param(4, marks=pytest.mark.full_run)])
def test_cron_32_a_year_over_both_changes_of_the_clock(hours):
    zone = ZoneInfo("Europe/Berlin")
    nightly, steady, world = Ran(), Ran(), World("2026-01-01T00:00:00.500")
    crontab = [
        Entry("30 2 * * *", nightly, name="nightly", zone="Europe/Berlin"),
        Entry(f"0 */{hours} * * *", steady, name="steady", zone="Europe/Berlin"),
    ]
    for node in ("a@sim", "b@sim"):
        world.start(crontab, node, poll=DAY, claim_time=4 * DAY)
    world.until("2027-01-01T00:00:00")
    shown = [at(run[1].partition("@")[2][:-1]).astimezone(zone) for run in nightly.runs]
    assert len(shown) == len({one.date() for one in shown}) == 365
    changed = [one.isoformat() for one in shown if one.strftime("%H:%M") != "02:30"]
    assert changed == ["2026-03-29T03:00:00+02:00"]
    assert "2026-10-25T02:30:00+02:00" in [one.isoformat() for one in shown]
    assert len(steady.runs) == 365 * 24 // hours
    assert all(began % 60 < 1.0 for _, _, _, began in (*nightly.runs, *steady.runs))
