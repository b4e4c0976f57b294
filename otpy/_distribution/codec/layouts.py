"""The fields of a data class: their names and defaults, how to read them, how to make an instance.

Data classes are dataclasses, msgspec Structs, NamedTuples, attrs classes and pydantic models. An
instance is made from its fields without ``__init__`` and without validation, because both have run
where the value was made. Only a Struct cannot be made like that, and runs ``__post_init__`` again.
Exceptions and converted values are described as if they had fields, too.
"""

import builtins
import collections
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from operator import attrgetter
from types import BuiltinFunctionType, CodeType, FunctionType
from typing import Any, Literal

import msgspec

from otpy._behaviours._requests import Request
from otpy._distribution.codec._attributes import Attributes
from otpy._distribution.codec._conversions import conversions_of
from otpy._distribution.codec.format import NEWER, Unfit
from otpy._distribution.codec.naming import names_of
from otpy.terms.data_class import is_dataclass, is_decorated, is_frozen
from otpy.terms.errors import OtpyError, ProcessExit

# Relies on internals of CPython: the names and constants in the code of a default factory. If these
# change, a constant default counts as variable. A reader that lacks the field then cannot tell that
# it loses nothing, and a key with an added field is encoded as different bytes. Check with
# tests/distribution/test_changed_classes.py.
#
# Relies on internals of pydantic and attrs: the attributes that hold a pydantic model's state, its
# core schema, and attrs' ``_frozen_setattrs`` and ``_attrs_cached_hash``. If these change, values
# are refused or arrive incomplete. Check with tests/distribution/test_kinds_of_values.py and
# tests/distribution/test_whole_values.py.

CHANGES = "__otpy_changes__"  # the attribute that ``formerly`` sets
# A pydantic model holds these beside its fields. They travel as further fields.
UNSET, EXTRA, PRIVATE = "$unset", "$extra", "$private"
_EMPTY: tuple[Any, ...] = (
    *(list, dict, set, tuple, frozenset, str, bytes, bytearray, int, float, bool),
    *(collections.deque, collections.Counter, collections.OrderedDict, collections.defaultdict),
)  # factories whose result is always the same
_HOOKS = ("__post_init__", "__attrs_post_init__")
_new: Callable[[Any], Any] = object.__new__
_tuple: Any = tuple  # to a checker, its items may be anything


class Default(msgspec.Struct, frozen=True):
    """The default of a field. ``make`` gets the values of the fields before it, by name."""

    make: Callable[[dict[str, Any]], Any]
    fixed: bool  # true if it is always the same, and no code of the class's author makes it


def _constant(value: Any) -> Default:
    return Default(lambda _: value, True)


def _made_by(factory: Callable[[], Any]) -> Default:
    return Default(lambda _: factory(), _is_fixed(factory))


def _is_fixed(factory: Any) -> bool:
    """Return whether a factory surely makes the same value each time, and does nothing else."""
    if isinstance(factory, FunctionType):  # such as ``lambda: deque(maxlen=3)``
        code, scope = factory.__code__, vars(builtins) | factory.__globals__
        nested = any(isinstance(constant, CodeType) for constant in code.co_consts)
        named = all(_is_empty(scope.get(name)) for name in code.co_names)
        return named and not (
            nested or code.co_freevars or code.co_argcount or code.co_kwonlyargcount
        )
    if _is_empty(factory):
        return True
    layout = layout_of(factory) if isinstance(factory, type) else None
    if layout is None or any(hasattr(factory, hook) for hook in _HOOKS):
        return False
    return all(name in layout.defaults and layout.defaults[name].fixed for name in layout.names)


def _is_empty(factory: Any) -> bool:
    return any(factory is known for known in _EMPTY)


class Conversion(msgspec.Struct, frozen=True):
    """A function that makes the value of a field from the old fields named in ``sources``."""

    function: Callable[..., Any]
    sources: tuple[str, ...]
    optional: frozenset[str]


class Changes(msgspec.Struct, frozen=True):
    """The changes of a class's fields that ``formerly`` has declared."""

    renamed: dict[str, tuple[str, ...]] = {}
    converted: dict[str, Conversion] = {}
    removed: frozenset[str] = frozenset()
    order: tuple[str, ...] | None = None


