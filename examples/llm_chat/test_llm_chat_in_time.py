"""Conversations in simulated time. The store is a table in memory there, whatever its URL."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from examples.llm_chat import model
from examples.llm_chat.conversation import Conversation, children
from otpy import horde, minutes, supervisor
from otpy.testing import ClusterSimulation

NODE = "chat@sim"


def call(request: Any) -> Any:
    return horde.call("chats", (Conversation, "ann"), request)


@pytest.fixture
def sim() -> ClusterSimulation:
    return ClusterSimulation(1, (NODE,), start=lambda: supervisor.start_link(children))


def test_an_answer_begins_again_after_a_kill(sim: ClusterSimulation) -> None:
    sim.run(call, Conversation.ask("Tea?"))
    sim.let_pass(5)
    assert sim.run(call, Conversation.history())[0].status == "answering"
    sim.kill(NODE)
    sim.restart(NODE)
    sim.let_pass(minutes(1))
    [turn] = sim.run(call, Conversation.history())
    assert turn.status == "done"
    assert turn.answer.count('You said "Tea?"') == 1


@pytest.mark.parametrize("error", ["ConnectionError", "TimeoutError"])
def test_a_conversation_goes_on_after_its_model_has_failed_or_hung(
    sim: ClusterSimulation, caplog: pytest.LogCaptureFixture, error: str
) -> None:
    async def broken(messages: list[dict[str, str]]) -> AsyncIterator[str]:
        yield "Well, "
        if error == "ConnectionError":
            raise ConnectionError
        await asyncio.Event().wait()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(model, "generate", broken)
        sim.run(call, Conversation.ask("Tea?"))
        sim.let_pass(minutes(7))
    assert error in caplog.text

    assert sim.run(call, Conversation.ask("Coffee?"))
    sim.let_pass(30)
    first, second = sim.run(call, Conversation.history())
    assert (first.status, first.answer) == ("failed", "")
    assert second.status == "done"


def test_half_an_emoji_does_not_keep_an_answer_from_being_saved(
    sim: ClusterSimulation, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cut_off(messages: list[dict[str, str]]) -> AsyncIterator[str]:
        yield "Yes \ud83d"

    monkeypatch.setattr(model, "generate", cut_off)
    sim.run(call, Conversation.ask("Tea?"))
    sim.let_pass(5)
    assert sim.run(call, Conversation.history())[0].answer == "Yes ?"
