"""A graceful stop lets running tasks finish. All times are those of a simulation."""

import pytest
from tenacity import stop_after_attempt

from otpy import GenServer, NoReply, gen_server, horde, process, supervisor
from otpy._runtime._current import current
from otpy.election._memory import Memory, MemoryServer
from otpy.horde import dynamic_supervisor
from otpy.horde._key.horde import find
from otpy.testing import Simulation, eventually
from otpy.testing._case import Case
from tests.horde.key_shop import errors
from tests.horde.stops import (
    Progress,
    Sibling,
    assert_all_progress_is_handled,
    attempted,
    end_by_signal,
    export,
    export_async,
    seconds_to_stop,
    shop,
    start_export,
    start_task,
    with_deadline,
)
from tests.horde.workers import Worker, World, every_kind, running, work
from tests.horde.workers import workshop as workshop

pytestmark = pytest.mark.usefixtures("workshop")  # it resets ``World``


@every_kind
def test_short_tasks_finish_on_a_stopping_node_and_the_others_move(workshop, caplog, cls):
    s = workshop(cls)
    home, other, _ = s.places()
    node = s.sim.nodes[home]
    s.start(work, "short", 1.5, then=cls.note)
    s.start(work, "long", 5, then=cls.note)
    s.start(work, "later", 1.5, then=cls.note, after=1)
    s.stop_node(home)
    s.sim.let_pass(1.2)
    assert s.call(other, "pid").node == home
    assert sorted(attempted()) == ["long", "short"]
    assert s.after(12) == ["short", "later", "long"]
    assert sorted(attempted()) == ["later", "long", "long", "short"]
    assert node.deadline.losses == errors(caplog) == []


@pytest.mark.parametrize(
    ("stop", "expected"),
    [
        (supervisor.stop, 2.0),
        (with_deadline(8), 4.5),
        (with_deadline(40), 36.5),
        (lambda tree: supervisor.stop(tree, timeout=1.2), 0.3),
        (lambda tree: supervisor.stop(tree, timeout=60), 56.5),
        (lambda tree: supervisor.terminate_child(tree, "carts"), 2.0),
        (lambda _: dynamic_supervisor.stop("carts"), 2.0),
        (lambda _: dynamic_supervisor.stop("carts", "broken"), 0.0),
    ],
)
def test_the_share_of_a_long_task(stop, expected):
    assert seconds_to_stop([shop()], lambda: start_task(work, 1, 3600), stop) == expected


def test_a_short_limit_in_the_child_spec_shortens_the_wait(caplog):
    children = [supervisor.child_spec(shop(), shutdown=1.2)]
    assert seconds_to_stop(children, lambda: start_task(work, 1, 3600)) == 0.3
    assert errors(caplog) == []


@pytest.mark.parametrize("age", [0, 3, 200])
def test_the_stop_ends_with_the_task_whatever_its_age(age):
    def prepare():
        start_task(work, 1, age + 4)
        process.sleep(age)

    assert seconds_to_stop([shop()], prepare, with_deadline(8)) == 4.0
    assert World.finished == [1]


class Plain(GenServer, green=True):
    pass


class Flusher(Plain):
    def terminate(self, reason, seconds):
        process.sleep(seconds)
        World.finished.append("flushed")


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("deadline", "limits", "time_of_task"),
    [(8, [5], 2.0), (25, [5], 18.5), (25, [5, 5], 13.5), (60, [30], 28.5), (40, [30], 10.0)],
)
def test_a_task_leaves_time_for_the_servers_that_stop_later(caplog, deadline, limits, time_of_task):
    flushers = [
        supervisor.child_spec((Flusher, 0.9 * limit), id=number, shutdown=limit)
        for number, limit in enumerate(limits)
    ]
    children = [Plain, *flushers, shop()]
    seconds = seconds_to_stop(children, lambda: start_task(work, 1, 3600), with_deadline(deadline))
    assert seconds == time_of_task + 0.9 * sum(limits)
    assert (World.finished, errors(caplog)) == (["flushed"] * len(limits), [])


