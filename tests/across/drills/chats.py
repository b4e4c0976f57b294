"""The example ``llm_chat``, with a model whose turns take a fixed time, and a streaming route."""

import asyncio

from fastapi.responses import StreamingResponse

from examples.llm_chat import model
from examples.llm_chat.app import app
from examples.llm_chat.conversation import Conversation
from otpy import GenServer, Ok, aio, gen_server, pubsub
from otpy._runtime._current import current
from otpy.horde._key.horde import find

TURN_TIME = 8  # seconds
answers = set()


async def generate(messages):
    print(f"turn of {messages[-1]['content']} begins", flush=True)
    for _ in range(TURN_TIME):
        await asyncio.sleep(1)
        yield "word "


model.generate = generate


@app.get("/turns/{chat}")
async def turns(chat: str):
    return await aio.horde.call("chats", (Conversation, chat), Conversation.history(), 60)


@app.get("/members")
def members():
    return len(find(current().node, "chats").replica.exchange.peers) + 1


class Transcript(GenServer):
    def init(self, chat):
        return Ok([])

    @gen_server.request
    def add(self, lines, line):
        lines.append(line)

    @gen_server.request(read_only=True)
    def lines(self, lines):
        return lines


async def answer(chat, client_has_left):
    pubsub.broadcast("drafts", chat, "first word")
    await client_has_left.wait()
    pubsub.broadcast("drafts", chat, "second word")
    await aio.horde.call("chats", (Transcript, chat), Transcript.add("the whole answer"), 60)


@app.get("/stream/{chat}")
async def stream(chat: str):
    """Answer in an asyncio task, which the block that subscribes to its words has created."""

    async def words():
        client_has_left = asyncio.Event()
        try:
            async with aio.attached():
                pubsub.subscribe("drafts", chat)
                answers.add(task := asyncio.create_task(answer(chat, client_has_left)))
                task.add_done_callback(lambda _: print(f"answer of {chat} ends", flush=True))
                while True:
                    yield f"{await aio.receive(str)}\n"
        finally:
            client_has_left.set()

    return StreamingResponse(words())


@app.get("/lines/{chat}")
async def lines(chat: str):
    return await aio.horde.call("chats", (Transcript, chat), Transcript.lines(), 60)
