"""BPG: groups with members on otpy and on BEAM nodes."""

import textwrap

import pytest

from otpy import (
    At,
    BadArgument,
    CallExit,
    GroupJoin,
    GroupLeave,
    NodeDown,
    NodeUp,
    NotSendable,
    gen_server,
    process,
    supervisor,
)
from otpy._runtime._current import current
from otpy.beam import Atom, pg
from otpy.beam import elixir as module
from otpy.node import monitor_nodes
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT, Elixir, python
from tests.beam.programs import code_of
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.helpers.waiting import until

USERS = Atom("users")
START = "case :pg.start_link() do {:ok, pid} -> Process.unlink(pid); _ -> :ok end"
# Starts a process that joins a group and leaves when it is told to.
MEMBER = """
pid = spawn(fn -> receive do :stop -> :ok end end)
:ok = :pg.join(:users, pid)
Process.put(:member, pid)
length(:pg.get_local_members(:users))"""


@pytest.fixture(scope="module")
def nodes(epmd, tmp_path_factory):
    """Three Elixir nodes that are connected and run ``pg``."""
    home = tmp_path_factory.mktemp("pg")
    started = [Elixir(epmd, name, home) for name in ("pg1", "pg2", "pg3")]
    for one in started:
        one.run(START)
    for other in started[1:]:
        started[0].run(f'Node.connect(:"{other.name}")')  # which leads it to the third
    yield started
    for one in started:
        one.stop()


@pytest.fixture
def scope(node, nodes):
    """The scope "pg" on an otpy node that is connected with the first Elixir node only."""
    pid = pg.start_link()
    gen_server.call(At("rex", nodes[0].name), _call("erlang", "node"))
    yield pid
    for one in nodes:
        one.run("for p <- :pg.get_local_members(:users), do: :pg.leave(:users, p)")


def _call(module_, function, *args):
    return (Atom("call"), Atom(module_), Atom(function), [*args], Atom("user"))


def members(beam, group=":users"):
    return int(beam.run(f"length(:pg.get_members({group}))"))


def idle():
    """Start a process that only waits."""
    return process.spawn(process.receive, green=True)


def test_bpg_01_and_04_python_greets_each_beam_node_and_finds_the_others(scope, nodes):
    pg.join(USERS, [idle(), idle()])
    for beam in nodes:  # the others are only known from the first
        until(lambda beam=beam: members(beam) == 2)
    others = ", ".join(f':"{other.name}"' for other in nodes[1:])
    assert nodes[0].run("Enum.sort(Node.list())") == f"[{others}]"  # Python stays hidden


def test_bpg_02_both_sides_see_joins_and_leaves(scope, nodes):
    ref, before = pg.monitor(USERS)
    assert before == []
    one, two, _ = nodes
    assert one.run(MEMBER) == two.run(MEMBER) == "1"
    eventually(lambda: len(pg.get_members(USERS)) == 2, STEP_TIMEOUT)
    mine = idle()
    pg.join(USERS, [mine, mine])
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 4)
    assert pg.get_local_members(USERS) == [mine, mine]
    assert pg.which_groups() == [USERS]
    one.run(":pg.leave(:users, Process.get(:member))")
    two.run("send(Process.get(:member), :stop)")
    eventually(lambda: pg.get_members(USERS) == [mine, mine], STEP_TIMEOUT)
    events = [process.receive(GroupJoin, GroupLeave, timeout=60) for _ in range(5)]
    assert [type(event) for event in events if event.pids[0] != mine] == 2 * [GroupJoin] + 2 * [
        GroupLeave
    ]
    assert pg.leave(USERS, mine)
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 1)
    process.exit(mine, "kill")
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 0)
    assert pg.demonitor(ref)
    assert not pg.leave(USERS, mine)


def test_bpg_02_a_message_reaches_all_members(scope, nodes):
    pg.join(USERS, process.self_pid())
    until(lambda: members(nodes[1]) == 1)
    nodes[1].run("for pid <- :pg.get_members(:users), do: send(pid, {:hello, 1})")
    assert process.receive(tuple, timeout=60) == ("hello", 1)


def test_bpg_02_an_atom_and_a_binary_are_two_groups(scope, nodes):
    pg.join(USERS, idle())
    pg.join("users", [idle(), idle()])
    pg.join((Atom("room"), 1), idle())
    pg.join([1, "a"], idle())
    until(lambda: members(nodes[0], '[1, "a"]') == 1)
    assert [members(nodes[0], group) for group in (":users", '"users"', "{:room, 1}")] == [1, 2, 1]
    assert len(pg.get_members("users")) == 2
    ref, table = pg.monitor_scope()
    assert sorted(len(pids) for _, pids in table) == [1, 1, 1, 2]
    assert sorted(map(repr, pg.which_local_groups())) == sorted(repr(name) for name, _ in table)
    pg.leave("users", pg.get_members("users")[0])
    event = process.receive(GroupLeave, timeout=60)
    assert (event.ref, type(event.group)) == (ref, str)
    assert len(pg.get_members(b"users")) == 1


