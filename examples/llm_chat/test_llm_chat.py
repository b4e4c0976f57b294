"""The application's routes, with a model that the tests step token by token."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient
from starlette.testclient import WebSocketTestSession

from examples.llm_chat import model, scripted_model
from examples.llm_chat.app import app
from examples.llm_chat.scripted_model import Provider
from otpy import PubSub, asgi, horde


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    with closing(Provider()) as provider:
        monkeypatch.setattr(model, "generate", partial(scripted_model.generate, provider.port))
        yield provider


@pytest.fixture
def client(tmp_path: Path) -> Iterator[TestClient]:
    """The application with a database of its own, on a node that joins no other."""
    children = [
        (PubSub, {"name": "drafts"}),
        horde.child_spec(name="chats", store=f"sqlite:///{tmp_path}/chat.db"),
    ]
    with TestClient(FastAPI(routes=app.routes, lifespan=asgi.lifespan(children))) as client:
        yield client


@pytest.fixture
def tab(client: TestClient) -> Iterator[WebSocketTestSession]:
    with client.websocket_connect("/chats/ann") as tab:
        assert tab.receive_json() == {"turns": []}
        yield tab


def ask(client: TestClient, question: str) -> int:
    return client.post("/chats/ann", json={"question": question}).status_code


def last_turn(tab: WebSocketTestSession) -> Any:
    """Wait for the next history, and return its last turn."""
    return tab.receive_json()["turns"][-1]


def test_a_tab_that_opens_during_an_answer_gets_the_history_and_the_whole_draft(
    client: TestClient, tab: WebSocketTestSession, provider: Provider
) -> None:
    assert ask(client, "Tea?") == 202
    turn = last_turn(tab)
    answer = provider.next_answer()
    answer.say("Yes, ")
    assert tab.receive_json() == {"id": turn["id"], "draft": "Yes, "}

    with client.websocket_connect("/chats/ann") as late:
        assert last_turn(late) == {**turn, "answer": "", "status": "answering"}
        answer.say("please.")
        assert late.receive_json()["draft"] == "Yes, please."
        answer.finish()
        assert last_turn(late) == {**turn, "answer": "Yes, please.", "status": "done"}

    assert ask(client, "Milk?") == 202
    assert provider.next_answer().messages == [
        {"role": "user", "content": "Tea?"},
        {"role": "assistant", "content": "Yes, please."},
        {"role": "user", "content": "Milk?"},
    ]


def test_a_stop_cancels_the_model_and_a_repeated_stop_spares_the_next_answer(
    client: TestClient, tab: WebSocketTestSession, provider: Provider
) -> None:
    ask(client, "Tea?")
    turn = last_turn(tab)
    answer = provider.next_answer()
    client.post("/chats/ann/stop", json={"turn_id": turn["id"]})
    answer.wait_until_cancelled()
    assert last_turn(tab)["status"] == "stopped"

    ask(client, "Coffee?")
    assert last_turn(tab)["status"] == "answering"
    answer = provider.next_answer()
    assert answer.messages == [{"role": "user", "content": "Coffee?"}]
    client.post("/chats/ann/stop", json={"turn_id": turn["id"]})
    assert ask(client, "Is it still answering?") == 409
    answer.finish()
    assert last_turn(tab)["status"] == "done"


def test_an_empty_or_very_long_question_is_refused(client: TestClient) -> None:
    assert ask(client, "") == 422
    assert ask(client, "?" * 10_001) == 422
