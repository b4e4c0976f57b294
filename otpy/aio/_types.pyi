"""The types of the wrappers in ``_modules.py``, and the overloads of ``aio``."""

from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, Protocol, TypeVar, overload

from otpy import gen_server, gen_statem
from otpy.behaviours._requests import Untyped, Within
from otpy.gen_server import Request
from otpy.process import Dest
from otpy.runtime.node import Node
from otpy.task import Task
from otpy.terms.values import Seconds

P = ParamSpec("P")
T = TypeVar("T")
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

def awaited(fn: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]: ...
def on_node(fn: Callable[P, T]) -> OnNode[P, T]: ...
def calling_node(fn: Callable[..., Any]) -> CallingNode: ...
@overload
async def call(
    server: Dest,
    request: Request[gen_server.R],
    timeout: Seconds | None = 5.0,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> gen_server.R: ...
@overload
async def call(
    server: Dest,
    request: Untyped,
    timeout: Seconds | None = 5.0,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any: ...
@overload
async def call_statem(
    server: Dest,
    request: Request[gen_statem.R],
    timeout: Seconds | None = None,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> gen_statem.R: ...
@overload
async def call_statem(
    server: Dest,
    request: Untyped,
    timeout: Seconds | None = None,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any: ...
@overload
async def multi_call(
    name: str | type,
    request: Request[gen_server.R],
    nodes: list[str] | None = None,
    timeout: Seconds | None = 5.0,
    *,
    node: Node | None = None,
) -> tuple[list[tuple[str, gen_server.R]], list[str]]: ...
@overload
async def multi_call(
    name: str | type,
    request: Untyped,
    nodes: list[str] | None = None,
    timeout: Seconds | None = 5.0,
    *,
    node: Node | None = None,
) -> tuple[list[tuple[str, Any]], list[str]]: ...
@overload
def async_(
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
    node: Node | None = ...,
) -> Task[T]: ...
@overload
def async_(
    fn: Callable[..., T],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
    node: Node | None = ...,
) -> Task[T]: ...
