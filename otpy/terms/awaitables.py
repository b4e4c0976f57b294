"""Checks for awaitable values, with the results of ``inspect``.

``inspect`` takes 7 ms to import, which each program that imports otpy would wait for.
"""

import sys
import types
from collections.abc import Awaitable
from functools import partial
from typing import Any, TypeGuard

# Relies on internals of CPython: the values of code flags, and the attribute that ``partialmethod``
# sets. If these change, an async function is taken for a plain function. Check with
# tests/runtime/test_awaitables.py.

CO_COROUTINE, CO_ITERABLE_COROUTINE, CO_ASYNC_GENERATOR = 0x80, 0x100, 0x200  # a code's flags
PARTIAL = {"_partialmethod", "__partialmethod__"}  # attributes of what ``partialmethod`` makes


def is_coroutine(value: object) -> "TypeGuard[types.CoroutineType[Any, Any, Any]]":
    return isinstance(value, types.CoroutineType)


def is_unstarted(value: object) -> bool:
    if not is_coroutine(value) or value.cr_running or value.cr_suspended:
        return False
    return value.cr_frame is not None


def is_awaitable(value: object) -> TypeGuard[Awaitable[Any]]:
    if type(value) is types.CoroutineType:
        return True
    if isinstance(value, types.GeneratorType):  # ``types.coroutine`` makes such generators
        return bool(value.gi_code.co_flags & CO_ITERABLE_COROUTINE)
    return isinstance(value, Awaitable)


def is_coroutine_function(fn: object) -> bool:
    """Return whether a function was made by ``async def``, or is marked as such."""
    inner = fn
    while isinstance(inner, (types.MethodType, partial)):
        inner = inner.__func__ if isinstance(inner, types.MethodType) else inner.func
    unmarked = "inspect" not in sys.modules  # only that marks a function
    if unmarked and type(inner) is types.FunctionType and not PARTIAL & inner.__dict__.keys():
        return bool(inner.__code__.co_flags & CO_COROUTINE)
    import inspect

    return inspect.iscoroutinefunction(fn)
