"""The example of a chat with a language model in Chromium, through a deploy and a kill."""

import json
import socket
from contextlib import closing

import pytest

from examples.llm_chat.scripted_model import Provider
from otpy.testing import eventually
from tests.across.drills.programs import alone
from tests.helpers import browser, programs
from tests.helpers.programs import PYTHON

PATIENT = 120.0  # seconds; for a busy machine
STOPPED = "You stopped this answer."
SCRIPTED_APP = """
from functools import partial

from examples.llm_chat import model, scripted_model
from examples.llm_chat.app import app

model.generate = partial(scripted_model.generate, {port})
"""
# A draft is late only by chance, so the test delivers an earlier one again.
KEEP_DRAFTS = """
window.lateDrafts = [];
window.WebSocket = class extends WebSocket {
  constructor(address) {
    super(address);
    this.addEventListener("message", (event) => {
      if (JSON.parse(event.data).draft) lateDrafts.push(() => this.onmessage(event));
    });
  }
};
"""
DELIVER_LATE_DRAFT = "lateDrafts[0]()"


@pytest.fixture
def page(tmp_path):
    with closing(browser.Browser(tmp_path)) as page:
        page.send("Page.addScriptToEvaluateOnNewDocument", source=KEEP_DRAFTS)
        yield page


@pytest.fixture
def provider():
    with closing(Provider()) as provider:
        yield provider


@pytest.fixture
def listener():
    """The socket that all servers accept from, which stands in for a load balancer."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


@pytest.fixture
def start(tmp_path, listener, provider):
    """Start servers that find only each other, and share the database in their directory."""
    (tmp_path / "scripted.py").write_text(SCRIPTED_APP.format(port=provider.port))
    env = alone(tmp_path, LLM_CHAT_STORE="sqlite:///chat.db")
    line = [PYTHON, "-m", "uvicorn", "scripted:app", f"--fd={listener.fileno()}"]
    started = []

    def start():
        log = tmp_path / f"server-{len(started)}.log"
        server = programs.start(line, cwd=tmp_path, env=env, log=log, pass_fds=[listener.fileno()])
        started.append(server)
        eventually(lambda: "Uvicorn running" in log.read_text(), PATIENT)
        return server

    yield start
    for server in started:
        programs.end(server)


def ask(page, question):
    page.wait("!document.querySelector('#send').disabled")
    page.run("document.querySelector('input').focus()")
    page.send("Input.insertText", text=question)
    page.click("Send")


def await_texts(page, *texts):
    """Wait until the conversation consists of exactly these texts."""
    shown = "[...document.querySelectorAll('#log p')].map((one) => one.textContent)"
    page.wait(f"JSON.stringify({shown}) === JSON.stringify({json.dumps(texts)})")


def test_a_chat_goes_on_through_a_reload_a_deploy_and_a_stop(
    page, start, listener, provider, tmp_path
):
    old = start()
    page.open(f"http://127.0.0.1:{listener.getsockname()[1]}/")
    ask(page, "How do I write bold text?")
    answer = provider.next_answer()
    answer.say("Like <b>this</b>.")
    answer.finish()
    texts = ["How do I write bold text?", "Like <b>this</b>."]
    await_texts(page, *texts)

    # After a reload, the next token brings the beginning of the answer back.
    ask(page, "Count to three.")
    texts.append("Count to three.")
    answer = provider.next_answer()
    answer.say("One, ")
    await_texts(page, *texts, "One, ")
    page.send("Page.reload")
    await_texts(page, *texts, "")
    answer.say("two, ")
    await_texts(page, *texts, "One, two, ")

    # The old server stops in spite of the open page, but it finishes the answer first.
    killed = start()
    old.terminate()
    old_log = tmp_path / "server-0.log"
    eventually(lambda: "Waiting for application shutdown" in old_log.read_text(), PATIENT)
    answer.say("three.")
    answer.finish()
    texts.append("One, two, three.")
    old.wait(PATIENT)
    await_texts(page, *texts)

    # After a kill, the next server begins the answer again.
    ask(page, "In digits, please.")
    texts.append("In digits, please.")
    answer = provider.next_answer()
    answer.say("I, ")
    await_texts(page, *texts, "I, ")
    new = start()
    killed.kill()
    again = provider.next_answer()
    assert again.messages == answer.messages
    page.wait("document.querySelector('#notice').textContent === ''")
    again.say("1, ")
    await_texts(page, *texts, "1, ")
    again.say("2, 3.")
    again.finish()
    texts.append("1, 2, 3.")
    await_texts(page, *texts)

    # The stop button ends the model's call, and a late draft shows neither now nor later.
    ask(page, "Tell me a story.")
    texts.append("Tell me a story.")
    page.run("lateDrafts = []")
    answer = provider.next_answer()
    answer.say("Once ")
    await_texts(page, *texts, "Once ")
    page.click("Stop")
    answer.wait_until_cancelled()
    texts.append(STOPPED)
    await_texts(page, *texts)
    page.run(DELIVER_LATE_DRAFT)
    await_texts(page, *texts)

    ask(page, "A shorter one, please.")
    texts += ["A shorter one, please.", "The end."]
    answer = provider.next_answer()
    answer.say("The end.")
    await_texts(page, *texts)
    page.run(DELIVER_LATE_DRAFT)
    await_texts(page, *texts)
    answer.finish()

    new.terminate()
    new.wait(PATIENT)
    assert page.exceptions == []
    for log in tmp_path.glob("server-*.log"):
        assert ("Application shutdown complete" in log.read_text()) == (log.stem != "server-1")
        assert "Traceback" not in log.read_text()
