"""Two candidates and a real WebSocket server. An election in memory stands in for PostgreSQL."""

import threading
from collections.abc import Callable, Iterator
from queue import Queue

import pytest
from websockets.protocol import State
from websockets.sync.server import ServerConnection, serve

from examples.price_feed.feed import children
from otpy import Pid, election, process, pubsub

TIMEOUT = 60.0  # seconds; for a busy machine
Supplier = tuple[str, Queue[ServerConnection]]


@pytest.fixture
def supplier(monkeypatch: pytest.MonkeyPatch) -> Iterator[Supplier]:
    """The URL of a feed, and the connections that it accepts."""
    monkeypatch.setenv("no_proxy", "*")
    accepted: Queue[ServerConnection] = Queue()

    def keep_open(connection: ServerConnection) -> None:
        accepted.put(connection)
        connection.recv_events_thread.join()

    with serve(keep_open, "127.0.0.1", 0) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"ws://127.0.0.1:{server.socket.getsockname()[1]}", accepted


def test_one_connection_at_a_time_and_a_new_one_when_it_closes(
    supplier: Supplier, start_supervised: Callable[..., Pid]
) -> None:
    url, accepted = supplier
    prices, listener = children(url, election.Memory("feed", ttl=TIMEOUT))
    start_supervised(prices)
    pubsub.subscribe("prices", "all")
    leader = start_supervised(listener, id="first")
    first = accepted.get(timeout=TIMEOUT)
    start_supervised(listener, id="second")
    first.send("1.20")
    assert process.receive(timeout=TIMEOUT) == (1, "1.20")

    election.resign(leader)
    second = accepted.get(timeout=TIMEOUT)
    assert first.protocol.state is not State.OPEN
    second.send("1.25")
    assert process.receive(timeout=TIMEOUT) == (2, "1.25")

    second.close()
    accepted.get(timeout=TIMEOUT).send("1.30")
    assert process.receive(timeout=TIMEOUT) == (3, "1.30")
    assert accepted.empty()
