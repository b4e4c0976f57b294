"""Each conversation is a durable server, and each answer is a saved task.

The task runs beside the server, which stays free to show its history or to stop the answer. A
deploy lets the answer finish. Only finished answers are saved, so after a kill it begins again.

``docs/chat-agents.md`` explains this file, and replaces its model by an agent with a tool.
"""

import os
from dataclasses import dataclass
from typing import Literal

from tenacity import stop_after_attempt

from examples.llm_chat import model
from otpy import GenServer, Ok, PubSub, gen_server, horde, pubsub

STORE = os.environ.get("LLM_CHAT_STORE", "sqlite:///llm_chat.db")
children = [
    (PubSub, {"name": "drafts"}),
    horde.child_spec(name="chats", store=STORE, idle_timeout=60),
]


@dataclass
class Turn:
    id: str  # of the task that writes the answer
    question: str
    answer: str = ""
    status: Literal["answering", "done", "stopped", "failed"] = "answering"


@horde.task_options(timeout=120, shutdown=20, stop=stop_after_attempt(3))
async def write_answer(chat: str, messages: list[dict[str, str]]) -> str:
    text = ""
    async for token in model.generate(messages):
        text += token.encode(errors="replace").decode()  # invalid Unicode could not be saved
        # Each draft has all the text so far, and replaces the previous one. That keeps a page
        # right if it opens late or misses a broadcast, or if the answer begins again.
        pubsub.broadcast("drafts", chat, {"id": horde.task_id(), "draft": text})
    return text


class Conversation(GenServer[list[Turn]], green=True):
    def init(self, chat: str) -> Ok[list[Turn]]:
        self.chat = chat
        return Ok([])

    @gen_server.request
    def ask(self, turns: list[Turn], question: str) -> bool:
        if turns and turns[-1].status == "answering":
            return False
        messages: list[dict[str, str]] = []
        for turn in turns:
            if turn.status == "done":
                messages.append({"role": "user", "content": turn.question})
                messages.append({"role": "assistant", "content": turn.answer})
        messages.append({"role": "user", "content": question})
        turn_id = horde.start_task(
            write_answer, self.chat, messages, then=Conversation.done, on_error=Conversation.failed
        )
        turns.append(Turn(turn_id, question))
        return True

    @gen_server.request
    def done(self, turns: list[Turn], answer: str) -> None:
        turns[-1].answer = answer
        turns[-1].status = "done"

    @gen_server.request
    def failed(self, turns: list[Turn], error: Exception) -> None:
        turns[-1].status = "failed"

    @gen_server.request
    def stop(self, turns: list[Turn], turn_id: str) -> None:
        if horde.cancel_task(turn_id):  # false if that answer has already ended
            turns[-1].status = "stopped"

    @gen_server.request(read_only=True)
    def history(self, turns: list[Turn]) -> list[Turn]:
        return turns
