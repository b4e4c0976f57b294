"""What a behaviour and its subtree do when they lose their global name, in virtual time."""

import pytest

from otpy import (
    Exit,
    GenServer,
    Ok,
    Supervisor,
    election,
    gen_server,
    global_,
    process,
    self_pid,
    supervisor,
    sys,
    task,
)
from otpy._runtime._ending.term import HAND_OVER_TIME
from tests.global_.named_jobs import LEASED, PLAIN, A
from tests.global_.named_jobs import world as world
from tests.helpers.simulations import simulated as simulated

FOREVER = float("inf")


class Ticking(GenServer, every=0.5):
    def init(self, log):
        process.flag(trap_exit=True)
        return Ok(log)

    def handle_tick(self, log):
        log.append((self_pid(), "tick"))

    def terminate(self, reason, log):
        log.append((self_pid(), ("terminate", reason)))


class Listening(Ticking):
    def handle_info(self, message, log):
        log.append((self_pid(), message.reason))


def test_a_server_that_traps_exits_gets_its_exit_and_some_time_without_ticks(world):
    it = world(Listening, LEASED)
    it.cut_off()
    assert it.seconds_until_its_end() == pytest.approx(HAND_OVER_TIME, abs=0.2)
    assert it.on_its_node() == [("lease_lost", "job"), ("terminate", ("lease_lost", "job"))]


def test_after_the_loss_a_server_and_its_tasks_get_a_lease_that_is_not_valid(world):
    class Checking(Ticking):
        def handle_info(self, message, log):
            if message.reason != "normal":
                leases = election.lease(), task.await_(task.async_(election.lease))
                log.append((self_pid(), [lease.valid() for lease in leases]))

    it = world(Checking, LEASED)
    it.cut_off()
    it.seconds_until_its_end()
    assert it.on_its_node()[0] == [False, False]


@pytest.mark.parametrize("suspended", [False, True])
def test_a_server_without_handle_info_stops_at_once(world, suspended):
    it = world(Ticking, LEASED)
    if suspended:
        it.sim.call(A, sys.suspend, it.holder)
    it.cut_off()
    assert it.seconds_until_its_end() < 0.2
    assert it.on_its_node() == [("terminate", ("lease_lost", "job"))]


def test_a_server_that_hangs_in_its_hand_over_is_ended_with_its_task_and_stands_by(world):
    def deaf():
        process.flag(trap_exit=True)
        process.sleep(FOREVER)

    class Hanging(Ticking):
        def handle_info(self, message, log):
            tasks.append(task.start_link(deaf))
            process.sleep(FOREVER)

    tasks = []
    it = world(Hanging, LEASED)
    tree = it.node.procs[it.holder].server.parent
    it.cut_off()
    assert it.seconds_until_its_end() == pytest.approx(HAND_OVER_TIME + 1, abs=0.2)
    assert tasks[0] not in it.node.procs
    it.sim.heal()
    it.sim.let_pass(30)
    [row] = it.sim.call(A, supervisor.which_children, tree)
    assert row.standby == it.sim.whereis(A, "job") != it.holder


def test_a_server_that_takes_the_name_again_goes_on_and_the_other_one_ends(world):
    class Stubborn(Ticking):
        def handle_info(self, message, log):
            assert isinstance(message, Exit)
            global_.re_register_name("job", self_pid())
            again.append(self_pid())

    again = []
    it = world(Stubborn, PLAIN, 2)
    again.clear()
    it.sim.partition([A], ["b@sim"])
    it.sim.let_pass(30)
    it.sim.heal()
    it.sim.let_pass(30)
    it.log.clear()
    it.sim.let_pass(5)
    assert set(it.log) == {(pid, "tick") for pid in again}
    assert len(again) == 1


@pytest.mark.parametrize("name", [PLAIN, LEASED])
def test_a_child_whose_name_is_unregistered_ends(world, name):
    it = world(Ticking, name)
    it.sim.call(A, global_.unregister_name, "job")
    assert it.seconds_until_its_end() < 0.2
    assert (it.holder, ("terminate", ("name_lost", "job"))) in it.log


def test_a_server_without_a_supervisor_may_give_its_name_up(simulated):
    sim, log = simulated(1), []
    pid = sim.call(A, lambda: gen_server.start(Ticking, log, name=PLAIN))
    sim.call(A, global_.unregister_name, "job")
    log.clear()
    sim.let_pass(30)
    assert set(log) == {(pid, "tick")}


def test_the_loss_of_another_name_ends_nothing(world):
    it = world(Listening, PLAIN)
    it.sim.call(A, process.exit, it.holder, ("lease_lost", "other"))
    it.sim.let_pass(30)
    assert it.log[-1] == (it.holder, "tick")


class Slow(Ticking):
    def terminate(self, reason, log):
        process.sleep(3)
        log.append((self_pid(), "slow one has ended"))


class Tree(Supervisor):
    def init(self, log):
        return supervisor.init([(Ticking, log), (Slow, log)])


def test_a_tree_stops_its_ticks_at_once_and_no_child_waits_for_a_slow_one(world):
    it = world(Tree, LEASED)
    it.cut_off()
    it.seconds_until_its_end()
    assert it.on_its_node() == [("terminate", "shutdown"), "slow one has ended"]


@pytest.mark.parametrize("name", [PLAIN, LEASED])
def test_the_successor_of_a_killed_supervisor_waits_for_its_children(world, name):
    it = world(Tree, name)
    it.sim.call(it.holder.node, lambda: (process.exit(it.holder, "kill"), it.log.clear()))
    it.sim.let_pass(10)
    steps = [what for _, what in it.log]
    assert steps[:3] == [("terminate", "killed"), "slow one has ended", "tick"]
