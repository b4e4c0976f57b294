"""DIST: joining, and staying connected."""

import socket
import threading
import time

import pytest

from otpy import (
    At,
    CallExit,
    Down,
    Exit,
    LocalDirectory,
    NodeDown,
    NodeUp,
    gen_server,
    process,
    start_node,
)
from otpy import node as nodes
from otpy.beam import Atom, Beam
from otpy.terms.errors import BadArgument, NodeError, NodeNameTaken
from otpy.testing import eventually
from tests.beam.counter import HERE, Counter
from tests.beam.dialing import both_dial_at_once
from tests.beam.nodes import COOKIE, STEP_TIMEOUT, Elixir, Epmd, changed_timings, python
from tests.beam.peer import TICK, Peer, port_of
from tests.beam.servers import start_there
from tests.helpers.ports import free_port
from tests.helpers.waiting import until

PY = "py@127.0.0.1"


def test_dist_01_the_registration_ends_with_the_node(epmd):
    with python(epmd):
        assert port_of(epmd, PY) is not None
        with pytest.raises(NodeNameTaken):
            python(epmd)
    until(lambda: port_of(epmd, PY) is None)


def test_dist_01_pids_of_an_earlier_life_are_not_those_of_the_node(epmd, elixir):
    for life in range(2):
        with python(epmd) as node, node.attached():
            pid = gen_server.start(Counter, life, name="counter")
            if life == 0:
                number = pid.number
                code = f"""
                {{:status, pid, _, _}} = :sys.get_status({HERE})
                :persistent_term.put(:old, pid)
                """
                assert elixir.run(code) == ":ok"
            else:
                while pid.number < number:  # the same number in another life
                    pid = gen_server.start(Counter, life)
                answer = elixir.run("GenServer.call(:persistent_term.get(:old), :next)")
                assert answer.startswith("** {:exit, {:noproc,")


def test_dist_02_either_side_may_dial(elixir, node):
    assert elixir.run(f'Node.ping(:"{PY}")') == ":pong"
    assert elixir.run("{Node.list(), Node.list(:hidden)}") == f'{{[], [:"{PY}"]}}'
    assert nodes.list_("hidden") == [elixir.name]
    assert nodes.disconnect(elixir.name)
    until(lambda: elixir.run("Node.list(:hidden)") == "[]")
    assert nodes.ping(elixir.name) == "pong"
    until(lambda: elixir.run("Node.list(:hidden)") == f'[:"{PY}"]')
    assert nodes.ping("nobody@127.0.0.1") == "pang"


def test_node_monitors_report_a_beam_node(elixir, node):
    nodes.monitor_nodes(True, node_type="hidden")
    assert nodes.connect(elixir.name)
    assert process.receive(NodeUp, timeout=STEP_TIMEOUT).node == elixir.name
    nodes.monitor(elixir.name, True)
    elixir.run(f'Node.disconnect(:"{PY}")')
    for _ in range(2):
        assert process.receive(NodeDown, timeout=STEP_TIMEOUT).node == elixir.name


def test_dist_05_no_call_fails_when_both_sides_dial_at_once(epmd, elixir):
    both_dial_at_once(epmd, elixir)


def test_dist_06_a_node_that_is_back_early_replaces_its_old_connection(epmd, node):
    first = Peer(epmd, PY, creation=1)
    eventually(lambda: nodes.list_("hidden"), STEP_TIMEOUT)
    nodes.monitor_nodes(True, node_type="hidden")
    second = Peer(epmd, PY, creation=2)
    assert second.accepted
    assert second.statuses[0] == b"salive"
    assert [type(process.receive(timeout=STEP_TIMEOUT)) for _ in range(2)] == [NodeDown, NodeUp]
    assert first.sock.recv(1) == b""
    first.close()
    second.close()


def test_dist_05_a_connection_counts_before_the_release_is_known(epmd, node):
    """The other node uses it already. So an attempt of this one must give way to it."""
    with changed_timings(node, release_timeout=STEP_TIMEOUT):
        first = Peer(epmd, PY, asked=False)
        second = Peer(epmd, PY)
        assert (first.statuses[0], second.statuses[0]) == (b"sok", b"salive")
        eventually(lambda: nodes.list_("hidden") == [second.name], STEP_TIMEOUT)
    for peer in (first, second):
        peer.close()


