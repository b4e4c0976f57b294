"""Matching the fields that a value was written with to those that its class has on this node.

Each field of the class takes, in this order:

1. the written field of the same name, or one with which it has a former name in common;
2. the result of its conversion, if all the fields that the function needs were written;
3. its default, unless the writer had an attribute of that name.

A field that gets none of these makes the value unreadable. A written field that nothing takes, and
that the class has not declared as removed, is *unknown*.
"""

import importlib
import sys
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from otpy._distribution.codec._conversions import STANDARD_MODULES
from otpy._distribution.codec.class_code import runs_code
from otpy._distribution.codec.format import ATTRIBUTES, NEWER, DecodeError
from otpy._distribution.codec.layouts import (
    UNSET,
    ConvertedLayout,
    Layout,
    layout_of,
    new_layout,
    validated_default,
)
from otpy._distribution.codec.naming import LIBRARY_ADVICE, loaded, newest
from otpy._runtime._current import ends_caller
from otpy.terms.texts import text_of

MAX_PLANS = 4096  # plans that are kept
Getter = Callable[[Sequence[Any], dict[str, Any]], Any]  # it gets the written and earlier values
_read_shape = msgspec.msgpack.Decoder(tuple[str, list[str], dict[str, bytes]]).decode


class Unknown(msgspec.Struct, frozen=True):
    """A written field that the class lacks here. ``default`` is the writer's, as a key's bytes."""

    position: int
    name: str
    default: bytes | None


class Plan:
    """The way from the values of one shape to an instance. Raises ``DecodeError``."""

    def __init__(self, layout: Layout, written: Sequence[str], defaults: dict[str, bytes]) -> None:
        self.layout = layout
        self.count = len(written)
        kind: Any = layout.kind
        self.runs_code = isinstance(layout, ConvertedLayout) or runs_code(kind, layout.names)
        self.has_attributes = ATTRIBUTES in written
        written = written[:-1] if self.has_attributes else written
        self.converts = False
        self.used: set[int] = set()  # positions of the written values that reach the instance
        self._written = [field.split("|") for field in written]
        self._positions = {names[0]: position for position, names in enumerate(self._written)}
        self.taken = self._match()
        self._getters = [(name, self._getter(name)) for name in layout.names]
        self.unknown = [
            Unknown(position, names[0], defaults.get(names[0]))
            for position, names in enumerate(self._written)
            if position not in self.used
            and layout.changes.removed.isdisjoint(names)
            and names[0] != UNSET
        ]
        same = self.same = not self.converts and tuple(self._positions) == layout.names
        self.make: Callable[..., Any] = layout.make if same else self._adapted
        self.refills = same and issubclass(kind, msgspec.Struct) and not layout.can_be_blank
        self.is_plain = not (self.has_attributes or self.refills or self.converts or layout.newer)
        # A module may be loaded again, with a new class under the old name.
        self.module_name, top = layout.kind.__module__, layout.kind.__qualname__.partition(".")[0]
        self.module = sys.modules.get(self.module_name)
        self.scope: dict[str, Any] = getattr(self.module, "__dict__", {})
        self.top, self.found = top, self.scope.get(top)

    @property
    def name(self) -> str:
        return f"{self.layout.kind.__module__}:{self.layout.kind.__qualname__}"

    def why_unknown(self, field: str) -> str:
        """Return the error text for a field that the value has but the class lacks.

        The remedies that lose no data come first.
        """
        lacking = [name for name in self.layout.names if name not in self.taken and name != UNSET]
        remedy = f"{_renaming(lacking, [field])} " if lacking else ""
        if any(field in vars(base) for base in self.layout.kind.__mro__):
            remedy = f"If {field} is to stay a field, give it an annotation. {remedy}"
        advice = "" if self.name.startswith("otpy.") else f"{LIBRARY_ADVICE}. "
        return (
            f"the value of {self.name} has the field {field!r}, which the class lacks on this "
            f"node. {remedy}If a newer class has written the value, deploy that here. {advice}"
            f'To lose what is stored in that field for good, write @formerly(removed=["{field}"])'
        )

    def _why_lacking(self, field: str) -> str:
        unused = [name for name, at in self._positions.items() if at not in self.taken.values()]
        renaming = f"{_renaming([field], unused)} " if unused else ""
        return (
            f"the value of {self.name} lacks the field {field!r}, which has no default here. "
            f"{renaming}If the field is new, give it a default, which all older values then get"
        )

    def _why_unconverted(self, field: str, source: str) -> str:
        return (
            f"the value of {self.name} lacks the field {source!r}, which the conversion of "
            f"{field!r} needs. It has the fields {', '.join(self._positions)}. Correct the "
            f"parameter's name, or give it a default, as in {source}=None"
        )

    def _has_spare_fields(self) -> bool:
        """Return whether a written field is neither taken nor named by any conversion."""
        conversions = self.layout.changes.converted.values()
        converted = {self._position_of(name) for one in conversions for name in one.sources}
        return not {*self._positions.values()} <= {*self.taken.values(), *converted}

    def _match(self) -> dict[str, int]:
        """Return the position of the written value for each field that has one."""
        names, renamed = self.layout.names, self.layout.changes.renamed
        taken = {name: self._positions[name] for name in names if name in self._positions}
        for name in names:
            own = {name, *renamed.get(name, ())}
            for position, written in enumerate(self._written):
                if name not in taken and position not in taken.values() and own & {*written}:
                    taken[name] = position
        return taken

    def _getter(self, name: str) -> Getter:
        position = self.taken.get(name)
        conversion = self.layout.changes.converted.get(name)
        if conversion is not None and (position is None or name in conversion.sources):
            sources = {one: self._position_of(one) for one in conversion.sources}
            lacking = {one for one, at in sources.items() if at is None}
            if not lacking or (lacking <= conversion.optional and lacking != {*sources}):
                given = {one: at for one, at in sources.items() if at is not None}
                return self._converting(name, conversion.function, given)
            is_older = lacking == {*sources} and not self._has_spare_fields()
            if position is None and not (is_older or lacking <= conversion.optional):
                raise DecodeError(self._why_unconverted(name, min(lacking - conversion.optional)))
        if position is not None:
            self.used.add(position)
            return lambda values, _: values[position]
        default = validated_default(self.layout.kind, name) or self.layout.defaults.get(name)
        if default is None:
            raise DecodeError(self._why_lacking(name))
        self.runs_code = self.runs_code or not default.fixed

        def attribute_or_default(values: Sequence[Any], known: dict[str, Any]) -> Any:
            was_attribute = self.has_attributes and name in values[-1]
            return values[-1][name] if was_attribute else default.make(known)

        return attribute_or_default

    def _position_of(self, name: str) -> int | None:
        former = (at for at, names in enumerate(self._written) if name in names)
        return self.taken.get(name, next(former, None))

    def _converting(
        self, name: str, function: Callable[..., Any], sources: dict[str, Any]
    ) -> Getter:
        self.converts = self.runs_code = True
        self.used.update(sources.values())

        def convert(values: Sequence[Any], _: dict[str, Any]) -> Any:
            try:
                return function(**{source: values[at] for source, at in sources.items()})
            except BaseException as error:
                if ends_caller(error):
                    raise
                why = f"{type(error).__name__}: {text_of(error)}"
                raise DecodeError(f"converting {name!r} of {self.name} raised {why}") from None

        return convert

    def arranged(self, values: Sequence[Any]) -> list[Any]:
        """Return the values of the class's fields, in order, from the written ones."""
        known: dict[str, Any] = {}
        for name, getter in self._getters:
            known[name] = getter(values, known)
        if UNSET in known:  # pydantic remembers which fields have their default
            unset, taken, converted = known[UNSET], self.taken, self.layout.changes.converted
            known[UNSET] = tuple(
                name
                for name in known
                if (
                    self._written[taken[name]][0] in unset
                    if name in taken
                    else name not in converted
                )
            )
        return [*known.values()]

    def _adapted(self, *values: Any) -> Any:
        return self.layout.make(*self.arranged(values))