def changes_of(kind: type) -> Changes:
    """The declared changes of a class, with those of the fields that it inherits."""
    found: list[Changes] = [vars(base)[CHANGES] for base in kind.__mro__ if CHANGES in vars(base)]
    found.reverse()
    return Changes(
        {name: old for one in found for name, old in one.renamed.items()},
        {name: how for one in found for name, how in one.converted.items()},
        frozenset(name for one in found for name in one.removed),
        found[-1].order if CHANGES in vars(kind) else None,
    )


class Layout:
    """The fields of a class whose instances keep them as attributes, such as a dataclass."""

    released = True  # whether version 1 of the encoding has such classes
    newer = False  # true if their names are written with the prefix ``NEWER``
    can_be_blank = True  # whether an instance can exist before the values of its fields

    def __init__(
        self, kind: type[Any], names: Iterable[str], defaults: dict[str, Default], frozen: bool
    ) -> None:
        self.kind = kind
        self.names = tuple(names)
        self.defaults = defaults
        self.frozen = frozen
        self.changes = changes_of(kind)
        # A class of otpy that has gained fields says how many of them ``Form.RELEASED`` has.
        self.released_fields: int | None = getattr(kind, "__released_fields__", None)
        self.open = False  # true if an instance is refused where its attributes cannot go
        self.shapes: dict[tuple[bool, bool], bytes] = {}  # by the options of ``shape_of``
        self.attributes = Attributes(kind, self.names)
        self.values = self.reader()

    def reader(self) -> Callable[[Any], Sequence[Any]]:
        """Return the function that reads the values of an instance's fields."""
        names = self.names
        if len(names) > 1:
            return attrgetter(*names)
        return lambda value: [getattr(value, name) for name in names]

    @cached_property
    def columns(self) -> Callable[[list[Any]], list[list[Any]]]:
        """The function that reads each field of many instances, written out like ``make``."""
        if type(self) is not Layout:
            return lambda rows: [[*one] for one in zip(*map(self.values, rows), strict=True)]
        lists = ", ".join(f"[row.{name} for row in rows]" for name in self.names)
        return eval(f"lambda rows: [{lists}]")  # type: ignore[no-any-return]

    @cached_property
    def text(self) -> str:
        """The name of the class, with its former names. Raises ``Unfit``."""
        names = names_of(self.kind)
        return NEWER + names if self.newer else names

    def hashed(self) -> Literal["fields", "identity", "never"]:
        function: Any = self.kind.__hash__
        return (
            "never" if function is None else "identity" if function is object.__hash__ else "fields"
        )

    @cached_property
    def make(self) -> Callable[..., Any]:
        """The function that makes an instance from the values of its fields, in order."""
        # Written out for each class, as ``dataclasses`` does: a loop takes four times as long.
        setter: Any = self.kind.__setattr__
        plain = setter is object.__setattr__
        line = "    made.{0} = _{1}\n" if plain else "    put(made, {0!r}, _{1})\n"
        arguments = ", ".join(f"_{number}" for number in range(len(self.names)))
        lines = "".join(line.format(name, number) for number, name in enumerate(self.names))
        scope: dict[str, Any] = {"new": self._new(), "kind": self.kind, "put": object.__setattr__}
        exec(f"def make({arguments}):\n    made = new(kind)\n{lines}    return made", scope)
        make: Callable[..., Any] = scope["make"]
        return make

    def _new(self) -> Callable[[Any], Any]:
        return _new

    def blank(self) -> Any:
        """Return an instance whose fields ``fill`` sets later."""
        return self._new()(self.kind)

    def fill(self, blank: Any, values: Sequence[Any]) -> None:
        for name, value in zip(self.names, values, strict=True):
            object.__setattr__(blank, name, value)

    def set_by_setters(self, value_of: Callable[[str], Any]) -> dict[str, Any]:
        """Return the attributes that the fields' setters give to a spare instance."""
        try:
            spare = self.blank()
            for name in sorted(self.attributes.setters):
                with suppress(KeyError):  # the writer's class lacks this field
                    object.__setattr__(spare, name, value_of(name))
        except Exception:  # noqa: BLE001 - a setter may raise anything
            return {}
        return self.attributes.of(spare)


