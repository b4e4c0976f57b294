"""BGLOB: names in ``global`` for processes of otpy, on three Elixir nodes."""

import os
import signal
import threading

import pytest

from otpy import (
    BadArgument,
    ChildSpec,
    Down,
    GenServer,
    Global,
    NodeError,
    NoReply,
    NotHandled,
    NotRegistered,
    NotSendable,
    Ok,
    Reply,
    Via,
    erpc,
    gen_server,
    process,
    supervisor,
    sys,
)
from otpy import node as nodes_
from otpy.beam import Atom, Beam, global_
from otpy.testing import eventually
from tests.beam.nodes import STEP_TIMEOUT, Elixir, changed_timings, join, python
from tests.helpers.waiting import until

SHOP = Atom("shop")
NO_CHECKS = {"check_interval": 3600.0}


@pytest.fixture(scope="module")
def beams(epmd, tmp_path_factory):
    """Three Elixir nodes that form one cluster."""
    home = tmp_path_factory.mktemp("names")
    started = [Elixir(epmd, name, home) for name in ("gl1", "gl2", "gl3")]
    join(started)
    yield started
    for one in started:
        one.stop()


@pytest.fixture
def joined(node, beams):
    """An otpy node that is connected with the first Elixir node."""
    assert nodes_.connect(beams[0].name)
    yield node

    def is_free():  # two clusters that have just met may register a holder once more
        end_holders(beams)
        return holders(beams) == {"nil"}

    until(is_free)


@pytest.fixture
def unchecked(epmd, beams):
    """Such a node without regular checks, so that only what it does at once can help."""
    with (
        python(epmd, beam={"net_ticktime": 3600}, timings=NO_CHECKS) as started,
        started.attached(),
    ):
        assert nodes_.connect(beams[0].name)
        yield started


