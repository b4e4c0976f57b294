"""The callables that can be a job or a hook, and their checks at the start."""

import contextlib
import inspect
from collections.abc import AsyncGenerator, Callable, Generator
from dataclasses import dataclass
from functools import cache, partial
from types import FunctionType, MethodType
from typing import Any

from otpy._runtime.arguments import store_seconds
from otpy._runtime.signatures import signature
from otpy.terms.awaitables import CO_ITERABLE_COROUTINE, is_coroutine
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds

POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
JOBS = (
    "a function, a coroutine function, a class that starts a process, or cron.Call(server, request)"
)
HOOKS = "a function that returns a context manager, such as one with @contextlib.contextmanager"


@dataclass(frozen=True, slots=True)
class Call:
    """A job that sends a request to one of your servers, and waits for the reply.

    For example, ``cron.Call("report", "make")`` calls the server "report" with the request "make".
    """

    server: Any
    request: Any
    timeout: Seconds | None = None

    def __post_init__(self) -> None:
        store_seconds(self, "timeout")


def starts_process(job: object) -> bool:
    return isinstance(job, type) and callable(getattr(job, "start_link", None))


def function_behind(job: Any) -> Any:
    """Return the function that a call of a partial, a method or an object runs first."""
    while isinstance(job, (partial, MethodType)):
        job = job.__func__ if isinstance(job, MethodType) else job.func  # pyright: ignore[reportUnknownMemberType]
    call = inspect.getattr_static(type(job), "__call__", None)  # pyright: ignore[reportUnknownArgumentType]
    return call if isinstance(call, FunctionType) and not isinstance(job, type) else job  # pyright: ignore[reportUnknownVariableType]


def is_async(job: object) -> bool:
    """Return whether a call of a job only makes a coroutine, so that it needs no thread."""
    return inspect.iscoroutinefunction(job) or inspect.iscoroutinefunction(function_behind(job))


def is_manager(value: object, protocol: str = "__enter__") -> bool:
    return hasattr(type(value), protocol)


def takes_slot(job: Callable[..., Any]) -> bool:
    return _count_parameters(job) == 1


def check_job(job: object, has_arguments: bool = False) -> None:
    """Raise ``BadArgument`` for a job that could never do its work.

    With ``has_arguments`` it is a job for stored entries, which bring its arguments.
    """
    if isinstance(job, Call) or starts_process(job):
        if has_arguments:
            raise BadArgument(
                f"job {shown(job)} cannot take the arguments of a stored entry; declare a "
                "function that calls or starts the server"
            )
        return
    if isinstance(job, str):
        raise BadArgument(f"job {shown(job)}; expected a function, not its name: import it")
    if job is None or is_coroutine(job):
        raise BadArgument(f"job {shown(job)}; expected {JOBS}. Give the function without ()")
    if not callable(job):
        raise BadArgument(f"job {shown(job)}; expected {JOBS}")
    if _is_generator_function(job):
        raise BadArgument(
            f"job {shown(job)} is a generator function, so a call would run none of its code; "
            "give a function that iterates over it"
        )
    if isinstance(job, type) and _has_no_constructor(job):
        raise BadArgument(
            f"job {shown(job)} is a class without start_link, so a call would only make an "
            "object; give the object or one of its methods"
        )
    if not has_arguments:
        _check_parameters("the job", job)


def check_hook(around: object) -> None:
    """Raise ``BadArgument`` unless ``around`` can give a context manager for each attempt."""
    if isinstance(around, _single_use_managers()):
        raise BadArgument("around= got a context manager that works only once; leave out the ()")
    if is_manager(around) or is_manager(around, "__aenter__"):
        return
    if not callable(around) or _is_generator_function(around) or is_async(around):
        raise BadArgument(f"around={shown(around)}; expected {HOOKS}")
    _check_parameters("around=", around)


@cache
def _single_use_managers() -> tuple[type, ...]:
    @contextlib.contextmanager
    def plain() -> Generator[None]:
        yield

    @contextlib.asynccontextmanager
    async def awaited() -> AsyncGenerator[None]:
        yield

    return type(plain()), type(awaited())


def _has_no_constructor(kind: type) -> bool:
    return type(kind) is type and not any(
        name in vars(base) for base in kind.__mro__[:-1] for name in ("__init__", "__new__")
    )


def _is_generator_function(job: object) -> bool:
    """Return whether a call makes a generator. A wrapped function does not count."""
    function = function_behind(job)  # not ``__wrapped__``: the decorator may iterate over it
    flags = function.__code__.co_flags if isinstance(function, FunctionType) else 0
    generates = flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    return bool(generates) and not flags & CO_ITERABLE_COROUTINE


def _check_parameters(what: str, function: Callable[..., Any]) -> None:
    count = _count_parameters(function)
    if count > 1:
        raise BadArgument(f"{what} has {count} parameters; expected one for the slot, or none")
    behind = function_behind(function)
    if isinstance(behind, FunctionType) and behind.__code__.co_kwonlyargcount:
        # Not those of a wrapped function, because its decorator may supply them.
        for one in _parameters(function, follow_wrapped=False):
            if one.kind is one.KEYWORD_ONLY and one.default is one.empty:
                raise BadArgument(
                    f"{what} needs the argument {one.name}=; supply it with functools.partial"
                )


def _count_parameters(job: Callable[..., Any]) -> int:
    function = job.__func__ if isinstance(job, MethodType) else job
    if isinstance(function, FunctionType) and not vars(function):  # inspect takes 10 times as long
        needed = function.__code__.co_argcount - len(function.__defaults__ or ())
        return max(0, needed - (function is not job))
    return sum(one.kind in POSITIONAL and one.default is one.empty for one in _parameters(job))


def _parameters(job: Callable[..., Any], follow_wrapped: bool = True) -> list[inspect.Parameter]:
    """Return the parameters of a function; none for C code that does not declare them."""
    try:
        return list(signature(job, follow_wrapped).parameters.values())
    except TypeError, ValueError:
        return []
