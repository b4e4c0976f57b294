"""Saved work through changed code, lost nodes, a restored backup and an operator's ``--fail``."""

import asyncio
import functools
import sys
import threading
from uuid import UUID

import pytest
import tenacity.asyncio
from tenacity import TryAgain, retry_if_exception_type, stop_after_attempt, stop_never, wait_fixed

from otpy import MaybeHandled, Stop, gen_server, horde, process, supervisor
from otpy._behaviours._methods import MethodCall
from otpy.horde._routing.repeats import FAIL_TASK, OWNER
from otpy.horde._tasks.ids import DerivedIds
from otpy.testing import eventually
from tests.horde.key_shop import A
from tests.horde.stored_shop import sql
from tests.horde.workers import Worker, World, every_kind, running, work
from tests.horde.workers import workshop as workshop

BOTH = {"then": Worker.note, "on_error": Worker.failed}
once = horde.task_options(stop=stop_after_attempt(1))


def charge(cents):
    return work(cents)


def release(monkeypatch, function):
    function.__qualname__ = "charge"
    monkeypatch.setattr(sys.modules[__name__], "charge", function)


# Releases.


@pytest.mark.parametrize("changed", [lambda cents, currency: 0, lambda amount: 0, lambda: 0])
def test_a_task_whose_arguments_do_not_fit_is_kept(workshop, monkeypatch, changed):
    s = workshop(hosts="a")
    s.start(functools.partial(charge, cents=5), after=1, **BOTH)
    release(monkeypatch, once(changed))
    assert (s.after(8), s.problems()) == ([], ["horde_tasks"])
    assert "do not fit" in s.tasks()[0].error
    monkeypatch.undo()
    assert s.after(12) == [5]


def test_a_decorator_may_add_arguments_and_a_type_error_is_a_failure(workshop, monkeypatch):
    def needs_session(session, cents):
        return len(cents)

    release(monkeypatch, once(functools.wraps(needs_session)(lambda x: needs_session(None, x))))
    s = workshop(hosts="a")
    s.start(charge, "ab", **BOTH)
    s.start(charge, 5, **BOTH)
    result, error = s.after(1)
    assert (result, error[:9]) == (2, "TypeError")


# Policies.


async def later(value):
    await asyncio.sleep(0.01)
    return value


def numpy_pause(_):
    return pytest.importorskip("numpy").float32(1)


@pytest.mark.parametrize(
    ("policies", "errors", "notes"),
    [
        ({"retry": tenacity.asyncio.retry_if_exception(lambda _: later(True))}, [OSError], [5]),
        ({"retry": lambda _: later(False)}, [OSError], ["OSError()"]),
        ({"wait": lambda _: later(1), "stop": lambda _: later(False)}, [OSError], [5]),
        ({"retry": retry_if_exception_type(OSError)}, [TryAgain], [5]),
        ({"stop": stop_after_attempt(1)}, [TryAgain], ["TryAgain()"]),
        ({"wait": numpy_pause}, [OSError], [5]),
    ],
)
def test_policies_mean_what_they_mean_in_tenacity(workshop, monkeypatch, policies, errors, notes):
    def flaky(cents):
        work(cents)
        if len(World.attempts) <= len(errors):
            raise errors[0]
        return cents

    if numpy_pause in policies.values():
        numpy_pause(None)
    release(monkeypatch, horde.task_options(**policies)(flaky))
    s = workshop(hosts="a")
    s.start(charge, 5, **BOTH)
    assert (s.after(5), len(World.attempts)) == (notes, 2 if notes == [5] else 1)


@horde.task_options(stop=stop_after_attempt(2))
def fails_deeply(depth):
    return fails_deeply(depth - 1) if depth else work("card")


def test_each_failure_saves_its_last_frames(workshop):
    s = workshop(hosts="a")
    World.broken.add("card")
    s.start(fails_deeply, 50)
    s.sim.let_pass(0.2)
    ((failures, frames),) = [(one.failures, one.frames) for one in s.tasks()]
    s.sim.let_pass(3)
    assert (failures, s.tasks()[0].failures, s.tasks()[0].frames) == (1, 2, frames)
    assert frames.endswith(", in work")
    assert 500 < len(frames.encode()) <= 1000


def logs_in(password):
    raise RuntimeError("no session") from PermissionError(f"{password} is wrong")


