"""The steps by which a link moves to a Unix socket, and what can go wrong at each of them.

These tests make the offers themselves. Those of ``tests/cluster/test_busy_links.py`` cause them.
"""

import errno
import itertools
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from unittest.mock import Mock

import pytest

from otpy._distribution import _direct
from otpy._distribution.outbox import OVERLOAD_BYTES
from otpy._distribution.transport import MAX_FRAME, READ_TURN_TIME, Timings
from otpy._system import packet_sockets
from otpy._system.sockets import Ends
from otpy.testing import Proxy, eventually
from tests.distribution import ways
from tests.distribution.meshes import meshed, needs_ipv6
from tests.helpers import programs
from tests.helpers.programs import PYTHON
from tests.helpers.sessions import end_session

pytestmark = pytest.mark.linux

A, B = "a@127.0.0.1", "b@127.0.0.1"
PATIENCE = 60.0  # seconds
PATIENT = {"net_ticktime": 600.0, "timings": Timings(handshake_timeout=600.0)}


@pytest.fixture(autouse=True)
def _only_the_test_offers_and_nothing_leaks(monkeypatch):
    ways.force("zeromq", monkeypatch)
    before = set(packet_sockets._OPEN)
    yield
    eventually(lambda: before.issuperset(packet_sockets._OPEN))


class Stream:
    """Numbered messages on the link from one node to another."""

    def __init__(self, sender, receiver):
        eventually(lambda: meshed(sender, receiver))
        self.sender, self.receiver = sender, receiver
        self.link = sender.router.routing.up[receiver.name]
        self.readers = receiver.router.wire.readers
        self.sent = 0

    def send(self, size=0):
        self.sender.send(self.receiver.pid(), (self.sent, bytes(size)))
        self.sent += 1
        run(self.sender, self.link.push)

    def fill(self):
        while not self.link.outbox.full:
            self.send(30_000)

    def offer(self):
        run(self.sender, self.link.offer)
        return self.link.listener

    def switch(self):
        self.offer()
        eventually(lambda: self.link.is_direct and self.readers.switched)

    def numbers(self):
        return [number for number, _ in self.receiver.got()]

    def check(self):
        """Check that the link still works, and has delivered everything in order."""
        self.send()
        eventually(lambda: len(self.numbers()) >= self.sent)
        assert self.numbers() == list(range(self.sent))
        assert not self.receiver.got("down")


@pytest.fixture
def stream(join):
    return Stream(join(A, **PATIENT), join(B, **PATIENT))


@pytest.fixture
def back(stream):
    return Stream(stream.receiver, stream.sender)


def run(node, job):
    """Return the result of a job on a node's I/O thread."""
    result = Future()
    node.router.wire.soon(lambda: result.set_result(job()))
    return result.result(PATIENCE)


@contextmanager
def held(node, then=lambda: None):
    """Keep a node's I/O thread from reading. Afterwards, the first thing it does is ``then``."""
    begun, over = threading.Event(), threading.Event()

    def hold():
        begun.set()
        over.wait(PATIENCE)
        then()

    node.router.wire.soon(hold)
    assert begun.wait(PATIENCE)
    try:
        yield
    finally:
        over.set()


def caller(listener):
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    sock.settimeout(PATIENCE)
    sock.connect(f"\0otpy-{listener.offer.name}")
    return sock


# The switch.


def test_both_directions_keep_their_order_across_the_switch(stream, back):
    def talk(one):
        for _ in range(10):
            one.send(200_000)
        one.offer()
        while not one.link.is_direct:
            one.send()
        for size in (0, 200_000, 60_000) * 10:
            one.send(size)
        one.check()

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(talk, (stream, back)))


@pytest.mark.parametrize("is_full", [False, True])
def test_the_socket_does_not_overtake_what_waits_in_zeromq(stream, is_full):
    switch_to, taken = stream.link.switch_to, Future()
    stream.link.switch_to = taken.set_result
    offer, stream.link.offer = stream.link.offer, lambda: None  # the delay must not cause another
    run(stream.sender, offer)
    sock = taken.result(PATIENCE)
    with held(stream.receiver):
        stream.send()
        if is_full:
            stream.fill()
            stream.send(3_000_000)
        run(stream.sender, lambda: switch_to(sock))
        stream.send()
    eventually(lambda: stream.link.is_direct)
    stream.check()


@pytest.mark.parametrize(
    ("named", "host"),
    [
        ("127.0.0.1", "0.0.0.0"),
        ("127.0.0.2", None),
        ("localhost", None),
        pytest.param("::1", None, marks=needs_ipv6),
        pytest.param("127.0.0.1", "::", marks=needs_ipv6),
    ],
)
def test_each_kind_of_address_switches(join, named, host):
    cookie = os.urandom(24).hex()
    stream = Stream(*(join(f"{short}@{named}", cookie, host=host, **PATIENT) for short in "ab"))
    stream.switch()
    stream.check()


def test_the_longest_frame_fits_through_the_socket(stream):
    stream.switch()
    run(stream.sender, lambda: stream.link.control(b"T" * MAX_FRAME))
    stream.check()


