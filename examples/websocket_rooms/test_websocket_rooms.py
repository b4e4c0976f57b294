"""The rooms on two nodes, each a uvicorn in an OS process of its own."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from websockets.sync.client import ClientConnection, connect

from otpy.testing import eventually

ROOT = Path(__file__).parents[2]
SERVER = [sys.executable, "-m", "uvicorn", "examples.websocket_rooms.app:app", "--port", "0"]
ROOMS = [f"room{number}" for number in range(12)]
TIMEOUT = 60.0  # seconds; for a busy machine


class Server:
    """A uvicorn on a free port."""

    def __init__(self, folder: Path, number: int) -> None:
        # The directories in which nodes of one user find each other: only those of this test.
        own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
        self.log = folder / f"server-{number}.log"
        with self.log.open("w") as log:
            self.child = subprocess.Popen(
                SERVER, cwd=ROOT, env={**os.environ, **own}, stderr=log, stdout=log
            )

    def address(self) -> str | None:
        found = re.search(r"running on http://(\S+)", self.log.read_text())
        return found and found[1]

    def enter(self, room: str, name: str) -> ClientConnection:
        return connect(f"ws://{self.address()}/rooms/{room}?name={name}", proxy=None)


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[[], Server]]:
    made: list[Server] = []

    def one() -> Server:
        made.append(Server(tmp_path, len(made)))
        eventually(made[-1].address, TIMEOUT)
        return made[-1]

    yield one
    for server in made:
        server.child.kill()
        server.child.wait()


def heard(client: ClientConnection) -> tuple[int, str, str]:
    line = json.loads(client.recv(TIMEOUT))
    return line["number"], line["from"], line["text"]


def test_clients_chat_while_the_node_of_their_rooms_stops(start: Callable[[], Server]) -> None:
    old = start()  # it is alone, so all rooms start there
    for room in ROOMS:
        with old.enter(room, "ann") as ann:
            ann.send("hello")
            assert heard(ann) == (1, "ann", "hello")
    new = start()
    with ExitStack() as stack:
        bobs = [stack.enter_context(new.enter(room, "bob")) for room in ROOMS]
        assert [heard(bob) for bob in bobs] == [(1, "ann", "hello")] * len(ROOMS)
        old.child.terminate()
        number, is_over = 1, False
        while not is_over:
            number, is_over = number + 1, old.child.poll() is not None
            for bob in bobs:
                bob.send(f"text {number}")
            assert [heard(bob) for bob in bobs] == [(number, "bob", f"text {number}")] * len(ROOMS)
    assert "ERROR" not in old.log.read_text() + new.log.read_text()
