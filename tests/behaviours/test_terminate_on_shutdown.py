"""The class option ``terminate_on_shutdown``, and the line that a stop logs without it."""

import asyncio
import types

import pytest

from otpy import (
    BadArgument,
    ConsumerSupervisor,
    Down,
    GenServer,
    GenStage,
    GenStatem,
    Global,
    Leader,
    Ok,
    Supervisor,
    dynamic_supervisor,
    gen_server,
    gen_stage,
    gen_statem,
    horde,
    pool,
    process,
    self_pid,
    supervisor,
)
from otpy.election.memory import Memory, MemoryServer
from otpy.testing import assert_receive, refute_received

WAIT = 60.0


class Server(GenServer):
    def init(self, test):
        process.send(test, ("started", self_pid()))
        return Ok(test)

    def handle_cast(self, request, test):
        if request == "link":
            process.spawn_link(lambda: process.exit(self_pid(), "broken"))
        elif request == "wait":
            process.sleep(0.05)
        else:
            process.send(test, request)

    def terminate(self, reason, test):
        process.send(test, ("terminated", reason))


class Writer(Server, terminate_on_shutdown=True):
    pass


class GreenServer(Server, green=True):
    pass


class AsyncServer(Server):
    async def handle_cast(self, request, test):
        await asyncio.sleep(0.05) if request == "wait" else super().handle_cast(request, test)

    async def terminate(self, reason, test):
        await asyncio.sleep(0)
        super().terminate(reason, test)


class Isolated(Server, isolated=True):
    pass


class IsolatedWriter(Isolated, terminate_on_shutdown=True):
    pass


class Singleton(Server, name=Global("singleton")):
    pass


class Stage(Server, GenStage):
    def init(self, test):
        super().init(test)
        return gen_stage.Consumer(test)


class UndrainedStage(Stage, drain=False):
    pass


class Machine(GenStatem, callback_mode="handle_event_function"):
    def init(self, test):
        process.send(test, ("started", self_pid()))
        return gen_statem.Ok("open", test)

    def handle_event(self, event_type, request, state, test):
        Server.handle_cast(self, request, test)
        return gen_statem.KeepStateAndData()

    def terminate(self, reason, state, test):
        process.send(test, ("terminated", reason))


class GreenMachine(Machine, green=True):
    pass


class AsyncMachine(Machine):
    async def handle_event(self, event_type, request, state, test):
        return super().handle_event(event_type, "slept" if request == "wait" else request, 0, test)


SERVERS = [Server, GreenServer, AsyncServer, Isolated, Singleton, Stage, UndrainedStage]
every_class = pytest.mark.parametrize("base", [*SERVERS, Machine, GreenMachine, AsyncMachine])


def asking(base, value=True):
    if base is Isolated:
        return IsolatedWriter  # another OS process has to import it
    return types.new_class("Writer", (base,), {"terminate_on_shutdown": value})


def start(child):
    """Start a tree, and return it with the pid of the server in it."""
    tree = supervisor.start_link([child])
    return tree, started()


def started():
    return process.receive(tuple, where=lambda one: one[0] == "started", timeout=WAIT)[1]


def skipped(caplog):
    return [one for one in caplog.records if "without running its terminate" in one.message]


@pytest.fixture(autouse=True)
def _log(caplog, node):
    caplog.set_level("INFO", "otpy")


@pytest.mark.every_case
@every_class
def test_a_stop_runs_terminate_after_the_earlier_casts(caplog, base):
    tree, pid = start((asking(base), self_pid()))
    gen_server.cast(pid, "wait")
    gen_server.cast(pid, "written")
    supervisor.stop(tree)
    assert_receive("written")
    assert_receive(("terminated", "shutdown"))
    assert skipped(caplog) == []


