"""BSEC: what other nodes cannot do, and what a faulty node does to healthy ones."""

import logging
import re
import socket
import threading

import pytest

from otpy import At, GenServer, NodeError, NoReply, Ok, Reply, beam, gen_server, process, start_node
from otpy import node as nodes
from otpy.beam import Atom, Beam, pg
from otpy.beam._epmd import Places, Unreachable, is_loopback
from otpy.testing import eventually
from tests.beam.counter import HERE, Counter
from tests.beam.nodes import COOKIE, STEP_TIMEOUT, Elixir, python
from tests.beam.peer import Peer, port_of
from tests.helpers.waiting import until

PY = "py@127.0.0.1"


@pytest.mark.parametrize(
    ("address", "local"),
    [("127.0.0.1", True), ("127.8.8.8", True), ("::1", True), ("192.0.2.1", False), ("::", False)],
)
def test_bsec_01_only_loopback_addresses_are_local(address, local):
    assert is_loopback(address) is local


def test_bsec_01_no_other_machine_is_dialed_without_tls():
    dialed = []

    def connect(address):
        dialed.append(address)
        raise ConnectionRefusedError

    with pytest.raises(Unreachable, match="allow_plain_tcp"):
        Places(4369, False, connect).open("ex@192.0.2.1")
    assert not dialed
    with pytest.raises(Unreachable, match="looked up"):
        Places(4369, True, connect).open("ex@192.0.2.1")
    assert dialed == [("192.0.2.1", 4369)]


def test_bsec_01_the_node_listens_on_loopback_only(epmd, node):
    listener = node.router.beams._listener
    assert is_loopback(listener.getsockname()[0])


def test_bsec_01_plain_tcp_is_allowed_with_a_warning(epmd, caplog):
    with python(epmd, beam={"allow_plain_tcp": True}):
        assert "without encryption" in caplog.text


def test_bsec_03_the_cookie_is_neither_shown_nor_logged(epmd, caplog):
    caplog.set_level(logging.DEBUG)
    options = Beam(cookie=COOKIE)
    with python(epmd) as node:
        peer = Peer(epmd, PY, cookie="wrong")
        shown = [repr(options), repr(node), repr(node.router.beams._here), caplog.text]
        peer.close()
    assert not [text for text in shown if COOKIE in text]


def test_bsec_04_a_wrong_cookie_ends_the_handshake(epmd, tmp_path, node, caplog):
    stranger = Elixir(epmd, "stranger", tmp_path, cookie="another")
    assert stranger.run(f'Node.ping(:"{PY}")') == ":pang"
    eventually(lambda: "stranger@127.0.0.1 has another cookie" in caplog.text, STEP_TIMEOUT)
    assert nodes.ping(stranger.name) == "pang"
    assert nodes.list_("hidden") == []
    stranger.stop()


def test_bsec_04_a_name_without_the_cookie_ends_no_connection(epmd, elixir, node):
    assert nodes.ping(elixir.name) == "pong"
    up = nodes.list_("hidden")
    peer = Peer(epmd, PY, name=elixir.name, cookie="wrong")
    assert not peer.accepted
    peer.close()
    assert nodes.list_("hidden") == up == [elixir.name]
    assert gen_server.call(At("counter", elixir.name), (Atom("echo"), 1)) == 1


def test_bsec_05_a_beam_runs_no_function_in_python(elixir, node):
    answer = elixir.run(f":rpc.call(:\"{PY}\", :os, :cmd, ['true'])")
    assert answer.startswith("{:badrpc, ")
    spawned = f"Node.spawn_monitor(:\"{PY}\", :os, :cmd, ['true'])"
    reason = f"{{pid, ref}} = {spawned}; receive do {{:DOWN, ^ref, _, ^pid, why}} -> why end"
    assert "notsup" in elixir.run(reason)
    assert elixir.run(f'Node.ping(:"{PY}")') == ":pong"


def test_bsec_06_a_message_over_the_limit_is_dropped_and_the_connection_stays(epmd, elixir, caplog):
    with python(epmd, beam={"max_message": 1_000_000}) as node, node.attached():
        gen_server.start(Counter, 0, name="counter")
        code = f"""
        GenServer.cast({HERE}, String.duplicate("x", 3_000_000))
        GenServer.cast({HERE}, String.duplicate("x", 900_000))
        GenServer.call({HERE}, :next)
        """
        assert elixir.run(code) == "1"
        (line,) = [record.getMessage() for record in caplog.records if "dropped" in record.msg]
        assert "over 1000000 bytes" in line
        assert f"<{elixir.name}." in line


