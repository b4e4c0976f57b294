"""Which rows of the ledger count as a running node of otpy 0.2, in virtual time.

``tests/across/released/test_cron.py`` has a real node of that release.
"""

import pytest

from otpy import process
from otpy.cron.database import micros, span
from tests.cron.ledger_faults import change
from tests.cron.virtual import HOUR, Ran, World

pytestmark = pytest.mark.usefixtures("quiet_log")
ONCE = "1 0 * * *"
EACH_SECOND = "* * * * * *"


def live_as_0_2(world, renewals):
    """Run the statements with which 0.2 gives a sign of life every five seconds."""
    for _ in range(renewals):
        world.let_pass(5.0)
        now = micros(world.now)
        change(
            world,
            f"DELETE FROM otpy_cron_node WHERE alive_until <= {now}",
            f"REPLACE INTO otpy_cron_node VALUES ('old@sim/1.1/7', {now + span(15.0)}, 1)",
        )


def holders(world):
    with world.ledger.transaction() as made:
        rows = made.rows("SELECT holder FROM otpy_cron_node")
    return sorted(holder.partition("/")[0] for (holder,) in rows)


def test_all_nodes_refuse_a_node_of_0_2_finish_their_jobs_and_catch_up_when_it_stops():
    slow, later, world = Ran(40.0), Ran(), World()
    for node in world.sim.nodes:
        world.start([("31 0 0 * * *", slow, {"name": "slow"}), (ONCE, later)], node)
    live_as_0_2(world, 10)
    for node in world.sim.nodes:
        assert "old@sim runs an outdated otpy" in world.problems(node)["cron_outdated_node"]
    assert (world.ask("last_run", "slow").state, later.runs) == ("done", [])
    change(world, "DELETE FROM otpy_cron_node WHERE holder LIKE 'old@%'")
    world.let_pass(6.0)
    assert len(slow.runs) == len(later.runs) == 1
    assert not any(map(world.problems, world.sim.nodes))


@pytest.mark.parametrize("after_a_refusal", [False, True])
def test_a_node_of_0_2_that_has_just_died_delays_no_job(after_a_refusal):
    job, world = Ran(), World()
    world.start([], "b@sim")
    live_as_0_2(world, 4 if after_a_refusal else 0)
    assert bool(world.problems("b@sim")) == after_a_refusal
    world.stop("b@sim")
    live_as_0_2(world, 1)
    world.start([(EACH_SECOND, job)])
    for seconds in range(1, 25):
        world.let_pass(1.0)
        assert (len(job.runs), world.problems()) == (seconds, {})
    assert holders(world) == ["a@sim"]


def test_a_node_that_was_taken_for_dead_and_returns_while_it_stops_is_not_outdated(faults):
    """Such a node renews a row without a crontab, in 0.3 as in this version."""
    job, world = Ran(), World()
    world.start([(ONCE, Ran(HOUR), {"name": "slow"})], "b@sim", shutdown=60.0)
    world.start([], "c@sim")
    world.until("2026-01-01T00:01:01")
    faults.cut_off = {"b@sim"}
    world.let_pass(30.0)
    assert holders(world) == ["c@sim"]
    world.sim.run(process.exit, world.trees["b@sim"], "shutdown", node="b@sim")
    world.start([(EACH_SECOND, job)])
    faults.cut_off = set()
    for seconds in range(1, 30):
        world.let_pass(1.0)
        assert (len(job.runs), world.problems(), world.problems("c@sim")) == (seconds, {}, {})
    assert "b@sim" in holders(world)