def test_dist_06_elixir_lets_a_node_in_that_is_back_early(epmd, elixir):
    first = Peer(epmd, elixir.name, "back@127.0.0.1", 1, asked=False)
    until(lambda: elixir.run("Node.list(:hidden)") == '[:"back@127.0.0.1"]')
    second = Peer(epmd, elixir.name, "back@127.0.0.1", 2, asked=False)
    assert second.accepted
    assert second.statuses[0] == b"salive"
    first.close()
    second.close()


def test_dist_07_ticks_are_answered_while_user_code_is_busy(epmd):
    release = threading.Event()

    class Busy(Counter, green=True):
        def handle_call(self, request, from_, state):
            release.wait()

    with python(epmd, beam={"net_ticktime": 3600}) as node, node.attached():  # it ticks rarely
        gen_server.start(Busy, 0, name="busy")
        peer = Peer(epmd, PY)
        peer.send_to("busy", (Atom("$gen_call"), (peer.me, Atom("tag")), 1))
        for _ in range(3):
            peer.sock.sendall(TICK)
            assert peer.receive() == []
        release.set()
        peer.close()


def test_dist_07_the_answer_to_a_tick_is_not_answered(epmd, node):
    """A C node answers each tick. Two nodes that do so would never stop."""
    peer = Peer(epmd, PY)
    eventually(lambda: nodes.list_("hidden"), STEP_TIMEOUT)
    beams_ = node.router.beams
    beams_.sockets.soon(beams_.connections[peer.name].tick)
    assert peer.receive() == []
    peer.sock.sendall(TICK + TICK)  # the answer, and a tick of its own
    assert peer.receive() == []
    process.register(process.self_pid(), "main")
    peer.send_to("main", "hello")
    assert process.receive(str, timeout=STEP_TIMEOUT) == "hello"
    process.send(At("any", peer.name), "no tick before this")
    assert peer.receive()[1] == "no tick before this"
    peer.close()


def test_dist_07_a_silent_node_is_dropped_after_net_ticktime(epmd):
    with python(epmd, beam={"net_ticktime": 0.5}) as node, node.attached():
        nodes.monitor_nodes(True, node_type="hidden")
        peer = Peer(epmd, PY)
        assert process.receive(NodeUp, timeout=STEP_TIMEOUT).node == peer.name
        for _ in range(10):  # a node that ticks stays
            time.sleep(0.1)
            peer.sock.sendall(TICK)
        down = process.receive(NodeDown, timeout=STEP_TIMEOUT)
        assert (down.node, down.reason) == (peer.name, "net_tick_timeout")
        peer.close()


def test_dist_08_ticks_come_in_the_middle_of_a_long_message(epmd):
    with python(epmd, beam={"net_ticktime": 1.0}) as node, node.attached():
        process.register(process.self_pid(), "main")
        peer = Peer(epmd, PY)
        frame = peer.frame((6, peer.me, Atom(""), Atom("main")), "x" * 400_000)
        for at in range(0, len(frame), 100_000):
            peer.sock.sendall(frame[at : at + 100_000])
            assert peer.receive() == []
        assert process.receive(str, timeout=STEP_TIMEOUT) == "x" * 400_000
        peer.close()


def test_dist_09_everything_over_a_connection_ends_with_it(epmd, tmp_path, node):
    other = Elixir(epmd, "other", tmp_path)
    pid = start_there(other)
    ref = process.monitor(pid)
    linked = start_there(other)
    process.link(linked)
    ended = []

    def calls():
        try:
            gen_server.call(At("counter", other.name), (Atom("block"),), STEP_TIMEOUT)
        except CallExit as error:
            ended.append(error.reason)

    other.run(":sys.suspend(:counter)")
    caller = process.spawn(calls)
    watched = process.monitor(caller)
    eventually(lambda: node.procs[caller].waiting, STEP_TIMEOUT)
    other.stop()
    assert process.receive(Exit, timeout=STEP_TIMEOUT) == Exit(linked, "noconnection")
    downs = [process.receive(Down, timeout=STEP_TIMEOUT) for _ in range(2)]
    assert {down.ref: down.reason for down in downs} == {ref: "noconnection", watched: "normal"}
    assert ended == [("nodedown", other.name)]


def test_a_call_is_forgotten_on_both_nodes_when_its_process_has_ended(elixir, node):
    elixir.run(":sys.suspend(:counter)")
    there = At("counter", elixir.name)
    callers = [process.spawn(gen_server.call, there, (Atom("echo"), 1), None) for _ in range(9)]
    monitors = "Process.whereis(:counter) |> Process.info(:monitored_by) |> elem(1) |> length()"
    until(lambda: elixir.run(monitors) == "9")
    for pid in callers[1:]:
        process.exit(pid, "kill")
    eventually(lambda: not any(map(process.alive, callers[1:])), STEP_TIMEOUT)
    beams_ = node.router.beams
    connection = beams_.connections[elixir.name]
    beams_.sockets.soon(connection.tick)
    until(lambda: elixir.run(monitors) == "1")
    assert [asked.caller for asked in connection.link.calls.values()] == callers[:1]
    elixir.run(":sys.resume(:counter)")


