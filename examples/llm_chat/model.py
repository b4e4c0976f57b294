"""The language model. This stand-in works offline, so replace ``generate`` with your own.

With OpenAI's client, for example, which also talks to Ollama and vLLM::

    from openai import AsyncOpenAI

    async def generate(messages):
        async with AsyncOpenAI() as client:
            stream = await client.chat.completions.create(
                model="gpt-4o-mini", messages=messages, stream=True
            )
            async for chunk in stream:
                if chunk.choices:
                    yield chunk.choices[0].delta.content or ""

The stop button cancels the function at its current ``await``. The ``async with`` then closes the
connection, which tells the provider to stop generating.
"""

import asyncio
from collections.abc import AsyncIterator


async def generate(messages: list[dict[str, str]]) -> AsyncIterator[str]:
    """Yield the tokens of the answer to the last message."""
    advice = "I am slow, so that you can stop me, reload the page or restart the server. "
    for word in f'You said "{messages[-1]["content"]}". {advice * 4}'.split():
        await asyncio.sleep(0.25)
        yield f"{word} "
