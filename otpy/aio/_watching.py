"""``horde.watch`` for coroutines."""

from collections.abc import AsyncIterator
from typing import TypeVar

from otpy._behaviours._requests import Request
from otpy._runtime._default import check_node, surrounding_node
from otpy._runtime.node import Node
from otpy._runtime.tasks import run_sync
from otpy.aio._run import process
from otpy.horde._api.requests import Timeout
from otpy.horde._api.watching import Watcher
from otpy.horde._children.member import Name
from otpy.horde._routing.key_values import KeyedChild

R = TypeVar("R")


class Values(AsyncIterator[R]):
    """An iterator over a watch's values. Unlike a generator, it survives a cancelled wait."""

    def __init__(self, watcher: Watcher, node: Node) -> None:
        self._watcher: Watcher | None = watcher
        self._node = node

    async def __anext__(self) -> R:
        if self._watcher is None:
            raise StopAsyncIteration
        async with process(self._node):
            value: R = await run_sync(self._watcher.next_value)
        return value

    async def aclose(self) -> None:
        """End the iteration. This frees nothing, but lets you use ``contextlib.aclosing``."""
        self._watcher = None


def watch[R](
    horde: Name,
    child: KeyedChild,
    request: Request[R],
    timeout: Timeout = None,
    *,
    node: Node | None = None,
) -> Values[R]:
    """Do as ``horde.watch``, for ``async for``.

    A watcher needs no thread, and you can cancel its task at any time. If you cancel only the wait
    for one value, as ``asyncio.wait_for(anext(values), 15)`` may, you can go on iterating.
    """
    if node is not None:
        check_node("aio", node)
    node = node or surrounding_node()
    return Values(Watcher(node, horde, child, request, timeout), node)