@every_class
def test_the_crash_of_a_linked_process_still_ends_the_server(base):
    tree, pid = start(supervisor.child_spec((asking(base), self_pid()), restart="temporary"))
    ref = process.monitor(pid)
    gen_server.cast(pid, "link")
    assert (
        process.receive(Down, where=lambda down: down.ref == ref, timeout=WAIT).reason == "broken"
    )
    supervisor.stop(tree)
    refute_received(("terminated", "broken"))


@every_class
def test_without_the_option_a_stop_says_once_that_it_skips_terminate(caplog, base):
    for _ in range(2):
        supervisor.stop(start((base, self_pid()))[0])
    refute_received(("terminated", "shutdown"))
    [line] = skipped(caplog)
    assert line.levelname == "INFO"
    assert f"class {base.__name__}(..., terminate_on_shutdown=True)" in line.message


def below_dynamic_supervisor(child):
    tree = dynamic_supervisor.start_link()
    dynamic_supervisor.start_child(tree, child)
    return tree


def below_horde(child):
    tree = supervisor.start_link([horde.child_spec(name="writers")])
    horde.dynamic_supervisor.start_child("writers", child)
    return tree


def below_election(child):
    leads = Memory("writer", server=MemoryServer(process.monotonic_time))
    return supervisor.start_link([supervisor.child_spec(child, election=leads)])


def below_pool(child):
    return supervisor.start_link([pool.child_spec(*child, name="writers", size=1)])


@pytest.mark.every_case
@pytest.mark.parametrize("is_asked", [True, False])
@pytest.mark.parametrize(
    "below", [below_dynamic_supervisor, below_horde, below_election, below_pool]
)
def test_every_kind_of_supervisor_runs_terminate_or_says_so(caplog, below, is_asked):
    tree = below((Writer if is_asked else Server, self_pid()))
    started()
    supervisor.stop(tree)
    (assert_receive if is_asked else refute_received)(("terminated", "shutdown"))
    assert len(skipped(caplog)) == (not is_asked)


class Trapping(Server):
    def init(self, test):
        process.flag(trap_exit=True)
        return super().init(test)


class Ticking(Server, every=3600):
    def handle_tick(self, test):
        pass


class TickingStage(Stage, Ticking):
    pass


@pytest.mark.parametrize("cls", [Trapping, Ticking, TickingStage])
def test_a_server_that_runs_terminate_anyway_gets_no_line(caplog, cls):
    supervisor.stop(start((cls, self_pid()))[0])
    assert_receive(("terminated", "shutdown"))
    assert skipped(caplog) == []


def test_a_class_without_terminate_or_with_false_gets_no_line(caplog):
    class Plain(GenServer):
        pass

    supervisor.stop(supervisor.start_link([Plain, (asking(Writer, False), self_pid())]))
    refute_received(("terminated", "shutdown"))
    assert skipped(caplog) == []


def test_the_report_of_a_terminate_that_lacks_a_parameter_names_it(caplog, node):
    class Hasty(Writer):
        def terminate(self, state):
            pass

    test = self_pid()
    node.events.attach("test", "process_crashed", lambda event, data: process.send(test, data))
    supervisor.stop(start((Hasty, test))[0])
    assert "Hasty.terminate raised TypeError" in caplog.text
    assert process.receive(dict, timeout=WAIT)["callback"] is None


def test_a_subclass_inherits_the_option():
    class Heir(Writer):
        pass

    supervisor.stop(start((Heir, self_pid()))[0])
    assert_receive(("terminated", "shutdown"))


@pytest.mark.parametrize(
    ("base", "value", "text"),
    [
        (Server, "yes", "expected"),
        (Ticking, False, "always runs terminate"),
        (Leader, False, "always runs terminate"),
        (Supervisor, True, "a supervisor has no terminate"),
        (ConsumerSupervisor, True, "a supervisor has no terminate"),
    ],
)
def test_an_option_that_cannot_hold_is_refused(base, value, text):
    with pytest.raises(BadArgument, match=f"terminate_on_shutdown.*{text}"):
        asking(base, value)
