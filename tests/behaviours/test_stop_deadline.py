"""The stop of a program has one deadline, and names what it loses. All in virtual time."""

import pytest

from otpy import (
    Application,
    GenServer,
    GenStage,
    Global,
    Ok,
    Supervisor,
    application,
    cron,
    dynamic_supervisor,
    gen_server,
    horde,
    pool,
    process,
    supervisor,
)
from otpy.gen_stage import Consumer, Emit, Producer
from otpy.supervisor import child_spec
from otpy.testing import ClusterSimulation
from tests.horde.carts import Cart, SavedCart, Store

A, B = "a@sim", "b@sim"
HOUR = 3600.0


class Program:
    """A tree on the node A. The node B outlives it."""

    def __init__(self):
        Store.reset()
        self.sim, self.ledger = ClusterSimulation(1, [A, B]), cron.MemoryLedger()
        self.node = self.sim.nodes[A]
        self.sim.let_pass(1.0)

    def call(self, function, *args):
        return self.sim.call(A, function, *args)

    def start(self, *children, node=A):
        def start():
            process.unlink(top := supervisor.start_link(list(children)))
            return top

        top = self.sim.call(node, start)
        self.sim.let_pass(2.0)
        return top

    def cron(self, seconds, when="@reboot", **options):
        entry = (when, lambda: process.sleep(seconds), {"name": "export"})
        return cron.Cron, {"crontab": [entry], "ledger": self.ledger, **options}

    def states(self):
        return [run.state for run in self.sim.call(B, lambda: cron.runs(ledger=self.ledger))]

    def stop(self, seconds):
        """Stop the node; return its losses."""
        began, ends = self.node.clock.now(), []
        self.node.after_stop(lambda _: ends.append(self.node.clock.now()))
        self.call(process.spawn, self.node.stop, seconds)
        self.sim.let_pass(seconds)
        self.took = ends[0] - began
        return "\n".join(self.node.deadline.losses)


@pytest.fixture
def program():
    return Program()


class Slow(GenServer, shutdown="infinity"):
    def init(self, seconds):
        process.flag(trap_exit=True)
        return Ok(seconds)

    def terminate(self, reason, seconds):
        process.sleep(seconds)


class Holder(Slow, name=Global("holder")):
    pass


class Branch(Supervisor):
    def init(self, children):
        return supervisor.init(children)


def nested(child, depth):
    return nested((Branch, [child]), depth - 1) if depth else child


@pytest.mark.parametrize("depth", [0, 5])
def test_a_job_has_the_time_of_the_host_at_any_depth(program, depth):
    program.start(nested(program.cron(60), depth))
    assert (program.stop(60), program.states()) == ("", ["done"])


@pytest.mark.parametrize(("seconds", "state"), [(40, "done"), (HOUR, "interrupted")])
def test_an_elected_child_has_the_time_of_the_host_too(program, seconds, state):
    program.start(child_spec(program.cron(seconds), election=Global("cron")))
    assert "killed child" not in program.stop(50)
    assert program.states() == [state]


@pytest.mark.parametrize("seconds", [1, 8, 25])
def test_cron_records_and_names_a_job_that_outlasts_the_deadline(program, caplog, seconds):
    program.start(program.cron(HOUR))
    losses = program.stop(seconds)
    assert "kills export" in losses
    assert losses in caplog.text
    assert program.states() == ["interrupted"]


@pytest.mark.parametrize("where", ["option", "child", "supervisor"])
def test_a_limit_of_the_user_caps_cron_which_still_records(program, where):
    limited = {
        "option": program.cron(HOUR, shutdown=30.0),
        "child": child_spec(program.cron(HOUR), shutdown=30.0),
        "supervisor": child_spec(nested(program.cron(HOUR), 2), shutdown=30.0),
    }
    program.start(limited[where])
    assert "kills export" in program.stop(40)
    assert 28 < program.took < 30
    assert program.states() == ["interrupted"]


def test_cron_has_thirty_seconds_outside_the_stop_of_a_program(program):
    top = program.start(program.cron(HOUR))
    began = program.node.clock.now()
    program.call(supervisor.stop, top)
    assert 29 <= program.node.clock.now() - began < 30
    assert program.stop(8) == ""


def test_cron_starts_no_job_while_it_waits_for_its_turn(program):
    program.start(program.cron(0, "* * * * * *"), (Slow, 5))
    before = program.states().count("done")
    assert program.stop(8) == ""
    assert program.states().count("done") <= before + 1


def test_children_that_hang_leave_cron_and_a_horde_time_to_record(program):
    program.start(
        program.cron(HOUR),
        horde.child_spec(name="carts", save_interval=HOUR),
        (Holder, HOUR),
        dynamic_supervisor.child_spec(name="many"),
        nested((Slow, HOUR), 3),
        (Slow, HOUR),
    )
    program.call(dynamic_supervisor.start_child, "many", (Slow, HOUR))
    program.call(horde.call, "carts", (SavedCart, "ann"), "tea")
    losses = program.stop(8)
    assert losses.count("because the program's time ran out") == 4
    assert "Branch" not in losses
    assert (program.states(), Store.rows) == (["interrupted"], {"ann": (["tea"], 1)})


def test_a_supervisor_that_is_stuck_is_killed_like_a_worker(program):
    top = program.start(program.cron(HOUR), nested((Slow, HOUR), 1))
    branch = program.call(supervisor.which_children, top)[0].pid
    program.call(process.spawn, supervisor.terminate_child, branch, Slow)
    program.sim.let_pass(0.1)
    assert "Branch" in program.stop(8)
    assert program.states() == ["interrupted"]


