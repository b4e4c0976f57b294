"""A function asks for its time in a stop with ``task_options(shutdown=)``. Times are simulated."""

import asyncio
from datetime import timedelta
from math import inf, nan

import pytest

from otpy import BadArgument, horde, process, supervisor
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import Simulation
from tests.helpers.logs import warnings_in
from tests.horde.carts import Store
from tests.horde.key_shop import errors
from tests.horde.stops import (
    Progress,
    Sibling,
    assert_all_progress_is_handled,
    attempted,
    end_by_signal,
    export,
    seconds_to_stop,
    shop,
    start_export,
    start_task,
    with_deadline,
)
from tests.horde.stored_shop import batches as batches
from tests.horde.workers import Worker, World, every_kind, running, work
from tests.horde.workers import workshop as workshop

pytestmark = pytest.mark.usefixtures("workshop")  # it resets ``World``


@horde.task_options(shutdown=20)
def turn(value, seconds):
    return work(value, seconds)


@horde.task_options(shutdown=timedelta(seconds=20))
async def async_turn(value, seconds):
    World.attempts.append((horde.task_id(), value))
    await asyncio.sleep(seconds)
    World.finished.append(value)
    return value


@horde.task_options(shutdown=1)
def hasty(value, seconds):
    return work(value, seconds)


@horde.task_options(shutdown=0)
def dispensable(value, seconds):
    return work(value, seconds)


@horde.task_options(shutdown="infinity", timeout=100)
def patient(value, seconds):
    return work(value, seconds)


@horde.task_options(shutdown=60)
def long_export(name, key):
    export(name, key)


@horde.task_options(shutdown=20)
def paying_turn():
    process.sleep(1)
    start_task(work, "payment", key="bob")
    while not World.finished:
        process.sleep(0.5)


@every_kind
@pytest.mark.parametrize("function", [turn, async_turn])
def test_a_turn_is_finished_and_saved_while_its_server_answers(workshop, caplog, cls, function):
    s = workshop(cls)
    home, other, _ = s.places()
    node = s.sim.nodes[home]
    s.start(function, "answer", 10, then=cls.note)
    s.sim.let_pass(7)
    s.stop_node(home)
    s.sim.let_pass(2.5)
    assert s.call(other, "pid").node == home
    s.start(function, "next", 1, then=cls.note)
    assert s.after(10) == ["answer", "next"]
    assert attempted() == ["answer", "next"]
    assert s.call(other, "pid").node != home
    assert node.deadline.losses == errors(caplog) == warnings_in(caplog) == []


def test_a_turn_is_finished_although_the_other_nodes_die_meanwhile(workshop):
    s = workshop()
    home, *others = s.places()
    s.start(turn, "answer", 3, then=Worker.note)
    s.stop_node(home)
    s.sim.let_pass(1)
    for other in others:
        s.sim.kill(other)
    assert s.after(10) == attempted() == ["answer"]


@pytest.mark.parametrize(("outage", "is_saved"), [(5, True), (60, False)])
def test_a_turn_that_ends_in_an_outage_is_saved_later_or_reported(
    batches, caplog, outage, is_saved
):
    def fail_for_a_while():
        Store.is_away = True
        process.sleep(outage)
        Store.is_away = False

    def prepare():
        start_task(turn, "answer", 3, then=Worker.note)
        batches.clear()
        process.spawn(fail_for_a_while)

    seconds = seconds_to_stop([shop()], prepare, with_deadline(25))
    assert min(outage, 20) <= seconds <= min(outage + 2, 25)
    assert World.finished == ["answer"]
    assert bool(batches) is is_saved
    assert ("stopped without saving 1 of its keys" in caplog.text) is not is_saved


@pytest.mark.parametrize("age", [0, 7, 200])
def test_the_stop_ends_with_the_function_whatever_its_age(age):
    def prepare():
        start_task(turn, 1, age + 18)
        process.sleep(age)

    assert seconds_to_stop([shop()], prepare, with_deadline(25)) == 18.0
    assert World.finished == [1]


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("function", "stop", "expected", "setting"),
    [
        (turn, with_deadline(25), 20.0, None),
        (turn, with_deadline(10), 8.5, "shutdown= of asgi.lifespan"),
        (turn, supervisor.stop, 20.0, None),
        (turn, lambda tree: supervisor.stop(tree, timeout=4), 3.3, "the timeout of the call"),
        (turn, lambda tree: supervisor.terminate_child(tree, "carts"), 20.0, None),
        (hasty, with_deadline(40), 1.0, None),
        (dispensable, with_deadline(40), 0.0, None),
        (patient, with_deadline(60), 58.5, "shutdown= of asgi.lifespan"),
    ],
)
def test_the_time_of_a_function_that_hangs(caplog, function, stop, expected, setting):
    caplog.set_level("INFO", "otpy")
    seconds = seconds_to_stop([shop()], lambda: start_task(function, 1, 3600), stop)
    assert seconds == pytest.approx(expected, abs=0.11)
    [line] = [one for one in caplog.records if f"again: {function.__name__} (1)" in one.message]
    assert line.levelname == ("WARNING" if setting else "INFO")
    assert setting is None or f"Raise the deadline with {setting}" in line.message
    assert errors(caplog) == []


