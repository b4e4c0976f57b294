"""``aio.horde.call``. Its first attempt avoids the costly greenlet of ``run_sync``."""

from contextlib import suppress
from typing import Any, overload

from otpy._behaviours._requests import Request, Untyped
from otpy._behaviours._singleton.departure import Departures
from otpy._runtime.arguments import check_timeout
from otpy._runtime.node import Node
from otpy._runtime.tasks import run_sync
from otpy.aio import _functions
from otpy.aio._run import own_process, process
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
