"""A socket that is sent to another OS process stays open until that process has taken it."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from otpy.peer._sent_sockets import send_socket, take_socket


@pytest.fixture
def sending():
    """Return the two ends of a connection, and the carrier in which the second waits unread."""
    ours, theirs = socket.socketpair()
    sender, receiver = socket.socketpair()
    with ThreadPoolExecutor() as threads, ours, sender, receiver:
        sent = threads.submit(send_socket, theirs, partial(socket.send_fds, sender, [b"!"]))
        receiver.recv(1, socket.MSG_PEEK)
        yield ours, theirs, receiver
        sent.result()


def test_the_sender_closes_the_socket_once_it_is_taken(sending):
    ours, theirs, receiver = sending
    _, fds, _, _ = socket.recv_fds(receiver, 1, 3)
    assert theirs.fileno() != -1
    with take_socket(fds) as taken:
        taken.sendall(b"a")
    assert ours.recv(1) == b"a"
    assert ours.recv(1) == b""


def test_the_sender_does_not_wait_for_a_receiver_that_has_ended(sending):
    ours, _, receiver = sending
    receiver.close()
    assert ours.recv(1) == b""


def test_the_sender_does_not_wait_for_a_receiver_that_drops_the_descriptors(sending):
    ours, _, receiver = sending
    for fd in socket.recv_fds(receiver, 1, 3)[1]:
        os.close(fd)
    assert ours.recv(1) == b""
