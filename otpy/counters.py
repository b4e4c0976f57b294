"""Counters that any process of a node changes without a message: Erlang's ``counters``.

If you only want to count a few things, such as requests and errors, you need no ``ets`` table.
``counters.new`` returns an array of integers, numbered from 1, which any process of the node can
change without losing an update::

    from otpy import counters

    REQUESTS, ERRORS = 1, 2
    statistics = counters.new(2)
    counters.add(statistics, ERRORS, 5)
    assert counters.exchange(statistics, ERRORS, 0) == 5  # reads and resets

The integers do not wrap around. ``add_get``, ``sub_get``, ``exchange`` and ``compare_exchange``
correspond to the functions of Erlang's ``atomics``.

All functions raise ``BadArgument`` for an index that does not exist, and for a value that is not an
int.
"""

from otpy._system.thread_locks import RLock
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import is_whole


class Counters:
    """Some integers, as ``new`` returns them; all functions of ``counters`` take them."""

    __slots__ = ("lock", "values")

    def __init__(self, size: int) -> None:
        self.values = [0] * size
        self.lock = RLock()  # reentrant, because a destructor may use the counters

    def __repr__(self) -> str:
        return f"Counters({self.values.copy()})"


def new(n: int) -> Counters:
    """Create ``n`` integers, which are 0: ``counters:new/2``."""
    if not is_whole(n, 1):
        raise BadArgument(f"counters.new({shown(n)}): expected an int of at least 1")
    return Counters(n)


def get(counters: Counters, index: int) -> int:
    """Return an integer: ``counters:get/2``."""
    at = _at(counters, index)
    return counters.values[at]


def put(counters: Counters, index: int, value: int) -> None:
    """Set an integer: ``counters:put/3``."""
    exchange(counters, index, value)


def add(counters: Counters, index: int, n: int) -> None:
    """Add ``n`` to an integer: ``counters:add/3``."""
    add_get(counters, index, n)


def sub(counters: Counters, index: int, n: int) -> None:
    """Subtract ``n`` from an integer: ``counters:sub/3``."""
    sub_get(counters, index, n)


def add_get(counters: Counters, index: int, n: int) -> int:
    """Add ``n`` to an integer and return the new value: ``atomics:add_get/3``."""
    at = _at(counters, index)
    if type(n) is not int:
        raise _no_int(n)
    values = counters.values
    with counters.lock:
        values[at] = value = values[at] + n
    return value


def sub_get(counters: Counters, index: int, n: int) -> int:
    """Subtract ``n`` from an integer and return the new value: ``atomics:sub_get/3``."""
    if type(n) is not int:
        raise _no_int(n)
    return add_get(counters, index, -n)


def exchange(counters: Counters, index: int, value: int) -> int:
    """Set an integer and return the old value: ``atomics:exchange/3``."""
    at = _at(counters, index)
    if type(value) is not int:
        raise _no_int(value)
    with counters.lock:
        old, counters.values[at] = counters.values[at], value
    return old


def compare_exchange(counters: Counters, index: int, expected: int, value: int) -> int | None:
    """Set an integer if it is ``expected``: ``atomics:compare_exchange/4``.

    Return None if it was (OTP: ``ok``), else the actual value, which stays.
    """
    at = _at(counters, index)
    if type(value) is not int:
        raise _no_int(value)
    with counters.lock:
        actual = counters.values[at]
        if actual != expected:
            return actual
        counters.values[at] = value
    return None


def _at(counters: Counters, index: int) -> int:
    """Return the index in the list for the number of an integer, which counts from 1."""
    if type(counters) is not Counters:
        raise BadArgument(f"{shown(counters)}: expected what counters.new returned")
    size = len(counters.values)
    if type(index) is not int or not 0 < index <= size:
        raise BadArgument(f"index {shown(index)} of {size} counters; expected 1 to {size}")
    return index - 1


def _no_int(value: object) -> BadArgument:
    return BadArgument(f"the value {shown(value)} for a counter; expected an int")


__all__ = [
    "Counters",
    "add",
    "add_get",
    "compare_exchange",
    "exchange",
    "get",
    "new",
    "put",
    "sub",
    "sub_get",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
