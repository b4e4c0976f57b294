"""NumPy's arrays and scalars, as their dtype, shape and memory. NumPy is never imported here."""

import sys
from typing import Any

from otpy._distribution.codec.format import DecodeError, Unfit


def is_array(kind: type) -> bool:
    numpy: Any = sys.modules.get("numpy") if kind.__module__ == "numpy" else None
    return numpy is not None and (kind is numpy.ndarray or issubclass(kind, numpy.generic))


def array_items(value: Any) -> tuple[Any, tuple[int, ...] | None, bool, memoryview]:
    """The items of an ``ARRAY``. The memory is the array's own, unless that has gaps."""
    numpy: Any = sys.modules["numpy"]
    array = numpy.asarray(value)
    if array.dtype.hasobject:
        raise Unfit(f"an array of dtype {array.dtype} holds Python objects; send its tolist()")
    fortran = bool(array.flags.f_contiguous and not array.flags.c_contiguous)
    flat = array.ravel("F" if fortran else "C")
    memory = memoryview(flat.view("u1") if flat.nbytes else b"")
    shape = array.shape if array is value else None
    return numpy.lib.format.dtype_to_descr(array.dtype), shape, fortran, memory


def made_array(description: Any, shape: Any, fortran: bool, memory: Any) -> Any:
    """Return an array or scalar that uses ``memory``, a writable buffer."""
    numpy: Any = sys.modules.get("numpy")
    if not hasattr(numpy, "lib"):
        raise DecodeError("numpy is not loaded on this node; import it here as well")
    dtype = numpy.lib.format.descr_to_dtype(description)
    if dtype.hasobject:
        raise DecodeError("an array of Python objects")
    array = numpy.ndarray(shape or (), dtype, memory, order="F" if fortran else "C")
    if array.nbytes != len(memory):
        raise DecodeError(f"an array of {array.nbytes} bytes, of which {len(memory)} came")
    return array[()] if shape is None else array
