"""Servers take turns for a node's room for saved tasks."""

from functools import partial

import pytest
from tenacity import wait_fixed

from otpy import horde, process, supervisor
from tests.horde.key_shop import A
from tests.horde.stored_shop import URL
from tests.horde.workers import Worker, World, running, work
from tests.horde.workers import workshop as workshop


@horde.task_options(concurrency=1)
def limited(value, seconds):
    work(value, seconds)


@horde.task_options(wait=wait_fixed(0))
def fails(value, seconds):
    work(value, seconds)
    raise ConnectionError


def begun():
    return [value for _, value in World.attempts]


def add(s, key, function, count, **options):
    def start_all(_):
        for number in range(count):
            horde.start_task(function, f"{key}{number}", 1, **options)

    s.sim.call(A, horde.call, "carts", (Worker, key), running(start_all))
    s.sim.let_pass(0.01)


@pytest.mark.parametrize("idle_timeout", [None, 0.2])
@pytest.mark.parametrize(("function", "places"), [(work, 1), (limited, 100)])
def test_servers_take_turns_and_keep_their_own_order(workshop, function, places, idle_timeout):
    s = workshop(hosts="a", max_running_tasks=places, idle_timeout=idle_timeout)
    for key, count in [("a", 20), ("b", 2), ("c", 3)]:
        add(s, key, function, count)
    s.sim.let_pass(9.5)
    assert " ".join(begun()) == "a0 a1 b0 c0 a2 b1 c1 a3 c2 a4"


def test_retries_do_not_hold_up_another_server(workshop):
    s = workshop(hosts="a", max_running_tasks=1)
    add(s, "a", fails, 20)
    add(s, "b", fails, 1)
    s.sim.let_pass(6.5)
    assert begun().count("b0") >= 2


def test_servers_take_turns_after_a_restart(workshop):
    s = workshop(hosts="a", max_running_tasks=1)
    add(s, "a", work, 20, after=100)
    add(s, "b", work, 2, after=200)
    s.restart_all()
    s.sim.jump_clock(1000)
    s.sim.let_pass(12)
    assert " ".join(begun()[:5]) == "a0 b0 a1 b1 a2"


def test_a_function_s_limit_goes_round_three_hordes(workshop):
    s = workshop(hosts="a")
    others = [horde.child_spec(name=name, store=URL) for name in ("second", "third")]
    s.sim.call(A, lambda: process.unlink(supervisor.start_link(others)))

    def start_all(name, _):
        for _ in range(5):
            horde.start_task(limited, name, 1)

    for name in ("carts", "second", "third"):
        s.sim.call(A, horde.call, name, (Worker, "ann"), running(partial(start_all, name)))
    s.sim.let_pass(5.5)
    assert begun() == ["carts", "second", "third"] * 2
