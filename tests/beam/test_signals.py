"""DIST and BGS: monitors, links and exits between processes of otpy and of Elixir."""

import pytest

from otpy import At, CallExit, Down, Exit, NodeDown, Reply, gen_server, process
from otpy import node as nodes
from otpy.beam import Atom
from otpy.terms.pid import Pid
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT
from tests.beam.servers import Server, start_there


def received(kind):
    return process.receive(kind, timeout=STEP_TIMEOUT)


@pytest.mark.parametrize("reason", [Atom("boom"), (Atom("shutdown"), "enough")])
def test_bgs_04_a_server_that_ends_during_a_call_gives_its_reason(elixir, node, reason):
    pid = start_there(elixir)
    with pytest.raises(CallExit) as error:
        gen_server.call(pid, (Atom("stop"), reason))
    assert error.value.reason == reason


def test_bgs_04_elixir_gets_the_reason_of_a_server_of_otpy(elixir, node):
    for told, shown in [(":boom", ":boom"), ('{:shutdown, "enough"}', '{:shutdown, "enough"}')]:
        gen_server.start(Server, None, name="server")
        answer = elixir.run(f'GenServer.call({{:server, :"py@127.0.0.1"}}, {{:stop, {told}}})')
        assert answer.startswith(f"** {{:exit, {{{shown}, {{GenServer, :call,")
        eventually(lambda: process.whereis("server") is None, STEP_TIMEOUT)


def test_bgs_05_an_answer_after_the_time_out_reaches_no_mailbox(elixir, node):
    there = At("counter", elixir.name)
    with pytest.raises(TimeoutError):
        gen_server.call(there, Atom("slow"), timeout=0.05)
    gen_server.call(there, Atom("slow"))  # its answer comes after that of the first call
    assert process.info(process.self_pid(), "messages") == {"messages": []}


def test_a_monitor_reports_the_end_of_an_elixir_process(elixir, node):
    pid = start_there(elixir)
    ref = process.monitor(pid)
    process.exit(pid, Atom("boom"))
    down = received(Down)
    assert (down.ref, down.pid, down.reason) == (ref, pid, "boom")


def test_elixir_monitors_and_links_a_process_of_otpy(elixir, node):
    code = """
    Process.flag(:trap_exit, true)
    pid = GenServer.call({:server, :"py@127.0.0.1"}, :pid)
    ref = Process.monitor(pid)
    named = Process.monitor({:server, :"py@127.0.0.1"})
    Process.link(pid)
    catch_exit = try do GenServer.call(pid, {:stop, :boom}) catch :exit, {why, _} -> why end
    down = fn r -> receive do {:DOWN, ^r, _, who, why} -> {is_pid(who), why} end end
    link = receive do {:EXIT, ^pid, why} -> why end
    {catch_exit, down.(ref), down.(named), link}
    """
    gen_server.start(Server, None, name="server")
    assert elixir.run(code) == "{:boom, {true, :boom}, {false, :boom}, :boom}"


def test_dist_10_signals_to_missing_processes_are_answered_with_noproc(elixir, node):
    code = """
    Process.flag(:trap_exit, true)
    pid = GenServer.call({:server, :"py@127.0.0.1"}, :pid)
    GenServer.stop(pid)
    ref = Process.monitor(pid)
    down = receive do {:DOWN, ^ref, _, _, why} -> why end
    Process.link(pid)
    {down, (receive do {:EXIT, ^pid, why} -> why end)}
    """
    gen_server.start(Server, None, name="server")
    assert elixir.run(code) == "{:noproc, :noproc}"
    pid = start_there(elixir)
    gen_server.stop(pid)
    process.monitor(pid)
    assert received(Down).reason == "noproc"
    process.link(pid)
    assert received(Exit).reason == "noproc"


def test_dist_11_no_exit_arrives_after_an_unlink(elixir, node):
    code = """
    Process.flag(:trap_exit, true)
    pid = GenServer.call({:server, :"py@127.0.0.1"}, :pid)
    Process.link(pid)
    Process.unlink(pid)
    GenServer.stop(pid)
    receive do {:EXIT, ^pid, _} -> :late after 100 -> :none end
    """
    gen_server.start(Server, None, name="server")
    assert elixir.run(code) == ":none"
    pid = start_there(elixir)
    process.link(pid)
    process.unlink(pid)
    eventually(lambda: not process.info(process.self_pid(), "links")["links"], STEP_TIMEOUT)
    me = node.procs[process.self_pid()]
    eventually(lambda: not me.unlinking, STEP_TIMEOUT)  # the acknowledgement has arrived
    gen_server.stop(pid)
    assert process.info(process.self_pid(), "messages") == {"messages": []}


def test_bgs_08_a_kill_ends_a_process_that_traps_exits(elixir, node):
    def stubborn():
        process.flag(trap_exit=True)
        while True:
            process.receive()

    pid = process.spawn(stubborn)
    process.register(pid, "stubborn")
    code = """
    ref = Process.monitor({:stubborn, :"py@127.0.0.1"})
    pid = GenServer.call({:server, :"py@127.0.0.1"}, :stubborn)
    Process.exit(pid, :shutdown)
    Process.exit(pid, :kill)
    receive do {:DOWN, ^ref, _, _, why} -> why end
    """

    class Finds(Server, green=True):
        def handle_call(self, request, from_, state):
            return Reply(process.whereis("stubborn"), state)

    gen_server.start(Finds, None, name="server")
    assert elixir.run(code) == ":killed"
    assert isinstance(pid, Pid)


def test_dist_12_signals_keep_their_order_before_the_connection_is_up(elixir, node):
    there = At("counter", elixir.name)
    nodes.monitor_nodes(True, node_type="hidden")
    before = gen_server.call(At("counter", elixir.name), Atom("next"))
    assert elixir.run('Node.disconnect(:"py@127.0.0.1")') == "true"
    process.receive(NodeDown, timeout=STEP_TIMEOUT)  # what is sent before it is lost
    for _ in range(500):
        gen_server.cast(there, Atom("more"))
    assert gen_server.call(there, Atom("next")) == before + 501
