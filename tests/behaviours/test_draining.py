"""A server that its supervisor stops handles its casts first, as far as its time allows."""

import asyncio
import time

import pytest

from otpy import (
    Agent,
    GenServer,
    GenStatem,
    NoReply,
    Ok,
    agent,
    gen_server,
    gen_statem,
    pool,
    process,
    self_pid,
    supervisor,
    sys,
)
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import Simulation
from otpy.testing._case import Case
from tests.behaviours.trees import dynamic, elected, in_horde, static
from tests.helpers.logs import warnings_in
from tests.horde.stops import with_deadline

pytestmark = pytest.mark.usefixtures("as_in_production")
DONE = []


@pytest.fixture(autouse=True)
def _reset():
    DONE.clear()


class Mailer(GenServer):
    """Takes as many seconds for a cast as the cast says."""

    def init(self, arg):
        process.register(self_pid(), "mailer")
        return Ok(None)

    def handle_cast(self, seconds, state):
        process.sleep(seconds)
        DONE.append(seconds)


class AsyncMailer(Mailer):
    async def handle_cast(self, seconds, state):
        await asyncio.sleep(seconds)
        DONE.append(seconds)


class MailMachine(GenStatem, callback_mode="handle_event_function"):
    def init(self, arg):
        process.register(self_pid(), "mailer")
        return gen_statem.Ok("open", None)

    def handle_event(self, kind, seconds, state, data):
        Mailer.handle_cast(self, seconds, data)
        return gen_statem.KeepStateAndData()


class Flushing:
    def terminate(self, *_):
        process.sleep(0.5)
        DONE.append("flushed")


class Journal(Flushing, Mailer):
    pass


class AsyncJournal(AsyncMailer):
    async def terminate(self, reason, state):
        await asyncio.sleep(0.5)
        DONE.append("flushed")


class JournalMachine(Flushing, MailMachine):
    pass


class AskingJournal(Journal, terminate_on_shutdown=True):
    pass


def send(count, seconds):
    for _ in range(count):
        gen_server.cast("mailer", seconds)


def seconds_to_stop(start, child, prepare, stop=supervisor.stop):
    def body():
        process.flag(trap_exit=True)
        tree = start(child)
        process.sleep(1)
        prepare()
        began = process.monotonic_time()
        stop(tree)
        return round(process.monotonic_time() - began, 1)

    return Simulation(seed=1).run(body)


@pytest.mark.every_case
@pytest.mark.parametrize("cls", [Mailer, AsyncMailer, MailMachine])
@pytest.mark.parametrize("start", [static, elected, dynamic, in_horde])
def test_every_supervisor_lets_a_server_handle_its_casts(caplog, start, cls):
    seconds_to_stop(start, cls, lambda: send(20, 0.1))
    assert DONE == [0.1] * 20
    assert warnings_in(caplog) == []


class PooledMailer(Flushing, GenServer):
    handle_cast = Mailer.handle_cast


def pooled(cls=PooledMailer):
    return pool.child_spec(cls, name="mailer", size=2)


@pytest.mark.parametrize("start", [static, elected, dynamic])
def test_a_pool_handles_its_waiting_casts(caplog, start):
    seconds_to_stop(start, pooled(), lambda: send(20, 0.1))
    assert DONE == [0.1] * 20 + ["flushed"] * 2
    assert warnings_in(caplog) == []


def test_a_pool_replaces_a_worker_that_crashes_meanwhile():
    def cast():
        send(10, 0.1)
        send(2, "no number")
        send(10, 0.1)

    seconds_to_stop(static, pooled(), cast)
    assert DONE.count(0.1) == 20


@pytest.mark.parametrize("stop", [supervisor.stop, with_deadline(4)])
def test_the_backlog_of_a_pool_leaves_time_for_terminate(caplog, stop):
    assert seconds_to_stop(static, pooled(), lambda: send(900, 0.1), stop) < 5
    *handled, one, other = DONE
    assert (one, other, len(handled) >= 40) == ("flushed", "flushed", True)
    [warning] = warnings_in(caplog)
    assert f"drops its waiting casts: {900 - len(handled)}" in warning


def test_a_pool_does_not_wait_for_its_backlog_in_a_restart():
    def start(child):
        return supervisor.start_link([GenServer, child], strategy="one_for_all")

    def crash(tree):
        [first] = [one.pid for one in supervisor.which_children(tree) if one.id is GenServer]
        process.exit(first, "broken")
        process.sleep(3)

    seconds_to_stop(start, pooled(), lambda: send(20, 0.1), crash)
    assert DONE.count(0.1) <= 2


def test_nor_does_a_pool_whose_class_opts_out():
    class Hasty(PooledMailer, terminate_on_shutdown=False):
        pass

    seconds_to_stop(static, pooled(Hasty), lambda: send(20, 0.1))
    assert DONE.count(0.1) <= 2


class Forwarder(GenServer, name="forwarder"):
    def handle_cast(self, mailer, state):
        process.sleep(0.1)
        gen_server.cast(mailer, 0)


@pytest.mark.parametrize("address", [str, process.whereis])
@pytest.mark.parametrize("children", [[Mailer, Forwarder], [Forwarder, Mailer]])
def test_casts_to_a_server_that_has_stopped_first_are_logged(caplog, children, address):
    def cast():
        for _ in range(5):
            gen_server.cast("forwarder", address("mailer"))

    seconds_to_stop(supervisor.start_link, children, cast)
    if children[0] is Mailer:
        assert (DONE, warnings_in(caplog)) == ([0] * 5, [])
    else:
        (warning,) = warnings_in(caplog)
        assert "Forwarder" in warning
        assert "list a server before those that cast to it" in warning