def test_only_its_timeout_limits_a_function_in_a_stop_without_a_deadline():
    assert seconds_to_stop([shop()], lambda: start_task(patient, 1, 3600)) == 100.0


def test_a_limit_in_the_child_spec_is_named(caplog):
    children = [supervisor.child_spec(shop(), shutdown=8)]
    assert seconds_to_stop(children, lambda: start_task(turn, 1, 60), with_deadline(25)) == 6.5
    [warning] = warnings_in(caplog)
    assert "Raise the deadline with shutdown= in the child spec" in warning
    assert errors(caplog) == []


@pytest.mark.parametrize("name", ["first", "carts", "last"])
def test_other_functions_gain_no_time_beside_a_turn(name):
    def prepare():
        start_task(turn, "turn", 15)
        start_task(work, "short", 1, name=name)
        start_task(work, "too long", 7, name=name)
        start_task(hasty, "hasty", 1.5, name=name)
        start_task(work, "later", after=1, name=name)

    assert seconds_to_stop([shop("first"), shop(), shop("last")], prepare) == 15.0
    assert World.finished == ["short", "turn"]
    assert "later" not in attempted()


def test_hordes_and_other_children_share_the_wait(caplog):
    def prepare():
        for name in ("carts", "orders"):
            start_task(turn, name, 3600, name=name)

    children = [shop(), shop("orders"), (Sibling, lambda: process.sleep(4))]
    assert seconds_to_stop(children, prepare, with_deadline(60)) == 20.0
    assert seconds_to_stop(children, prepare, with_deadline(10)) == 8.5
    assert len(warnings_in(caplog)) == 2
    assert errors(caplog) == []


def test_a_function_that_begins_during_the_stop_gets_its_whole_time():
    def last_request():
        process.sleep(4)
        start_task(turn, "last", 19)

    children = [shop(), (Sibling, last_request)]
    assert seconds_to_stop(children, lambda: None, with_deadline(30)) == 23.0
    assert World.finished == ["last"]


@pytest.mark.parametrize("receiver", ["first", "carts", "last"])
def test_a_function_that_the_deadline_cuts_loses_no_cast_and_spares_earlier_children(
    caplog, receiver
):
    flushed = []
    children = [(Sibling, lambda: flushed.append(True)), shop("first"), shop(), shop("last")]
    seconds_to_stop(children, lambda: start_export(long_export, receiver, 1), with_deadline(3))
    assert_all_progress_is_handled()
    assert (flushed, errors(caplog)) == ([True], [])


def test_a_cut_attempt_does_not_count_and_runs_again_elsewhere(workshop):
    s = workshop(Progress)
    home, *_ = s.places()
    s.start(turn, "answer", 8, then=Progress.note)
    s.stop_node(home)  # within 5 s
    s.sim.let_pass(6)
    [task] = s.tasks()
    assert (task.unfinished, task.failures, task.error) == (1, 0, None)
    assert s.after(10) == ["answer"]


def test_the_stop_goes_on_when_the_task_is_cancelled():
    def cancel_later():
        process.sleep(3)
        request = running(lambda _: horde.cancel_task(World.attempts[0][0]))
        horde.call("carts", (Worker, "ann"), request)

    def prepare():
        start_task(turn, 1, 15)
        process.spawn(cancel_later)

    assert seconds_to_stop([shop()], prepare, with_deadline(25)) == 3.0


def test_the_log_gives_a_hint_if_a_turn_waits_for_a_task_that_cannot_begin(caplog):
    caplog.set_level("INFO", "otpy")
    seconds = seconds_to_stop([shop()], lambda: start_task(paying_turn), with_deadline(25))
    assert (seconds, attempted()) == (20.0, [])
    assert "paying_turn (1). " in caplog.text
    assert "wait for another saved task" in caplog.text


def test_a_tree_that_ends_without_being_asked_does_not_wait():
    seconds_to_stop([shop()], lambda: start_task(turn, 1, 1), end_by_signal)
    assert (attempted(), World.finished) == ([1], [])


def test_a_lost_lease_ends_the_wait(caplog):
    def body():
        process.flag(trap_exit=True)
        server = MemoryServer(process.monotonic_time)
        tree = {"id": "tree", "start": (supervisor.start_link, ([shop()],)), "type": "supervisor"}
        top = supervisor.start_link(
            [supervisor.child_spec(tree, election=Memory("x", server=server, ttl=6))]
        )
        process.sleep(1)
        carts = process.whereis("carts")
        start_task(turn, 1, 18)
        process.spawn(supervisor.stop, top)
        process.sleep(8)
        assert process.alive(carts)
        server.delete("x")
        process.sleep(7)
        assert not process.alive(carts)

    Simulation(seed=1).run(body)
    assert World.finished == []


@pytest.mark.parametrize("value", [-1, nan, True, "20", "brutal_kill", -inf])
def test_a_bad_time_is_refused(value):
    with pytest.raises(BadArgument, match=r"shutdown=.*expected seconds"):
        horde.task_options(shutdown=value)