def test_a_saved_error_names_its_cause_without_secrets(workshop):
    s = workshop(hosts="a")
    s.start(logs_in, "hunter2")
    s.sim.let_pass(0.2)
    assert s.tasks()[0].error == "RuntimeError: no session, caused by PermissionError: *** is wrong"


# Requests that kill their node.


class Fatal(Worker):
    @gen_server.request
    @horde.task_options(stop=stop_after_attempt(1))  # lost nodes do not count for this
    def exhaust_memory(self, notes):
        World.attempts.append(process.self_pid().node)
        World.poison.add(process.self_pid().node)
        process.sleep(100)


def let_nodes_die(s, seconds):
    for _ in range(seconds):
        s.sim.let_pass(1)
        while World.poison:
            s.sim.kill(node := World.poison.pop())
            s.sim.restart(node)


@pytest.mark.parametrize("hosts", ["a", "abc"])
def test_a_request_that_kills_its_node_pauses_and_is_given_up(workshop, hosts):
    s = workshop(Fatal, hosts=hosts)
    home = s.places()[0]
    bob = next(key for key in range(50) if hosts == "a" or s.places(key)[0] != home)
    s.call(home, "pid", bob)

    def send(_):
        for number in range(3):
            horde.tell("carts", (Fatal, bob), Fatal.note(number))
        horde.tell("carts", (Fatal, bob), Fatal.exhaust_memory(), **BOTH)
        horde.tell("carts", (Fatal, bob), Fatal.note("next"))

    s.do(send)
    let_nodes_die(s, 8)
    assert len(World.attempts) == 1
    for _ in range(11):
        s.sim.jump_clock(400)
        let_nodes_die(s, 8 if hosts == "a" else 3)
    assert (len(World.attempts), s.saved(bob)) == (10, [0, 1, 2, "next"])
    assert s.saved() == ["TaskFailed('10 attempts in a row have ended with a lost node')"]


def test_a_call_with_an_id_is_repeated_once_after_a_lost_node(workshop):
    s = workshop(Fatal, hosts="bc")

    def call():
        with pytest.raises(MaybeHandled, match="nodedown"):
            horde.call("carts", (Fatal, 1), Fatal.exhaust_memory(), 60, request_id="a")
        World.finished.append("failed")

    s.sim.call(A, process.spawn, call)
    let_nodes_die(s, 10)
    assert (len(World.attempts), World.finished) == (2, ["failed"])


# Ids after a restore.


def run_and_restore(s, seconds):
    """Return the attempts of some seconds, and go back to the table as it was before them."""
    sql(s, "CREATE TABLE IF NOT EXISTS backup AS SELECT * FROM otpy_keys")
    World.attempts.clear()
    s.sim.let_pass(seconds)
    s.restart_all()
    sql(s, "DELETE FROM otpy_keys; INSERT INTO otpy_keys SELECT * FROM backup")
    return {*World.attempts}


@every_kind
def test_a_step_that_runs_again_gives_the_same_work_the_same_ids(workshop, cls):
    s = workshop(cls, hosts="a")
    values = ["a", "a", "b", "old"]
    told = running(lambda _: horde.start_task(work, "told"))

    def step(_):
        for value in values:
            horde.start_task(work, value)
        horde.start_task(charge, "a")
        for key in ("bob", "bob", "cay"):
            horde.tell("carts", (cls, key), told)

    number = running(step).arguments["number"]
    s.start(int, number, after=1, then=cls.do)
    s.start(cls.do(number), after=1)
    first = run_and_restore(s, 2)
    values[:] = ["new", "b", "a", "a"]
    second = run_and_restore(s, 8)
    assert len(first) == len(second) == 16
    assert sorted(value for _, value in first ^ second) == ["new", "new", "old", "old"]
    ids = {id_ for id_, _ in first | second}
    assert (len(ids), {UUID(id_).version for id_ in ids}) == (18, {4})


def test_a_call_gives_random_ids_whatever_its_own_id_or_the_step_before_it(workshop):
    s = workshop(hosts="a")
    request = running(lambda _: horde.start_task(work, 1))
    s.start(Worker.note("timer"), after=1)
    run_and_restore(s, 0)
    ids = set()
    for _ in range(2):
        assert s.after(8) == ["timer"]
        ids.add(s.once("same", request))
        run_and_restore(s, 0)
    assert len(ids) == 2


