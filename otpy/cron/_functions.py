"""Which jobs count as the same function, and therefore share a limit."""

from functools import partial
from types import FunctionType, MethodType
from typing import Any

from otpy._behaviours._bytecode import closure_of
from otpy._behaviours._methods import MethodCall
from otpy.cron._callables import Call
from otpy.cron._machines.slots import Function
from otpy.terms.plain import class_name
from otpy.terms.values import is_tuple, type_of

MAX_WRAPPERS = 100  # a wrapper may refer to itself


def function_of(job: Any) -> Function:
    """Return the function of a job, ignoring a partial's arguments and a method's object."""
    if isinstance(job, Call):
        return Function(f"the request {_request_name(job.request)}")
    job, owner = _unwrapped(job)
    if not isinstance(job, FunctionType):  # a class, a callable object or a built-in function
        named = job if hasattr(job, "__qualname__") else type_of(job)
        return Function(named.__qualname__, (named.__module__,))
    # A decorator without ``functools.wraps`` gives different functions the same code.
    inner = [_unwrapped(one)[0] for one in closure_of(job).values() if type(one) is FunctionType]
    codes = [id(one.__code__) for one in (job, *inner) if isinstance(one, FunctionType)]
    return Function(job.__qualname__, (owner, *codes))


def _unwrapped(job: Any) -> tuple[Any, str]:
    """Return the callable behind partials, methods and decorators, and the class of its method."""
    owner = ""
    for _ in range(MAX_WRAPPERS):
        if isinstance(job, MethodType):
            bound: Any = job.__self__
            owner = class_name(bound if isinstance(bound, type) else type(bound))
            job = job.__func__
        elif isinstance(job, partial):
            job = job.func  # pyright: ignore[reportUnknownMemberType]
        elif hasattr(job, "__wrapped__"):
            job = job.__wrapped__
        else:
            break
    return job, owner


def _request_name(request: object) -> str:
    """Return what a request asks for, without its arguments."""
    if isinstance(request, MethodCall):
        return request.name
    tag = request[0] if is_tuple(request) and request else request
    return tag if isinstance(tag, str) else class_name(type(request))