PLANS: dict[Any, Plan] = {}


def plan_for(shape: Any, stored: bool = False) -> Plan:
    """The plan for a shape, or for the name of a class and its number of values by position.

    Raises ``DecodeError``. A failure is not kept, because the module may be imported later.
    ``stored`` only chooses the advice in that error.
    """
    plan = PLANS.get(shape)
    if (
        plan is not None
        and plan.scope.get(plan.top) is plan.found
        and sys.modules.get(plan.module_name) is plan.module
    ):
        return plan
    if type(shape) is bytes:
        names, fields, defaults = _read_shape(shape)
        plan = Plan(_layout(names, stored), fields, defaults)
    else:
        plan = _by_position(*shape, stored=stored)
    if len(PLANS) >= MAX_PLANS:
        PLANS.clear()
    PLANS[shape] = plan
    return plan


def _layout(names: Any, stored: bool) -> Layout:
    newer = isinstance(names, str) and names.startswith(NEWER)
    if newer:
        names = names.removeprefix(NEWER)
        module = names.partition(":")[0]
        is_lazy = module == "pydantic.networks" and "pydantic" in sys.modules
        if module in STANDARD_MODULES or is_lazy:
            importlib.import_module(module)
    kind = loaded(names, stored)
    layout = layout_of(kind) if isinstance(kind, type) else None
    if layout is not None and layout.newer != newer:  # only one side has registered a data class
        layout = None if newer else new_layout(kind)
    if layout is None:
        what = "registered on this node; call otpy.register_type here" if newer else "a data class"
        raise DecodeError(f"{newest(names)} is not {what}")
    return layout


def positions_of(layout: Layout) -> list[str]:
    """The names of the values that are written by position: the declared order, then the rest."""
    order, renamed = layout.changes.order or (), layout.changes.renamed
    later = [name for name in layout.names if {name, *renamed.get(name, ())}.isdisjoint(order)]
    return [*order, *(name for name in later if name != UNSET)]  # equal models differ in that


def _renaming(present: list[str], former: list[str]) -> str:
    """Return advice on declaring that a field in ``former`` was renamed to one in ``present``."""
    new = present[0] if len(present) == 1 else "NEW_NAME"
    old = former[0] if len(former) == 1 else "OLD_NAME"
    return f'If you have renamed it, put @formerly(fields={{"{new}": "{old}"}}) above the class.'


def _by_position(name: Any, count: int, *, stored: bool) -> Plan:
    layout = _layout(name, stored)
    fields = positions_of(layout)
    if count > len(fields):
        raise DecodeError(
            f"{name} has {len(fields)} fields here and {count} there; the value has no field "
            "names, so declare its fields with @formerly(order=[...]). List them as they were "
            "written, because any other order puts values into the wrong fields"
        )
    return Plan(layout, fields[:count], {})
