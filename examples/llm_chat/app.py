"""A chat with a language model. Start it, and open http://localhost:8000::

    pip install fastapi uvicorn websockets
    uvicorn examples.llm_chat.app:app

During an answer, try the stop button, open the same address in a second tab, or restart the server.
``model.py`` shows how to use a real model. There is no login, so anybody who knows the address of a
conversation can take part in it.

The data is in the SQLite file ``llm_chat.db``, unless ``LLM_CHAT_STORE`` has another URL.
To run it on several hosts, set ``OTPY_CLUSTER`` to that URL too. Also give all hosts the same
random ``OTPY_COOKIE``; ``docs/cluster.md`` says why.
"""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import anyio
from fastapi import Body, FastAPI, HTTPException, WebSocket, WebSocketDisconnect
from fastapi.responses import FileResponse

from examples.llm_chat.conversation import Conversation, children
from otpy import aio, asgi, pubsub

Question = Annotated[str, Body(embed=True, min_length=1, max_length=10_000)]

# The deadline of a stop leaves room for the 20 seconds in which an answer may finish.
lifespan = asgi.lifespan(children, strategy="one_for_one", node="llm_chat", shutdown=25)
app = FastAPI(lifespan=lifespan)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@app.post("/chats/{chat}", status_code=202)
async def ask(chat: str, question: Question) -> None:
    if not await aio.horde.call("chats", (Conversation, chat), Conversation.ask(question)):
        raise HTTPException(409, "the previous question is still being answered")


@app.post("/chats/{chat}/stop")
async def stop(chat: str, turn_id: Annotated[str, Body(embed=True)]) -> None:
    await aio.horde.call("chats", (Conversation, chat), Conversation.stop(turn_id))


# When uvicorn stops, it closes its WebSockets. It would wait for a stream of server-sent events
# to end, so a single open page would hold up a deploy.
@app.websocket("/chats/{chat}")
async def follow(socket: WebSocket, chat: str) -> None:
    await socket.accept()
    try:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(send_drafts, socket, chat)
            tasks.start_soon(send_history, socket, chat)
            while True:
                await socket.receive_text()  # raises when the socket closes, which ends both tasks
    except* WebSocketDisconnect:
        pass


async def send_drafts(socket: WebSocket, chat: str) -> None:
    async with aio.attached():  # this task subscribes and receives, so it must be a process
        pubsub.subscribe("drafts", chat)
        while True:
            await socket.send_json(await aio.receive())


async def send_history(socket: WebSocket, chat: str) -> None:
    async for turns in aio.horde.watch("chats", (Conversation, chat), Conversation.history()):
        await socket.send_json({"turns": [asdict(turn) for turn in turns]})
