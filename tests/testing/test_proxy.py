"""The proxy of the test kit forwards, delays, holds back and cuts."""

import socket
import time
from contextlib import ExitStack

import pytest

from otpy.testing import Proxy

LONG = 30.0  # seconds; for a busy machine


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def server(stack):
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    listener.settimeout(LONG)
    return listener


@pytest.fixture
def proxy(stack, server):
    return stack.enter_context(Proxy(server.getsockname()))


@pytest.fixture
def dial(stack, proxy):
    return lambda: stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port), LONG))


@pytest.fixture
def ends(stack, server, dial):
    near, far = dial(), stack.enter_context(server.accept()[0])
    far.settimeout(LONG)
    near.sendall(b"hello")
    assert far.recv(5) == b"hello"
    return near, far


def stays_silent(connection):
    connection.settimeout(0.1)
    with pytest.raises(TimeoutError):
        connection.recv(1)
    connection.settimeout(LONG)


def test_the_answer_arrives_after_the_client_has_finished_sending(ends):
    near, far = ends
    near.shutdown(socket.SHUT_WR)
    assert far.recv(1) == b""
    far.sendall(b"!")
    assert near.recv(1) == b"!"


def test_a_slow_proxy_delays_each_direction(proxy, ends):
    proxy.slow(0.05)
    for source, sink in (ends, ends[::-1]):
        began = time.monotonic()
        source.sendall(b"x")
        assert sink.recv(1) == b"x"
        assert time.monotonic() - began >= 0.05


def test_a_silent_proxy_delivers_data_and_the_end_only_after_the_heal(proxy, ends):
    near, far = ends
    proxy.silence()
    far.sendall(b"x")
    near.shutdown(socket.SHUT_WR)
    stays_silent(near)
    stays_silent(far)
    proxy.heal()
    assert (near.recv(1), far.recv(1)) == (b"x", b"")


def test_a_cut_ends_old_and_new_connections_until_the_heal(proxy, server, ends, dial):
    proxy.cut()
    assert [end.recv(1) for end in (*ends, dial())] == [b""] * 3
    proxy.heal()
    dial().sendall(b"x")
    with server.accept()[0] as far:
        assert far.recv(1) == b"x"


def test_a_connection_that_the_server_refuses_ends():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        with (
            Proxy(deaf.getsockname()) as proxy,
            socket.create_connection(("127.0.0.1", proxy.port), LONG) as near,
        ):
            assert near.recv(1) == b""


def test_a_silent_proxy_can_be_closed(proxy, ends):
    proxy.silence()
    ends[0].sendall(b"x")
    proxy.close()
    assert ends[1].recv(1) == b""