class ConvertedLayout(Layout):
    """A class whose instances travel as another value, which stands for all of their state."""

    released, newer, can_be_blank = False, True, False

    def __init__(self, kind: Any, dump: Callable[[Any], Any], load: Callable[[Any], Any]) -> None:
        super().__init__(kind, ["value"], {}, kind.__hash__ is not None)
        self.attributes, self.dump = Attributes(object, ()), dump
        vars(self).update(make=load, values=self._dumped)

    def _dumped(self, value: Any) -> Sequence[Any]:
        try:
            dumped = self.dump(value)
        except Exception as error:  # noqa: BLE001 - the user's function may raise anything
            raise Unfit(f"converting a {self.kind.__qualname__} raised {error!r}") from None
        if type(dumped) is self.kind:
            raise Unfit(f"the conversion of a {self.kind.__qualname__} returns another one")
        return [dumped]


class ErrorLayout(Layout):
    """An exception, which its built-in ``base`` makes from ``args``, without ``__init__``."""

    released, newer, can_be_blank = False, True, False

    def __init__(self, kind: type[Any], base: Any) -> None:
        group = ("message", "exceptions") if BaseExceptionGroup in kind.__mro__ else ()
        super().__init__(kind, ("args", *group), {}, False)
        self.open = True

        def make(args: Any, *parts: Any) -> Any:
            error = base.__new__(kind, *parts)
            vars(BaseException)["args"].__set__(error, args)
            return error

        vars(self).update(make=make)


class TupleLayout(Layout):
    can_be_blank = False

    def reader(self) -> Callable[[Any], Sequence[Any]]:
        return lambda value: _tuple.__getitem__(value, slice(None))

    @cached_property
    def make(self) -> Callable[..., Any]:
        """The function that makes an instance, without the class's own ``__new__``."""
        kind = self.kind
        return lambda *values: _tuple.__new__(kind, values)  # pyright: ignore[reportUnknownLambdaType]


class StructLayout(Layout):
    def __init__(self, kind: type[Any]) -> None:
        names: tuple[str, ...] = kind.__struct_fields__
        defaults = {
            name: _made_by(default.factory) if _is_factory(default) else _constant(default)
            for name, default in zip(names[::-1], kind.__struct_defaults__[::-1], strict=False)
            if default is not msgspec.NODEFAULT
        }
        super().__init__(kind, names, defaults, kind.__struct_config__.frozen)
        self.can_be_blank = not hasattr(kind, "__post_init__")

    def hashed(self) -> Literal["fields", "identity", "never"]:
        """Return what the hash depends on. All Structs inherit one function, which may raise."""
        if isinstance(self.kind.__hash__, FunctionType):
            return "fields"
        if not self.kind.__struct_config__.eq:
            return "identity"
        return "fields" if self.frozen else "never"

    @cached_property
    def make(self) -> Callable[..., Any]:
        """The function that makes an instance. The class itself is it, unless it wants keywords."""
        kind, names = self.kind, self.names
        if kind.__match_args__ == names:
            return kind
        return lambda *values: kind(**dict(zip(names, values, strict=True)))  # pyright: ignore[reportUnknownLambdaType, reportUnknownArgumentType]

    def blank(self) -> Any:
        # msgspec hides a struct of scalars from the garbage collector, and ``fill`` would not undo
        # that. So the fields first hold something that is not a scalar.
        made = self.make(*[self.kind] * len(self.names))
        self.fill(made, [None] * len(self.names))
        return made

    def fill(self, blank: Any, values: Sequence[Any]) -> None:
        for name, value in zip(self.names, values, strict=True):
            msgspec.structs.force_setattr(blank, name, value)


def _is_factory(default: Any) -> bool:
    kind = default.__class__
    return bool(kind.__name__ == "Factory" and kind.__module__.startswith("msgspec"))


class AttrsLayout(Layout):
    released = False

    def __init__(self, kind: type[Any]) -> None:
        fields = kind.__attrs_attrs__
        nothing = sys.modules["attr"].NOTHING
        defaults = {
            one.name: _attrs_default(kind, one) for one in fields if one.default is not nothing
        }
        frozen = kind.__setattr__.__name__ == "_frozen_setattrs"
        super().__init__(kind, (one.name for one in fields), defaults, frozen)

    def _new(self) -> Callable[[Any], Any]:
        cache = "_attrs_cached_hash"  # ``__init__`` sets it, for a class with ``cache_hash``
        if cache not in getattr(getattr(self.kind.__hash__, "__code__", None), "co_names", ()):
            return _new

        def new(kind: Any) -> Any:
            made = _new(kind)
            object.__setattr__(made, cache, None)
            return made

        return new