class Shop(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Reply((state, request), state)


def answer(beam):
    return beam.run("try do GenServer.call({:global, :shop}, 1) catch :exit, _ -> :nobody end")


def start():
    """Start a server in Python that has the name; return it and a monitor."""
    server = gen_server.start(Shop, Atom("python"))
    assert global_.register_name(SHOP, server)
    return server, process.monitor(server)


def end_of(ref):
    """Wait for the end of a monitored process, and return its reason."""
    return process.receive(Down, where=lambda down: down.ref == ref, timeout=60).reason


def holders(beams):
    """The nodes of the processes that have the name, as the BEAM nodes see it."""
    there = "case :global.whereis_name(:shop) do :undefined -> nil; pid -> node(pid) end"
    return {beam.run(there) for beam in beams}


def end_holders(beams):
    """End what a test has left behind."""
    for beam in beams:
        beam.run(
            "with pid when is_pid(pid) <- :global.whereis_name(:shop), do: Process.exit(pid, :kill)"
        )


def test_bglob_01_and_02_each_beam_node_finds_a_name_and_calls_it(joined, beams):
    server, _ = start()
    assert [answer(beam) for beam in beams] == 3 * ["{:python, 1}"]
    assert global_.whereis_name(SHOP) == server
    assert gen_server.call(Via(global_, SHOP), 2) == ("python", 2)
    other = "(p = spawn(fn -> :ok end); :global.register_name(:shop, p))"
    assert [beam.run(other) for beam in beams] == 3 * [":no"]
    assert not global_.register_name(SHOP, gen_server.start(Shop, 2))
    assert (
        beams[1].run("send(:global.whereis_name(:shop), :hello); :sys.get_state({:global, :shop})")
        == ":python"
    )
    assert beams[2].run("GenServer.stop({:global, :shop}, :shutdown)") == ":ok"
    assert not process.alive(server)


def test_bglob_02_a_name_that_elixir_has_is_refused_in_python(joined, beams):
    beams[1].run("{:ok, pid} = GenServer.start(Counter, 5, name: {:global, :shop})")
    assert not global_.register_name(SHOP, gen_server.start(Shop, None))
    assert gen_server.call(Via(global_, SHOP), Atom("next")) == 5
    assert global_.whereis_name("shop") is None  # another name
    global_.unregister_name(SHOP)
    assert holders(beams) == {"nil"}


def test_bglob_03_a_name_is_free_when_its_process_or_its_node_ends(epmd, beams, joined):
    server, _ = start()
    process.exit(server, "kill")
    until(lambda: holders(beams) == {"nil"})
    server, _ = start()
    global_.unregister_name(SHOP)
    assert holders(beams) == {"nil"}
    assert process.alive(server)
    with python(epmd, "short") as short, short.attached():
        nodes_.connect(beams[2].name)
        start()
        assert holders(beams) == {':"short@127.0.0.1"'}
        short.router.crash()
        until(lambda: holders(beams) == {"nil"})


def as_others_see_it(beams):
    """Return the pid that other nodes find under the name."""
    return erpc.call(beams[0].name, ":global.whereis_name", SHOP)


class TrappingShop(Shop, green=False):
    def init(self, arg):
        process.flag(trap_exit=True)
        return Ok(arg)


class AsyncShop(Shop, green=False):
    async def handle_call(self, request, from_, state):
        return Reply((state, request), state)


class IsolatedShop(Shop, green=False, isolated=True):
    pass


@pytest.mark.parametrize("kind", [Shop, TrappingShop, AsyncShop, IsolatedShop])
def test_a_call_to_a_holder_that_has_just_ended_is_known_to_be_unhandled(joined, beams, kind):
    server = gen_server.start(kind, Atom("python"), name=Via(global_, SHOP))
    assert answer(beams[0]) == "{:python, 1}"
    face = as_others_see_it(beams)
    sys.suspend("beam_names")  # so that the name outlives its holder
    try:
        gen_server.stop(server)
        with pytest.raises(NotHandled, match="noproc"):
            gen_server.call(face, 1, wait=True)
    finally:
        sys.resume("beam_names")


def test_a_call_to_a_killed_holder_whose_code_still_runs_fails_at_once(joined, beams):
    is_busy, may_end = threading.Event(), threading.Event()

    def work():
        is_busy.set()
        may_end.wait(60)

    holder = process.spawn(work)
    assert is_busy.wait(60)
    assert global_.register_name(SHOP, holder)
    face = as_others_see_it(beams)
    process.exit(holder, "kill")
    try:
        with pytest.raises(NotHandled, match="noproc"):
            gen_server.call(face, 1, wait=True)
    finally:
        may_end.set()


def test_a_holder_forgets_a_call_that_it_has_answered_later(joined, beams):
    class Later(Shop):
        def handle_call(self, request, from_, state):
            process.send(process.self_pid(), from_)
            return NoReply(state)

        def handle_info(self, from_, state):
            gen_server.reply(from_, "later")
            return NoReply(state)

    server = gen_server.start(Later, None, name=Via(global_, SHOP))
    assert answer(beams[0]) == '"later"'
    sys.get_state(server)  # the callback has returned
    assert not joined.procs[server].deferred


def test_bglob_03_and_08_a_name_survives_the_node_that_registered_it(epmd, beams, joined, tmp_path):
    first = Elixir(epmd, "aa", tmp_path)  # the first in the order of names registers
    join([*beams, first])
    server, _ = start()
    assert answer(first) == "{:python, 1}"
    first.stop()
    until(lambda: [answer(beam) for beam in beams] == 3 * ["{:python, 1}"])
    eventually(lambda: global_.whereis_name(SHOP) == server, STEP_TIMEOUT)


def test_bglob_03_a_node_that_stops_ends_the_holders_of_names_once(epmd, beams):
    begun = []

    def start_child():
        begun.append(1)
        return gen_server.start_link(Shop, None, name=Via(global_, SHOP))

    with python(epmd, "short") as short, short.attached():
        nodes_.connect(beams[0].name)
        tree = supervisor.start_link([], strategy="one_for_one")  # older than the first name
        process.unlink(tree)  # so that it ends with the node, not with this process
        supervisor.start_child(tree, ChildSpec("shop", (start_child, ())))
        assert holders(beams) == {':"short@127.0.0.1"'}
    assert len(begun) == 1
    until(lambda: holders(beams) == {"nil"})


def test_bglob_03_a_name_returns_when_the_only_beam_node_was_restarted(node, epmd, tmp_path):
    only = Elixir(epmd, "only", tmp_path)
    nodes_.connect(only.name)
    server, _ = start()
    only.stop()
    again = Elixir(epmd, "only", tmp_path)
    try:
        until(lambda: answer(again) == "{:python, 1}")
        assert process.alive(server)
    finally:
        again.stop()


def test_bglob_04_a_beam_node_out_of_reach_is_named(joined, beams):
    """Without this, the name would exist on two of three nodes."""
    last = beams[2]
    last.run('Node.set_cookie(:"py@127.0.0.1", :other); Node.disconnect(:"py@127.0.0.1")')
    try:
        with (
            changed_timings(joined, name_timeout=0.5),
            pytest.raises(NodeError, match=f"{last.name} cannot be reached"),
        ):
            start()
        assert holders(beams) == {"nil"}
    finally:
        last.run('Node.set_cookie(:"py@127.0.0.1", Node.get_cookie())')


# Ends the connection with Python, and tries to get the name while the other nodes still keep it.
BREAK = """
rival = spawn(fn -> receive do :stop -> :ok end end)
Process.put(:rival, rival)
Node.disconnect(:"py@127.0.0.1")
Enum.any?(1..TRIES, fn _ ->
  :global.register_name(:shop, rival) == :yes or (Process.sleep(1) && false)
end)"""


def test_bglob_05_one_holder_remains_when_one_connection_of_several_breaks(unchecked, beams):
    """One of three BEAM nodes loses Python, and gives the name to a process of its own."""
    won = 0
    for turn in range(12):
        server, ended = start()
        last = beams[2 - turn % 2]  # never the node through which Python has registered
        taken = last.run(BREAK.replace("TRIES", str(1 + turn % 4 * 10))) == "true"
        won += taken
        if taken:  # the holder in Python hears of it, and all nodes agree
            assert end_of(ended) == "killed"
            eventually(lambda last=last: holders(beams) == {f':"{last.name}"'}, STEP_TIMEOUT)
        else:
            eventually(
                lambda: [answer(beam) for beam in beams] == 3 * ["{:python, 1}"], STEP_TIMEOUT
            )
            assert process.alive(server)
            gen_server.stop(server)
        last.run("Process.exit(Process.get(:rival), :kill)")
        eventually(lambda: holders(beams) == {"nil"}, STEP_TIMEOUT)
    assert won  # else nothing has been tested


# Joins the cluster, learns the name from there, and gives it to a process of its own after a break.
LEARN = """
Process.sleep(100)
Node.connect(:"gl1@127.0.0.1")
wait = fn again, holds -> holds.() || (Process.sleep(1) && again.(again, holds)) end
wait.(wait, fn -> :global.whereis_name(:shop) != :undefined end)
wait.(wait, fn -> :erpc.call(:"py@127.0.0.1", :test, :ready, []) end)
"""


def test_bglob_05_a_node_that_has_learned_the_name_from_others_counts(epmd, beams, tmp_path):
    late = Elixir(epmd, "late", tmp_path)
    functions = {":test.ready": lambda: True}
    options = {"net_ticktime": 3600, "functions": functions}
    with python(epmd, beam=options, timings=NO_CHECKS) as started, started.attached():
        assert nodes_.connect(beams[0].name)
        _, ended = start()
        if late.run(LEARN + BREAK.replace("TRIES", "100")) == "true":
            assert end_of(ended) == "killed"
            until(lambda: holders([*beams, late]) == {f':"{late.name}"'})
        else:  # Python was faster
            until(lambda: holders([*beams, late]) == {f':"{started.name}"'})
    late.stop()
    until(lambda: holders(beams) == {"nil"})


def test_bglob_05_names_have_a_server_again_when_it_was_ended(unchecked, beams):
    """Else nothing would notice the end of a connection."""
    _, ended = start()
    for end in (
        lambda server: beams[0].run('GenServer.stop({:beam_names, :"py@127.0.0.1"})'),
        lambda server: process.exit(server, "kill"),
    ):
        server = process.whereis("beam_names")
        end(server)
        eventually(
            lambda server=server: process.whereis("beam_names") not in (server, None), STEP_TIMEOUT
        )
        until(lambda: [answer(beam) for beam in beams] == 3 * ["{:python, 1}"])
    last = beams[1]
    if last.run(BREAK.replace("TRIES", "100")) == "true":
        assert end_of(ended) == "killed"
        last.run("Process.exit(Process.get(:rival), :kill)")
    else:
        until(lambda: [answer(beam) for beam in beams] == 3 * ["{:python, 1}"])
        end_holders(beams)
    until(lambda: holders(beams) == {"nil"})


def test_bglob_05_a_name_is_given_up_when_a_beam_node_is_silent(epmd, beams):
    """A suspended node may have dropped the connection without this node's knowledge."""
    with python(epmd, beam={"net_ticktime": 8}) as started, started.attached():
        nodes_.connect(beams[0].name)
        server, _ = start()
        last = beams[2].process
        os.kill(last.pid, signal.SIGSTOP)
        try:
            until(lambda: holders(beams[:2]) == {"nil"})
        finally:
            os.kill(last.pid, signal.SIGCONT)
        until(lambda: holders(beams) == {':"py@127.0.0.1"'})
        assert process.alive(server)


@pytest.mark.parametrize(("name", "wins"), [("aa", False), ("hh", False), ("zz", True)])
def test_bglob_06_one_process_keeps_the_name_when_two_clusters_meet(
    epmd, beams, joined, tmp_path, name, wins
):
    """``global`` asks Python about its name, except in the first case."""
    _, ended = start()
    other = Elixir(epmd, name, tmp_path)
    try:
        assert other.run("GenServer.start(Counter, 5, name: {:global, :shop}) |> elem(0)") == ":ok"
        other.run(f'Node.connect(:"{beams[0].name}")')
        here = f':"{"py" if wins else name}@127.0.0.1"'
        until(lambda: holders([*beams, other]) == {here})
        if wins:
            assert answer(other) == "{:python, 1}"
        else:
            assert end_of(ended) == "killed"
    finally:
        other.stop()


def test_bglob_09_locks_exclude_processes_of_both_sides(joined, beams):
    mine, theirs = (Atom("till"), "mine"), "{:till, :theirs}"
    take = f":global.set_lock({theirs}, [node() | Node.list()], 0)"
    assert global_.set_lock(mine)
    assert [beam.run(take) for beam in beams] == 3 * ["false"]
    global_.del_lock(mine)
    assert beams[1].run(take) == "true"
    assert not global_.set_lock(mine, retries=0)
    assert not global_.set_lock(mine, [beams[2].name], retries=0)
    beams[1].run(f":global.del_lock({theirs})")
    _, ref = process.spawn(global_.set_lock, mine, monitor=True)
    assert end_of(ref) == "normal"
    until(lambda: beams[0].run(take) == "true")  # a lock ends with its process
    beams[0].run(f":global.del_lock({theirs})")
    with pytest.raises(BadArgument, match="expected another resource"):
        global_.set_lock((Atom("global"), 1))


def test_bsec_07_a_node_that_has_sent_all_its_atoms_can_still_have_names(joined, beams):
    with pytest.raises(NotSendable, match="one more than 10000"):
        joined.router.beams.codec.encode([Atom(f"a{number}") for number in range(10_001)])
    holder = process.spawn(process.receive, green=True)
    assert global_.register_name("text", holder)
    assert beams[2].run('node(:global.whereis_name("text"))') == ':"py@127.0.0.1"'
    assert global_.set_lock(("till", "mine"))
    global_.del_lock(("till", "mine"))
    global_.unregister_name("text")
    assert beams[2].run(':global.whereis_name("text")') == ":undefined"


def test_bglob_10_the_names_of_otpy_are_others(joined, beams):
    server, _ = start()
    other = gen_server.start(Shop, 2, name=Global("shop"))
    assert gen_server.call(Global("shop"), 1) == (2, 1)
    assert global_.whereis_name(SHOP) == server != other


def test_bglob_11_a_visible_node_is_refused():
    with pytest.raises(BadArgument, match="can stop or split"):
        Beam(cookie="secret", hidden=False)


def test_bglob_mistakes_are_reported_to_the_caller(node, beams):
    with pytest.raises(NodeError, match="connected with no BEAM node"):
        start()
    with pytest.raises(NodeError, match="connected with no BEAM node"):
        global_.whereis_name(SHOP)
    with pytest.raises(NotSendable):
        global_.register_name({1}, process.self_pid())
    nodes_.connect(beams[0].name)
    theirs = erpc.call(beams[0].name, ":erlang.whereis", Atom("counter"))
    with pytest.raises(BadArgument, match="expected a process of this node"):
        global_.register_name(SHOP, theirs)
    with pytest.raises(NotRegistered):
        global_.send(SHOP, 1)
