"""The log of refused connections: on both sides, with the real reason, once in a while."""

import logging
import re
import socket
import threading

import pytest

from otpy._distribution.refusals import LINE_INTERVAL, Refusals
from otpy._distribution.transport import Timings
from otpy.testing import eventually
from tests.distribution.meshes import meshed
from tests.helpers.sessions import open_session

A, B = "a@127.0.0.1", "b@127.0.0.1"
PAUSE = Timings().refusal_pause


def lines(caplog):
    return [record.getMessage() for record in caplog.records if record.name == "otpy.mesh"]


def test_both_sides_of_a_wrong_cookie_say_so_once(join, caplog):
    caplog.set_level(logging.WARNING, "otpy.mesh")
    a = join(A, discovery=[])
    b = join(B, discovery=[], cookie="another cookie altogether")
    b.router.join(A, f"tcp://127.0.0.1:{a.router.port}")
    eventually(lambda: len(lines(caplog)) == 2)
    a.router.stop()
    b.router.stop()
    told, other = sorted(lines(caplog))
    assert re.fullmatch(rf"{A} refused .* from (127\.0\.0\.1|an unknown host): wrong cookie", told)
    assert other.startswith(f"{B} -> {A} at ")
    assert "handshake refused (wrong cookie?)" in other
    assert other.endswith("both may run a job of one Global name without a quorum")


def test_a_stranger_without_curve_is_said_to_be_one(join, caplog):
    a = join(A, discovery=[])
    greeting = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"NULL".ljust(20, b"\0") + bytes(32)
    with socket.create_connection(("127.0.0.1", a.router.port)) as stranger:
        stranger.sendall(greeting)
        [line] = eventually(lambda: lines(caplog))
    assert line.endswith("it speaks ZeroMQ, but is not a node")


def test_who_ends_in_the_handshake_is_not_said_to_have_a_wrong_cookie(join, caplog):
    """As a node that is killed then: it takes one connection, closes it, and is gone."""
    a = join(A, discovery=[])
    with socket.create_server(("127.0.0.1", 0)) as dying:
        port = dying.getsockname()[1]

        def die():
            connection, _ = dying.accept()
            dying.close()
            connection.recv(10)
            connection.close()

        end = threading.Thread(target=die)
        end.start()
        a.router.join(B, f"tcp://127.0.0.1:{port}")
        end.join(5)
    assert not open_session(a.router, B, 1.0)
    assert lines(caplog) == []


def test_who_does_not_answer_in_time_is_busy(join, caplog):
    a = join(A, discovery=[], timings=Timings(handshake_timeout=0.2))
    with socket.create_server(("127.0.0.1", 0)) as busy:
        a.router.join(B, f"tcp://127.0.0.1:{busy.getsockname()[1]}")
        [line] = eventually(lambda: lines(caplog))
    assert "the node is busy or suspended" in line
    assert "cookie" not in line


def test_a_monitor_that_nobody_reads_holds_up_no_socket(join):
    """More refusals than a monitor usually holds, while the I/O thread does something else."""
    a, b = join(A), join(B)
    eventually(lambda: meshed(a, b))
    held, over = threading.Event(), threading.Event()

    def hold():
        held.set()
        over.wait(30)

    a.router.wire.soon(hold)
    assert held.wait(5)
    for _ in range(1500):
        with socket.create_connection(("127.0.0.1", a.router.port)):
            pass
    with socket.create_connection(("127.0.0.1", a.router.port), timeout=10) as late:
        greeted = late.recv(1)  # by libzmq's thread, which serves all sockets of the node
    over.set()
    assert greeted == b"\xff"
    b.send(a.pid(), "still here")
    assert eventually(a.got) == ["still here"]


class Later:
    """The alarms of a transport, which the test rings."""

    def __init__(self):
        self.planned = []

    def __call__(self, seconds, job):
        self.planned.append((seconds, job))

    def ring(self):
        [(seconds, job)] = self.planned
        self.planned = []
        job()
        return seconds


@pytest.fixture
def later():
    return Later()


@pytest.fixture
def told():
    return []


@pytest.fixture
def refusals(later, told):
    return Refusals(later, PAUSE, lambda *report: told.append(report))


def test_many_refusals_are_a_line_now_and_one_in_a_while(refusals, later, told, caplog):
    refusals.node = A
    for number in range(10):
        refusals.refused(f"10.0.0.{number}", "wrong cookie")
    assert later.ring() == PAUSE
    refusals.refused("10.0.0.1", "wrong cookie")
    refusals.refused("10.0.0.1", "wrong cookie")
    assert later.ring() == LINE_INTERVAL
    assert later.ring() == LINE_INTERVAL
    assert later.planned == []
    first = ", ".join(f"10.0.0.{number}" for number in range(5))
    assert told == [
        (f"{first} and 5 other hosts", 10, "wrong cookie"),
        ("10.0.0.1", 2, "wrong cookie"),
    ]
    assert lines(caplog) == [
        f"{A} refused 10 connections from {first} and 5 other hosts: wrong cookie",
        f"{A} refused 2 connections from 10.0.0.1: wrong cookie",
    ]


def test_a_host_that_gets_in_at_last_was_not_refused(refusals, later, caplog):
    refusals.refused("10.0.0.1", "wrong cookie")
    refusals.let_in("10.0.0.1")
    later.ring()
    assert later.planned == []
    assert lines(caplog) == []


def test_a_node_that_stops_soon_tells_first(refusals, caplog):
    refusals.refused("10.0.0.1", "wrong cookie")
    refusals.end()
    assert lines(caplog) == ["a node that starts refused a connection from 10.0.0.1: wrong cookie"]