def _attrs_default(kind: type, field: Any) -> Default:
    def begun(known: dict[str, Any]) -> Any:
        instance = _new(kind)
        for name, value in known.items():
            object.__setattr__(instance, name, value)
        return instance

    def converted(known: dict[str, Any]) -> Any:
        if not hasattr(convert, "takes_field"):  # an ``attrs.Converter`` has this attribute
            return convert(plain.make(known))
        more = [begun(known)] * convert.takes_self + [field] * convert.takes_field
        return convert.converter(plain.make(known), *more)

    default, convert = field.default, field.converter
    if not isinstance(default, sys.modules["attr"].Factory):
        plain = _constant(default)
    elif default.takes_self:
        plain = Default(lambda known: default.factory(begun(known)), False)
    else:
        plain = _made_by(default.factory)
    return plain if convert is None else Default(converted, False)


class ModelLayout(Layout):
    """The fields of a pydantic model, followed by the rest of its state."""

    released = False

    def __init__(self, kind: type[Any]) -> None:
        fields: dict[str, Any] = kind.model_fields
        self.fields = tuple(fields)
        defaults = {
            name: _model_default(one) for name, one in fields.items() if not one.is_required()
        }
        rest = {UNSET: _constant(())}
        if kind.model_config.get("extra") == "allow":
            rest[EXTRA] = _made_by(dict)
        if kind.__private_attributes__:
            factories = (one.default_factory for one in kind.__private_attributes__.values())
            fixed = all(factory is None or _is_fixed(factory) for factory in factories)
            rest[PRIVATE] = Default(lambda _: _with_private_defaults(kind, {}), fixed)
        frozen = bool(kind.model_config.get("frozen"))
        super().__init__(kind, (*fields, *rest), defaults | rest, frozen)

    @cached_property
    def text(self) -> str:
        """The name of the class. That of ``Page[int]`` falls back on ``Page``."""
        origin = self.kind.__pydantic_generic_metadata__["origin"]
        if origin is None:
            return names_of(self.kind)
        try:
            own = names_of(self.kind)
        except Unfit:  # it was subscripted inside a function
            return names_of(origin)
        return names_of(origin) if "|" in own or own.count(":") > 1 else f"{own}|{names_of(origin)}"

    def reader(self) -> Callable[[Any], Sequence[Any]]:
        fields, extra, private = self.fields, EXTRA in self.names, PRIVATE in self.names

        def values(model: Any) -> list[Any]:
            given = model.__pydantic_fields_set__
            found = [model.__dict__[name] for name in fields]
            found.append(tuple(name for name in fields if name not in given))
            if extra:
                found.append(model.__pydantic_extra__)
            if private:
                found.append(model.__pydantic_private__)
            return found

        return values

    @cached_property
    def make(self) -> Callable[..., Any]:
        """The function that makes an instance, as unpickling does."""

        def make(*values: Any) -> Any:
            made = self.blank()
            self.fill(made, values)
            return made

        return make

    def fill(self, blank: Any, values: Sequence[Any]) -> None:
        state = dict(zip(self.names, values, strict=True))
        unset, extra, private = state.pop(UNSET), state.pop(EXTRA, None), state.pop(PRIVATE, None)
        for name in self.fields if extra else ():
            if name in extra:  # the writer's class did not declare it yet
                state[name] = extra.pop(name)
                unset = tuple(other for other in unset if other != name)
        object.__setattr__(blank, "__dict__", state)
        object.__setattr__(blank, "__pydantic_fields_set__", {*state, *(extra or ())} - {*unset})
        if private is not None:
            _with_private_defaults(self.kind, private)
        if private is not None or not self.kind.__pydantic_root_model__:
            object.__setattr__(blank, "__pydantic_private__", private)
        if not self.kind.__pydantic_root_model__:
            object.__setattr__(blank, "__pydantic_extra__", extra)


def _with_private_defaults(kind: Any, private: dict[str, Any]) -> dict[str, Any]:
    for name, attribute in kind.__private_attributes__.items():
        if name not in private:
            factory = attribute.default_factory
            default = attribute.get_default() if factory is None else factory()
            if default is not sys.modules["pydantic_core"].PydanticUndefined:
                private[name] = default
    return private


def _model_default(field: Any) -> Default:
    factory = field.default_factory
    if factory is None:
        return Default(lambda _: field.get_default(), True)  # a copy, if it is mutable
    if getattr(field, "default_factory_takes_validated_data", False):
        return Default(factory, False)
    return _made_by(factory)


