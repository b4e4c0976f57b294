"""A chat over WebSockets with a process for each room, which keeps the room's messages in order.

Start it several times, each time on another port. The programs find each other::

    uvicorn examples.websocket_rooms.app:app --port 8001

A client connects to ``ws://localhost:8001/rooms/garden?name=ann``, gets the room's messages so far
and then each new one, and sends texts. When a program stops, its rooms move to the others with
their messages. The clients of the other programs notice nothing.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from fastapi import FastAPI, WebSocket, WebSocketDisconnect

from otpy import GenServer, Ok, PubSub, ReceiveTimeout, aio, asgi, gen_server, horde, pubsub

CHECK_INTERVAL = 10.0  # seconds; a connection asks this often, in case it has missed a broadcast
Line = dict[str, Any]


@dataclass
class Chat:
    room: str
    lines: list[Line]


class Room(GenServer[Chat], green=True):
    """A room. It runs on one of the nodes, whichever nodes its clients are connected to."""

    def init(self, room: str) -> Ok[Chat]:
        return Ok(Chat(room, []))

    @gen_server.request
    def say(self, chat: Chat, name: str, text: str) -> None:
        line = {"number": len(chat.lines) + 1, "from": name, "text": text}
        chat.lines.append(line)
        pubsub.broadcast("news", chat.room, line["number"])

    @gen_server.request
    def lines_after(self, chat: Chat, number: int) -> list[Line]:
        return chat.lines[number:]


children = [
    (PubSub, {"name": "news"}),
    horde.child_spec(name="rooms", idle_timeout=timedelta(hours=1)),
]
app = FastAPI(lifespan=asgi.lifespan(children, strategy="one_for_one", node="rooms"))


async def forward(socket: WebSocket, room: str) -> None:
    """Send the lines of a room to a client. A broadcast only says that there are new ones."""
    async with aio.attached():  # this task subscribes and receives, so it must be a process
        pubsub.subscribe("news", room)
        latest = 0
        while True:
            for line in await aio.horde.call("rooms", (Room, room), Room.lines_after(latest)):
                await socket.send_json(line)
                latest = line["number"]
            with suppress(ReceiveTimeout):
                while await aio.receive(int, timeout=CHECK_INTERVAL) <= latest:
                    pass


@app.websocket("/rooms/{room}")
async def visit(socket: WebSocket, room: str, name: str) -> None:
    await socket.accept()
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(forward(socket, room))
            while True:
                text = await socket.receive_text()
                await aio.horde.call("rooms", (Room, room), Room.say(name, text))
    except* WebSocketDisconnect:
        pass