def test_derived_ids_are_the_same_in_every_release():
    assert DerivedIds("cause").next(b"key", b"work") == "04247790-4b93-4c25-a785-2e4f5edab674"


# An operator fails a task.


def failing(id_):
    return MethodCall(OWNER, FAIL_TASK, {"id": id_}, [])


def fail(s, id_):
    return s.call(A, failing(id_))


@horde.task_options(retry=lambda state: state.outcome.result().status == 503)
def has_a_broken_policy():
    pass


def test_a_stuck_task_ends_through_on_error(workshop, monkeypatch):
    s = workshop(hosts="a")
    id_ = s.start(charge, 5, after=1, **BOTH)
    release(monkeypatch, lambda: 0)
    s.sim.let_pass(8)
    assert [fail(s, id_), fail(s, "other")] == [True, False]
    monkeypatch.undo()
    (note,) = s.after(12)
    assert all(part in note for part in ("TaskFailed", "an operator", "do not fit"))
    assert (World.attempts, s.tasks(), s.problems()) == ([], [], [])


@pytest.mark.parametrize(
    ("task", "why"),
    [
        ((work, 1, 50), "running"),
        ((work, "bad"), "succeeded"),
        ((has_a_broken_policy,), "returned"),
    ],
)
def test_a_task_that_may_have_done_its_work_is_not_failed(workshop, task, why):
    s = workshop(hosts="a")
    World.poison.add("bad")
    id_ = s.start(*task, **BOTH)
    s.sim.let_pass(0.3)
    assert why in fail(s, id_)
    assert s.after(1) == []


def test_a_stuck_task_is_not_failed_while_another_node_runs_it(workshop, monkeypatch):
    s = workshop(takeover_after=1)
    home, *others = s.places()
    id_ = s.start(charge, 5, after=1, **BOTH)
    release(monkeypatch, lambda: 0)
    s.sim.let_pass(8)
    release(monkeypatch, lambda cents: work(cents, 100))
    s.sim.wait(lambda: World.attempts)
    s.sim.partition([home], others)
    s.sim.let_pass(30)
    assert s.call(others[0], failing(id_)) == "it is running"


@horde.task_options(timeout=1, wait=wait_fixed(1000))
def blocks():
    World.callbacks[0]()


def test_a_task_is_not_failed_while_its_thread_outlives_its_timeout(workshop, node, tmp_path):
    unblock = threading.Event()
    World.callbacks.append(unblock.wait)
    supervisor.start_link([horde.child_spec(name="carts", store=tmp_path / "keys.db")])
    call = functools.partial(horde.call, "carts", (Worker, "ann"))
    id_ = call(running(lambda _: horde.start_task(blocks, **BOTH)))
    try:
        eventually(lambda: "Timeout" in repr([*horde.stored_states("carts", Worker)]), timeout=30)
        assert "its thread has not ended" in call(failing(id_))
    finally:
        unblock.set()
    eventually(lambda: call(failing(id_)) is True, timeout=30)


class Receiver(Worker):
    @gen_server.request
    @horde.task_options(stop=stop_never)
    def take(self, notes, value):
        return self.note(notes, value)


@pytest.mark.parametrize("fault", ["init", "method", "crash and init"])
def test_a_request_is_failed_only_if_it_was_certainly_not_handled(workshop, monkeypatch, fault):
    s = workshop(hosts="a")
    bob = "carts", (Receiver, "bob")

    def send(_):
        for value in "xy":
            horde.tell(*bob, Receiver.take(value), on_error=Worker.failed)
        if fault == "method":
            monkeypatch.delitem(Receiver._otpy_methods, "take")

    if fault != "init":
        s.sim.call(A, horde.call, *bob, "pid")
    monkeypatch.setattr(Receiver, "init", lambda *_: Stop("closed"))
    World.poison.add("x")
    s.do(send)
    s.sim.let_pass(9)
    answers = [fail(s, one.id) for one in s.tasks()]
    monkeypatch.undo()
    World.poison.clear()
    s.hurry(2)
    if "crash" in fault:
        assert answers == ["the request may have been handled"] * 2
        assert (s.saved(), s.saved("bob")) == ([], ["x", "y"])
    else:
        assert (answers, len(s.saved())) == ([True, True], 2)
        assert not s.saved("bob")
