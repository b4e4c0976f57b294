"""The check that a request with ``read_only=True`` changes nothing.

The state of any server is checked, so it need not be sendable. The check looks into containers,
arrays, data classes and instances of the program's own classes. Any other object, such as a
connection or a lock, changes when it is used, so it only has to stay in its place.
"""

import sys
from collections import UserDict, UserList, deque
from contextlib import suppress
from types import MemberDescriptorType, SimpleNamespace
from typing import Any

from otpy._behaviours.results import UNSET
from otpy.terms.values import is_hashable, type_of

SCALARS = frozenset((type(None), bool, int, float, str, bytes))
COLLECTIONS = (list, tuple, set, frozenset, deque)
WRAPPERS = frozenset[type]((SimpleNamespace, UserDict, UserList))
DATA_CLASS_MARKS = (
    "__dataclass_fields__",
    "__attrs_attrs__",
    "__struct_fields__",
    "__pydantic_fields_set__",
)


class ReadOnlyCheck:
    """The contents of a state before a method of ``server`` runs."""

    def __init__(self, server: object, method: str, state: Any) -> None:
        self.name = f"{type(server).__qualname__}.{method}"
        self.server_class = type(server)
        self.members: dict[type, dict[str, Any] | None] = {}
        self.state = state
        self.before = self._contents(state)

    @property
    def complaint(self) -> str:
        return (
            f"{self.name} has read_only=True, but the state has changed while it ran. Remove "
            "read_only=True, or make the change in another request"
        )

    def has_changed(self, state: Any) -> bool:
        after = self._contents(state)
        return len(after) != len(self.before) or not all(map(_is_same, self.before, after))

    def passed(self, result: Any) -> Any:
        """Return the method's ``Reply``, ``NoReply`` or ``Stop``. Raises ``AssertionError``."""
        if self.has_changed(self.state if result.state is UNSET else result.state):
            raise AssertionError(self.complaint)
        return result

    async def awaited(self, result: Any) -> Any:
        return self.passed(await result)

    def _contents(self, state: Any) -> list[Any]:
        """Return all that a state consists of, as a flat list."""
        found: list[Any] = []
        places: dict[int, int] = {}  # where each object is in ``found``, by its id
        pending = [state]
        while pending:
            value = pending.pop()
            if type_of(value) in SCALARS:
                found.append(value)
            elif id(value) in places:
                found.append(("again", places[id(value)]))
            elif (parts := self._parts(value)) is None:
                found.append(value)
            else:
                places[id(value)] = len(found)
                found.append((type_of(value), len(parts)))
                pending += parts
        return found

    def _parts(self, value: Any) -> list[Any] | None:
        """Return the items and the attributes of a value, or None if it is not examined."""
        kind = type_of(value)
        if kind not in self.members:
            self.members[kind] = _members(kind) if self._holds_data(kind) else None
        members = self.members[kind]
        items = _items(value)
        return items if members is None else [*(items or ()), *_attributes(value, members)]

    def _holds_data(self, kind: type) -> bool:
        if kind.__module__.partition(".")[0] == "otpy":
            return False
        is_data = any(hasattr(kind, one) for one in DATA_CLASS_MARKS) or WRAPPERS & {*kind.__mro__}
        return bool(is_data) or is_of_program(kind.__module__, self.server_class)


def is_of_program(module: str, server_class: type) -> bool:
    """Return whether a module is in the package of a server's class, or else is no library."""
    package = module.partition(".")[0]
    file: str = getattr(sys.modules.get(module), "__dict__", {}).get("__file__") or ""
    is_installed = "site-packages" in file or "dist-packages" in file
    is_library = is_installed or package == "otpy" or package in sys.stdlib_module_names
    return package == server_class.__module__.partition(".")[0] or not is_library


def _items(value: Any) -> list[Any] | None:
    if issubclass(type_of(value), dict):
        return [*value, *value.values()]
    if issubclass(type_of(value), COLLECTIONS):
        return [*value]
    with suppress(TypeError, ValueError, BufferError), memoryview(value) as view:
        return [view.tobytes()]
    return None


def _members(kind: type) -> dict[str, Any]:
    return {
        name: member
        for base in reversed(kind.__mro__)
        for name, member in vars(base).items()
        if type(member) is MemberDescriptorType or type_of(member).__name__ == "cached_property"
    }


def _attributes(value: Any, members: dict[str, Any]) -> list[Any]:
    """Return names and values. A ``cached_property`` is left out, as it is when a key is saved."""
    own: dict[str, Any] = getattr(value, "__dict__", {})
    found = {name: own[name] for name in [*own] if name not in members}
    for name, member in members.items():
        if type(member) is MemberDescriptorType:
            with suppress(AttributeError):
                found[name] = member.__get__(value)
    return [*found, *found.values()]


def _is_same(before: Any, after: Any) -> bool:
    if before is after:
        return True
    return type_of(before) is type_of(after) and is_hashable(before) and (before == after) is True
