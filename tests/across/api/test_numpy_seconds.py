"""Wherever the API takes seconds, it takes a number from numpy, and keeps only a plain one."""

import dataclasses

import pytest

import otpy
from otpy import GenServer, Ok, Reply, Timeout, cron, gen_server, horde, process, supervisor
from otpy.terms.values import in_seconds
from otpy.testing import assert_receive
from tests.helpers.time_parameters import (
    NEED_A_SERVER,
    TIMES,
    Converted,
    call_with,
    is_result,
    unconverted,
)

numpy = pytest.importorskip("numpy")


@pytest.fixture(params=["float64", "float32", "int64", "uint8", "array"])
def number(request):
    """Makes a number. An array without dimensions is what ``numpy.where`` returns for one."""
    return getattr(numpy, request.param)


def is_plain(value, expected):
    return type(value) in (int, float) and value == expected


def test_every_time_is_converted_where_it_enters(node):
    class Probe(numpy.float64):
        def __float__(self):
            raise Converted

    assert unconverted(Probe(10)) == ""


def test_a_class_stores_a_plain_number(node, number):
    for kind, name, _ in TIMES.values():
        has_fields = dataclasses.is_dataclass(kind) or hasattr(kind, "__struct_fields__")
        if has_fields and not is_result(kind) and kind not in NEED_A_SERVER:
            seconds = 10 if kind is otpy.Backoff else 60
            made = call_with(kind, name, number(seconds))
            assert name == "every" or is_plain(getattr(made, name), seconds), (kind, name)


def test_numbers_for_which_no_timedelta_can_stand(number):
    assert is_plain(otpy.timer.hms(number(1), number(1), number(1)), 3661)
    assert is_plain(otpy.ra.Timer("lease", at=number(60)).at, 60)
    assert is_plain(otpy.Backoff(factor=number(3)).factor, 3)
    assert is_plain(otpy.Backoff(jitter=number(1)).jitter, 1)


def test_a_pause_that_a_policy_returns(number):
    assert is_plain(otpy.Backoff(wait=lambda state: number(7)).pause(1, 0.5), 7)


def test_an_interval_of_cron(number):
    assert cron.Entry(job=int, every=number(60)) == cron.Entry(job=int, every=60)


def test_an_absolute_deadline(node, number):
    silent = process.spawn(process.receive, int)
    request = gen_server.send_request(silent, "echo")
    assert gen_server.receive_response(request, ("abs", number(0))) == "timeout"
    process.send(silent, 1)


def test_other_values_from_numpy_are_no_seconds(node):
    durations = (numpy.timedelta64(5, "ns"), numpy.float32("nan"), numpy.int64(-1))
    for value in (*durations, numpy.True_, numpy.array([1.0]), numpy.complex64(1)):
        with pytest.raises(otpy.BadArgument):
            process.send_after(otpy.self_pid(), "never", value)
    assert in_seconds(numpy.float64) is numpy.float64


def test_the_own_options_of_a_subclass_stay_as_they_are():
    class Scorers(otpy.TaskSupervisor):
        pass

    given = {"threshold": numpy.float32(0.5), "max_seconds": numpy.float32(5)}
    (options,) = supervisor.child_spec((Scorers, given)).start[1]
    assert options["threshold"] is given["threshold"]
    assert is_plain(options["max_seconds"], 5)


class Idle(GenServer):
    def init(self, seconds):
        return Ok(None, timeout=seconds)

    def handle_info(self, message, state):
        process.send("test", message)


def test_the_timeout_of_a_result(node, number):
    process.register(otpy.self_pid(), "test")
    server = gen_server.start_link(Idle, number(0))
    assert_receive(Timeout, timeout=number(60))
    gen_server.stop(server, timeout=number(60))


def remind():
    process.send("test", "task")


class Reminder(GenServer):
    def handle_call(self, kind, from_, state):
        delay = getattr(numpy, kind)(0.01)
        horde.start_task(remind, after=delay)
        horde.set_alarm(delay)
        return Reply("saved", kind)

    def handle_alarm(self, state):
        process.send("test", "alarm")


def test_the_delays_of_a_key_are_saved(node, tmp_path):
    process.register(otpy.self_pid(), "test")
    store, minute = f"sqlite:///{tmp_path}/keys.db", numpy.float32(60)
    child = horde.child_spec(name="keys", store=store, idle_timeout=minute)
    top = supervisor.start_link([child], strategy="one_for_one")
    for kind in ("float64", "float32", "int64"):
        assert horde.call("keys", (Reminder, kind), kind, timeout=minute) == "saved"
        assert_receive("task", timeout=minute)
        assert_receive("alarm", timeout=minute)
    supervisor.stop(top)
