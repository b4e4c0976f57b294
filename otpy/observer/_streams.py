"""Streams of server-sent events, which end by themselves when the server stops."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator, Awaitable
from typing import Any

from starlette.responses import StreamingResponse

from otpy.observer._headers import SAFE
from otpy.observer._permissions import Access as Access

STOP_POLL = 0.2  # seconds between two checks whether the server stops
RECONNECT_MILLISECONDS = 2_000  # milliseconds after which a browser connects again


class Stopping(Exception):
    """The server stops."""


async def unless_stopped[T](waited: Awaitable[T]) -> T:
    """Wait for something; raise ``Stopping`` if the server stops meanwhile.

    uvicorn waits for its connections before it ends, and does not notify an application of that. So
    each stream polls the server, whose method is the handler of SIGINT or SIGTERM.
    """
    future = asyncio.ensure_future(waited)
    try:
        while not (await asyncio.wait([future], timeout=STOP_POLL))[0]:
            for number in (signal.SIGINT, signal.SIGTERM):
                server = getattr(signal.getsignal(number), "__self__", None)
                if getattr(server, "should_exit", False):
                    raise Stopping
        return future.result()
    finally:
        future.cancel()


def message(data: Any) -> str:
    return f"data: {json.dumps(data, separators=(',', ':'))}\n\n"


async def _until_stopped(messages: AsyncIterator[str]) -> AsyncIterator[str]:
    yield f"retry: {RECONNECT_MILLISECONDS}\n\n"
    try:
        async for one in messages:
            yield one
    except Stopping:
        pass


def stream(messages: AsyncIterator[str]) -> StreamingResponse:
    headers = {**SAFE, "X-Accel-Buffering": "no"}  # nginx would collect them
    return StreamingResponse(_until_stopped(messages), 200, headers, "text/event-stream")
