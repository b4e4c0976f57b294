"""The hook through which a web framework treats each callback like a request.

A framework keeps resources for each thread, above all connections to databases, and returns them at
the end of a request. Like the framework's own settings, its entry here belongs to the whole
program. ``otpy/django`` has the entry for Django.
"""

import os
import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import LoopInterface


class Framework(Protocol):
    """The part of a framework that otpy calls. The first three methods must not raise."""

    def release(self) -> None:
        """Return what this thread should not keep between two callbacks."""

    def close(self) -> None:
        """Return all that this thread has, because its work is over."""

    def scope(self) -> AbstractAsyncContextManager[object]:
        """Return a context at whose end all that the coroutine inside has taken is returned."""
        ...

    def database(self, alias: str) -> object:
        """Return the address of the framework's database ``alias``, or None if there is none.

        The result may also be a function that returns a URL.
        """

    def default_ledger(self, crontab: Any) -> object:
        """Return the ledger of a ``Cron`` that names none."""

    def time_zone(self) -> str | None:
        """Return the name of the project's time zone, if it has chosen one."""

    def instead_of(self, ledger: Any) -> Any:
        """Return the ledger to use for one that a URL names. A test must not get the real one."""

    def table_of_test(self, name: str) -> Any:
        """During tests, return the table to use instead of the table at a URL; otherwise None."""

    def beside_transaction(self, ledger: object, entry: str) -> AbstractContextManager[object]:
        """Return a context that reports the writes which a job's transaction does not cover."""
        ...

    def cron_options(self, name: object) -> dict[str, Any] | None:
        """Return the ledger and the schema of the project's ``Cron`` with this name, or None."""


class Joined:
    __slots__ = ("framework",)

    def __init__(self) -> None:
        self.framework: Framework | None = None

    def on(self, node: "Node") -> Framework | None:
        """Return the framework, unless the node is simulated and so has no threads of its own."""
        return None if self.framework is None or node.simulated else self.framework


JOINED = Joined()


def has_django_settings() -> bool:
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return "DJANGO_SETTINGS_MODULE" in os.environ or getattr(settings, "configured", False)


def closing[T](node: "Node", work: Callable[[], T]) -> T:
    """Do work on this thread, and then return what the framework has given the thread."""
    framework = JOINED.on(node)
    try:
        return work()
    finally:
        if framework is not None:
            framework.close()


def scoped[T](node: "Node", work: Callable[[], Awaitable[T]]) -> Awaitable[T]:
    """Return ``work()``, at whose end what the framework has given the coroutine is returned."""
    framework = JOINED.on(node)
    return work() if framework is None else in_scope(framework, work)


async def in_scope[T](framework: Framework, work: Callable[[], Awaitable[T]]) -> T:
    async with framework.scope():
        return await work()


class WrappedLoop:
    """The loop of a behaviour as its executor sees it, with ``handle`` replaced."""

    def __init__(self, loop: "LoopInterface", handle: Callable[[Any], Any]) -> None:
        self._loop, self.handle = loop, handle

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loop, name)


def on_thread(framework: Framework, loop: "LoopInterface") -> Any:
    """Return a loop that releases the thread's resources now, and around each item."""

    def handle(item: Any) -> None:
        framework.release()  # a connection may have become too old meanwhile
        loop.handle(item)
        framework.release()

    framework.release()
    return WrappedLoop(loop, handle)