def test_a_restart_waits_only_briefly_although_the_horde_has_a_long_limit():
    def body():
        children = [(Plain, None), supervisor.child_spec(shop(), shutdown=60)]
        tree = supervisor.start_link(children, strategy="one_for_all")
        start_task(work, 1, 3600)
        process.sleep(0.1)
        carts = process.whereis("carts")
        [plain] = [one.pid for one in supervisor.which_children(tree) if one.id is Plain]
        process.exit(plain, "kill")
        process.sleep(2.5)
        return process.alive(carts)

    assert Simulation(seed=1).run(body) is False


@pytest.mark.parametrize("has_deadline", [False, True])
def test_hordes_and_other_children_share_one_wait(has_deadline):
    def prepare():
        for name in ("carts", "orders"):
            start_task(work, "long", 3600, name=name)
            start_task(work, "later", after=0.5, name=name)
        process.spawn(lambda: [process.sleep(1.5), start_task(work, "new")])

    children = [shop(), shop("orders"), (Sibling, lambda: process.sleep(1))]
    stop = with_deadline(8) if has_deadline else supervisor.stop
    assert seconds_to_stop(children, prepare, stop) == (4.5 if has_deadline else 2.0)
    assert attempted() == ["long", "long"]


def test_a_child_that_stops_earlier_can_wait_for_tasks():
    def last_requests():
        process.sleep(0.5)
        while not horde.call("carts", (Worker, "ann"), Worker.notes()):
            process.sleep(0.1)
        process.sleep(2)
        start_task(work, "last", 1, key="bob")

    children = [shop(), (Sibling, last_requests)]
    seconds_to_stop(children, lambda: start_task(work, "held", after=0.2, then=Worker.note))
    assert World.finished == ["held", "last"]


class Waiting(Worker):
    def handle_call(self, request, from_, notes):
        horde.start_task(work, request, after=0.5)
        return NoReply()


def test_a_key_that_owes_a_reply_begins_functions_until_the_turn_of_its_horde():
    def prepare():
        process.spawn(horde.call, "carts", (Waiting, 1), "awaited")

    seconds_to_stop([shop(), (Sibling, lambda: process.sleep(1))], prepare)
    assert World.finished == ["awaited"]


@horde.task_options(stop=stop_after_attempt(1))
def call_keys_and_fail():
    process.sleep(0.5)
    for key in ("ann", "new"):
        horde.call("carts", (Worker, key), Worker.note("called"))
    dynamic_supervisor.start_child("carts", (Sibling, attempted))
    raise ValueError


class Mourner(Worker):
    @gen_server.request
    def failed(self, notes, error):
        process.sleep(0.2)
        World.finished.append(horde.call("carts", (Worker, "new"), Worker.note(repr(error))))


def test_a_task_and_its_on_error_can_call_keys_on_the_last_node(caplog):
    request = running(lambda _: horde.start_task(call_keys_and_fail, on_error=Mourner.failed))
    seconds_to_stop([shop()], lambda: horde.call("carts", (Mourner, 1), request))
    assert World.finished == [2]
    assert "ValueError" in caplog.text


def test_a_tree_that_ends_with_its_starter_waits_for_no_task():
    def script():
        supervisor.start_link([shop()])
        start_task(work, 1, 1)
        process.sleep(0.1)

    Simulation(seed=1).run(lambda: [process.spawn(script), process.sleep(5)])
    assert (attempted(), World.finished) == ([1], [])


def finish_in_stop():
    """End once the horde has waited for a while. Only a wait lets this key start."""
    runner = find(current().node, "carts").task_runner
    eventually(lambda: runner.is_stopping, 60)
    World.finished.append(horde.call("carts", (Worker, "new"), Worker.note(1)))


def test_the_cleanup_after_a_test_waits_for_no_task(tmp_path):
    case = Case()
    try:
        case.start_supervised(horde.child_spec(name="carts", store=f"sqlite:///{tmp_path}/db"))
        start_task(finish_in_stop)
    finally:
        failures = case.close()
    assert failures == World.finished == []


