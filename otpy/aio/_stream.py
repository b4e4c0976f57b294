"""``async_stream`` for coroutines, which read it with ``async for``."""

from collections.abc import Callable, Iterable
from typing import Any, Self, Unpack

from otpy import task
from otpy._behaviours.results import Done, Exited
from otpy._runtime.arguments import options_of
from otpy._runtime.node import Node
from otpy._runtime.tasks import run_sync
from otpy.aio._run import own_process, persistent_process
from otpy.task._stream import Stream, StreamOptions


class AsyncStream:
    """An asynchronous iterator over the results of ``async_stream``; ``fn`` may be async or not.

    After a ``break`` its tasks are killed a moment later; ``async with`` waits for that.
    """

    def __init__(self, stream: Stream[Any, Any], node: Node | None = None) -> None:
        self._stream = stream
        self._node = node

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Done[Any] | Exited:
        persistent_process(self._node)
        result = await run_sync(next, self._stream, None)
        if result is None:
            raise StopAsyncIteration
        return result

    async def aclose(self) -> None:
        """Kill the tasks that still run; in the consumer's own task, wait for their end."""
        me = own_process()
        if me is not None and me is self._stream.consumer:
            await run_sync(self._stream.close)
        else:
            self._stream.abandon()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


@options_of(task.async_stream)
def async_stream(
    enumerable: Iterable[Any],
    fn: Callable[..., Any],
    *args: Any,
    node: Node | None = None,
    **options: Unpack[StreamOptions],
) -> AsyncStream:
    """Do as ``task.async_stream``, with its options, for ``async for``."""
    return AsyncStream(task.async_stream(enumerable, fn, *args, **options), node)
