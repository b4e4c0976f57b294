"""The functions of ``aio.horde`` that are more than a wrapper.

The first attempt of ``call`` avoids the costly greenlet of ``run_sync``.
"""

from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, overload

from otpy._behaviours._requests import Request, Untyped
from otpy._behaviours._singleton.departure import Departures
from otpy._runtime._default import check_node, surrounding_node
from otpy._runtime.arguments import check_timeout
from otpy._runtime.node import Node
from otpy._runtime.tasks import run_sync
from otpy.aio import _functions
from otpy.aio._run import own_process, process
from otpy.aio._wrap import on_node
from otpy.gen_server import GenServer
from otpy.horde import StoredKey
from otpy.horde._api.requests import (
    TIMEOUT,
    Timeout,
    as_sent,
    final_error,
    find_and_call,
    known_process,
    may_repeat,
    new_request,
)
from otpy.horde._api.requests import call as sync_call
from otpy.horde._api.stored_keys import stored_pages
from otpy.horde._api.watching import Watcher
from otpy.horde._children.member import Name
from otpy.horde._routing.key_values import KeyedChild
from otpy.horde._routing.request import ONCE
from otpy.horde._storage.turns import LENDABLE_TURN
from otpy.horde._tasks.request_ids import Id, call_with_id
from otpy.terms.errors import CallExit


@overload
async def call[R](
    horde: Name,
    child: KeyedChild,
    request: Request[R],
    timeout: Timeout = TIMEOUT,
    *,
    node: Node | None = None,
    request_id: Id | None = None,
) -> R: ...
@overload
async def call(
    horde: Name,
    child: KeyedChild,
    request: Untyped,
    timeout: Timeout = TIMEOUT,
    *,
    node: Node | None = None,
    request_id: Id | None = None,
) -> Any: ...
async def call(
    horde: Name,
    child: KeyedChild,
    request: Any,
    timeout: Any = TIMEOUT,
    *,
    node: Node | None = None,
    request_id: Id | None = None,
) -> Any:
    """Call the process of a key and return its reply, as ``horde.call`` does.

    Raises ``MaybeHandled`` if the request may have been handled.
    """
    me = own_process()
    if me is None or node is not None:
        async with process(node):  # the task is a process now
            return await call(horde, child, request, timeout, request_id=request_id)
    if request_id is not None:
        arguments = horde, child, request, check_timeout(timeout), request_id
        return await run_sync(call_with_id, sync_call, *arguments)
    if (turn := LENDABLE_TURN.get()) is not None:
        with turn.lent():
            return await call(horde, child, request, timeout)
    if timeout is not TIMEOUT:
        timeout = check_timeout(timeout)
    began = me.node.clock.now()
    pid = known_process(me, horde, child)
    left = timeout
    if pid is None:
        pending = new_request(me, "call", horde, child, (request,), timeout, began)
        search = pending.search(start=True)
        with suppress(CallExit):  # ``find_and_call`` asks again
            while (server := search.server) is not None:
                search.answered(
                    await _functions.call(server, search.question, pending.left(), ONCE)
                )
        pid = pending.found(search)
        left = pending.left()
    if pid is not None:
        departures = me.node.own(Departures)
        ticket = None
        try:
            ticket = departures.begin(me.node, pid)
            return await _functions.call(pid, as_sent(me, pid, request), left, ONCE)
        except CallExit as error:
            if not may_repeat(error):
                raise final_error(error, horde, child, request, timeout) from error.__cause__
        finally:
            departures.end(ticket)
    return await run_sync(find_and_call, me, horde, child, request, timeout, began, pid is not None)


def stored_states(
    horde: Name, cls: type[GenServer[Any]], *, timeout: Timeout = TIMEOUT, node: Node | None = None
) -> AsyncIterator[StoredKey]:
    """Do as ``horde.stored_states``, for ``async for``."""
    return _states(horde, cls, check_timeout(timeout), node)


async def _states(
    horde: Name, cls: type, timeout: Timeout, node: Node | None
) -> AsyncIterator[StoredKey]:
    pages = await on_node(stored_pages)(horde, cls, timeout, node=node)
    next_page = on_node(lambda: next(pages, None))
    while (page := await next_page(node=node)) is not None:
        for stored in page:
            yield stored


class Values[R](AsyncIterator[R]):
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
