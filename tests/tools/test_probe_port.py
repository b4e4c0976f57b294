"""The port of ``otpy run --ops`` answers whatever other clients do, and they cost it little."""

import contextlib
import selectors
import socket
import struct
import threading

import pytest

from otpy.testing import eventually
from otpy.tools.run.probe_port import MAX_CONNECTIONS, TEXT, ProbeServer


def pages(path, accept):
    return 200, b"x" * int(path[1:]), TEXT


@pytest.fixture
def serve():
    """Start a server; return a function that connects to it."""
    with contextlib.ExitStack() as stack:

        def start(connection_time=60.0):
            server = stack.enter_context(ProbeServer(("127.0.0.1", 0), pages, connection_time))
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            stack.callback(server.shutdown)
            return lambda: stack.enter_context(socket.create_connection(server.server_address, 30))

        yield start


def ask(client, request):
    client.sendall(request + b" HTTP/1.1\r\nHost: here\r\n\r\n")
    with client.makefile("rb") as answer:
        head, _, body = answer.read().partition(b"\r\n\r\n")
    return head, body


def closed(clients):
    with selectors.DefaultSelector() as selector:  # ``select`` fails with many open files
        for client in clients:
            selector.register(client, selectors.EVENT_READ)
        return selector.select(0)


@pytest.mark.parametrize(("method", "body"), [(b"GET", b"xx"), (b"OPTIONS", b"xx"), (b"HEAD", b"")])
def test_the_methods_of_checks_are_answered(serve, method, body):
    head, found = ask(serve()(), method + b" /2")
    assert head.startswith(b"HTTP/1.0 200")
    assert b"Content-Length: 2" in head
    assert found == body


def test_a_silent_connection_is_closed(serve):
    assert serve(connection_time=0.1)().recv(1) == b""


def test_a_connection_that_never_ends_its_request_is_closed(serve):
    client = serve(connection_time=0.5)()

    def drip():
        with contextlib.suppress(OSError):
            client.send(b"x")
        return closed([client])

    eventually(drip, 30.0)


def test_silent_connections_make_room_for_a_probe(serve):
    connect = serve()
    silent = [connect() for _ in range(3 * MAX_CONNECTIONS)]
    assert ask(connect(), b"GET /2")[1] == b"xx"
    assert len(silent) - len(closed(silent)) == MAX_CONNECTIONS - 1


def test_clients_that_do_not_read_their_answers_lose_their_connections(serve):
    connect = serve(connection_time=1.0)
    for _ in range(MAX_CONNECTIONS):
        connect().sendall(b"GET /5000000 HTTP/1.0\r\n\r\n")
    assert ask(connect(), b"GET /2")[1] == b"xx"


@pytest.mark.parametrize("sent", [b"", b"GET /5000000 HTTP/1.0\r\n\r\n", b"\x16\x03\x01\xff\r\n"])
def test_a_client_that_resets_its_connection_leaves_no_line(serve, sent, capfd, caplog):
    connect = serve()
    before = set(threading.enumerate())
    with connect() as client:
        client.sendall(sent)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    assert ask(connect(), b"GET /2")[1] == b"xx"
    for thread in set(threading.enumerate()) - before:
        thread.join(30)
    assert (capfd.readouterr().err, caplog.text) == ("", "")


def test_a_page_that_raises_is_answered_with_500_and_logged(serve, capture_reports):
    assert ask(serve()(), b"GET /two")[0].startswith(b"HTTP/1.0 500")
    assert "the page '/two' failed" in capture_reports.texts[0]