def test_a_backlog_is_not_woken_while_another_child_stops():
    def prepare():
        for key in range(10):
            start_task(work, key, 1.5, key=key)
        for key in range(1, 10):
            horde.stop("carts", (Worker, key))

    def count_keys_later():
        process.sleep(4)
        counts.append(dynamic_supervisor.count_children("carts").active)

    counts = []
    seconds_to_stop([shop(max_running_tasks=1), (Sibling, count_keys_later)], prepare)
    assert (attempted(), counts) == ([0], [1])


def call_users():
    process.sleep(0.5)
    horde.dynamic_supervisor.wait_for_quorum("users", 5)
    World.finished.append(horde.call("users", (Worker, 1), Worker.note(1)))


def test_a_task_can_call_a_horde_that_stops_before_its_own(workshop):
    seconds_to_stop([shop(), shop("users")], lambda: start_task(call_users))
    assert World.finished == [1]


def test_a_horde_whose_leader_has_lost_its_lease_waits_for_no_task(workshop):
    def body():
        process.flag(trap_exit=True)
        server = MemoryServer(process.monotonic_time)
        tree = {"id": "tree", "start": (supervisor.start_link, ([shop()],)), "type": "supervisor"}
        supervisor.start_link(
            [supervisor.child_spec(tree, election=Memory("x", server=server, ttl=6))]
        )
        process.sleep(1)
        carts = process.whereis("carts")
        start_task(work, "mail", 60)
        server.delete("x")
        process.sleep(0.5)
        return process.alive(carts)

    assert Simulation(seed=1).run(body) is False


def test_the_log_names_the_tasks_that_a_stop_interrupts(caplog):
    caplog.set_level("INFO", "otpy")
    seconds_to_stop([shop()], lambda: [start_task(work, n, n) for n in (1, 5, 6)])
    assert "gives tasks 2.0 s, so these will run again: work (2)" in caplog.text


@pytest.mark.parametrize("function", [export, export_async])
@pytest.mark.parametrize("is_asked", [True, False])
@pytest.mark.parametrize(
    "receiver", [("carts", "ann"), ("carts", "bob"), ("first", "ann"), ("last", "ann")]
)
def test_a_task_that_casts_its_progress_loses_no_cast(caplog, function, is_asked, receiver):
    children = [shop("first"), shop(), (Sibling, lambda: process.sleep(1.5)), shop("last")]
    stop = with_deadline(8) if is_asked else end_by_signal
    seconds_to_stop(children, lambda: start_export(function, *receiver), stop)
    assert_all_progress_is_handled()
    assert errors(caplog) == []


def test_all_nodes_can_stop_at_once_while_a_task_casts_its_progress(workshop, caplog):
    s = workshop(Progress)
    s.start(export, "carts", "ann")
    s.sim.let_pass(3)
    for node in list(s.sim.nodes):
        s.stop_node(node)
    s.sim.let_pass(10)
    assert_all_progress_is_handled()
    assert errors(caplog) == []


def test_an_interrupted_attempt_does_not_count(workshop):
    s = workshop(Progress)
    home, *_ = s.places()
    s.start(export, "carts", "ann")
    s.sim.let_pass(7)
    s.stop_node(home)
    s.sim.let_pass(6)
    [task] = s.tasks()
    assert attempted() == ["export", "export"]
    assert (task.unfinished, task.failures, task.blocks, task.error) == (1, 0, 0, None)


def test_a_horde_that_stops_alone_interrupts_no_task_of_another():
    def stop(tree):
        supervisor.terminate_child(tree, "users")
        process.sleep(10)

    seconds_to_stop([shop(), shop("users")], lambda: start_task(work, 1, 5), stop)
    assert World.finished == [1]


def test_a_horde_spares_the_task_of_a_later_one_whose_key_owes_a_reply():
    def prepare():
        start_task(work, 1, 4)
        process.sleep(3)
        process.spawn(horde.call, "carts", (Worker, "ann"), "answer later")

    seconds_to_stop([shop(), (Sibling, lambda: process.sleep(3)), shop("users")], prepare)
    assert World.finished == [1]
