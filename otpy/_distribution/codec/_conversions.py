"""Values that travel as other values: paths, addresses and the like, and the arguments of types."""

import sys
import types
import typing
from collections.abc import Callable
from functools import partial, reduce
from typing import Any

from otpy._distribution.codec.naming import loaded, module_name
from otpy.terms.values import is_tuple

# Relies on internals of pydantic: the base classes of URLs, and ``__pydantic_generic_metadata__``.
# If these change, values are refused or arrive incomplete. Check with
# tests/distribution/test_kinds_of_values.py and tests/distribution/test_whole_values.py.

Pair = tuple[Callable[[Any], Any], Callable[[Any], Any]]  # to a value that can be sent, and back
# A reader loads these when it needs them, as it does ``zoneinfo``.
STANDARD_MODULES = ("pathlib", "fractions", "ipaddress")
_URLS = ("Url", "MultiHostUrl", "_BaseUrl", "_BaseMultiHostUrl")


def conversions_of(kind: type[Any]) -> Pair | None:
    """Return the conversions that otpy has for a class, without importing its library."""
    package, name = str(kind.__module__).partition(".")[0], kind.__name__
    if kind is range:
        return lambda one: (one.start, one.stop, one.step), lambda parts: range(*parts)
    if (package, name) == ("fractions", "Fraction"):
        return kind.as_integer_ratio, lambda parts: kind(*parts)
    if (package, name) == ("pydantic_core", "ValidationError"):
        return _failures, partial(_validation_error, kind)
    if package in STANDARD_MODULES and name.endswith(("Path", "Address", "Network", "Interface")):
        return str, kind
    bases = (base for base in kind.__mro__ if str(base.__module__).startswith("pydantic"))
    return (str, kind) if any(base.__name__ in _URLS for base in bases) else None


def _failures(error: Any) -> Any:
    return error.title, error.errors(), "input_value=" not in str(error)


def _validation_error(kind: Any, parts: Any) -> Any:
    title, failures, hides_input = parts
    custom = sys.modules["pydantic_core"].PydanticCustomError
    for one in failures:
        if "url" not in one:  # only pydantic's own kinds of failure have one
            one["type"] = custom(one["type"], one["msg"], one.get("ctx"))
    return kind.from_exception_data(title, failures, hide_input=hides_input)


def described_type(hint: Any) -> Any:
    """Describe a type such as ``Page[User | None]`` as ``(name, *arguments)``."""
    generic = getattr(hint, "__pydantic_generic_metadata__", {})
    origin: Any = generic.get("origin") or typing.get_origin(hint)
    if origin is not None and (generic or hasattr(hint, "__args__")):
        # ``List[int]`` is not ``list[int]``.
        alias = vars(typing).get(getattr(hint, "__name__", ""))
        origin = alias if typing.get_origin(alias) is origin else origin
        base = ("types:UnionType",) if origin is types.UnionType else described_type(origin)
        return (base, *map(described_type, generic.get("args") or typing.get_args(hint)))
    if hint is ... or hint is types.NoneType:
        return ("builtins:Ellipsis",) if hint is ... else None
    if not isinstance(hint, type) and hasattr(hint, "__name__"):  # such as ``Literal`` or an alias
        return (f"{module_name(hint.__module__)}:{hint.__name__}",)
    return hint


def made_type(description: Any) -> Any:
    """Return the type for a result of ``described_type``."""
    if not is_tuple(description):
        return description
    if type(description[0]) is str:
        return loaded(description[0])
    origin, *arguments = map(made_type, description)
    if origin is types.UnionType:
        return reduce(lambda left, right: left | right, arguments)
    return origin[arguments[0] if len(arguments) == 1 else tuple(arguments)]
