"""A supervisor's stop runs ``terminate``, unless the class has ``terminate_on_shutdown=False``."""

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
from otpy.election._memory import Memory, MemoryServer
from otpy.testing import assert_receive, refute_received

pytestmark = pytest.mark.usefixtures("node")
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


class Quitter(Server, terminate_on_shutdown=False):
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


class IsolatedQuitter(Isolated, terminate_on_shutdown=False):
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
    if value is None:
        return base
    if base is Isolated:
        return IsolatedWriter if value else IsolatedQuitter  # another OS process has to import it
    return types.new_class("Writer", (base,), {"terminate_on_shutdown": value})


def start(child):
    """Start a tree, and return it with the pid of the server in it."""
    tree = supervisor.start_link([child])
    return tree, started()


def started():
    return process.receive(tuple, where=lambda one: one[0] == "started", timeout=WAIT)[1]


@pytest.mark.every_case
@every_class
@pytest.mark.parametrize("value", [None, True])
def test_a_stop_runs_terminate_after_the_earlier_casts(base, value):
    tree, pid = start((asking(base, value), self_pid()))
    gen_server.cast(pid, "wait")
    gen_server.cast(pid, "written")
    supervisor.stop(tree)
    assert_receive("written")
    assert_receive(("terminated", "shutdown"))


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
def test_false_skips_terminate(base):
    supervisor.stop(start((asking(base, False), self_pid()))[0])
    refute_received(("terminated", "shutdown"))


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
@pytest.mark.parametrize("value", [None, True, False])
@pytest.mark.parametrize(
    "below", [below_dynamic_supervisor, below_horde, below_election, below_pool]
)
def test_every_kind_of_supervisor_runs_terminate_unless_told_not_to(below, value):
    tree = below(({None: Server, True: Writer, False: Quitter}[value], self_pid()))
    started()
    supervisor.stop(tree)
    (refute_received if value is False else assert_receive)(("terminated", "shutdown"))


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
def test_a_server_that_gets_the_shutdown_as_a_message_runs_terminate(cls):
    supervisor.stop(start((cls, self_pid()))[0])
    assert_receive(("terminated", "shutdown"))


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
    class Heir(Quitter):
        pass

    supervisor.stop(start((Heir, self_pid()))[0])
    refute_received(("terminated", "shutdown"))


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
