"""Nodes that find each other by UDP, on the broadcast address of loopback only."""

import errno
import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from otpy._distribution._machines import gossip
from otpy._distribution.cookie import gossip_key, secret_key
from otpy._simulation.scheduler import VirtualClock
from otpy.discovery import Entry, Gossip, Here, LocalDirectory
from otpy.terms.pid import Creation
from otpy.testing._assertions import eventually
from tests.distribution.meshes import Join, meshed
from tests.helpers.ports import free_port
from tests.helpers.work import counted

pytestmark = pytest.mark.linux  # only its loopback carries broadcasts

BROADCAST = "127.255.255.255"
A, B, C = "a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"
COOKIE = "cookie of the tests"


@pytest.fixture
def air() -> Gossip:
    """What the nodes of a test speak on."""
    return Gossip(BROADCAST, free_port(), interval=0.1, expire_after=1.5)


@pytest.fixture
def ear(air: Gossip) -> Iterator[socket.socket]:
    """A stranger who hears and speaks there too."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as made:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        made.bind((BROADCAST, air.port))
        made.settimeout(5.0)
        yield made


def test_nodes_that_hear_each_other_become_a_mesh(join: Join, air: Gossip) -> None:
    nodes = [join(name, discovery=[air]) for name in (A, B, C)]
    eventually(lambda: meshed(*nodes))


def test_nodes_of_two_cookies_share_the_air_and_nothing_else(join: Join, air: Gossip) -> None:
    ours = [join(name, discovery=[air]) for name in (A, B)]
    theirs = [
        join(f"{n}@127.0.0.1", cookie="the other cookie", discovery=[air]) for n in ("x", "y")
    ]
    eventually(lambda: meshed(*ours) and meshed(*theirs))
    assert all("x@" not in name and "y@" not in name for name in ours[0].router.connections)


def test_what_is_signed_is_not_signed_with_the_key_of_the_connections() -> None:
    assert gossip_key(COOKIE) != secret_key(COOKIE)
    assert gossip_key(COOKIE) == gossip_key(COOKIE) != gossip_key("another cookie")


def test_garbage_does_no_harm(join: Join, air: Gossip, ear: socket.socket) -> None:
    a = join(A, discovery=[air])
    packet = eventually(lambda: ear.recv(2000))
    there = (BROADCAST, air.port)
    for junk in (b"", b"\x00", os.urandom(1400), packet[:-1], packet + b"x", packet[:14] * 400):
        for _ in range(50):
            ear.sendto(junk, there)
    b = join(B, discovery=[air])
    eventually(lambda: meshed(a, b))
    assert sorted(a.router.connections) == [B]


def test_a_dead_node_is_forgotten_and_its_words_repeated_bring_it_nowhere(
    join: Join, air: Gossip, ear: socket.socket
) -> None:
    b = join(B, discovery=[air])
    said = ear.recv(2000)
    a = join(A, discovery=[air])
    eventually(lambda: meshed(a, b))
    b.router.crash()
    eventually(lambda: a.router.discovery.get(B) is None)
    ear.sendto(said, (BROADCAST, air.port))
    c = join(C, discovery=[air])  # who never heard the dead node believes it, and reaches nobody
    ear.sendto(said, (BROADCAST, air.port))
    eventually(lambda: c.router.discovery.get(B) is not None)
    eventually(lambda: meshed(a, c))
    eventually(lambda: c.router.discovery.get(B) is None)
    assert a.router.discovery.get(B) is None
    assert meshed(a, c)


def test_a_node_that_drains_is_found_no_more_at_once(join: Join, air: Gossip) -> None:
    slow = Gossip(BROADCAST, air.port, interval=20.0, expire_after=60.0)
    a, b = join(A, discovery=[slow]), join(B, discovery=[slow])
    eventually(lambda: meshed(a, b))
    b.router.drain()
    eventually(lambda: a.router.discovery.get(B) is None)
    assert meshed(a, b)


def test_a_newcomer_hears_those_that_are_there_in_its_first_look(join: Join, air: Gossip) -> None:
    slow = Gossip(BROADCAST, air.port, interval=20.0, expire_after=60.0)
    join(A, discovery=[slow])
    b = join(B, discovery=[slow])
    assert [entry.name for entry in b.router.discovery.first(5.0)] == [A]


class Air:
    """A socket on a network that can be down. It brings one packet, and then none."""

    down = True

    def __init__(self, packet: bytes) -> None:
        self.packets = [packet]

    def settimeout(self, seconds: float) -> None:
        """It never waits."""

    def sendto(self, packet: bytes, address: object) -> None:
        if self.down:
            raise OSError(errno.ENETUNREACH, "Network is unreachable")

    def recv(self, size: int) -> bytes:
        if not self.packets:
            raise BlockingIOError
        return self.packets.pop()


def test_a_network_that_is_down_is_logged_once_and_others_are_still_heard(air, caplog):
    clock = VirtualClock()
    here = Here(Entry(A, "127.0.0.1", 1), Creation(1, A, 1), COOKIE, clock)
    opened = air.open(here)
    opened.socket.close()
    other = gossip.Gossip(gossip_key(COOKIE), Creation(1, B, 1), "127.0.0.1", 2, 10.0)
    opened.socket = Air(other.say())
    for opened.socket.down in (True, False, True):
        for _ in range(20):
            assert [entry.name for entry in opened.found()] == [B]
            clock.time += air.interval / 5
    assert caplog.text.count("cannot announce this node") == 2


@pytest.mark.parametrize("way", ["gossip", "directory"])
@pytest.mark.parametrize("count", [2, 20])
@pytest.mark.long
def test_nodes_that_join_at_once_become_a_full_mesh(
    join: Join, air: Gossip, tmp_path: Path, way: str, count: int
) -> None:
    strategy = air if way == "gossip" else LocalDirectory(tmp_path)
    with ThreadPoolExecutor(count) as pool:
        names = [f"n{number}@127.0.0.1" for number in range(count)]
        starting = [pool.submit(join, name, discovery=[strategy]) for name in names]
        nodes = [started.result() for started in starting]
    eventually(lambda: meshed(*nodes), 60.0)


def steps_of_a_packet(count: int) -> float:
    """Return the work that a packet takes when ``count`` nodes are heard."""
    key = gossip_key(COOKIE)
    listener = gossip.Gossip(key, Creation(1, A, 1), "127.0.0.1", 1, 10.0)
    others = [
        gossip.Gossip(key, Creation(1, f"n{n}@127.0.0.1", 1), "127.0.0.1", 1, 10.0)
        for n in range(count)
    ]
    packets = [other.say() for _ in range(10) for other in others]
    with counted(copies=True) as work:
        for packet in packets:
            listener.receive(packet, 0.0)
    assert len(listener.entries(0.0)) == count
    return work.steps / len(packets)


def test_a_packet_costs_no_more_among_many_nodes_than_among_few() -> None:
    assert steps_of_a_packet(200) < 1.5 * steps_of_a_packet(20)
