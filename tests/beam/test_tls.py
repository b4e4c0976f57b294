"""Encrypted connections with real Elixir nodes that run with ``-proto_dist inet_tls``."""

import shutil
import socket
import ssl
import struct
import subprocess
from pathlib import Path

import pytest

from otpy import At, BadArgument, NodeError, gen_server, process, start_node
from otpy import node as nodes
from otpy.beam import Atom, Beam, Tls
from otpy.testing import eventually
from tests.beam.certificates import Authority, erlang_options
from tests.beam.counter import HERE, Counter
from tests.beam.dialing import both_dial_at_once
from tests.beam.nodes import COOKIE, STEP_TIMEOUT, Elixir, changed_timings, python
from tests.beam.peer import TICK, Peer, port_of
from tests.helpers.waiting import until

PY = "py@127.0.0.1"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def stranger(tmp_path_factory):
    """An authority that the nodes do not know."""
    return Authority(tmp_path_factory.mktemp("stranger"))


@pytest.fixture(scope="module")
def tls(authority):
    return authority.certificate("py")


@pytest.fixture(scope="module", params=[pytest.param("1.2", marks=pytest.mark.long), "1.3"])
def one_elixir(request, epmd, authority, tmp_path_factory):
    """An Elixir node that speaks one version of TLS, and often changes its keys."""
    home = tmp_path_factory.mktemp("tls")
    often = ", {renegotiate_at, 500}" if request.param == "1.2" else ", {key_update_at, 1000000}"
    more = f"{often}, {{versions, ['tlsv{request.param}']}}"
    node = Elixir(epmd, "tls", home, *erlang_options(authority.certificate("ex"), home, more))
    node.version = f"TLSv{request.param}"
    yield node
    node.stop()


@pytest.fixture
def node(epmd, tls):
    with python(epmd, beam={"tls": tls}) as started, started.attached():
        yield started


def client(files):
    """The settings of a test that connects by itself."""
    context = ssl.create_default_context(cafile=files.ca)
    context.verify_flags &= ~getattr(ssl, "VERIFY_X509_STRICT", 0)
    context.load_cert_chain(files.cert, files.key)
    return context


def test_bsec_02_nodes_with_certificates_of_one_authority_call_each_other(elixir, node):
    gen_server.start(Counter, 0, name="counter")
    assert elixir.run(f"GenServer.call({HERE}, :next)") == "0"
    assert nodes.disconnect(elixir.name)
    until(lambda: elixir.run("Node.list(:hidden)") == "[]")
    assert gen_server.call(At("counter", elixir.name), (Atom("echo"), 1), STEP_TIMEOUT) == 1
    assert elixir.run(f"GenServer.call({HERE}, :next)") == "1"
    (connection,) = node.router.beams.connections.values()
    assert connection.sock.version() == elixir.version


def test_bsec_02_a_certificate_of_another_authority_is_refused(
    epmd, elixir, stranger, tmp_path, tls, caplog
):
    theirs = stranger.certificate("py")
    with python(epmd, beam={"tls": theirs}):
        assert elixir.run(f'Node.ping(:"{PY}")') == ":pang"
    # It trusts the authority of the others, and still has no certificate of it.
    both = Tls(tls.ca, theirs.cert, theirs.key)
    with python(epmd, beam={"tls": both}) as node, node.attached():
        assert elixir.run(f'Node.ping(:"{PY}")') == ":pang"
        assert nodes.ping(elixir.name) == "pang"
    with python(epmd, beam={"tls": tls}) as node, node.attached():
        caplog.clear()
        other = Elixir(epmd, "other", tmp_path, *erlang_options(both, tmp_path))
        assert other.run(f'Node.ping(:"{PY}")') == ":pang"
        assert nodes.ping(other.name) == "pang"
        assert "the node other@127.0.0.1 shows a certificate that is not accepted" in caplog.text
        assert nodes.list_("hidden") == []
        assert nodes.ping(elixir.name) == "pong"
        other.stop()


def test_bsec_02_an_expired_certificate_is_refused(epmd, elixir, authority, tls, tmp_path, caplog):
    expired = authority.certificate("expired", days=-1)
    with python(epmd, beam={"tls": expired}) as node, node.attached():
        assert elixir.run(f'Node.ping(:"{PY}")') == ":pang"
        assert nodes.ping(elixir.name) == "pang"
    other = Elixir(epmd, "other", tmp_path, *erlang_options(expired, tmp_path))
    with python(epmd, beam={"tls": tls}) as node, node.attached():
        for dials in (
            lambda: nodes.ping(other.name) == "pang",
            lambda: other.run(f'Node.ping(:"{PY}")') == ":pang",
        ):
            caplog.clear()
            assert dials()
            eventually(lambda: "not accepted: certificate has expired" in caplog.text, STEP_TIMEOUT)
        assert nodes.ping(elixir.name) == "pong"
    other.stop()