def validated_default(kind: Any, name: str) -> Default | None:
    """Return the default of a field as pydantic validates it; None without ``validate_default``."""
    schema: Any = getattr(kind, "__pydantic_core_schema__", {})
    shared, config = schema.get("definitions", []), dict[str, Any]()
    while "schema" in schema or "schema_ref" in schema:  # down to the fields
        config, wanted = schema.get("config", config), schema.get("schema_ref")
        schema = next((one for one in shared if one["ref"] == wanted), schema.get("schema", {}))
    fields = schema.get("fields", {})
    by_name: Any = fields if hasattr(fields, "keys") else {one["name"]: one for one in fields}
    own = by_name.get(name, {}).get("schema", {})
    if own.get("type") != "default" or not (config | own).get("validate_default"):
        return None
    core = sys.modules["pydantic_core"]
    build = core.core_schema
    earlier = dict.fromkeys(by_name, build.typed_dict_field(build.any_schema(), required=False))
    whole = build.typed_dict_schema(earlier | {name: build.typed_dict_field(own)}, config=config)
    validator = core.SchemaValidator(build.definitions_schema(whole, shared))
    return Default(lambda known: validator.validate_python(known)[name], False)


def _dataclass_layout(kind: type[Any]) -> Layout:
    from dataclasses import MISSING, fields  # takes long to import; here the program has done it

    defaults: dict[str, Default] = {}
    for field in fields(kind):
        if (info := getattr(kind, "__pydantic_fields__", {}).get(field.name)) is not None:
            if not info.is_required():
                defaults[field.name] = _model_default(info)
        elif field.default is not MISSING:
            defaults[field.name] = _constant(field.default)
        elif field.default_factory is not MISSING:
            defaults[field.name] = _made_by(field.default_factory)
    frozen = is_frozen(kind)
    layout = Layout(kind, (field.name for field in fields(kind)), defaults, frozen)
    layout.open = not is_decorated(kind)
    return layout


def new_layout(kind: type[Any]) -> Layout | None:
    if issubclass(kind, msgspec.Struct):
        return StructLayout(kind)
    named: Any = getattr(kind, "_fields", None)
    if issubclass(kind, tuple) and named is not None:
        defaults: dict[str, Any] = getattr(kind, "_field_defaults", {})  # pyright: ignore[reportUnknownArgumentType]
        return TupleLayout(kind, named, {n: _constant(v) for n, v in defaults.items()}, True)  # pyright: ignore[reportUnknownArgumentType]
    new: Any = kind.__new__  # pyright: ignore[reportUnknownMemberType, reportUnknownVariableType]
    if new is not object.__new__:  # an exception or a list holds more than its fields
        return None
    return _layout_of_object(kind)  # pyright: ignore[reportUnknownArgumentType]


def _layout_of_object(kind: type[Any]) -> Layout | None:
    if is_dataclass(kind):
        return _dataclass_layout(kind)
    if hasattr(kind, "__pydantic_root_model__") and hasattr(kind, "model_fields"):
        return ModelLayout(kind)
    layout: Layout
    if hasattr(kind, "__attrs_attrs__"):
        layout = AttrsLayout(kind)
        layout.open = "__attrs_attrs__" not in vars(kind)
    elif issubclass(kind, Request):
        layout = Layout(kind, (), {}, True)  # a request without fields  # pyright: ignore[reportUnknownArgumentType]
        layout.open = True
    else:
        return None
    return layout


def _newer_layout(kind: Any) -> Layout | None:
    if (pair := conversions_of(kind)) is not None:
        return ConvertedLayout(kind, *pair)
    if BaseException not in kind.__mro__ or {OtpyError, ProcessExit} & {*kind.__mro__}:
        return None
    base: Any = kind
    while not isinstance(base.__dict__.get("__new__"), BuiltinFunctionType):
        base = base.__base__
    # An extension's own constructor may keep state that no attribute shows.
    return ErrorLayout(kind, base) if base.__module__ == "builtins" else None


LAYOUTS: dict[type, Layout] = {}


def layout_of(kind: type[Any]) -> Layout | None:
    """Return the one layout of a data class, an exception or a converted class; else None."""
    layout = LAYOUTS.get(kind)
    if layout is None and (layout := new_layout(kind) or _newer_layout(kind)) is not None:
        layout = LAYOUTS.setdefault(kind, layout)
    return layout