def test_a_full_socket_makes_the_peer_busy_until_it_reads(stream):
    stream.switch()
    # No timer helps, so only the socket's event can resume the link.
    stream.link.retrying, stream.link.wire.poll_later = True, lambda: None
    eventually(lambda: not stream.link.wire.poll_planned)
    with held(stream.receiver):
        stream.fill()
        assert B in stream.sender.connections.busy
    eventually(lambda: len(stream.numbers()) == stream.sent)
    stream.check()
    assert not stream.sender.connections.busy


def test_a_peer_that_does_not_read_the_socket_is_overloaded(stream, caplog):
    stream.switch()
    with held(stream.receiver):
        while not stream.sender.got("down"):
            stream.send(60_000)
            assert stream.sent * 60_000 < 2 * OVERLOAD_BYTES
    eventually(lambda: "reads too slowly" in caplog.text and stream.receiver.got("down"))


@pytest.mark.usefixtures("usual_ctrl_c")
def test_ctrl_c_at_any_line_of_a_large_send_loses_and_repeats_no_piece(stream):
    def trace(frame, event, arg):
        if frame.f_code.co_name not in ("_turn", "_flush", "frame", "_piece", "send"):
            return None
        if event == "line" and next(lines) == at:
            signal.raise_signal(signal.SIGINT)
        return trace

    stream.switch()
    for at in itertools.count():  # noqa: B007 - ``trace`` reads it
        lines, before = itertools.count(), sys.gettrace()
        with held(stream.sender):  # so that this thread sends the pieces
            stream.sender.send(stream.receiver.pid(), (stream.sent, bytes(100_000)))
            stream.sent += 1
            sys.settrace(trace)
            try:
                with suppress(KeyboardInterrupt):
                    stream.link.push()
                    break
            finally:
                sys.settrace(before)
        stream.check()
    stream.check()
    assert at > 50


# Links that stay on ZeroMQ.


@pytest.mark.parametrize("step", ["libc", "listen", "connect", "accept"])
def test_a_link_stays_if_a_step_fails(stream, monkeypatch, caplog, step):
    caplog.set_level(logging.DEBUG, "otpy.mesh")
    monkeypatch.setattr(packet_sockets, step, Mock(side_effect=OSError(errno.EMFILE, "no files")))
    stream.offer()
    eventually(lambda: "stays on ZeroMQ: [Errno 24] no files" in caplog.text)
    stream.check()
    assert not stream.link.is_direct


def test_an_offer_expires_and_is_repeated_after_more_traffic(stream, caplog):
    caplog.set_level(logging.DEBUG, "otpy.mesh")
    stream.check()
    with held(stream.receiver):
        stream.link.wire.handshake_timeout = 0.0
        listener = stream.offer()
        eventually(lambda: "has not connected" in caplog.text and not listener.sockets)
    stream.link.wire.handshake_timeout = PATIENCE
    stream.check()
    assert not stream.link.is_direct
    eventually(lambda: stream.send() or "moves to a Unix socket" in caplog.text)
    stream.check()


def test_a_link_to_another_host_makes_no_offer(stream):
    stream.link.ends = Ends(("192.0.2.1", 40000), ("192.0.2.2", 4370))
    assert stream.offer() is None


def test_a_malformed_offer_or_switch_is_ignored(stream):
    run(stream.sender, lambda: [*map(stream.link.control, (b"U", b"U\x91\x01", b"X"))])
    stream.check()


def test_callers_without_the_secret_get_nothing_and_do_not_spoil_the_offer(stream):
    with ExitStack() as stack:
        with held(stream.receiver):
            listener = stream.offer()
            with caller(listener) as wrong:
                wrong.send(bytes(_direct.SECRET_BYTES))
                assert wrong.recv(1) == b""
            silent = [stack.enter_context(caller(listener)) for _ in range(_direct.MAX_CALLERS + 1)]
            assert silent[0].recv(1) == b""
        eventually(lambda: stream.link.is_direct)
        stream.check()
        assert {sock.recv(1) for sock in silent} == {b""}


OTHER_USER = """
import contextlib, os, socket, sys
role, name, secret = sys.argv[1:]
try:
    os.setuid(os.geteuid() + 1)
except OSError:
    sys.exit()
sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
if role == "listens":
    sock.bind("\\0otpy-" + name)
    sock.listen()
print("ready", flush=True)
with contextlib.suppress(ConnectionError):
    if role == "listens":
        sock = sock.accept()[0]
    else:
        sock.connect("\\0otpy-" + name)
        sock.send(bytes.fromhex(secret))
    sock.settimeout(30)
    assert sock.recv(100) == b""
"""


@contextmanager
def other_user(role, name, secret=b""):
    """Run a program as another user, and check that its connection ends without any data."""
    command = [PYTHON, "-S", "-c", OTHER_USER, role, name, secret.hex()]
    with programs.running(command, stdout=subprocess.PIPE) as child:
        if not child.stdout.readline():
            pytest.skip("it needs root")
        yield
        assert child.wait() == 0


