"""Pickle, for the values between a program and its own children, and for nothing else.

Where pickle refuses a value, the codec takes its outer layers, and pickle what it can of the rest.
"""

import enum
import io
import pickle
import sys
from collections.abc import Callable, Iterable
from functools import lru_cache, reduce
from importlib import import_module
from operator import getitem
from types import (
    BuiltinMethodType,
    FunctionType,
    MappingProxyType,
    MethodDescriptorType,
    MethodType,
    MethodWrapperType,
    WrapperDescriptorType,
)
from typing import Any

from otpy._distribution.codec import refusal
from otpy._distribution.codec.format import MIN_SEPARATE_BYTES, PART, Form, Unfit, read
from otpy._distribution.codec.layouts import Layout
from otpy._distribution.codec.packing import Packing
from otpy._distribution.codec.unpacking import Unpacking
from otpy._runtime._current import ends_caller
from otpy._runtime.scheduler import yield_if_user_green
from otpy._runtime.signal_handlers import own
from otpy._system.dates import date, datetime
from otpy._system.frozen_time import may_be_frozen, original, unfrozen
from otpy.terms.data_class import is_dataclass
from otpy.terms.texts import text_of
from otpy.terms.values import INFINITE, is_tuple, type_of

# Relies on internals of pydantic: the contents of ``__pydantic_generic_metadata__``. If these
# change, values are refused or arrive incomplete. Check with
# tests/distribution/test_kinds_of_values.py and tests/distribution/test_whole_values.py.

Find = Callable[[str, str], Any]  # returns what a module has under a qualified name
HANDLES = ("Lease", "Proxy", "LeaseProxy", "RequestIds", "Stream", "Table")  # classes of otpy
_OTHER_DATA_CLASSES = ("__attrs_attrs__", "__struct_fields__", "_field_defaults")
_DATES = (date, datetime)
_METHODS_IN_C = (BuiltinMethodType, MethodDescriptorType, MethodWrapperType, WrapperDescriptorType)
_PICKLE_METHODS = ("__reduce__", "__reduce_ex__", "__setstate__")


def loaded(module: str, name: str) -> Any:
    """Return what a loaded module has under a name. Raises ``KeyError`` and ``AttributeError``."""
    return reduce(getattr, name.split("."), sys.modules[module])


def imported(module: str, name: str) -> Any:
    """Do as ``loaded``, after an import. In a pickle it stands for the reader's own ``Find``."""
    return reduce(getattr, name.split("."), import_module(module))


def is_handle(kind: type) -> bool:
    """Return whether a class stands for something that must stay in its OS process."""
    return kind.__name__ in HANDLES and kind.__module__.startswith("otpy.")


class Pickle:
    """The bytes of a pickle. It is no data class, so no message or stored value can become one."""

    def __init__(self, *chunks: bytes, room: float = INFINITE) -> None:
        self.chunks = [*chunks]
        self.room = room

    def write(self, chunk: Any) -> None:
        """Take the next 64 KiB or so from a pickler, and let other processes run."""
        self.room -= memoryview(chunk).nbytes
        if self.room < 0:
            raise OverflowError("the value is too large")
        if self.chunks:
            yield_if_user_green()
        self.chunks.append(bytes(chunk))

    def load(self, find: Find, buffers: Iterable[Any] = ()) -> Any:
        """Return the value. Raises whatever its classes raise."""
        data = b"".join(self.chunks)
        file = io.BytesIO(data) if len(data) < MIN_SEPARATE_BYTES else _File(data)
        reader = _Unpickler(file, buffers=buffers)
        reader.find = find
        return reader.load()


class _File(io.BytesIO):
    def read(self, size: int | None = -1, /) -> bytes:
        return super().read(size)  # a call of Python code lets other threads run


class _Unpickler(pickle.Unpickler):
    find: Find

    def find_class(self, module: str, name: str, /) -> Any:
        found = self.find(module, name)
        return self.find if found is imported else found


