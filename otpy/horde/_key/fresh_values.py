"""Decides whether the first state of a durable server must be saved although nothing changed it.

Usually it need not, because the next ``init`` makes the same state, or loads a more recent one. But
a token or a time of creation would come out differently, after a caller has seen it. So the state
is saved if ``init``, or a default factory of a class in the state, calls a *source*: ``uuid``,
``secrets``, ``random`` or the clock.

A helper counts only if it returns what it gets from a source, as ``return secrets.token_hex()``
does. A function that loads data often reads the clock too, for a timeout or a log.
"""

from collections.abc import Iterator
from functools import lru_cache
from random import Random
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any

from otpy.horde._key.code_facts import Reference, definitions, function_of, references
from otpy.horde._key.contents import CACHED_CLASSES, containers_in, kind_of
from otpy.terms.values import type_of

CLOCKS = ("time", "monotonic", "perf_counter")
# The functions that are sources, by module. All functions of ``random`` and ``secrets`` are, too.
SOURCES = {
    "uuid": {"uuid1", "uuid4", "uuid6", "uuid7", "uuid8"},
    "time": {*CLOCKS, *(f"{x}_ns" for x in CLOCKS), "ctime", "gmtime", "localtime", "strftime"},
    "otpy.process": {"monotonic_time"},
    "os": {"urandom"},
    "posix": {"urandom"},
}
DATE_SOURCES = ("now", "utcnow", "today")
CONSTRUCTORS = ("__init__", "__post_init__", "__attrs_post_init__", "model_post_init")


def has_fresh_value(cls: type, state: object) -> bool:
    """Return whether the first state of a server may hold a value that cannot be made again."""
    if _init_calls_source(cls):
        return True
    for record in containers_in([state]).values():
        if not (fields := _fresh_fields(type_of(record))):
            continue
        # A pydantic model knows which fields it was given. For others, see what ``init`` passes.
        given = getattr(record, "__pydantic_fields_set__", None) or _keywords_of_init(cls)
        if not fields.issubset(given):
            return True
    return False


@lru_cache(CACHED_CLASSES)
def _init_calls_source(cls: type) -> bool:
    return any(_calls_source(init, cls, set()) for init in _inits(cls))


def _inits(cls: type) -> Iterator[FunctionType]:
    """Yield the ``init`` of a class, and the inherited ones that it calls."""
    for init in definitions(cls, ["init"]):
        yield init
        if "init" not in init.__code__.co_names:
            return


@lru_cache(CACHED_CLASSES)
def _keywords_of_init(cls: type) -> frozenset[str]:
    """Return the names of the keyword arguments in ``init`` and in the helpers that it calls."""
    inits = [*_inits(cls)]
    helpers = [function_of(one.value) for init in inits for one in references(init, cls)]
    constants: list[Any] = [x for one in (*inits, *helpers) if one for x in one.__code__.co_consts]
    return frozenset(name for one in constants if type_of(one) is tuple for name in one)


@lru_cache(CACHED_CLASSES)
def _fresh_fields(cls: type) -> frozenset[str]:
    """Return the fields whose default factory calls a source, and the constructors that do."""
    if kind_of(cls) != "record":
        return frozenset()
    found = {name for name, factory in _factories(cls) if _makes_fresh_value(factory)}
    for name in CONSTRUCTORS:
        written = [x for x in definitions(cls, [name]) if x.__code__.co_filename[:1] != "<"]
        if any(_calls_source(one, cls, set()) for one in written):
            found.add(name)
    return frozenset(found)


def _factories(cls: Any) -> Iterator[tuple[str, Any]]:
    for fields in ("__dataclass_fields__", "__pydantic_fields__"):
        for name, field in getattr(cls, fields, {}).items():
            yield name, field.default_factory
    for field in getattr(cls, "__attrs_attrs__", ()):
        yield field.name, getattr(field.default, "factory", None)
    names = getattr(cls, "__struct_fields__", ())[::-1]
    for name, default in zip(names, getattr(cls, "__struct_defaults__", ())[::-1], strict=False):
        yield name, getattr(default, "factory", None)


def _makes_fresh_value(factory: Any) -> bool:
    while hasattr(factory, "func") and hasattr(factory, "keywords"):  # a ``partial``
        factory = factory.func
    if _is_source(Reference(factory, None, "", True)):
        return True
    function = function_of(factory)
    return function is not None and _calls_source(function, None, set())


def _calls_source(function: FunctionType, cls: type | None, seen: set[FunctionType]) -> bool:
    """Return whether a function calls a source. ``seen`` is empty, except for a helper."""
    is_helper = bool(seen) and function.__name__ != "init"
    seen.add(function)
    for one in references(function, cls):
        if is_helper and not one.is_returned:
            continue
        if _is_source(one):
            return True
        helper = function_of(one.value)
        owner = one.owner if issubclass(type_of(one.owner), type) else cls
        if helper is not None and helper not in seen and _calls_source(helper, owner, seen):
            return True
    return False


def _is_source(reference: Reference) -> bool:
    value, owner, name, _ = reference
    # A test may have replaced the function in its module, so a known module takes precedence.
    is_known = type_of(owner) is ModuleType and owner.__name__ in SOURCES
    if not is_known and type_of(value) in (FunctionType, BuiltinFunctionType, MethodType):
        owner = getattr(value, "__self__", owner)
        name = value.__name__
    if issubclass(type_of(owner), type):
        return name in DATE_SOURCES and any(one.__name__ == "date" for one in owner.__mro__)
    if issubclass(type_of(value), Random) or issubclass(type_of(owner), Random):
        return True
    if type_of(owner) is ModuleType:
        module = owner.__name__
    else:
        module = value.__module__ if type_of(value) in (FunctionType, type) else None
    is_random = module in ("random", "secrets") and callable(value)
    return is_random or name in SOURCES.get(str(module), ())