def test_another_user_is_refused_even_with_the_secret(stream):
    with held(stream.receiver):
        offer = stream.offer().offer
        with other_user("connects", offer.name, offer.secret):
            pass
        assert not stream.link.is_direct
    eventually(lambda: stream.link.is_direct)
    stream.check()


def test_another_user_is_not_told_the_secret():
    name = os.urandom(16).hex()
    with other_user("listens", name), pytest.raises(PermissionError):
        packet_sockets.connect(name, b"secret")


def test_a_link_through_a_proxy_stays_there_and_suffers_its_faults(join):
    a, b = (join(name, discovery=[], **PATIENT) for name in (A, B))
    with Proxy(("127.0.0.1", b.router.port)) as proxy:
        b.router.port = proxy.port  # the one that it announces
        a.router.join(B, b.router.address)
        stream, back = Stream(a, b), Stream(b, a)
        back.switch()
        stream.offer()
        stream.check()
        assert not stream.readers.sockets
        for fault in (proxy.silence, lambda: proxy.slow(PATIENCE)):
            fault()
            stream.send()
            back.check()
            assert len(stream.numbers()) < stream.sent
            proxy.heal()
            stream.check()
        proxy.cut()
        eventually(lambda: a.got("down") and b.got("down"))


# The end of a session.


@pytest.mark.parametrize("how", ["SHUT_RD", "SHUT_WR", "SHUT_RDWR"])
@pytest.mark.parametrize("end", ["writer", "reader"])
def test_a_failed_socket_ends_the_session_without_a_gap(stream, end, how):
    stream.switch()
    stream.check()
    a, b = stream.sender, stream.receiver
    sockets = {"writer": stream.link.writer.sock, "reader": stream.readers.sockets[stream.link.rid]}
    with held(b):
        stream.fill()
        sockets[end].shutdown(getattr(socket, how))
    eventually(lambda: stream.send() or (a.got("down") and b.got("down")))
    numbers = [body[0] for kind, body in b.log[: b.log.index(("down", A))] if kind == "inbound"]
    assert len(numbers) > 1
    assert numbers == list(range(len(numbers)))
    eventually(lambda: all(sock.fileno() == -1 for sock in sockets.values()))
    eventually(lambda: a.send(b.pid(), "again") or "again" in b.got())
    Stream(a, b).switch()


def test_an_idle_link_notices_that_its_socket_has_failed(stream):
    stream.switch()
    stream.link.send = lambda frame: None  # no frame reveals the failure
    run(stream.receiver, lambda: stream.readers.close(stream.link.rid))
    eventually(lambda: stream.sender.got("down") and stream.receiver.got("down"))


def make_slow(node):
    """Let each message take several turns of the I/O thread, by the clock of that thread."""
    wire, now = node.router.wire, node.clock.now
    wire.clock = Mock(now=lambda: now() + len(node.log) * 4 * READ_TURN_TIME)


@pytest.mark.parametrize("is_mutual", [False, True])
@pytest.mark.parametrize(("end", "reason"), [("stop", "bye"), ("crash", "connection_closed")])
def test_a_slow_reader_gets_the_last_messages_and_the_reason(stream, back, is_mutual, end, reason):
    stream.switch()
    if is_mutual:
        back.switch()
    b, seen = stream.receiver, Future()
    b.connections.peer_down = lambda _, why: seen.set_result((stream.numbers(), why))
    with held(b):
        make_slow(b)
        for _ in range(100):
            stream.send()
        getattr(stream.sender.router, end)()
    assert seen.result(PATIENCE) == (list(range(100)), reason)


def test_a_goodbye_through_zeromq_does_not_overtake_the_socket(stream, back):
    stream.switch()
    b = stream.receiver
    with held(b, then=lambda: b.router.on_reply(back.link, b"B")):
        for _ in range(10):
            stream.send()
    eventually(lambda: b.got("down"))
    assert stream.numbers() == list(range(10))


def test_a_closed_socket_does_not_overtake_the_goodbye_through_zeromq(stream, back):
    back.switch()
    a, b, seen = stream.sender, stream.receiver, Future()
    b.connections.peer_down = lambda _, why: seen.set_result((stream.numbers(), why))
    now = b.clock.now()
    b.router.wire.clock = Mock(now=lambda: now)  # the time for the goodbye does not run out
    run(a, lambda: back.readers.close(back.link.rid))
    eventually(lambda: not back.link.writer.is_open)
    stream.send()
    run(a, lambda: stream.link.control(a.router.goodbye()))
    assert seen.result(PATIENCE) == ([0], "bye")


def test_a_session_that_ends_closes_a_socket_that_was_never_read(stream):
    stream.link.switch_to = packet_sockets.close
    stream.offer()
    eventually(lambda: stream.readers.sockets)
    end_session(stream.sender.router, B)
    eventually(lambda: not stream.readers.sockets)


def test_a_session_that_ends_withdraws_its_offer(stream):
    with held(stream.receiver):
        listener = stream.offer()
        end_session(stream.sender.router, B)
        eventually(lambda: not listener.sockets)
