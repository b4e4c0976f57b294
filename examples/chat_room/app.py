"""A chat whose rooms span all nodes: messages by pubsub, and who is there by presence.

Start it several times, each time on another port. The programs find each other::

    uvicorn examples.chat_room.app:app --timeout-graceful-shutdown 1 --port 8001

``GET /rooms/garden?name=ann`` enters a room and sends its events as they happen (server-sent
events). ``POST /rooms/garden?name=ann`` with a text says it. Whoever closes the connection, or
loses it with the server, has left.
"""

import json
from collections.abc import AsyncIterator
from typing import Any

from fastapi import FastAPI, Request
from fastapi.responses import StreamingResponse

from otpy import Presence, PubSub, ReceiveTimeout, aio, asgi, presence, pubsub, self_pid

CHAT = "chat"
QUIET = 10.0  # seconds until something is sent to notice that a client is gone


class Visitors(Presence[None]):
    """Notifies each room on this node when somebody comes or goes, on any node."""

    def handle_diff(self, diff: dict[str, Any], state: None) -> None:
        for room in diff:
            pubsub.local_broadcast(CHAT, room, {"here": names_in(room)})


def names_in(room: str) -> list[str]:
    return sorted(map(str, presence.list_(Visitors, room)))


app = FastAPI(
    lifespan=asgi.lifespan(
        [(PubSub, {"name": CHAT}), Visitors], strategy="one_for_one", node="chat"
    )
)


async def visit(room: str, name: str) -> AsyncIterator[str]:
    """Yield the events of a room. The task that does so is the process that is present."""
    pubsub.subscribe(CHAT, room)
    presence.track(Visitors, self_pid(), room, name, None)
    while True:
        try:
            yield f"data: {json.dumps(await aio.receive(dict, timeout=QUIET))}\n\n"
        except ReceiveTimeout:
            yield ": still here\n\n"


@app.get("/rooms/{room}")
async def enter(room: str, name: str) -> StreamingResponse:
    return StreamingResponse(visit(room, name), media_type="text/event-stream")


@app.post("/rooms/{room}")
async def say(room: str, name: str, request: Request) -> None:
    text = (await request.body()).decode()
    pubsub.broadcast(CHAT, room, {"from": name, "text": text})