def test_a_child_has_all_the_time_once_nothing_needs_the_reserve(program):
    program.start((Slow, 7.8), program.cron(0))
    assert program.stop(8) == ""


@pytest.mark.parametrize(
    ("shutdown", "loss"), [(None, "Slow) after 5 s, its own limit"), (60, "Slow) has held up")]
)
def test_a_killed_child_is_named(program, shutdown, loss):
    program.start(child_spec((Slow, HOUR), shutdown=shutdown))
    program.call(process.spawn, program.node.stop, 8)
    program.sim.let_pass(10)
    assert loss in program.node.deadline.losses[0]


def test_a_holder_that_two_steps_of_the_stop_kill_is_named_once(program):
    program.start((Holder, HOUR))
    program.call(process.spawn, program.node.stop, 8)
    program.sim.let_pass(10)
    assert sum("Holder" in loss for loss in program.node.deadline.losses) == 1


def test_brutal_kill_is_no_loss(program):
    program.start(child_spec((Slow, HOUR), shutdown="brutal_kill"))
    assert program.stop(8) == ""


def test_cron_keeps_to_the_share_of_its_application(program):
    class App(Application):
        def start(self, how, children):
            return supervisor.start_link(children)

    for name, children in (("first", []), ("second", [program.cron(HOUR)])):
        program.call(application.load, application.ApplicationSpec(name, mod=(App, children)))
        program.call(application.start, name)
    program.sim.let_pass(2.0)
    assert "did not stop in time" not in program.stop(8)
    assert program.states() == ["interrupted"]


def test_the_stop_of_the_node_does_not_extend_the_deadline_that_its_host_has_set(program):
    program.start(program.cron(HOUR))
    program.node.deadline.begin(4)
    program.stop(30)
    assert program.took <= 4
    assert program.states() == ["interrupted"]


def test_the_deadline_of_one_tree_leaves_the_rest_of_its_node_alone(program):
    top, other = program.start(nested(program.cron(HOUR), 1)), program.start((Slow, 20))
    began = program.node.clock.now()
    program.node.deadline.begin(4, top)
    program.call(supervisor.stop, top, "shutdown", 4)
    program.call(supervisor.stop, other)
    assert program.node.clock.now() - began > 23
    assert program.states() == ["interrupted"]


@pytest.mark.parametrize(
    ("cart", "is_away", "has_successor", "loss"),
    [
        (SavedCart, True, False, "without saving 1 of its keys, such as SavedCart"),
        (SavedCart, True, True, ""),
        (SavedCart, False, False, ""),
        (Cart, True, False, ""),
    ],
)
def test_only_unsaved_changes_that_no_node_takes_are_a_loss(
    program, cart, is_away, has_successor, loss
):
    carts = horde.child_spec(name="carts", save_interval=HOUR)
    program.start(carts)
    program.call(horde.call, "carts", (cart, "ann"), "tea")
    if has_successor:
        program.start(carts, node=B)
    Store.is_away = is_away
    assert_loss(program.stop(8), loss)


def assert_loss(losses, expected):
    assert expected in losses
    assert bool(losses) == bool(expected), losses


class SlowlySaved(SavedCart):
    def save_state(self, key, items, version):
        process.sleep(10)
        return super().save_state(key, items, version)


class HastilySaved(SlowlySaved, shutdown=5):
    pass


@pytest.mark.parametrize(
    ("cart", "seconds", "loss"),
    [(SlowlySaved, 15, ""), (SlowlySaved, 8, "ann"), (HastilySaved, 15, "ann")],
)
def test_a_key_has_the_time_of_the_host_to_save(program, cart, seconds, loss):
    program.start(horde.child_spec(name="carts", save_interval=HOUR))
    program.call(horde.call, "carts", (cart, "ann"), "tea")
    assert_loss(program.stop(seconds), loss)


class Worker(GenServer):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(None)

    def handle_cast(self, seconds, state):
        process.sleep(seconds)


class HastyWorker(Worker, shutdown=5):
    pass


@pytest.mark.parametrize(
    ("worker", "casts", "seconds", "loss"),
    [
        (Worker, 1, 15, ""),
        (Worker, 1, 8, "in a request"),
        (HastyWorker, 1, 15, "in a request"),
        (Worker, 3, 15, "drops its waiting casts: 2"),
    ],
)
def test_a_pool_has_the_time_of_the_host(program, worker, casts, seconds, loss):
    program.start(pool.child_spec(worker, None, name="pool", size=1))
    for _ in range(casts):
        program.call(gen_server.cast, "pool", 10)
    program.sim.let_pass(0.1)
    assert_loss(program.stop(seconds), loss)


class Source(GenStage, name="source"):
    def init(self, arg):
        return Producer(None)

    def handle_demand(self, demand, state):
        return None

    def handle_cast(self, events, state):
        return Emit(events)


class Sink(GenStage):
    def init(self, arg):
        return Consumer(None, subscribe_to=[("source", {"max_demand": 1})])

    def handle_events(self, events, from_, state):
        process.sleep(0.25)


@pytest.mark.parametrize(
    ("shutdown", "seconds", "loss"),
    [(None, 15, ""), *((*times, "events") for times in ((None, 8), (5, 15), ("infinity", 8)))],
)
def test_a_stage_has_the_time_of_the_host_to_drain(program, shutdown, seconds, loss):
    program.start((Source, None), child_spec((Sink, None), shutdown=shutdown))
    program.call(gen_server.cast, "source", [*range(40)])
    losses = program.stop(seconds)
    assert_loss(losses, loss)
    assert "killed" not in losses