def test_signals_for_a_beam_node_fail_in_order_while_the_node_drains(node):
    """The mesh, which would carry them otherwise, has no form for some of them."""
    node.router.drain()
    with pytest.raises(CallExit, match="nodedown"):
        gen_server.call(At("counter", "ex@127.0.0.1"), 1 << 70)
    process.send(At("counter", "ex@127.0.0.1"), 1 << 70)


def test_dist_09_elixir_hears_of_the_end_of_the_node(epmd, elixir):
    with python(epmd) as node, node.attached():
        gen_server.start(Counter, 0, name="counter")
        code = f"""
        Process.flag(:trap_exit, true)
        {{:status, pid, _, _}} = :sys.get_status({HERE})
        Process.link(pid)
        Process.put(:ref, Process.monitor(pid))
        Process.put(:pid, pid)
        """
        elixir.run(code)
    code = """
    ref = Process.get(:ref)
    pid = Process.get(:pid)
    {(receive do {:DOWN, ^ref, _, _, why} -> why end), (receive do {:EXIT, ^pid, why} -> why end)}
    """
    assert elixir.run(code) == "{:noconnection, :noconnection}"


def test_the_node_registers_again_when_epmd_is_back():
    epmd = Epmd()
    with python(epmd):
        epmd.stop()
        epmd.start()
        until(lambda: port_of(epmd, PY) is not None)
    epmd.stop()


def test_a_node_does_not_start_without_an_epmd(epmd):
    with pytest.raises(NodeError, match="no EPMD answers"):
        python(epmd, beam={"epmd_port": free_port()})


def test_the_port_may_be_fixed_or_the_first_free_one_of_a_range(epmd):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(NodeError, match=f"at 127.0.0.1, port {port}: .*in use"):
            python(epmd, beam={"port": port})
        with python(epmd, beam={"port": (port, 65535)}):
            assert port_of(epmd, PY).port > port
    with python(epmd, beam={"port": port}):
        assert port_of(epmd, PY).port == port


@pytest.mark.parametrize(
    "options",
    [
        {"cookie": ""},
        {"cookie": 5},
        {"epmd_port": 0},
        {"port": 0},
        {"port": 70_000},
        {"port": (9100, 9000)},
        {"port": (9100,)},
        {"port": "9100"},
        {"net_ticktime": 0},
        {"max_message": "1"},
        {"allow_plain_tcp": 1},
    ],
)
def test_bad_options_are_refused(epmd, options):
    with pytest.raises(BadArgument):
        python(epmd, beam=options)


def test_a_message_right_behind_the_handshake_arrives(epmd, node):
    """It may be so long that it comes before the release of the other node is known."""
    process.register(process.self_pid(), "main")
    peer = Peer(epmd, PY, asked=False)
    peer.send_to("main", "x" * 500_000)
    peer.send_to("main", "short")
    peer.tell_release()
    assert process.receive(str, timeout=STEP_TIMEOUT) == "x" * 500_000
    assert process.receive(str, timeout=STEP_TIMEOUT) == "short"
    peer.close()


def test_a_message_of_a_node_that_leaves_at_once_arrives(epmd, node):
    """For example of a script that sends one message, and ends."""
    process.register(process.self_pid(), "main")
    peer = Peer(epmd, PY, asked=False)
    for _ in range(2):  # the question for its release; unread bytes would reset the connection
        peer.receive()
    peer.send_to("main", "hello")
    peer.close()
    assert process.receive(str, timeout=STEP_TIMEOUT) == "hello"
    eventually(lambda: not nodes.list_("hidden"), STEP_TIMEOUT)


def test_a_process_waits_for_a_node_that_takes_too_little(epmd, node):
    """So the memory of the sender does not fill."""
    peer = Peer(epmd, PY)
    sent = []

    def sends():
        for number in range(200):
            process.send(At("any", peer.name), "x" * 1_000_000)
            sent.append(number)

    process.spawn(sends)
    eventually(lambda: node.connections.busy, STEP_TIMEOUT)
    count = len(sent)
    assert count < 200
    total = 0
    while total < 200:
        total += len(peer.receive()) == 2
    eventually(lambda: len(sent) == 200, STEP_TIMEOUT)
    peer.close()