def dump(value: Any, what: str = "message") -> tuple[Pickle, list[memoryview]]:
    """Return a value's pickle, and its long buffers without a copy. Raises ``NotSendable``."""
    try:
        try:
            return _dump(value)
        except own(Exception):
            pass  # the second attempt finds the path to the cause
        outer = _Outer(Form.MESSAGE)
        outer.put(value)
        return _dump(Made(_decoded, imported, outer.modules, outer.get(), outer.inner))
    except own(BaseException) as error:
        if ends_caller(error):
            raise
        raise refusal(what, error) from None


def _dump(value: Any) -> tuple[Pickle, list[memoryview]]:
    made, buffers = Pickle(), list[memoryview]()

    def is_short(buffer: pickle.PickleBuffer) -> bool:
        if buffer.raw().nbytes < MIN_SEPARATE_BYTES:
            return True
        buffers.append(buffer.raw())
        return False

    _Pickler(made, 5, buffer_callback=is_short).dump(value)
    return made, buffers


class Made:
    """Arrives as the result of a call, which the reader makes."""

    def __init__(self, function: Callable[..., Any], *args: Any) -> None:
        self.call = function, args

    def __reduce__(self) -> tuple[Any, ...]:
        return self.call


def or_else(value: Any, other: Any, find: Find = loaded, max_bytes: float = INFINITE) -> Any:
    """Return what arrives as the value, or as ``other`` if that cannot be sent or read."""
    try:
        _Pickler(made := Pickle(room=max_bytes), 5).dump(value)
        return Made(_load_or, made.chunks, find, other)
    except own(Exception):  # the value's code may raise anything
        return other


def _load_or(chunks: list[bytes], find: Find, other: Any) -> Any:
    try:
        return Pickle(*chunks).load(find)
    except own(Exception):  # the value's code may raise anything
        return other


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any, /) -> Any:
        reducer = _reducer(type_of(value))
        return NotImplemented if reducer is None else reducer(value)


@lru_cache(maxsize=1024)
def _reducer(kind: Any) -> Callable[[Any], Any] | None:
    """Return the function for values that pickle would change, or could write but not read."""
    bases = kind.__mro__
    if type in bases:
        return _reduced_class
    if original(kind) in _DATES:
        return _reduced_date
    if kind is MethodType:
        return _reduced_method
    if kind in _METHODS_IN_C:
        return lambda method: method.__reduce__()
    if kind is MappingProxyType:
        return lambda value: (_read_only, ({**value},))
    if enum.Enum in bases:
        return _reduced_member
    if kind.__name__ == "ndarray" and kind.__module__ == "numpy":
        return _reduced_array
    if BaseException in bases or _has_fields(kind):
        if any(type(getattr(kind, name, None)) is FunctionType for name in _PICKLE_METHODS):
            return None
        is_plain = not hasattr(kind, "__slots__") and not hasattr(kind, "__getattr__")
        is_dataclass_only = is_dataclass(kind) and BaseException not in bases
        return None if is_plain and is_dataclass_only else _reduced_instance
    if is_handle(kind) or hasattr(kind, "whereis_name"):  # or the registry of a ``Via``
        raise TypeError(f"a copy of a {kind.__name__} would not follow the original")
    return None


def _has_fields(kind: type) -> bool:
    return is_dataclass(kind) or any(hasattr(kind, mark) for mark in _OTHER_DATA_CLASSES)


def _reduced_date(value: Any) -> Any:
    """Keep the classes of a frozen time out of a pickle, because they fail outside the freeze."""
    return unfrozen(value).__reduce_ex__(5) if may_be_frozen() else NotImplemented


def _reduced_class(kind: Any) -> Any:
    if may_be_frozen() and original(kind) in _DATES:
        return imported, ("datetime", original(kind).__name__)
    generic = kind.__dict__.get("__pydantic_generic_metadata__")
    is_generic = generic and generic["origin"]
    return (getitem, (generic["origin"], generic["args"])) if is_generic else NotImplemented


def _reduced_method(method: MethodType) -> Any:
    """Send a method by its name, whichever reducer a library has registered with ``copyreg``.

    Twisted's, for example, cannot rebuild a class method. A registered reducer gets only those
    methods that their name does not lead to, such as private ones.
    """
    place = method.__self__, getattr(method, "__name__", "")
    return (getattr, place) if getattr(*place, None) == method else NotImplemented


