"""The agent of ``docs/chat-agents.md``, in the example's application with the real pydantic-ai."""

import json
import re
import shutil
import signal
from contextlib import ExitStack, closing
from importlib.util import find_spec

import pytest
from websockets.sync.client import connect

from examples.llm_chat.scripted_model import Provider
from tests.across.docs.terminal import PRELOAD, address_of, request, run_python
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.programs import PYTHON, TIMEOUT
from tests.helpers.terminal import Terminal

PAGE = (DOCS / "chat-agents.md").read_text()
WITH_AGENT = (*PRELOAD, "fastapi", "uvicorn", "pydantic_ai")
ANSWER = "Your table is booked."
# The test model answers at once. So it first has to wait for the test, after any tool has run.
HELD_APP = """
from contextlib import asynccontextmanager

from pydantic_ai.models.wrapper import WrapperModel

from examples.llm_chat import scripted_model
from examples.llm_chat.app import app
from examples.llm_chat.conversation import Day, agent
from otpy import horde

class Held(WrapperModel):
    @asynccontextmanager
    async def request_stream(self, messages, *args, **options):
        if len(messages) > 1:
            parts = [part.part_kind for message in messages for part in message.parts]
            async for _ in scripted_model.generate(PORT, parts):
                pass
        async with super().request_stream(messages, *args, **options) as response:
            yield response

agent.model = Held(agent.model)

@app.get("/bookings")
def bookings():
    return [id_ for day in horde.stored_states("chats", Day) for id_ in day.state]
"""


@pytest.fixture
def provider():
    with closing(Provider()) as provider:
        yield provider


@pytest.fixture
def example(tmp_path):
    """Copy the example, and replace its conversation as the page says."""
    if find_spec("pydantic_ai") is None:  # its import takes seconds, and only the programs need it
        pytest.importorskip("pydantic_ai")
    example = tmp_path / "examples" / "llm_chat"
    shutil.copytree(ROOT / "examples" / "llm_chat", example)
    (example.parent / "__init__.py").touch()
    blocks = re.findall(r"```python\n(# conversation\.py.*?)```", PAGE, re.DOTALL)
    (example / "conversation.py").write_text("\n\n".join(blocks))


@pytest.fixture
def start(tmp_path, own_cluster, example, provider):
    """``start()`` starts a web worker, whose model waits for the provider."""
    (tmp_path / "held.py").write_text(f"PORT = {provider.port}\n{HELD_APP}")
    command = [PYTHON, "-m", "uvicorn", "held:app", "--port", "0"]
    with ExitStack() as started:

        def start():
            worker = Terminal(command, preload=WITH_AGENT, cwd=tmp_path, env=own_cluster)
            address_of(started.enter_context(worker))
            return worker

        yield start


def open_tab(worker, chat):
    return connect(f"{address_of(worker).replace('http', 'ws')}/chats/{chat}", proxy=None)


def receive(tab, check):
    while not check(message := json.loads(tab.recv(TIMEOUT))):
        pass
    return message


def last_turn(tab, status):
    """Wait until the last turn of a conversation has this status, and return that turn."""
    found = receive(tab, lambda one: one.get("turns") and one["turns"][-1]["status"] == status)
    return found["turns"][-1]


@pytest.mark.parametrize(
    ("file", "beginning"), [("app.py", "lifespan = "), ("conversation.py", "@horde.task_options")]
)
def test_the_page_shows_the_times_of_the_example(file, beginning):
    [line] = [line for line in PAGE.splitlines() if line.startswith(beginning)]
    assert line in (ROOT / "examples" / "llm_chat" / file).read_text()


def test_a_turn_survives_a_deploy_and_a_kill_with_one_booking_and_can_be_stopped(start, provider):
    old = start()
    request(old, "/chats/ann", question="A table, please.")
    answer = provider.next_answer()
    killed = start()
    with open_tab(killed, "ann") as tab:
        ann = last_turn(tab, "answering")
        old.process.terminate()
        old.prints("Waiting for application shutdown")
        answer.finish()
        assert last_turn(tab, "done") == ann | {"answer": ANSWER, "status": "done"}
    assert "Traceback" not in old.ends(code=-signal.SIGTERM)

    request(killed, "/chats/bob", question="For me too.")
    first = provider.next_answer()
    new = start()
    killed.process.kill()
    again = provider.next_answer()
    assert first.messages == again.messages == ["user-prompt", "tool-call", "tool-return"]
    with open_tab(new, "bob") as tab:
        bob = last_turn(tab, "answering")
        again.finish()
        assert receive(tab, lambda one: "draft" in one)["id"] == bob["id"]
        assert last_turn(tab, "done")["answer"] == ANSWER
    assert request(new, "/bookings") == [ann["id"], bob["id"]]

    with open_tab(new, "ann") as tab:
        request(new, "/chats/ann", question="Tell me a story.")
        story = provider.next_answer()
        assert story.messages == [*first.messages, "text", "user-prompt"]
        request(new, "/chats/ann/stop", turn_id=last_turn(tab, "answering")["id"])
        story.wait_until_cancelled()
        last_turn(tab, "stopped")
    assert "Traceback" not in new.text


TALKATIVE_MODEL = """
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from examples.llm_chat.conversation import Conversation, agent, children
from otpy import horde, process, pubsub, supervisor

async def stream(messages, info):
    if len(messages) == 1:
        yield "Let me book that."
        yield {1: DeltaToolCall("book_table", '{"day": "2030-05-01", "guests": 2}')}
    else:
        yield "It is "
        yield "booked."

agent.model = FunctionModel(stream_function=stream)
supervisor.start_link(children)
pubsub.subscribe("drafts", "ann")
horde.call("chats", (Conversation, "ann"), Conversation.ask("A table, please."), 60)
for [turn] in horde.watch("chats", (Conversation, "ann"), Conversation.history()):
    if turn.status != "answering":
        break
print(*(process.receive(dict, timeout=60)["draft"] for _ in range(3)), turn.answer, sep="|")
"""


def test_the_words_before_a_tool_call_are_only_a_draft(own_cluster, example):
    said = run_python("-c", TALKATIVE_MODEL, env=own_cluster, preload=WITH_AGENT).stdout
    assert said == "Let me book that.|It is |It is booked.|It is booked.\n"
