"""A crash reads like Python: one record with the traceback, and one line of the supervisor."""

import logging
from abc import ABC, abstractmethod

import pytest

from otpy import (
    CallExit,
    CallTimeout,
    GenServer,
    Global,
    Leader,
    NoReply,
    Ok,
    Reply,
    StartError,
    Supervisor,
    dynamic_supervisor,
    gen_server,
    horde,
    pg,
    process,
    self_pid,
)
from otpy.supervisor import child_spec
from tests.helpers.simulations import begin
from tests.helpers.simulations import simulated as simulated

A = "a@sim"


def fail():
    raise ConnectionResetError("the peer has gone\nand a second line")


class Reader(GenServer, name="reader"):
    def handle_call(self, fn, from_, state):
        return Reply(fn())

    def handle_cast(self, fn, state):
        return fn()

    @gen_server.request
    def read(self, state):
        fail()


class InTick(GenServer, every=60):
    def handle_tick(self, state):
        fail()


class InAsyncTick(GenServer, every=60):
    async def handle_tick(self, state):
        fail()


class InInit(GenServer):
    def init(self, arg):
        fail()


class InContinue(GenServer):
    def init(self, arg):
        return Ok(None, continue_="load")

    def handle_continue(self, arg, state):
        fail()


class InElected(Leader, election=Global("chief")):
    def elected(self, state, lease):
        fail()


class InTerminate(GenServer):
    def init(self, arg):
        gen_server.cast(self_pid(), "stop")
        return Ok(None)

    def handle_cast(self, request, state):
        raise ValueError("the first error")

    def terminate(self, reason, state):
        fail()


class Limiter(GenServer):
    def handle_call(self, request, from_, state):
        return NoReply()


@pytest.fixture
def sim(simulated):
    return simulated(1)


def errors(caplog, logger):
    return [one for one in caplog.records if one.name == logger and one.levelno >= logging.ERROR]


@pytest.mark.parametrize(
    ("cls", "callback"),
    [
        (InTick, "handle_tick"),
        (InAsyncTick, "handle_tick"),
        (InInit, "init"),
        (InContinue, "handle_continue"),
        (InElected, "elected"),
        (InTerminate, "terminate"),
    ],
)
def test_the_first_line_names_the_class_the_callback_and_the_error(sim, caplog, cls, callback):
    begin(sim, A, child_spec(cls, restart="temporary"))
    [record] = errors(caplog, "otpy.gen_server")
    first_line = record.getMessage().splitlines()[0]
    raised = "raised ConnectionResetError: the peer has gone"
    assert first_line.startswith(f"{__name__}.{cls.__name__}.{callback} {raised}; GenServer ")
    assert first_line.endswith(" terminating")
    assert record.getMessage().count("the peer has gone") == 1
    assert record.otpy_report["label"] == "gen_server_terminate"
    assert caplog.text.count(", in fail\n") == 1
    [line] = errors(caplog, "otpy.supervisor")
    assert "\n" not in line.getMessage()


@pytest.mark.parametrize(
    ("options", "flags", "outcome"),
    [
        ({}, {}, "restarts now"),
        ({}, {"strategy": "one_for_all"}, "restarts with its siblings now"),
        ({"backoff": (2, 2)}, {}, "restarts in 2.0 s"),
        ({"restart": "temporary"}, {}, "is not restarted"),
        ({}, {"max_restarts": 0}, "the supervisor shuts down"),
    ],
)
def test_the_supervisor_says_what_happens_next(sim, caplog, options, flags, outcome):
    caplog.set_level(logging.INFO, "otpy.supervisor")
    begin(sim, A, child_spec(Reader, **options), GenServer, **flags)
    pid = sim.call(A, process.whereis, "reader")
    caplog.clear()
    sim.call(A, gen_server.cast, pid, Reader.read())
    sim.let_pass(0.1)
    assert caplog.records[0].getMessage().startswith(f"{__name__}.Reader.read raised ")
    assert caplog.records[1].getMessage() == (
        f"Child {__name__}.Reader of Supervisor 'tree' terminated, and {outcome}: "
        "ConnectionResetError: the peer has gone"
    )
    report = caplog.records[1].otpy_report
    assert (report["label"], report["pid"]) == ("child_terminated", repr(pid))
    assert report["child"] == repr(Reader)
    assert "start" not in report  # the text lacks it too


