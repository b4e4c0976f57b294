"""The jukebox, through its port."""

import socket
from collections.abc import Iterator

import pykka
import pytest

from examples.pykka_jukebox.jukebox import children
from otpy import process, supervisor
from otpy.testing import eventually


@pytest.fixture
def port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        free: int = probe.getsockname()[1]
    tree = supervisor.start_link(children(free))
    yield free
    supervisor.stop(tree)


def send(port: int, command: bytes) -> str | None:
    """Return the answer to a command, or None if nobody listens."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
            connection.sendall(command + b"\n")
            with connection.makefile() as lines:
                return lines.readline().strip()
    except ConnectionError:
        return None


def test_a_client_fills_the_playlist(port: int) -> None:
    assert send(port, b"add So What") == send(port, b"add Blue in Green") == "ok"
    assert send(port, b"next") == "ok"
    assert send(port, b"list") == "Blue in Green"
    assert process.actor_ref("player").proxy().playing.get() == "So What"


def test_the_remote_keeps_its_proxy_when_the_player_restarts(port: int) -> None:
    remote, player_has_stopped = (
        process.whereis("remote"),
        process.actor_ref("player").actor_stopped,
    )
    send(port, b"next")
    assert player_has_stopped.wait(10)
    eventually(lambda: send(port, b"add So What") == "ok")
    assert send(port, b"list") == "So What"
    assert process.whereis("remote") == remote


def test_a_restarted_remote_gets_its_port_again(port: int) -> None:
    send(port, b"add So What")
    assert not send(port, b"\xff")
    eventually(lambda: send(port, b"list") == "So What")


def test_actors_that_the_program_stops_stay_stopped() -> None:
    tree = supervisor.start_link(children(port=0))
    assert pykka.ActorRegistry.stop_all() == [True, True]
    eventually(lambda: [child.pid for child in supervisor.which_children(tree)] == [None, None])
    supervisor.stop(tree)
