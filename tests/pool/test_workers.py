"""How a pool replaces and stops its workers, in virtual time."""

from functools import wraps

import pytest

from otpy import (
    At,
    CallExit,
    GenServer,
    Ok,
    Reply,
    gen_server,
    pool,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy._runtime._current import current
from otpy.testing import Simulation
from tests.helpers.simulations import simulated as simulated


def in_virtual_time(test):
    @wraps(test)
    def run(**arguments):
        Simulation(1).run(lambda: test(**arguments))

    return run


def now():
    return current().node.clock.now()


def problems():
    return [one["kind"] for one in current().node.problems.current()]


class Sleeper(GenServer):
    """A request is a number of seconds. The argument is the time that ``terminate`` takes."""

    def init(self, seconds):
        process.flag(trap_exit=True)
        return Ok(seconds)

    def handle_call(self, seconds, from_, state):
        process.sleep(seconds)
        return Reply(self_pid())

    def handle_cast(self, seconds, state):
        process.sleep(seconds)

    def terminate(self, reason, seconds):
        process.sleep(seconds)


@pytest.mark.parametrize("method", ["__init__", "init"])
@in_virtual_time
def test_a_worker_that_cannot_start_is_a_problem_and_is_tried_after_growing_pauses(method):
    attempts, worker = [], type("Worker", (Sleeper,), {})

    def fail(*_):
        attempts.append(now())
        raise OSError("no disk")

    pid = pool.start_link(worker, 0, size=2)
    setattr(worker, method, fail)
    killed_at = now()
    process.exit(gen_server.call(pid, 0), "kill")
    process.sleep(20)
    assert attempts[0] - killed_at < 0.01
    assert attempts[-1] - attempts[-2] > 4 * (attempts[1] - attempts[0]) > 0
    assert problems() == ["pool_worker_fails"]
    counts = supervisor.count_children(pid)
    assert (counts.specs, counts.active, counts.supervisors, counts.workers) == (2, 1, 0, 2)
    delattr(worker, method)
    process.sleep(120)
    assert (pool.status(pid)["free"], problems()) == (2, [])


@in_virtual_time
def test_workers_that_requests_crash_or_wear_out_are_replaced_without_a_pause():
    pid, began = pool.start_link(Sleeper, 0, size=1, max_requests=1), now()
    assert len({gen_server.call(pid, 0) for _ in range(4)}) == 4
    for _ in range(4):
        with pytest.raises(CallExit):
            gen_server.call(pid, "no number")
    assert now() - began < 0.01


@in_virtual_time
def test_a_retired_worker_that_does_not_stop_is_killed_after_its_shutdown_time():
    worker = type("Worker", (Sleeper,), {}, shutdown=2)
    pid, began = pool.start_link(worker, 100, size=1, max_requests=1), now()
    assert gen_server.call(pid, 0) != gen_server.call(pid, 0)
    assert now() - began == pytest.approx(2, abs=0.1)


@pytest.mark.parametrize(("shutdown", "seconds"), [("brutal_kill", 0), (2, 2), ("infinity", 30)])
@in_virtual_time
def test_a_pool_gives_all_workers_their_shutdown_time_at_once(shutdown, seconds):
    pid = pool.start_link(type("Worker", (Sleeper,), {}, shutdown=shutdown), 30, size=3)
    workers, began = pool.status(pid)["workers"], now()
    pool.stop(pid)
    assert now() - began == pytest.approx(seconds, abs=0.1)
    assert current().node.procs.keys().isdisjoint(workers)


@in_virtual_time
def test_a_pool_without_waiting_room_counts_the_casts_that_it_drops():
    pid = pool.start_link(Sleeper, 0, size=1, max_waiting=0)
    for _ in range(3):
        gen_server.cast(pid, 1)
    assert {"busy": 1, "free": 0, "waiting": 0, "refused": 2}.items() <= pool.status(pid).items()


def test_a_call_from_another_node_keeps_its_place_while_further_requests_arrive(simulated):
    sim = simulated(2, lambda: pool.start_link(Sleeper, 0, name="pool", size=1))

    def call_thrice():
        calls = [task.async_(gen_server.call, At("pool", "a@sim"), 1) for _ in range(3)]
        return task.await_many(calls)

    assert len(sim.call("b@sim", call_thrice)) == 3


@in_virtual_time
def test_the_timeout_counts_for_each_request_and_not_while_it_waits_or_the_worker_is_free():
    pid = pool.start_link(Sleeper, 0, size=1, timeout=1)
    workers = task.await_many([task.async_(gen_server.call, pid, 0.9) for _ in range(3)])
    process.sleep(10)
    assert workers == pool.status(pid)["workers"] * 3


@in_virtual_time
def test_a_cast_that_exceeds_the_timeout_is_not_repeated_and_a_later_crash_keeps_its_reason():
    pid, began = pool.start_link(Sleeper, 0, size=1, timeout=1), now()
    gen_server.cast(pid, 100)
    with pytest.raises(CallExit) as failed:
        gen_server.call(pid, "no number")
    assert "worker_timeout" not in str(failed.value)
    assert now() - began == pytest.approx(1, abs=0.01)


@pytest.mark.parametrize("answers", [False, True])
@in_virtual_time
def test_a_free_worker_that_ends_again_pauses_unless_it_has_answered_in_between(answers):
    pid, free = pool.start_link(Sleeper, 0, size=1), []
    for _ in range(2):
        if answers:
            gen_server.call(pid, 0)
        process.exit(pool.status(pid)["workers"][0], "kill")
        process.sleep(0.001)
        free.append(pool.status(pid)["free"])
    assert free == [1, int(answers)]
    assert (supervisor.which_children(pid)[0].pid == "restarting") is not answers


@in_virtual_time
def test_a_pool_is_a_problem_from_its_first_refusal_until_a_worker_is_free():
    pid, seen = pool.start_link(Sleeper, 0, size=1, max_waiting=1), []
    for _ in range(3):
        gen_server.cast(pid, 1)
    for _ in range(3):
        process.sleep(0.7)
        seen.append(problems())
    assert seen == [["pool_full"], ["pool_full"], []]


@in_virtual_time
def test_a_pool_under_a_supervisor_has_its_name_as_id_and_all_its_options():
    assert pool.child_spec(Sleeper).id is Sleeper
    spec = pool.child_spec(Sleeper, 0, name="ocr", size=1, max_requests=1, timeout=1)
    assert supervisor.which_children(supervisor.start_link([spec]))[0].id == "ocr"
    assert gen_server.call("ocr", 0) != gen_server.call("ocr", 0)
    with pytest.raises(CallExit, match="worker_timeout"):
        gen_server.call("ocr", 2)