def test_bsec_02_an_authority_may_be_below_the_common_one(epmd, elixir, authority, tmp_path):
    below = authority.below("below")
    other = Elixir(epmd, "other", tmp_path, *erlang_options(below.certificate("o"), tmp_path))
    with python(epmd, beam={"tls": below.certificate("p")}) as node, node.attached():
        for beam in (elixir, other):
            assert nodes.ping(beam.name) == "pong"
            nodes.disconnect(beam.name)
            until(lambda beam=beam: beam.run("Node.list(:hidden)") == "[]")
            assert beam.run(f'Node.ping(:"{PY}")') == ":pong"
    other.stop()


def test_bsec_02_a_node_without_tls_gets_in_neither_way(epmd, elixir, node, tmp_path, caplog):
    plain = Elixir(epmd, "plain", tmp_path)
    assert plain.run(f'Node.ping(:"{PY}")') == ":pang"
    eventually(lambda: "the node at 127.0.0.1 does not speak TLS" in caplog.text, STEP_TIMEOUT)
    with changed_timings(node, handshake_timeout=0.5):  # Erlang waits in silence
        assert nodes.ping(plain.name) == "pang"
    assert "a node without TLS does not answer this one" in caplog.text
    assert nodes.ping(elixir.name) == "pong"
    plain.stop()


def test_bsec_02_a_node_without_tls_says_that_others_use_it(epmd, elixir, caplog):
    with python(epmd) as node, node.attached():
        assert nodes.ping(elixir.name) == "pang"
        assert f"the node {elixir.name} speaks TLS, and this node does not" in caplog.text
        assert elixir.run(f'Node.ping(:"{PY}")') == ":pang"
        eventually(lambda: "the node at 127.0.0.1 speaks TLS" in caplog.text, STEP_TIMEOUT)


@pytest.mark.parametrize("encrypted", [False, True])
def test_bsec_09_connections_that_are_reset_at_once_do_not_end_the_listener(epmd, tls, encrypted):
    """Monitoring tools and port scanners open such connections."""
    now = struct.pack("ii", 1, 0)  # ``close`` resets the connection
    with python(epmd, beam={"tls": tls} if encrypted else {}) as node:
        place = ("127.0.0.1", port_of(epmd, PY).port)
        for data in 20 * [b"", b"GET / HTTP/1.1\r\n\r\n", bytes((22, 3, 1, 2, 0))]:
            with socket.create_connection(place, STEP_TIMEOUT) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, now)
                sock.sendall(data)
        peer = Peer(epmd, PY, tls=client(tls) if encrypted else None)
        assert peer.accepted
        peer.close()
        eventually(lambda: not node.router.beams._greetings, STEP_TIMEOUT)


def test_bsec_02_a_client_needs_a_certificate(epmd, node, tls, caplog):
    context = ssl.create_default_context(cafile=tls.ca)
    context.verify_flags &= ~getattr(ssl, "VERIFY_X509_STRICT", 0)
    with pytest.raises((OSError, EOFError)):
        Peer(epmd, PY, tls=context).read(1)
    eventually(
        lambda: "the node at 127.0.0.1 fails the handshake of TLS" in caplog.text, STEP_TIMEOUT
    )


def test_bsec_02_the_certificate_must_name_the_host_that_is_dialed(
    epmd, node, authority, tmp_path, caplog
):
    files = authority.certificate("elsewhere", "DNS:elsewhere.test")
    other = Elixir(epmd, "elsewhere", tmp_path, *erlang_options(files, tmp_path))
    assert nodes.ping(other.name) == "pang"
    assert "IP address mismatch" in caplog.text
    other.stop()


def test_bsec_01_and_02_other_machines_are_dialed_with_tls(node, monkeypatch):
    dialed = []

    def connect(address):
        dialed.append(address[0])
        raise ConnectionRefusedError

    monkeypatch.setattr(node.router.beams._places, "_connect", connect)
    assert nodes.ping("ex@192.0.2.1") == "pang"
    assert dialed == ["192.0.2.1"]


def test_dist_14_lengths_in_the_handshake_have_four_bytes(epmd, node, tls):
    process.register(process.self_pid(), "main")
    peer = Peer(epmd, PY, tls=client(tls))
    assert peer.accepted
    peer.sock.sendall(TICK)
    assert peer.receive() == []
    to_main = (6, peer.me, Atom(""), Atom("main"))
    peer.sock.sendall(peer.frame(to_main, "x" * 300_000) + peer.frame(to_main, "short"))
    assert process.receive(str, timeout=STEP_TIMEOUT) == "x" * 300_000
    assert process.receive(str, timeout=STEP_TIMEOUT) == "short"
    peer.close()


