"""A model for tests, which yields each token when the test says so.

It streams over a connection, as a real model does. So a test can step it in another program, and
can see that a stop closes the connection.
"""

import asyncio
import json
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing

TIMEOUT = 60.0  # seconds; for a busy machine


async def generate(port: int, messages: list[dict[str, str]]) -> AsyncIterator[str]:
    """Ask the ``Provider`` at a port. With the port bound, this replaces ``model.generate``."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(json.dumps(messages).encode() + b"\n")
        async for line in reader:
            yield json.loads(line)


class Answer:
    """The provider's end of one call of the model."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        connection.settimeout(TIMEOUT)
        with connection.makefile() as lines:
            self.messages = json.loads(lines.readline())

    def say(self, token: str) -> None:
        self.connection.sendall(json.dumps(token).encode() + b"\n")

    def finish(self) -> None:
        self.connection.close()

    def wait_until_cancelled(self) -> None:
        assert self.connection.recv(1) == b""


class Provider:
    """The server that the scripted model connects to."""

    def __init__(self) -> None:
        self.sockets = ExitStack()
        self.listener = self.sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(TIMEOUT)
        self.port: int = self.listener.getsockname()[1]

    def next_answer(self) -> Answer:
        """Wait until the model is called."""
        connection, _ = self.listener.accept()
        return Answer(self.sockets.enter_context(connection))

    def close(self) -> None:
        self.sockets.close()