def test_a_dynamic_supervisor_says_it_too(sim, caplog):
    begin(sim, A, (dynamic_supervisor.DynamicSupervisor, {"name": "jobs"}))
    pid = sim.call(A, dynamic_supervisor.start_child, "jobs", Reader)
    sim.call(A, gen_server.cast, pid, fail)
    sim.let_pass(0.1)
    [record] = errors(caplog, "otpy.supervisor")
    assert "of Supervisor 'jobs' terminated, and restarts now: Conn" in record.getMessage()
    assert record.otpy_report["pid"] == repr(pid)


def test_a_tick_that_returns_its_state_is_told_both_ways_to_change_it(sim, caplog):
    class Counter(GenServer, every=60):
        def handle_tick(self, count):
            return 1

    begin(sim, A, child_spec(Counter, restart="temporary"))
    first_line, *rest = caplog.records[0].getMessage().splitlines()
    assert "Counter.handle_tick returned a bad value" in first_line
    assert "change it in place or return NoReply(new_state)" in " ".join(rest)


@pytest.mark.parametrize("base", [GenServer, Supervisor])
def test_an_argument_of_dunder_init_is_sent_to_init(node, base):
    class Cart(base):
        def __init__(self, user):
            self.user = user

    with pytest.raises((TypeError, StartError), match=r"missing 1 .* def init\(self, arg\)"):
        Cart.start_link("ann")


def test_a_type_error_inside_dunder_init_stays_as_it_is(node):
    class Cart(GenServer):
        def __init__(self):
            len(5)

    with pytest.raises(TypeError, match=r"has no len\(\)$"):
        gen_server.start(Cart, None)


def test_an_abstract_class_gets_no_advice_about_arguments(node):
    class Job(GenServer, ABC):
        @abstractmethod
        def work(self): ...

    with pytest.raises(TypeError, match="abstract") as raised:
        gen_server.start(Job, None)
    assert "def init" not in str(raised.value)


def timeout_of(sim, call):
    def run():
        with pytest.raises(CallTimeout) as late:
            call()
        return str(late.value)

    text = sim.call(A, run)
    assert "pass a larger timeout=" in text
    return text


def test_a_timeout_says_what_the_server_is_doing(sim):
    begin(sim, A, Reader)

    def slow():
        process.sleep(60)

    text = timeout_of(sim, lambda: gen_server.call("reader", slow, 1))
    assert f"still busy with this request in {__name__}.Reader.handle_call (" in text
    text = timeout_of(sim, lambda: gen_server.call("reader", slow, 1, wait=True))
    assert "still busy with an earlier message in " in text
    assert "its mailbox has 1 message" in text


def test_a_timeout_says_that_a_key_has_put_off_its_reply(sim):
    begin(sim, A, horde.child_spec(name="limits"))
    text = timeout_of(sim, lambda: horde.call("limits", (Limiter, 1), "acquire"))
    assert "is idle, but has put off its reply" in text


@pytest.mark.parametrize(("scope", "argument"), [("pg", ""), ("other", "'other'")])
@pytest.mark.parametrize("function", [pg.join, pg.leave])
def test_a_group_without_its_scope_says_what_to_start(node, function, scope, argument):
    with pytest.raises(CallExit) as failed:
        function("warmers", self_pid(), scope=scope)
    assert failed.value.reason == "noproc"
    assert f"pg.child_spec({argument})" in str(failed.value)
