"""Streams of server-sent events, which end by themselves when the server stops.

A server waits for its connections before it ends, and does not notify an application of that. So
each stream polls the server, whose method is the handler of SIGINT or SIGTERM.
"""

import asyncio
import json
import signal
from collections.abc import AsyncIterator, Awaitable
from typing import Any

from starlette.responses import StreamingResponse

from otpy.observer._headers import SAFE

POLL_INTERVAL = 0.2  # seconds between two polls of the server
RECONNECT_MILLISECONDS = 2_000  # milliseconds after which a browser connects again


class Stopping(Exception):
    """The server stops."""


def server_stops() -> bool:
    """Return whether the uvicorn server of this program has been asked to stop."""
    handlers = (signal.getsignal(one) for one in (signal.SIGINT, signal.SIGTERM))
    return any(getattr(getattr(one, "__self__", None), "should_exit", False) for one in handlers)


async def unless_stopped[T](waited: Awaitable[T]) -> T:
    """Wait for something; raise ``Stopping`` if the server stops meanwhile."""
    future = asyncio.ensure_future(waited)
    try:
        while not (await asyncio.wait([future], timeout=POLL_INTERVAL))[0]:
            if server_stops():
                raise Stopping
        return future.result()
    finally:
        future.cancel()


def message(data: Any) -> str:
    """Return data as a server-sent event."""
    return f"data: {json.dumps(data, separators=(',', ':'))}\n\n"


async def _until_stopped(messages: AsyncIterator[str]) -> AsyncIterator[str]:
    yield f"retry: {RECONNECT_MILLISECONDS}\n\n"
    try:
        async for one in messages:
            yield one
    except Stopping:
        pass


def stream(messages: AsyncIterator[str]) -> StreamingResponse:
    """Return the answer that sends these messages."""
    headers = {**SAFE, "X-Accel-Buffering": "no"}  # nginx would collect them
    return StreamingResponse(_until_stopped(messages), 200, headers, "text/event-stream")