def test_bsec_09_an_incomplete_handshake_ends_and_few_are_open(epmd):
    with python(epmd, timings={"handshake_timeout": 0.5, "handshakes": 5}) as node:
        place = ("127.0.0.1", port_of(epmd, PY).port)
        silent = [socket.create_connection(place, STEP_TIMEOUT) for _ in range(12)]
        greetings = node.router.beams._greetings
        eventually(lambda: len(greetings) == 5, STEP_TIMEOUT)
        peer = Peer(epmd, PY)  # has its turn when the others have timed out
        assert peer.accepted
        assert [sock.recv(1) for sock in silent] == [b""] * 12
        assert not greetings
        for sock in (*silent, peer.sock):
            sock.close()


def test_bsec_10_reading_goes_on_while_all_user_code_hangs(epmd, elixir, node):
    """A node that stops reading would block ``pg`` and others on the BEAM node."""
    release = threading.Event()

    class Hangs(GenServer, green=True):
        def init(self, arg):
            return Ok(arg)

        def handle_cast(self, request, state):
            release.wait()
            return NoReply(state)

        def handle_call(self, request, from_, state):
            return Reply("done", state)

    gen_server.start(Hangs, None, name="hangs")
    code = f"""
    text = String.duplicate("x", 3_000_000)
    for _ <- 1..20, do: GenServer.cast({{:hangs, :"{PY}"}}, text)
    GenServer.call(:counter, {{:echo, :free}})
    """
    assert elixir.run(code) == ":free"
    assert elixir.run(f'Node.ping(:"{PY}")') == ":pong"
    release.set()
    assert gen_server.call("hangs", 1, STEP_TIMEOUT) == "done"
    assert process.whereis("hangs")


def test_bsec_10_a_hung_member_does_not_hold_up_pg(epmd, elixir, node, tmp_path):
    release = threading.Event()

    class Hangs(Counter, green=True):
        def handle_cast(self, request, state):
            release.wait()

    member = gen_server.start(Hangs, None, name="hangs")
    pg.start_link()
    pg.join(Atom("users"), member)
    others = [Elixir(epmd, name, tmp_path) for name in ("second", "third")]
    for healthy in (elixir, *others):
        healthy.run(":pg.start(:pg)")
    for other in others:
        elixir.run(f'Node.connect(:"{other.name}")')
    assert nodes.ping(elixir.name) == "pong"
    until(lambda: elixir.run("length(:pg.get_members(:users))") == "1")
    code = """
    [member] = :pg.get_members(:users)
    text = String.duplicate("x", 3_000_000)
    for _ <- 1..20, do: spawn(fn -> GenServer.cast(member, text) end)
    join = Task.async(fn -> :pg.join(:others, Process.whereis(:counter)) end)
    Task.yield(join, 60_000)
    """
    assert elixir.run(code) == "{:ok, :ok}"
    for other in others:
        until(lambda other=other: other.run("length(:pg.get_members(:others))") == "1")
    release.set()
    for other in others:
        other.stop()
    elixir.run("GenServer.stop(:pg)")


def test_bsec_10_the_setting_of_the_manual_ends_the_connection_with_a_hung_node(epmd, tmp_path):
    variables = dict(re.findall(r'^(\w+)="(.*)"$', beam.__doc__, re.MULTILINE))
    setting = variables["kernel"].replace("$timeout", variables["timeout"])
    healthy = Elixir(epmd, "healthy", tmp_path, setting.replace("5000", "500"))
    healthy.run(":pg.start(:pg)")
    hung = Peer(epmd, healthy.name, "hung@127.0.0.1", asked=False)
    hung.send_to("pg", (Atom("discover"), hung.me))  # from now on pg tells it of each join
    code = """
    text = String.duplicate("x", 3_000_000)
    for _ <- 1..20, do: spawn(fn -> send({:any, :"hung@127.0.0.1"}, text) end)
    Process.sleep(100)
    join = Task.async(fn -> :pg.join(:others, Process.whereis(:counter)) end)
    Task.yield(join, 60_000)
    """
    assert healthy.run(code) == "{:ok, :ok}"  # nil without the setting
    hung.close()
    healthy.stop()


def test_a_host_that_others_cannot_use_is_refused_at_the_start(epmd):
    options = {"cookie": "x" * 40, "discovery": [], "host": "127.0.0.1"}
    with pytest.raises(NodeError, match="another machine"):
        start_node("py@192.0.2.1", beam=Beam(COOKIE, epmd.port), **options)