def _reduced_member(member: enum.Enum) -> Any:
    kind, name = type(member), member._name_
    return (getitem, (kind, name)) if name in kind.__members__ else NotImplemented


def _read_only(items: dict[Any, Any]) -> Any:
    return MappingProxyType(items)


def _reduced_array(array: Any) -> Any:
    """Send an array as one writable buffer, even if it has gaps or dates, or is read-only."""
    if array.dtype.hasobject or not array.itemsize:
        return array.__reduce__()
    order = "F" if array.flags.f_contiguous else "C"
    flat = array.ravel(order) if array.flags.writeable else array.flatten(order)
    memory = pickle.PickleBuffer(flat.view("u1"))
    return type_of(array), (array.shape, array.dtype, memory, 0, None, order)


def _reduced_instance(value: Any) -> Any:
    """Send an exception or a data class so that no constructor or setter runs again."""
    kind = type_of(value)
    make, args, state, items, pairs = (*value.__reduce_ex__(5), None, None, None)[:5]
    if is_tuple(value):
        make, args = vars(tuple)["__new__"], (kind, (*value,))
    elif isinstance(value, BaseException) and make is kind:
        make, args = _error, (kind, args)
        slots = object.__getstate__(value)
        state = None, dict[str, Any](state or (), **(slots[1] if is_tuple(slots) else {}))
    elif hasattr(kind, "__struct_fields__"):
        state = getattr(value, "__dict__", None)
    return make, args, state, items, pairs, _set_state


def _error(kind: Any, args: tuple[Any, ...]) -> Any:
    error = kind.__new__(kind, *args)
    built_in = next(one for one in kind.__mro__ if type(one.__init__) is not FunctionType)
    built_in.__init__(error, *args)
    return error


def _set_state(instance: Any, state: Any) -> None:
    attributes, slots = state if is_tuple(state) else (state, dict[str, Any]())
    if attributes:
        instance.__dict__.update(attributes)
    for name, value in slots.items():
        object.__setattr__(instance, name, value)


class _Outer(Packing):
    """Encodes what pickle refuses. The values inside of it that pickle takes go to ``inner``."""

    def __init__(self, form: Form) -> None:
        super().__init__(form)
        self.inner: list[Any] = []
        self.modules: set[str] = set()

    def put(self, value: Any, depth: int = 0) -> None:
        try:
            _dump(value)
        except own(Exception) as error:  # the value's code may raise anything
            try:
                return super().put(value, depth)
            except Unfit as unfit:
                if not unfit.path and not isinstance(value, (type, FunctionType)):
                    name = f"{type_of(value).__module__}.{type_of(value).__qualname__}"
                    unfit.why = f"a {name} cannot be sent to another OS process: {text_of(error)}"
                raise
        self.open(PART, 1)
        self.items.append(len(self.inner))
        self.inner.append(value)

    def put_attribute(self, owner: Any, name: str, value: Any, depth: int) -> None:
        try:
            _dump(value)
        except own(Exception):  # the codec sends it, or leaves it behind
            super().put_attribute(owner, name, value, depth)
            self.modules.add(type_of(value).__module__)
        else:
            self.items.append(name)
            self.put(value, depth)

    def key_of(self, value: Any, depth: int) -> bytes:
        _Outer(Form.KEY).put(value, depth)
        return b""  # the order of a set's members does not matter here

    def name(self, value: Any) -> str:
        self.modules.add(value.__module__)
        return super().name(value)

    def shape(self, layout: Layout, attributes: bool = False) -> bytes | int:
        self.modules.add(layout.kind.__module__)
        return super().shape(layout, attributes)


def _decoded(find: Find, modules: set[str], data: bytes, inner: list[Any]) -> Any:
    for module in modules:
        find(module, "__name__")
    return unpacked(read(data), inner)


def unpacked(value: Any, parts: Iterable[Any]) -> Any:
    reader = Unpacking()
    reader.parts = [*parts]
    return reader.whole(reader.unpack(value))
