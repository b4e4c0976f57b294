"""Access to the memory of a ``bytes`` object, for code that creates it and fills it afterwards."""

from collections.abc import Callable
from ctypes import PYFUNCTYPE, c_char, c_ssize_t, c_void_p, py_object, pythonapi
from typing import Any

# Relies on internals of CPython: a new ``bytes`` object can be filled through ctypes. There is no
# fallback, so if that changes, large messages fail or are damaged. Check with
# tests/distribution/test_fragments.py.

# Private prototypes, because the whole program shares the attributes of ``pythonapi``.
_new: Any = PYFUNCTYPE(py_object, c_void_p, c_ssize_t)(("PyBytes_FromStringAndSize", pythonapi))
_address: Callable[[bytes], int]  # it returns the address of the first byte
_address = PYFUNCTYPE(c_void_p, py_object)(("PyBytes_AsString", pythonapi))


def unfilled(size: int) -> bytes:
    made: bytes = _new(None, size)
    return made


def writable(data: bytes) -> memoryview:
    """Return a view by which a ``bytes`` object can be changed. No other code may have it."""
    memory: Any = (c_char * len(data)).from_address(_address(data))
    memory.owner = data  # so that it lives as long as the view
    return memoryview(memory).cast("B")
