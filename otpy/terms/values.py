"""Checks of values, where ``isinstance`` alone is not enough for a type checker or a caller."""

import enum
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping
from typing import Annotated, Any, Final, Protocol, TypeGuard, TypeVar

T = TypeVar("T")
LARGEST_FLOAT = 1.7976931348623157e308  # the largest finite float
INFINITE = float("inf")
type_of: Callable[[object], Any] = type  # type checkers report ``type(value)`` as unknown

# A public parameter that takes a function declares where that runs if the caller is isolated.
CalledBack = Annotated[T, "called back"]  # in the caller's OS process
CalledForEffect = Annotated[T, "called for effect"]  # there too, and its result is not needed
Iterated = Annotated[T, "iterated"]  # an iterable, which is read there
Pattern = Annotated[Any, "pattern"]  # its functions are called back, but its classes are not
ByName = Annotated[T, "by name"]  # it is sent, and another process runs it


class Unset(enum.Enum):
    """The type of ``UNSET``, which stands for a part of a result that was left out."""

    UNSET = "unset"  # as a member of an enum it is the same object on every node

    def __repr__(self) -> str:
        return "UNSET"

    __str__ = __repr__


UNSET: Final[Any] = Unset.UNSET


def is_tuple(value: object) -> TypeGuard[tuple[Any, ...]]:
    """Return whether a value is a tuple; for type checkers, its items may be of any type.

    This checks only the type, because ``isinstance`` reads ``__class__``, which may raise.
    """
    return issubclass(type(value), tuple)


def is_list(value: object) -> TypeGuard[list[Any]]:
    """Return ``isinstance(value, list)``; for type checkers, the items may be of any type."""
    return isinstance(value, list)


def is_frozenset(value: object) -> TypeGuard[frozenset[Any]]:
    """Return ``isinstance(value, frozenset)``; for type checkers, the items may be of any type."""
    return isinstance(value, frozenset)


def is_mapping(value: object) -> TypeGuard[Mapping[Any, Any]]:
    """Return ``isinstance(value, Mapping)``; for type checkers, the items may be of any type."""
    return isinstance(value, Mapping)


def is_iterable(value: object) -> TypeGuard[Iterable[Any]]:
    """Return ``isinstance(value, Iterable)``; for type checkers, the items may be of any type."""
    return isinstance(value, Iterable)


def is_whole(value: object, least: int) -> TypeGuard[int]:
    """Return whether a value is an int of at least ``least``; a bool does not count."""
    return isinstance(value, int) and not isinstance(value, bool) and value >= least


def is_seconds(value: object) -> TypeGuard[float]:
    """Return whether a value is a number of at least 0, but neither a bool nor a NaN.

    An int greater than any finite float does not count, because clocks use floats.
    """
    if type(value) is float:
        return value >= 0.0
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        return False
    return 0 <= value <= LARGEST_FLOAT or value == INFINITE


class Duration(Protocol):
    """A ``timedelta``, which pure modules cannot import."""

    def total_seconds(self) -> float: ...


# A time that the API takes. It is converted where it enters, so only numbers are stored or sent.
Seconds = float | Duration


def in_seconds[T](value: Seconds | T) -> float | T:
    """Return a ``timedelta`` or a number from numpy as a plain float or int.

    Any other value is returned unchanged, so that the caller can check it with ``is_seconds``.
    """
    given: Any = value
    kind = type_of(value)
    if value is not None and kind is not float and kind is not int:
        given = given.total_seconds() if hasattr(kind, "total_seconds") else plain_number(given)
    converted: float | T = given
    return converted


def plain_number(value: Any) -> Any:
    """Convert a NumPy number to a Python int or float; return any other value unchanged.

    Even ``float64``, a subclass of float, is converted, because msgspec cannot encode it. The check
    uses ``dtype.kind``, because ``numbers.Integral`` would also match a ``timedelta64`` of any
    unit.
    """
    if not hasattr(type_of(value), "dtype") or getattr(value, "ndim", None) != 0:
        return value
    kind = getattr(value.dtype, "kind", None)
    if kind == "f":
        return float(value)
    return int(value) if kind in ("i", "u") else value


def all_in_seconds(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of some options in which ``in_seconds`` has converted each value.

    ``id`` and ``arg`` stay as they are, because they may be any value.
    """
    return {
        name: value if name in ("id", "arg") else in_seconds(value)
        for name, value in options.items()
    }


def is_instant(value: object) -> TypeGuard[float]:
    """Return whether a value can be a time of a clock: any number, but neither a bool nor a NaN.

    An int beyond the range of finite floats does not count.
    """
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        return False
    return -LARGEST_FLOAT <= value <= LARGEST_FLOAT or value in (INFINITE, -INFINITE)


def await_hint(value: object) -> str:
    """Return the hint of an error text that an ``await`` is missing before a value.

    The hint is empty if the value cannot be awaited.
    """
    return "; await it to get its result" if isinstance(value, Awaitable) else ""


def is_hashable(value: object) -> bool:
    """Return whether a value has a hash; a tuple that contains a list has none."""
    try:
        hash(value)
    except BaseException:  # noqa: BLE001 - a user's ``__hash__`` may raise anything
        return False
    return True


def is_exactly(value: object, kinds: Container[Any]) -> bool:
    """Return whether the class of a value is one of ``kinds``; a class may have no hash."""
    try:
        return type(value) in kinds
    except TypeError:
        return False


def is_a(value: Any, kinds: tuple[type, ...]) -> bool:
    """Return whether a value is an instance of one of the types; False if ``__class__`` raises."""
    try:
        return isinstance(value, kinds)
    except BaseException:  # noqa: BLE001 - a user's ``__class__`` may raise anything
        return False


def same(one: Any, other: Any) -> bool:
    """Return whether two values are equal, or identical if they cannot be compared.

    A comparison may be user code, which may raise. That of two arrays returns an array.
    """
    if one is other:
        return True
    try:
        return bool(one == other)
    except BaseException:  # noqa: BLE001 - a user's ``__eq__`` may raise anything
        return False
