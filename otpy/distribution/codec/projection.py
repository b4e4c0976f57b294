"""The part of data classes by which two releases can compare their values."""

from collections.abc import Collection, Sequence
from copy import copy
from typing import Any

from otpy.distribution.codec.layouts import Changes, Layout
from otpy.distribution.codec.naming import oldest


class Projection:
    """Gives classes and fields their oldest names, sorts the fields, and leaves some of them out.

    ``used`` collects the classes and fields that were kept, as "module:Class" and
    "module:Class.field".
    """

    def __init__(self, leave_out: Collection[str]) -> None:
        self.leave_out = frozenset(leave_out)
        self.used: set[str] = set()
        self._layouts: dict[Layout, Layout] = {}

    def name(self, names: str) -> str:
        """Return the name that counts for a class or function; "" if it is left out."""
        name = oldest(names)
        if name in self.leave_out:
            return ""
        self.used.add(name)
        return name

    def layout(self, whole: Layout) -> Layout:
        """Return a layout with the fields that count. It can only be written."""
        found = self._layouts.get(whole)
        if found is None:
            found = self._layouts[whole] = self._projected(whole)
        return found

    def _projected(self, whole: Layout) -> Layout:
        owner, changes = oldest(whole.text), whole.changes
        kept = sorted(
            (field, at)
            for at, name in enumerate(whole.names)
            # A conversion changes the value, and pydantic's own state changes with the fields.
            if name not in changes.converted and name.isidentifier()
            if (field := f"{owner}.{changes.renamed.get(name, (name,))[0]}") not in self.leave_out
        )
        self.used.update(field for field, _ in kept)
        positions = [at for _, at in kept]

        def values(instance: Any) -> Sequence[Any]:
            all_values = whole.checked_values(instance)
            return [all_values[at] for at in positions]

        part = copy(whole)
        part.names = tuple(whole.names[at] for at in positions)
        part.changes, part.open, part.examined = Changes(), False, True
        part.values = part.reader() if whole.has_attributes and not whole.open else values
        part.text = self.name(whole.text)
        part.shapes = dict.fromkeys((False, True), b"|" + part.text.encode())
        return part