def test_bpg_03_the_members_disappear_with_their_node(epmd, nodes):
    with python(epmd, "short") as started, started.attached():
        pg.start_link()
        pg.join(USERS, idle())
        gen_server.call(At("rex", nodes[0].name), _call("erlang", "node"))
        for beam in nodes:
            until(lambda beam=beam: members(beam) == 1)
        nodes[0].run(f':erlang.disconnect_node(:"{started.name}")')
        until(lambda: members(nodes[0]) == 1 and members(nodes[1]) == 1)  # it has greeted again
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 0)


def test_bpg_04_members_return_after_the_only_connection_has_ended(elixir, node):
    elixir.run(START)
    gen_server.call(At("rex", elixir.name), _call("erlang", "node"))
    pg.start_link()
    pg.join(USERS, idle())
    until(lambda: members(elixir) == 1)
    monitor_nodes(True, node_type="hidden")
    elixir.run(f':erlang.disconnect_node(:"{node.name}")')
    for kind in (NodeDown, NodeUp):
        process.receive(kind, timeout=60)
    until(lambda: members(elixir) == 1)
    elixir.run("GenServer.stop(:pg)")


MEMBERS = """
import os, sys
from otpy import gen_server, process, At
from otpy.beam import Atom, pg
from tests.beam.nodes import python

class Epmd:
    port = int(sys.argv[1])

with python(Epmd, "killed") as node, node.attached():
    pg.start_link()
    pg.join(Atom("users"), process.self_pid())
    process.send(At("rex", sys.argv[2]), "connect")
    process.receive()
"""


def test_bpg_03_the_members_of_a_killed_program_disappear(epmd, nodes):
    command = [PYTHON, "-c", MEMBERS, epmd.port, nodes[0].name]
    with programs.running(command, preload=NODE, cwd=ROOT):
        for beam in nodes:
            until(lambda beam=beam: members(beam) == 1)
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 0)


def test_bpg_05_pg_survives_what_python_does(scope, nodes):
    """The dangers: a leave without a join, an unknown message, and members that change quickly."""
    one = nodes[0]
    pids = [one.run("Process.whereis(:pg)"), nodes[1].run("Process.whereis(:pg)")]
    assert one.run(MEMBER) == "1"
    mine = [idle() for _ in range(5)]
    for round_ in range(60):
        pid = mine[round_ % 5]
        assert not pg.leave(USERS, pid)
        pg.join(USERS, [pid, pid])
        assert pg.leave(USERS, [*mine, pid])
        if round_ % 20 == 10:
            one.run(f':erlang.disconnect_node(:"{current().node.name}")')
    for body in ((Atom("hello"),), (Atom("leave"), scope, scope, [Atom("never")])):
        with pytest.raises(NotSendable, match=r"use otpy\.beam\.pg"):
            process.send(At("pg", one.name), body)
        with pytest.raises(NotSendable, match=r"use otpy\.beam\.pg"):
            gen_server.cast(At("pg", one.name), body)
        with pytest.raises(NotSendable, match=r"use otpy\.beam\.pg"):
            gen_server.call(At("pg", one.name), body)
    with pytest.raises(NotSendable, match="global_name_server"):
        process.send(At("global_name_server", one.name), (Atom("lost_connection"),))
    pg.join(USERS, mine[0])
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 2)
    assert pids == [one.run("Process.whereis(:pg)"), nodes[1].run("Process.whereis(:pg)")]


def test_bpg_05_a_pg_that_restarts_is_greeted_again(scope, nodes):
    pg.join(USERS, idle())
    two = nodes[1]
    until(lambda: members(two) == 1)
    two.run("Process.exit(Process.whereis(:pg), :kill)")
    until(lambda: two.run("Process.whereis(:pg)") == "nil")
    two.run(START)
    until(lambda: members(two) == 1)
    assert two.run(MEMBER) == "1"
    eventually(lambda: len(pg.get_members(USERS)) == 2, STEP_TIMEOUT)


def test_bsec_07_a_node_that_has_sent_all_its_atoms_goes_on(scope, nodes, node):
    one = nodes[0]
    codec = node.router.beams.codec
    with pytest.raises(NotSendable, match="one more than 10000"):
        codec.encode([Atom(f"a{number}") for number in range(10_001)])
    with pytest.raises(NotSendable, match=r"group\[0\]: the atom"):
        pg.join((Atom("one_more"),), idle())
    pg.join("text", idle())
    until(lambda: members(one, '"text"') == 1)
    assert pg.leave("text", pg.get_members("text"))
    until(lambda: members(one, '"text"') == 0)
    call = 'GenServer.call({:nobody, :"py@127.0.0.1"}, 1)'
    assert one.run(call).startswith("** {:exit, {:noproc, ")
    assert process.alive(scope)


