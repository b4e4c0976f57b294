"""The conversation of ``docs/values.md`` is stored without any class of its library."""

import asyncio
import re
import sys
from types import ModuleType

import pytest

from otpy._distribution.codec import decode_exact, encode_stored
from tests.helpers.paths import DOCS


def test_a_conversation_continues_from_the_json_of_its_library(monkeypatch):
    agent = pytest.importorskip("pydantic_ai").Agent("test")
    page = (DOCS / "values.md").read_text()
    monkeypatch.setitem(sys.modules, "chat", chat := ModuleType("chat"))
    exec(re.search(r"```python\n# chat.py\n(.*?)```", page, re.DOTALL)[1], vars(chat))

    conversation = chat.Conversation()
    for question in ("first question", "second question"):
        assert asyncio.run(chat.answer(agent, conversation, question))
        stored = encode_stored(conversation)
        assert b"pydantic_ai" not in stored
        conversation = decode_exact(stored)
    assert re.search(b"first question.*second question", conversation.history)
