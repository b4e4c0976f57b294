"""The attributes of an instance beside its fields, read and set without code of its class."""

import logging
import sys
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any

from otpy._distribution.codec._conversions import described_type, made_type
from otpy._distribution.codec._missing import Unread
from otpy._runtime.logger import logger
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

# Relies on internals of CPython: ``sys.getrefcount``. If its counts change, instances are kept for
# longer. Check with tests/distribution/test_carried_fields.py.
#
# Relies on internals of pydantic and attrs: the attributes that hold a pydantic model's state, and
# attrs' ``_attrs_cached_hash``. If these change, values are refused or arrive incomplete. Check
# with tests/distribution/test_kinds_of_values.py and tests/distribution/test_whole_values.py.

LOG = logger("otpy.mesh")
TYPES = ("__class__", "__orig_class__")  # these hold the arguments of a generic class
_ITSELF = "$itself:"  # marks an attribute that is ``[self]``, as in Django's ``ValidationError``
_NONE: frozenset[str] = frozenset()
_OF_LIBRARIES = (
    *("__pydantic_fields_set__", "__pydantic_extra__", "__pydantic_private__"),
    *("_attrs_cached_hash", "__suppress_context__", "__weakref__", "__dict__"),
)
FIRST_SWEEP = 64  # the number of entries at which unused ones are first removed
Entry = tuple[object, dict[str, Any]]


class Carried(dict[int, Entry]):
    """Fields that the instances of a class have arrived with, and have no room for.

    In a rolling deploy, an old node may read an instance, change it and send it back. The fields
    that its class lacks must travel along, even if the class has slots. Such instances cannot be
    referenced weakly, so they are kept here, by id, until nothing else refers to them.
    """

    next_sweep = FIRST_SWEEP

    def add(self, instance: object, name: str, value: Any) -> None:
        self.setdefault(id(instance), (instance, {}))[1][name] = value
        if len(self) >= self.next_sweep:
            self._sweep()

    def of(self, instance: object) -> dict[str, Any]:
        entry = self.get(id(instance))
        return {} if entry is None else entry[1]

    def _sweep(self) -> None:
        unused = _references((object(), {}))
        for key, entry in self.copy().items():
            if _references(entry) <= unused:
                self.pop(key, None)
        self.next_sweep = max(FIRST_SWEEP, 2 * len(self))


def _references(entry: Entry) -> int:
    return sys.getrefcount(entry[0])


class Attributes:
    """The places where the instances of a class keep what is not in ``fields``."""

    def __init__(self, kind: type[Any], fields: tuple[str, ...]) -> None:
        members = {name: one for base in kind.__mro__[::-1] for name, one in vars(base).items()}
        slots = {name: one for name, one in members.items() if type(one) is MemberDescriptorType}
        caches = [name for name, one in members.items() if type(one).__name__ == "cached_property"]
        self.kind = kind
        # What the setters of these fields have stored counts as attributes, under any name.
        self.setters = {name for name in fields if hasattr(members.get(name), "__set__")} - {*slots}
        if {tuple, BaseException} & {*kind.__mro__} or hasattr(kind, "__pydantic_root_model__"):
            self.setters.clear()  # their fields are not set by assignment
        self.skipped = {*fields, *caches, *_OF_LIBRARIES} - self.setters
        if AttributeError in kind.__mro__:
            self.skipped.add("obj")  # like a traceback, it leads to anything
        self.slots: dict[str, Any] = {n: one for n, one in slots.items() if n not in self.skipped}
        self.has_dict = bool(kind.__dictoffset__)
        self.origin = getattr(kind, "__pydantic_generic_metadata__", {}).get("origin")
        self.carried = Carried()
        self.reported: set[str] = set()

    def of(self, instance: Any) -> dict[str, Any]:
        found: dict[str, Any] = {"__class__": described_type(self.kind)} if self.origin else {}
        if self.carried:
            found |= self.carried.of(instance)
        if self.has_dict and not self.skipped.issuperset(instance.__dict__):
            for name, value in instance.__dict__.copy().items():
                if name not in self.skipped:
                    if type_of(value) is list and len(value) == 1 and value[0] is instance:
                        found[f"{_ITSELF}{name}"] = None
                    else:
                        found[name] = described_type(value) if name in TYPES else value
        for name, slot in self.slots.items():
            with suppress(AttributeError):
                value = slot.__get__(instance)
                # An empty slot of a built-in exception reads as None, but is printed differently.
                if value is not None or slot.__objclass__.__module__ != "builtins":
                    found[name] = value
        return found

    def in_any(self, instances: list[Any]) -> bool:
        if self.slots or self.origin or self.carried:
            return any(map(self.of, instances))
        return self.has_dict and not self.skipped >= _NONE.union(*[x.__dict__ for x in instances])

    def restore(self, instance: Any, attributes: dict[str, Any]) -> Any:
        for name, value in attributes.items():
            if name in self.skipped:
                continue
            try:
                if type_of(value) is Unread:
                    self.carried.add(instance, name, value)
                elif name in TYPES:
                    object.__setattr__(instance, name, made_type(value))
                elif name in self.slots:
                    self.slots[name].__set__(instance, value)
                elif not self.has_dict:
                    self.carried.add(instance, name, value)
                elif value is None and name.startswith(_ITSELF):
                    instance.__dict__[name.removeprefix(_ITSELF)] = [instance]
                else:
                    instance.__dict__[name] = value
            except Exception as error:  # noqa: BLE001 - subscripting a class may raise anything
                self.leave(name, error)
        return instance

    def may_leave(self, name: str) -> bool:
        """Return whether an attribute is a mere detail, such as the response in an HTTP error."""
        return name in TYPES or issubclass(self.kind, BaseException)

    def leave(self, name: str, why: object) -> None:
        """Log once that an attribute is left behind, where nobody can be refused."""
        if name not in self.reported:
            self.reported.add(name)
            level = logging.WARNING if self.may_leave(name) else logging.ERROR
            what = "type arguments" if name in TYPES else f"attribute {name}"
            LOG.log(level, "a %s is copied without its %s: %s", class_name(self.kind), what, why)
