"""The warning about ``items = []`` in a stored data class, which lacks an annotation.

That line makes a class attribute and no field, so all keys share one list, and none saves it.

Searching each state for such classes would slow every save down. But the codec has a layout of each
class that it has met, and there are few of those. So each layout is examined once. If a class has
the mistake, later encoded states are searched for its *shape*, the bytes that identify the class in
an encoding.
"""

from dataclasses import is_dataclass
from typing import Any

from otpy.distribution.codec.layouts import (
    LAYOUTS,
    ConvertedLayout,
    ErrorLayout,
    Layout,
    ModelLayout,
    layout_of,
)
from otpy.runtime._current import current
from otpy.runtime._mistakes import warn_once
from otpy.runtime.signatures import annotations
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

CONTAINERS: tuple[type, ...] = (list, dict, set)


class SharedAttributes:
    """Finds unannotated mutable class attributes in states. Any thread may call ``check``."""

    def __init__(self) -> None:
        self.examined = 0  # how many of ``LAYOUTS`` have been examined; the codec only appends
        self.suspects: dict[Layout, list[str]] = {}  # the warnings that are not logged yet

    def check(self, state: Any, data: bytes | None) -> None:
        """Warn if a class in the state has a shared attribute.

        Without the encoded ``data``, only the class of the state itself is checked.
        """
        own = layout_of(type_of(state)) if data is None else None
        if self.examined < len(LAYOUTS):
            self._examine_new_layouts()
        if not self.suspects:
            return
        for layout in self.suspects.copy():
            if layout is own or (data and any(x in data for x in layout.shapes.copy().values())):
                for text in self.suspects.pop(layout, ()):
                    warn_once(current().node, "shared_class_attribute", text)

    def _examine_new_layouts(self) -> None:
        layouts = [*LAYOUTS.copy().values()]
        for layout in layouts[self.examined :]:
            if warnings := _warnings(layout):
                self.suspects[layout] = warnings
        self.examined = len(layouts)


def _warnings(layout: Layout) -> list[str]:
    # Converted classes and exceptions declare no fields, and pydantic itself rejects an unannotated
    # attribute in a model.
    if isinstance(layout, (ConvertedLayout, ErrorLayout, ModelLayout)):
        return []
    cls = layout.kind
    owners = {name: base for base in cls.__mro__[::-1] for name in vars(base).copy()}
    return [
        _warning(cls, owner, name)
        for name, owner in owners.items()
        if name not in layout.names and _is_mistake(cls, name, vars(owner).get(name))
    ]


def _is_mistake(cls: type, name: str, value: object) -> bool:
    if name.isupper() or not issubclass(type_of(value), CONTAINERS):
        return False
    if any(_annotates(base, name) for base in cls.__mro__) or name.startswith("__"):
        return False
    # Libraries keep their bookkeeping in the user's class: a named tuple has ``_field_defaults``.
    return not name.startswith("_") or (is_dataclass(cls) and type_of(value) in CONTAINERS)


def _annotates(cls: type, name: str) -> bool:
    try:
        return name in annotations(cls)
    except Exception:  # noqa: BLE001 - built-in classes have no annotations; never crash the key
        return False


def _warning(cls: type, owner: type, name: str) -> str:
    kind = next(one for one in CONTAINERS if issubclass(type_of(vars(owner)[name]), one)).__name__
    inherited = "" if owner is cls else f", from {class_name(owner)},"
    return (
        f"{class_name(cls)}.{name}{inherited} has no annotation, so it is not a field: all "
        f"servers on this node share one {kind}, and changes to it are not saved. Make it a "
        f"field, as in `{name}: {kind} = field(default_factory={kind})` in a dataclass. If it is "
        "meant to be shared, annotate it with ClassVar or write its name in upper case"
    )
