"""Make the functions of a module of ``aio`` from those of its synchronous counterpart.

Each function that waits has only a synchronous implementation. ``awaited(gen_server.stop)`` makes a
coroutine function of it: ``run_sync`` runs it in the task, which awaits whenever the function
waits.

To add a function that waits, add a line to its module here; a test fails if it is missing. Editors
show the string below that line, because they cannot see the docstring through the wrapper.
"""

import inspect
from collections.abc import Callable, Coroutine, Mapping
from functools import WRAPPER_ASSIGNMENTS, partial, wraps
from typing import Any, Protocol, cast, overload

from otpy._behaviours._requests import Within
from otpy._runtime.node import Node
from otpy._runtime.tasks import required_loop, run_sync
from otpy.aio._run import blocking, own_process, persistent_process, process
from otpy.aio._stream import AsyncStream
from otpy.task._stream import Stream


class OnNode[**P, R](Protocol):
    """A coroutine function that also takes ``node=``: the node of the task's process.

    Type checkers check the other arguments only in calls without ``node=``, because a ``ParamSpec``
    cannot be extended by a keyword.
    """

    @overload
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R]: ...
    @overload
    def __call__(self, *args: Any, node: Node | None, **kwargs: Any) -> Coroutine[Any, Any, R]: ...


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


def _wraps[F](fn: Callable[..., Any]) -> Callable[[F], F]:
    """Do as ``functools.wraps``, but keep this module's name, by which ``export`` finds it."""
    return cast("Callable[[F], F]", wraps(fn, {*WRAPPER_ASSIGNMENTS} - {"__module__"}))


def awaited[**P, T](
    fn: Callable[P, T], *, links: bool = False
) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run ``fn`` as the task's process.

    With ``links`` the task stays a process until it ends, because a link, a monitor, a lock or a
    result belongs to that process.
    """
    return _as_process(fn, links, takes_node=False)


def on_node[**P, T](fn: Callable[P, T], *, links: bool = False) -> OnNode[P, T]:
    """Do as ``awaited``, on the node that the added keyword ``node`` gives."""
    return _as_process(fn, links, takes_node=True)


def calling_node(fn: Callable[..., Any]) -> CallingNode:
    """Do as ``on_node``, for a function whose own parameter ``node`` becomes ``name``."""
    return cast("CallingNode", _as_process(fn, links=False, takes_node=True))


def _as_process(
    fn: Callable[..., Any], links: bool, takes_node: bool
) -> Callable[..., Coroutine[Any, Any, Any]]:
    signature = inspect.signature(fn)
    renamed = takes_node and "node" in signature.parameters

    @_wraps(fn)
    async def awaitable(*args: Any, **kwargs: Any) -> Any:
        node = kwargs.pop("node", None) if takes_node else None
        if renamed and "name" in kwargs:
            kwargs["node"] = kwargs.pop("name")
        if links:
            persistent_process(node)
        elif node is not None or own_process() is None:
            async with process(node):
                return await run_sync(fn, *args, **kwargs)
        return await run_sync(fn, *args, **kwargs)

    if takes_node:
        vars(awaitable)["__signature__"] = _with_node(signature)
    return awaitable


def _with_node(signature: inspect.Signature) -> inspect.Signature:
    """Add the keyword ``node`` to a signature; a parameter of that name is called ``name``."""
    parameters = [
        parameter.replace(name="name") if parameter.name == "node" else parameter
        for parameter in signature.parameters.values()
    ]
    node = inspect.Parameter("node", inspect.Parameter.KEYWORD_ONLY, default=None)
    return signature.replace(parameters=sorted([*parameters, node], key=lambda one: one.kind))


def offloaded[**P, T](fn: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run ``fn`` on a pool thread, as a process of its own, because it may block."""

    @_wraps(fn)
    async def awaitable(*args: P.args, **kwargs: P.kwargs) -> T:
        return await blocking(fn, *args, **kwargs)

    return awaitable


def on_thread[**P, T](fn: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Run ``fn`` on a thread without a process, because it starts or stops a node."""

    @_wraps(fn)
    async def awaitable(*args: P.args, **kwargs: P.kwargs) -> T:
        return await required_loop().run_in_executor(None, partial(fn, *args, **kwargs))

    return awaitable


def streamed[**P](fn: Callable[P, Stream[Any, Any]]) -> Callable[P, AsyncStream]:
    """Return the stream of ``fn`` as an ``AsyncStream``."""

    @_wraps(fn)
    def streaming(*args: P.args, **kwargs: P.kwargs) -> AsyncStream:
        return AsyncStream(fn(*args, **kwargs))

    return streaming


def export(module: dict[str, Any]) -> None:
    """Name the wrappers of a module, and set ``dir()`` and ``__all__`` to its public names.

    A module that passes on imported names sets ``__all__`` itself, because type checkers need that.
    """
    names = module.setdefault("__all__", sorted(name for name in module if name[0] != "_"))
    module["__dir__"] = names.copy
    path = module["__name__"].removeprefix("otpy.aio.")
    _name({name: module[name] for name in names}, "" if path.startswith("_") else f"{path}.")


def _name(members: Mapping[str, Any], prefix: str) -> None:
    """Give each wrapper the names under which pickle and other nodes look for it."""
    for name, value in members.items():
        if isinstance(value, type):
            _name(vars(value), f"{prefix}{name}.")
        elif inspect.isfunction(value) and value.__module__ == __name__:
            value.__module__, value.__qualname__ = "otpy.aio", prefix + name
