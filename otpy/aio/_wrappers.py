"""Make the functions of a module of ``aio`` from those of its synchronous counterpart.

To add a function that waits, add a line to its module here; a test fails if it is missing. Editors
show the string below that line, because they cannot see the docstring through the wrapper.
"""

from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, ParamSpec, Protocol, TypeVar, overload

from otpy._behaviours._requests import Within
from otpy._runtime.node import Node
from otpy.aio import _run
from otpy.aio._run import blocking
from otpy.aio._stream import AsyncStream
from otpy.task._stream import Stream

P = ParamSpec("P")
T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])
R_co = TypeVar("R_co", covariant=True)


class OnNode(Protocol[P, R_co]):
    """A coroutine function that also takes ``node=``: the node of the task's process.

    Type checkers check the other arguments only in calls without ``node=``, because a ``ParamSpec``
    cannot be extended by a keyword.
    """

    @overload
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]: ...
    @overload
    def __call__(
        self, *args: Any, node: Node | None, **kwargs: Any
    ) -> Coroutine[Any, Any, R_co]: ...


class CallingNode(Protocol):
    """A coroutine function that calls ``fn`` on the node ``name``; ``node`` is the caller's."""

    async def __call__(
        self,
        name: str,
        fn: Callable[..., Any],
        *args: Any,
        timeout: Within = ...,
        green: bool = ...,
        node: Node | None = ...,
    ) -> Any: ...


class Wrappers:
    """The wrappers for the module or class at ``path`` in ``aio``.

    With ``links`` the task stays a process until it ends, as ``_run.awaited`` explains.
    """

    def __init__(self, path: str) -> None:
        self._prefix = f"{path}." if path else ""

    def awaited(
        self, fn: Callable[P, T], *, links: bool = False
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        """Run ``fn`` as the task's process."""
        made: Callable[P, Coroutine[Any, Any, T]] = _run.awaited(fn, links=links)
        return self._named(made)

    def on_node(self, fn: Callable[P, T], *, links: bool = False) -> OnNode[P, T]:
        """Run ``fn`` as the task's process, on the node that the added keyword ``node`` gives."""
        made: OnNode[P, T] = _run.awaited(fn, links=links, takes_node=True)
        return self._named(made)

    def calling_node(self, fn: Callable[..., Any]) -> CallingNode:
        """Do as ``on_node``, for a function whose own parameter ``node`` becomes ``name``."""
        made: CallingNode = _run.awaited(fn, takes_node=True)
        return self._named(made)

    def offloaded(self, fn: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Run ``fn`` on a pool thread, as a process of its own, because it may block."""

        @wraps(fn)
        async def awaitable(*args: P.args, **kwargs: P.kwargs) -> T:
            return await blocking(fn, *args, **kwargs)

        return self._named(awaitable)

    def on_thread(self, fn: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Run ``fn`` on a thread without a process."""
        return self._named(_run.on_thread(fn))

    def streamed(self, fn: Callable[P, Stream[Any, Any]]) -> Callable[P, AsyncStream]:
        """Return the stream of ``fn`` as an ``AsyncStream``."""

        @wraps(fn)
        def streaming(*args: P.args, **kwargs: P.kwargs) -> AsyncStream:
            return AsyncStream(fn(*args, **kwargs))

        return self._named(streaming)

    def _named(self, function: F) -> F:
        """Give a wrapper the names under which pickle and other nodes look for it."""
        function.__module__, function.__qualname__ = "otpy.aio", self._prefix + function.__name__
        return function


def export(module: dict[str, Any]) -> None:
    """Set ``__all__`` and ``dir()`` of a module to its names that have no underscore in front.

    A module that passes on imported names lists them itself, because type checkers need that.
    """
    names = sorted(name for name in module if not name.startswith("_"))
    module.update(__all__=names, __dir__=names.copy)