def test_bpg_06_the_server_greets_again_after_its_restart(node, nodes):
    boss = supervisor.start_link([pg.child_spec()], strategy="one_for_one")
    gen_server.call(At("rex", nodes[0].name), _call("erlang", "node"))
    mine = idle()
    pg.join(USERS, mine)
    until(lambda: members(nodes[1]) == 1)
    old = supervisor.which_children(boss)[0].pid
    process.exit(old, "kill")
    until(lambda: members(nodes[1]) == 0)  # as in OTP, memberships end with their scope
    eventually(
        lambda: supervisor.which_children(boss)[0].pid not in (old, None, "restarting"),
        STEP_TIMEOUT,
    )
    pg.join(USERS, mine)
    for beam in nodes:
        until(lambda beam=beam: members(beam) == 1)


def test_bpg_06_messages_of_others_do_not_end_the_server(scope, nodes):
    nodes[0].run(f"send({code_of(scope)}, :hello); GenServer.cast({code_of(scope)}, :hello)")
    assert nodes[0].run(f"GenServer.call({code_of(scope)}, :hello)") == "{:error, :badarg}"
    assert process.alive(scope)


def test_bpg_07_other_scopes_work_in_the_same_way(node, nodes):
    name = module("Phoenix.PubSub")
    pg.start_link(name)
    nodes[0].run("{:ok, pid} = :pg.start_link(Phoenix.PubSub); Process.unlink(pid)")
    gen_server.call(At("rex", nodes[0].name), _call("erlang", "node"))
    with pytest.raises(NotSendable, match=r"use otpy\.beam\.pg"):
        process.send(At(name, nodes[0].name), "hello")
    pg.join(USERS, idle(), scope=name)
    until(lambda: nodes[0].run("length(:pg.get_members(Phoenix.PubSub, :users))") == "1")
    assert members(nodes[0]) == 0
    assert len(pg.get_members(USERS, scope=name)) == 1


WORKER = """
{:ok, scope} = case :pg.start_link(Phoenix.PubSub) do
  {:error, {:already_started, pid}} -> {:ok, pid}
  started -> started
end
Process.unlink(scope)
me = self()
forward = fn again ->
  receive do {:forward_to_local, topic, message, dispatcher} ->
    send(me, {topic, message, dispatcher})
    again.(again)
  end
end
worker = spawn(fn ->
  :pg.join(Phoenix.PubSub, Shop.PubSub.Adapter, self())
  forward.(forward)
end)
Process.put(:worker, worker)
is_pid(worker)"""


def test_bpg_09_the_recipe_for_phoenix_pubsub_works_both_ways(node, nodes):
    """A stand-in for a partition of ``Phoenix.PubSub`` joins and sends as that does."""
    one = nodes[0]
    assert one.run(WORKER) == "true"
    gen_server.call(At("rex", one.name), _call("erlang", "node"))
    known = {}
    exec(textwrap.dedent(pg.__doc__.rpartition("::\n")[2]), known)
    scope, group = known["SCOPE"], known["GROUP"]
    eventually(lambda: len(pg.get_members(group, scope=scope)) == 2, STEP_TIMEOUT)
    known["broadcast"]("prices", (Atom("changed"), 3))
    received = "receive do {_, {_, 3}, _} = told -> told after 60_000 -> :nothing end"
    assert one.run(received) == '{"prices", {:changed, 3}, Phoenix.PubSub}'
    members_there = ":pg.get_members(Phoenix.PubSub, Shop.PubSub.Adapter)"
    until(lambda: one.run(f"length({members_there})") == "2")
    one.run(
        f"for pid <- {members_there}, do: "
        'send(pid, {:forward_to_local, "prices", {:changed, 4}, Phoenix.PubSub})'
    )
    one.run("Process.exit(Process.get(:worker), :kill)")
    told = process.receive(tuple, timeout=60)
    assert told == ("forward_to_local", "prices", ("changed", 4), module("Phoenix.PubSub"))


def test_bpg_mistakes_are_reported_to_the_caller(node, nodes):
    with pytest.raises(CallExit, match="noproc"):
        pg.join(USERS, process.self_pid())
    pg.start_link()
    with pytest.raises(BadArgument, match="expected the pid of a process"):
        pg.join(USERS, erpc_self(nodes[0]))
    with pytest.raises(NotSendable):
        pg.join({1}, process.self_pid())
    with pytest.raises(NotSendable):
        pg.get_members({1})


def erpc_self(beam):
    return gen_server.call(At("rex", beam.name), _call("erlang", "whereis", Atom("pg")))
