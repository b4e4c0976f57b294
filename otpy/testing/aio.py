"""Awaitable versions of the assertions that wait, under the same names, for async tests.

They work with pytest-asyncio, and with anyio on asyncio. The fixtures are the same as elsewhere,
but those that start or stop a child are awaited: ``await start_supervised(...)``.
"""

import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from otpy import aio
from otpy._runtime._current import current_or_none
from otpy._runtime.arguments import check_function, check_seconds
from otpy._system import clocks
from otpy.terms.errors import BadArgument, ReceiveTimeout
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds
from otpy.testing._assertions import (
    CONFIGURED,
    TIMEOUTS,
    Catching,
    Expected,
    Probing,
    Where,
    assert_received,
    missing,
    refute_received,
    unexpected,
)


async def assert_receive(
    *what: Any,
    where: Where | None = None,
    timeout: Seconds | None = CONFIGURED,
    message: str | None = None,
) -> Any:
    """Wait up to ``timeout`` seconds for a message and take it out, as ``testing.assert_receive``.

    Raises ``AssertionError``, and ``BadArgument`` in a task that is neither the test's own nor a
    process: ``async with aio.attached()`` makes it a process.
    """
    timeout = in_seconds(timeout)
    expected = Expected(what, where)
    timeout = TIMEOUTS.chosen(timeout, TIMEOUTS.assert_receive)
    try:
        return await aio.receive(where=expected.matches, timeout=timeout)
    except ReceiveTimeout:
        pass
    raise missing(expected, timeout, message)


async def refute_receive(
    *what: Any,
    where: Where | None = None,
    timeout: Seconds | None = CONFIGURED,
    message: str | None = None,
) -> None:
    """Fail the test if a matching message comes within ``timeout`` seconds.

    Raises as ``assert_receive``.
    """
    timeout = in_seconds(timeout)
    expected = Expected(what, where)
    timeout = TIMEOUTS.chosen(timeout, TIMEOUTS.refute_receive)
    try:
        found = await aio.receive(where=expected.matches, timeout=timeout)
    except ReceiveTimeout:
        return
    raise unexpected(expected, found, message)


async def catch_exit(awaited: Awaitable[Any]) -> Any:
    """Return the reason with which ``await awaited`` exits, as ``testing.catch_exit`` does.

    Example: ``await catch_exit(aio.call(pid, "x"))``. Raises ``AssertionError`` if it does not
    exit.
    """
    if not isinstance(awaited, Awaitable):
        raise BadArgument(
            f"catch_exit({shown(awaited)}): expected what can be awaited, as aio.call(...)"
        )
    with Catching() as caught:
        await awaited
    return caught.reason


async def eventually[T](
    probe: Callable[[], Awaitable[T]] | Callable[[], T], timeout: Seconds | None = None
) -> T:
    """Return the first true result of ``probe``, which may be async, as ``testing.eventually``."""
    timeout = in_seconds(timeout)
    check_function("eventually", probe)
    timeout = check_seconds("timeout", TIMEOUTS.eventually if timeout is None else timeout)
    me = current_or_none()
    probing: Probing[T] = Probing(timeout, clocks.monotonic if me is None else me.node.clock.now)
    while True:
        try:
            result: Any = probe()
            if inspect.isawaitable(result):
                result = await result
            probing.saw(result)
        except AssertionError as error:
            probing.failed(error)
        if probing.over:
            return probing.result()
        await aio.sleep(probing.pause)


__all__ = [
    "assert_receive",
    "assert_received",
    "catch_exit",
    "eventually",
    "refute_receive",
    "refute_received",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
