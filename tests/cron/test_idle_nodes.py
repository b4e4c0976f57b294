"""What idle nodes cost the ledger, and that they miss nothing for it."""

from collections import Counter

import pytest

from otpy import StoreError
from otpy.cron._ledger import Ledger
from otpy.cron._roster import FIRST_NODES
from tests.cron.running import RARELY
from tests.cron.virtual import DAY, HOUR, Ran, World

NODES = [f"{letter}@sim" for letter in "abcdefghij"]


@pytest.fixture
def steps(monkeypatch):
    """How often each way to use the ledger was taken."""
    counts = Counter()

    def counted(name, method):
        return lambda *args, **options: (counts.update([name]), method(*args, **options))[1]

    for name in ("idle_counters", "read_only_turn", "write_only_turn", "turn"):
        monkeypatch.setattr(Ledger, name, counted(name, getattr(Ledger, name)))
    return counts


def workers(crontab, nodes=NODES, **options):
    world = World(nodes=nodes)
    for node in nodes:
        world.start(crontab, node, **options)
    world.until("2026-01-01T00:00:50.5")
    return world


def test_an_idle_node_reads_once_a_poll_and_writes_only_its_sign_of_life(steps):
    world = workers([(RARELY, Ran())], NODES[:1], jobs={"stored": Ran()})
    steps.clear()
    world.let_pass(20.0)
    assert steps == {"idle_counters": 16, "read_only_turn": 4, "write_only_turn": 4}


def test_nodes_take_up_changes_without_the_lock(steps):
    world = workers([(RARELY, Ran(), {"name": "rare"})], NODES[:3], jobs={"stored": Ran()})
    steps.clear()
    world.ask("add", "later", "stored", every=DAY)
    world.ask("reschedule", "rare", "0 9 * * *")
    world.let_pass(1.0)
    assert world.ask("entries", node="c@sim") == {"rare": "0 9 * * *"}
    assert steps["turn"] == 2


@pytest.mark.parametrize("request_", ["add", "run_now"])
def test_the_next_poll_finds_the_request_of_another_program(request_):
    job = Ran()
    world = workers([(RARELY, job, {"name": "rare"})], NODES[:1], jobs={"job": job}, claim_time=DAY)
    if request_ == "add":
        world.ask("add", "now", "job", at=world.now, ledger=world.ledger)
    else:
        world.ask("run_now", "rare", ledger=world.ledger)
    world.let_pass(1.01)
    assert len(job.runs) == 1


def test_only_a_few_of_many_nodes_take_the_lock_for_a_slot_and_they_take_turns(steps):
    job = Ran()
    world = workers([("* * * * *", job)], poll=20.0, claim_time=DAY)
    steps.clear()
    world.until("2026-01-01T00:20:30")
    assert [round(began % 60, 1) for *_, began in job.runs] == [0.0] * 20
    assert steps["turn"] <= 20 * (FIRST_NODES + 1)
    assert len({node for node, *_ in job.runs}) > FIRST_NODES


def test_a_slot_runs_half_a_second_late_if_the_first_nodes_are_dead():
    job = Ran()
    world = workers([("* * * * *", job)], poll=HOUR, claim_time=DAY)
    for node in NODES[1:]:
        world.kill(node)
    world.until("2026-01-01T00:20:30")
    assert len(job.runs) == 20
    assert {round(began % 60, 1) for *_, began in job.runs} == {0.0, 0.5}


@pytest.mark.parametrize("outage", [8.0, 20.0])
def test_a_ledger_that_could_only_be_read_costs_no_claim(outage, monkeypatch, faults, quiet_log):
    def locked(self):
        raise StoreError("it is locked")

    job = Ran(seconds=60.0)
    world = workers([(RARELY, job, {"name": "rare"})], NODES[:2])
    world.ask("run_now", "rare")
    world.let_pass(1.0)
    with monkeypatch.context() as patch:
        patch.setattr(type(world.ledger), "turn", locked)
        world.let_pass(outage)
    faults.cut_off = {"a@sim"}  # it is the last to find the ledger again
    world.let_pass(11.0)
    faults.cut_off = set()
    world.let_pass(60.0)
    assert ([node for node, *_ in job.runs], len(job.ended)) == (["a@sim"], 1)


def test_a_quick_rolling_deploy_is_no_new_start_of_the_cluster():
    job, world = Ran(), World(nodes=NODES[:4])
    for old, new in zip([None, *NODES], NODES[:4], strict=False):
        world.start([("@reboot", job)], new, claim_time=HOUR)
        world.let_pass(2.5)
        if old is not None:
            world.stop(old)
    world.let_pass(20.0)
    assert len(job.runs) == 1


def test_slots_that_a_poll_finds_keep_their_order():
    job = Ran(seconds=1.0)
    crontab = [(RARELY, job, {"name": name, "queue": "narrow"}) for name in "abc"]
    world = workers(crontab, NODES[:1], queues={"narrow": 1})
    requested = [world.ask("run_now", name, ledger=world.ledger) for name in "abc"]
    world.let_pass(5.0)
    assert job.slots == requested


def test_a_retry_does_not_wait_for_a_poll_on_a_node_that_lets_others_go_first(quiet_log):
    def fail(slot):
        attempts.append(slot.attempt)
        raise ConnectionError

    attempts, options = [], {"name": "rare", "max_attempts": 8, "backoff": 10.0}
    world = workers([(RARELY, fail, options)], poll=HOUR, claim_time=DAY)
    world.ask("run_now", "rare")
    world.let_pass(80.0)
    assert attempts == [*range(1, 9)]