def test_dist_05_no_call_fails_when_both_sides_dial_at_once_with_tls(epmd, elixir, tls):
    both_dial_at_once(epmd, elixir, tls=tls)


@pytest.mark.parametrize("dials", ["python", "elixir"])
def test_messages_of_all_sizes_pass_in_both_directions_at_once(elixir, node, dials):
    """Threads send while others do and the connection is read, and the keys change."""
    there, done = At("counter", elixir.name), []
    if dials == "elixir":
        assert elixir.run(f'Node.ping(:"{PY}")') == ":pong"

    def calls(size):
        for number in range(20):
            text = chr(97 + number) * size
            assert gen_server.call(there, (Atom("echo"), text), STEP_TIMEOUT) == text
        done.append(size)

    sizes = [1, 16_000, 17_000, 70_000, 1_000_000]
    for size in sizes:
        process.spawn(calls, size)
    eventually(lambda: len(done) == len(sizes), STEP_TIMEOUT)


def test_a_process_waits_for_a_node_that_takes_too_little_with_tls(epmd, node, tls):
    peer = Peer(epmd, PY, tls=client(tls))
    sent = []

    def sends():
        for number in range(50):
            process.send(At("any", peer.name), str(number) * 500_000)
            sent.append(number)

    process.spawn(sends)
    eventually(lambda: node.connections.busy, STEP_TIMEOUT)
    assert len(sent) < 50
    for number in range(50):
        while len(terms := peer.receive()) < 2:
            pass
        assert terms[1] == str(number) * 500_000
    eventually(lambda: len(sent) == 50, STEP_TIMEOUT)
    peer.close()


def test_bsec_09_a_silent_client_is_dropped_before_tls(epmd, tls):
    with python(epmd, beam={"tls": tls}, timings={"handshake_timeout": 0.5}) as node:
        with socket.create_connection(
            ("127.0.0.1", port_of(epmd, PY).port), STEP_TIMEOUT
        ) as silent:
            assert silent.recv(1) == b""
        assert not node.router.beams._greetings


def test_replaced_certificates_are_used_without_a_restart(epmd, elixir, authority, tmp_path):
    files = Authority(tmp_path).certificate("replaced")
    often = {"renewal_interval": 0.05}
    with python(epmd, beam={"tls": files}, timings=often) as node, node.attached():
        assert nodes.ping(elixir.name) == "pang"
        valid = authority.certificate("valid")
        for old, new in ((files.ca, valid.ca), (files.cert, valid.cert), (files.key, valid.key)):
            shutil.copy(new, old)  # for a moment the key does not belong to the certificate
        until(lambda: nodes.ping(elixir.name) == "pong")


def test_files_that_cannot_be_used_are_refused(authority, tls, tmp_path):
    with pytest.raises(BadArgument, match="no such file"):
        Tls(tls.ca, str(tmp_path / "missing.pem"), tls.key)
    with pytest.raises(BadArgument, match="no such file"):
        Tls(None, tls.cert, tls.key)
    with pytest.raises(BadArgument, match="mismatch"):
        Tls(tls.ca, tls.cert, authority.certificate("another").key)
    with pytest.raises(BadArgument, match="expected PEM files, with the private key"):
        Tls(tls.ca, tls.cert)
    both = tmp_path / "both.pem"
    both.write_text(Path(tls.cert).read_text() + Path(tls.key).read_text())
    Tls(tls.ca, str(both))
    locked = tmp_path / "locked.key"
    lock = ["openssl", "pkey", "-aes256", "-passout", "pass:secret", "-in", tls.key, "-out"]
    subprocess.run([*lock, str(locked)], check=True, capture_output=True)
    with pytest.raises(BadArgument, match="without a password"):
        Tls(tls.ca, tls.cert, str(locked))


@pytest.mark.parametrize("options", [{"tls": "ca.pem"}, {"allow_plain_tcp": True}])
def test_bad_options_for_tls_are_refused(epmd, tls, options):
    with pytest.raises(BadArgument, match="tls="):
        python(epmd, beam={"tls": tls, **options})


def test_a_node_says_that_it_cannot_listen_at_its_address(epmd, tls):
    options = {"cookie": "x" * 40, "discovery": [], "host": "127.0.0.1"}
    with pytest.raises(NodeError, match=r"cannot accept BEAM nodes at 192\.0\.2\.1"):
        start_node("py@192.0.2.1", beam=Beam(COOKIE, epmd.port, tls=tls), **options)
