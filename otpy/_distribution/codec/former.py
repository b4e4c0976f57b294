"""The declarations by which a program tells the codec of its classes."""

import enum
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from otpy._behaviours._methods import RequestMethod
from otpy._distribution.codec import SIMPLE, layouts, matching, packing
from otpy._distribution.codec.layouts import CHANGES, Changes, Conversion, new_layout
from otpy._distribution.codec.naming import add_former_names, module_name
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_tuple, type_of


def formerly[T: Callable[..., Any]](
    name: str | Sequence[str] = (),
    *,
    fields: Mapping[str, str | Sequence[str]] | None = None,
    convert: Mapping[str, Callable[..., Any]] | None = None,
    removed: str | Sequence[str] = (),
    order: Sequence[str] | None = None,
) -> Callable[[T], T]:
    """Declare how a class has changed, so that its old values can still be read.

    Put it above ``@dataclass``::

        @formerly("shop.models:Purchase", fields={"payee": "receiver"}, removed=["fax"],
                  convert={"cents": lambda price: round(price * 100)})
        @dataclass
        class Order:
            payee: str
            cents: int

    ``name`` is the former ``module:Class``, or only ``Class`` if the module is the same. Several
    names are given in a list, the oldest first. Any class or function may have a former name. So
    may a request method, whose server then also takes requests under that name.

    ``fields`` gives the former name, or names, of each renamed field.

    ``convert`` gives a function for a field that old values lack. Its parameters name the old
    fields that it needs; those with a default are optional. A value that lacks a required one is
    unreadable, unless it is simply older than all of them. A function with a parameter for its own
    field gets every value, old or new, and must leave a new one as it is.

    ``removed`` lists fields that are gone, whose values may be dropped.

    ``order`` lists the fields that the class had, in their order, for values that are written by
    position: keys, and stored values without field names.

    A key in a horde's registry, or the name of a group in ``pg``, is compared in its encoded form.
    So before you change a class whose instances are part of a key, list its current fields, as in
    ``@formerly(order=["region", "id"])``. You can then add and rename fields, but not remove or
    convert any, and flags must keep their bits.

    One kind of data class can become another without a declaration. A field that a value lacks gets
    its default. In a Raft state, conversions and default factories must be deterministic.

    A durable server's class may also declare its present name, which marks it as
    [new to its horde](../values.md#renaming-a-durable-server).

    In Raft and in a horde, an older node accepts an unknown field only if it has its default. That
    default must always be the same, like a constant or ``list``, and take at most 200 bytes. In
    place of a default such as ``uuid4``, begin with None.

    If a node cannot read a value, it has usually not imported one of its classes. The error names
    the class and the field. A call fails with the reason ``("unreadable", why)``, and a plain
    message or a cast is dropped and logged. A durable server does not start, and a Raft member
    stops. A horde, a presence or a stage skips the value, or holds it back until it can be read.

    Raises ``BadArgument``.
    """
    names = _strings("name", name)
    changes = Changes(
        {new: _strings("fields", old) for new, old in _pairs("fields", fields)},
        {new: _conversion(new, function) for new, function in _pairs("convert", convert)},
        frozenset(_strings("removed", removed)),
        None if order is None else _strings("order", order),
    )

    def declare(target: T) -> T:
        if changes != Changes():
            _check(target, changes)
            setattr(target, CHANGES, changes)
        if names:
            named = vars(target)["function"] if type_of(target) is RequestMethod else target
            add_former_names(named, [_qualified(one, named) for one in reversed(names)])
        return target

    return declare


def register_type[V](cls: type[V], dump: Callable[[V], Any], load: Callable[[Any], V]) -> None:
    """Let the instances of a class be sent and stored. Raises ``BadArgument``.

    ``dump`` turns an instance into a value that can be sent, and ``load`` turns that back. Call
    this on every node, at import, and for each subclass separately. ``dump`` may run several times,
    and must give equal results for equal instances. ``load`` also gets what earlier releases of
    your program have stored. If either function raises, only that value fails.

    For example, this makes compiled regular expressions sendable::

        import re

        from otpy import register_type

        register_type(
            re.Pattern,
            dump=lambda pattern: (pattern.pattern, pattern.flags),
            load=lambda parts: re.compile(*parts),
        )
    """
    if not (isinstance(cls, type) and callable(dump) and callable(load)):
        raise BadArgument(f"register_type({shown(cls)}, ...): expected a class and two functions")
    if cls in SIMPLE | packing.OWN_TYPES or enum.Enum in cls.__mro__:
        raise BadArgument(f"register_type: the encoding of {shown(cls)} cannot be changed")
    layouts.LAYOUTS[cls] = layouts.ConvertedLayout(cls, dump, load)
    matching.PLANS.clear()


def _strings(option: str, given: Any) -> tuple[str, ...]:
    found = (given,) if isinstance(given, str) else given
    if (is_list(found) or is_tuple(found)) and all(
        isinstance(item, str) and item and "|" not in item for item in found
    ):
        return tuple(found)
    hint = "; write @formerly(...) with arguments" if callable(given) else ""
    raise BadArgument(
        f"formerly: {option}={shown(given)}; expected a name or a list of names{hint}"
    )


def _pairs(option: str, given: Mapping[str, Any] | None) -> Iterable[tuple[str, Any]]:
    if given is not None and not isinstance(given, Mapping):
        raise BadArgument(f"formerly: {option}={shown(given)}; expected a dict by field name")
    return (given or {}).items()


def _qualified(name: str, target: Any) -> str:
    if name.count(":") == 1:
        return name
    if name.isidentifier():
        return f"{module_name(target.__module__)}:{name}"
    raise BadArgument(f"formerly: the name {name!r}; expected 'package.module:Class' or 'Class'")


def _conversion(field: str, function: Any) -> Conversion:
    code = getattr(function, "__code__", None)
    if code is None or code.co_posonlyargcount or hasattr(function, "__wrapped__"):
        raise BadArgument(
            f"formerly: convert has {shown(function)} for {field!r}; expected a function whose "
            "parameters name old fields, such as lambda price: round(price * 100)"
        )
    count = code.co_argcount
    sources = code.co_varnames[hasattr(function, "__self__") : count + code.co_kwonlyargcount]
    optional = code.co_varnames[count - len(function.__defaults__ or ()) : count]
    return Conversion(function, sources, frozenset((*optional, *(function.__kwdefaults__ or ()))))


def _check(target: Any, changes: Changes) -> None:
    """Raise ``BadArgument`` unless the changes fit the fields that the class has now."""
    layout = new_layout(target) if isinstance(target, type) else None
    where = f"formerly on {getattr(target, '__qualname__', shown(target))}"
    if layout is None or (layout.open and layout.names):
        raise BadArgument(f"{where}: it has no fields of its own; put @formerly above @dataclass")
    for name in (*changes.renamed, *changes.converted):
        if name not in layout.names:
            raise BadArgument(f"{where}: {name!r} is not a field; the keys are the present names")
    former = [old for olds in changes.renamed.values() for old in olds]
    gone = [*former, *changes.removed]
    for name in gone:
        if name in layout.names or gone.count(name) > 1:
            raise BadArgument(f"{where}: the name {name!r} would stand for two fields")
    sources = [name for one in changes.converted.values() for name in one.sources]
    order = changes.order or ()
    for name in order:
        if name not in (*layout.names, *gone, *sources) or order.count(name) > 1:
            raise BadArgument(
                f"{where}: order has {name!r}; expected each field once, by its present or former "
                "name, or as a removed or converted one"
            )