def test_processes_that_wait_for_a_connection_go_on_when_it_is_up(elixir, node):
    done = []

    def sends():
        for _ in range(20):
            process.send(At("counter", elixir.name), "x" * 200_000)
        gen_server.cast(At("counter", elixir.name), Atom("more"))
        done.append(gen_server.call(At("counter", elixir.name), Atom("next"), STEP_TIMEOUT))

    before = gen_server.call(At("counter", elixir.name), Atom("next"))
    elixir.run(f'Node.disconnect(:"{PY}")')
    eventually(lambda: not nodes.list_("hidden"), STEP_TIMEOUT)
    for _ in range(3):
        process.spawn(sends)
    eventually(lambda: len(done) == 3, STEP_TIMEOUT)
    assert max(done) > before
    assert not node.connections.busy


def test_one_message_may_be_longer_than_what_ends_a_connection(elixir, node):
    text = "x" * 70_000_000
    echo = gen_server.call(At("counter", elixir.name), (Atom("size"), text), STEP_TIMEOUT)
    assert echo == len(text)


def test_what_has_arrived_is_delivered_before_the_end_is_reported(epmd, node):
    process.register(process.self_pid(), "main")
    nodes.monitor_nodes(True, node_type="hidden")
    peer = Peer(epmd, PY)
    large = [str(number) for number in range(200_000)]  # another thread decodes it
    peer.send_to("main", large)
    peer.send_to("main", "short")
    peer.close()
    got = [process.receive(timeout=STEP_TIMEOUT) for _ in range(4)]
    assert [type(message) for message in got] == [NodeUp, list, str, NodeDown]
    assert got[1] == large


def test_dist_04_every_frame_of_elixir_is_a_pass_through_one(epmd, elixir):
    peer = Peer(epmd, elixir.name, "plain@127.0.0.1", asked=False)
    elixir.run(
        'for size <- [1, 100_000], do: send({:any, :"plain@127.0.0.1"}, :binary.copy("x", size))'
    )
    for size in (1, 100_000):
        length = int.from_bytes(peer.read(4), "big")
        assert length > size
        assert peer.read(length)[:1] == b"p"
    peer.close()


def test_the_name_of_a_node_decides_between_mesh_and_beam(epmd, elixir, tmp_path):
    found = {"discovery": [LocalDirectory(tmp_path)]}
    with python(epmd, **found) as one, python(epmd, name="two", **found) as two:
        with two.attached():
            gen_server.start(Counter, 0, name="counter")
        with one.attached():
            eventually(lambda: nodes.list_() == [two.name], STEP_TIMEOUT)
            value = {1, 2}  # a set, which no BEAM has
            assert gen_server.call(At("counter", two.name), value) == value
            assert gen_server.call(At("counter", elixir.name), (Atom("echo"), 1)) == 1
            assert nodes.list_() == [two.name]
            assert nodes.list_("hidden") == [elixir.name]
            here = f'{{:counter, :"{two.name}"}}'
            assert elixir.run(f"GenServer.call({here}, :same)") == ":same"


def test_a_beam_node_with_the_name_of_another_node_is_refused(epmd, tmp_path, caplog):
    """A node without ``beam=`` does not register with EPMD, so a BEAM can have its name, too."""
    found = [LocalDirectory(tmp_path)]
    with (
        python(epmd, discovery=found) as node,
        start_node("two@127.0.0.1", cookie="x" * 40, discovery=found) as two,
        node.attached(),
    ):
        eventually(lambda: nodes.list_() == [two.name], STEP_TIMEOUT)
        for name in (node.name, two.name):
            peer = Peer(epmd, PY, name=name)
            assert (peer.accepted, peer.statuses) == (False, [b"snot_allowed"])
            told = f"the node {name} has the name of another node"
            eventually(lambda told=told: told in caplog.text, STEP_TIMEOUT)
            peer.close()
        assert nodes.list_("hidden") == []
        assert nodes.ping(two.name) == "pong"


def test_an_otpy_node_outside_the_mesh_is_no_beam_node(epmd):
    with python(epmd) as one, python(epmd, name="two"), one.attached():
        assert nodes.ping("two@127.0.0.1") == "pang"


def test_a_node_of_a_test_cluster_connects(cluster, epmd, elixir):
    beam = Beam(cookie=COOKIE, epmd_port=epmd.port)
    c = cluster(1, modules=[], beam=beam)
    assert c.call("a", nodes.connect, elixir.name, timeout=30)