def test_a_cast_to_nobody_is_not_logged_outside_a_stop(caplog):
    def cast():
        gen_server.cast("forwarder", "nobody")
        process.sleep(1)

    seconds_to_stop(static, Forwarder, cast)
    assert warnings_in(caplog) == []


def test_an_agent_handles_its_casts():
    def start(child):
        tree = static(child)
        process.register(supervisor.which_children(tree)[0].pid, "agent")
        return tree

    def cast():
        for number in range(3):
            agent.cast("agent", lambda _, n=number: (process.sleep(0.1), DONE.append(n)))

    seconds_to_stop(start, (Agent, list), cast)
    assert DONE == [0, 1, 2]


@pytest.mark.every_case
@pytest.mark.parametrize("cls", [Journal, AsyncJournal, JournalMachine, AskingJournal])
@pytest.mark.parametrize("stop", [supervisor.stop, with_deadline(8), with_deadline(3)])
def test_a_long_backlog_leaves_time_for_terminate(caplog, cls, stop):
    assert seconds_to_stop(static, cls, lambda: send(1000, 0.1), stop) < 5
    *handled, last = DONE
    assert (last, len(handled) >= 20) == ("flushed", True)
    [warning] = warnings_in(caplog)
    assert f"dropping {1000 - len(handled)} unhandled casts" in warning


def test_several_backlogs_leave_time_for_a_server_that_stops_after_them():
    class Unnamed(Mailer):
        def init(self, arg):
            for _ in range(100):
                gen_server.cast(self_pid(), 0.1)
            return Ok(None)

    def start(child):
        busy = [supervisor.child_spec(Unnamed, id=number) for number in range(3)]
        return supervisor.start_link([child, *busy])

    seconds_to_stop(start, Journal, lambda: None, with_deadline(8))
    assert DONE[-1] == "flushed"


def test_a_longer_shutdown_time_is_used():
    seconds_to_stop(static, supervisor.child_spec(Journal, shutdown=30), lambda: send(20, 1))
    assert (DONE.count(1), DONE[-1]) == (20, "flushed")


def test_a_sleep_that_outlasts_the_limit_ends_at_once_and_terminate_runs(caplog):
    assert seconds_to_stop(static, Journal, lambda: send(1, 3600)) == 0.5
    assert DONE == ["flushed"]
    assert "in the middle of a callback" in caplog.text


def test_an_endless_chain_of_continuations_ends_in_time_for_terminate():
    class Looping(Journal):
        def handle_cast(self, seconds, state):
            process.sleep(seconds)
            return NoReply(continue_=seconds)

        handle_continue = handle_cast

    assert seconds_to_stop(static, Looping, lambda: send(1, 0.1)) < 5
    assert DONE == ["flushed"]


def test_a_server_that_keeps_casting_to_itself_stops_at_once(caplog):
    class Poller(Journal):
        def handle_cast(self, seconds, state):
            gen_server.cast(self_pid(), seconds)
            process.sleep(seconds)

    assert seconds_to_stop(static, Poller, lambda: (send(1, 0.1), process.sleep(1))) < 1
    assert (DONE, warnings_in(caplog)) == (["flushed"], [])


def test_a_suspended_server_runs_terminate():
    seconds_to_stop(static, Journal, lambda: (sys.suspend("mailer"), send(3, 0.1)))
    assert DONE == ["flushed"]


def test_a_server_with_nothing_to_do_stops_at_once():
    assert seconds_to_stop(static, Mailer, lambda: None) == 0


@pytest.mark.parametrize(("cls", "last"), [(Mailer, []), (Journal, ["flushed"])])
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_restart_after_a_crash_does_not_wait_for_the_backlog(cls, last, is_nested):
    def start(child):
        inner = {"id": "inner", "start": (supervisor.start_link, ([child],)), "type": "supervisor"}
        children = [GenServer, inner if is_nested else child]
        return supervisor.start_link(children, strategy="one_for_all")

    def crash(tree):
        before = process.whereis("mailer")
        [first] = [one.pid for one in supervisor.which_children(tree) if one.id is GenServer]
        process.exit(first, "broken")
        process.sleep(0.8)
        assert process.whereis("mailer") not in (None, before)
        assert [one for one in DONE if one == "flushed"] == last

    seconds_to_stop(start, cls, lambda: send(20, 0.1), crash)


@pytest.mark.parametrize("cls", [Mailer, Journal])
def test_a_server_that_has_lost_its_term_handles_no_more_casts(cls):
    server = MemoryServer(process.monotonic_time)

    def start(child):
        inner = {"id": "inner", "start": (supervisor.start_link, ([child],)), "type": "supervisor"}
        return static(supervisor.child_spec(inner, election=Memory("x", server=server, ttl=6)))

    def lose(tree):
        pid = process.whereis("mailer")
        server.delete("x")
        process.sleep(1)
        assert not process.alive(pid)

    seconds_to_stop(start, cls, lambda: send(40, 0.1), lose)
    assert len(DONE) < 5


def test_the_cleanup_after_a_test_runs_terminate_without_the_backlog():
    class Slow(Mailer):
        def handle_cast(self, seconds, state):
            time.sleep(seconds)
            DONE.append(seconds)

        def terminate(self, reason, state):
            DONE.append("flushed")

    case = Case()
    try:
        case.start_supervised(Slow)
        send(100, 0.03)
    finally:
        failures = case.close()
    assert (failures, DONE[-1], len(DONE) < 100) == ([], "flushed", True)
