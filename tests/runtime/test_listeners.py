"""A killed process frees the port on which it waits for clients, on every system."""

import asyncio
import socket
import sys
import threading

import pytest

from otpy import Down, process, self_pid
from otpy.testing import Proxy, eventually

ANY_PORT = ("127.0.0.1", 0)


class Subclass(socket.socket):
    pass


def plain(test):
    listener = process.own(socket.create_server(ANY_PORT))
    process.send(test, listener.getsockname())
    listener.accept()


def of_a_subclass(test):
    listener = process.own(Subclass(fileno=socket.create_server(ANY_PORT).detach()))
    process.send(test, listener.getsockname())
    listener.accept()


def with_a_close_function(test):
    listener = socket.create_server(ANY_PORT)
    process.own(listener, lambda: listener.close())
    process.send(test, listener.getsockname())
    listener.accept()


def on_the_pool(test):
    listener = process.own(socket.create_server(ANY_PORT))

    def accept():
        process.send(test, listener.getsockname())
        listener.accept()

    process.blocking(accept)


def start_and_kill(body, **options):
    pid, _ = process.spawn_monitor(body, self_pid(), **options)
    address = process.receive(tuple, timeout=30)
    process.exit(pid, "kill")
    process.receive(Down, timeout=30)
    return address


@pytest.mark.parametrize("body", [plain, of_a_subclass, with_a_close_function, on_the_pool])
def test_the_port_is_free_when_the_monitors_fire(node, capture_reports, body):
    address = start_and_kill(body, green=body is on_the_pool)
    if sys.platform == "win32":  # Wine keeps the port until the aborted ``accept`` has returned
        eventually(lambda: not node.resources.table)
    socket.create_server(address).close()
    eventually(lambda: not node.orphans and not node.resources.table)
    assert not capture_reports.labelled("close_failed")


def test_a_thread_that_waits_for_a_datagram_ends(node):
    def body(test):
        sock = process.own(socket.socket(type=socket.SOCK_DGRAM))
        sock.bind(ANY_PORT)
        process.send(test, sock.getsockname())
        sock.recvfrom(1)

    address = start_and_kill(body)
    eventually(lambda: not node.orphans and not node.resources.table)
    with socket.socket(type=socket.SOCK_DGRAM) as successor:
        successor.bind(address)


def test_a_thread_that_reads_from_a_silent_client_ends(node):
    def body(test):
        with process.own(connection).makefile("rb") as lines:
            process.send(test, ())
            lines.readline()

    client, connection = socket.socketpair()
    with client:
        start_and_kill(body)
        eventually(lambda: not node.orphans and not node.resources.table)


def test_the_descriptor_of_an_async_process_stays_valid_for_its_event_loop(node):
    async def body(test):
        listener = process.own(socket.create_server(ANY_PORT))
        listener.setblocking(False)
        address = listener.getsockname()
        process.send(test, address)
        try:
            await asyncio.get_running_loop().sock_accept(listener)
        finally:
            killed.wait(30)
            if sys.platform != "win32":
                socket.create_server(address).close()
            descriptors.append(listener.fileno())

    killed = threading.Event()
    descriptors = []
    start_and_kill(body)
    killed.set()
    eventually(lambda: not node.resources.table)
    (descriptor,) = descriptors
    assert descriptor != -1


def test_a_closed_proxy_frees_its_port():
    with socket.create_server(ANY_PORT) as server, Proxy(server.getsockname()) as proxy:
        address = ("127.0.0.1", proxy.port)
        with socket.create_connection(address):
            server.accept()[0].close()
    socket.create_server(address).close()
