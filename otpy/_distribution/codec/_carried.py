"""Fields that an instance has arrived with, and has no room for.

In a rolling deploy, an old node may read an instance, change it and send it back. The fields that
its class lacks must travel along, even if the class has slots. Such instances cannot be referenced
weakly, so they are kept here until nothing else refers to them.
"""

import sys
from typing import Any

# Relies on internals of CPython: ``sys.getrefcount``. If its counts change, instances are kept for
# longer. Check with tests/distribution/test_carried_fields.py.

FIRST_SWEEP = 64  # the number of entries at which unused ones are first removed
Entry = tuple[object, dict[str, Any]]


class Carried(dict[int, Entry]):
    """The instances of one class and their carried fields, by the id of the instance."""

    next_sweep = FIRST_SWEEP

    def add(self, instance: object, name: str, value: Any) -> None:
        """Keep a field for as long as the instance is in use."""
        self.setdefault(id(instance), (instance, {}))[1][name] = value
        if len(self) >= self.next_sweep:
            self._sweep()

    def of(self, instance: object) -> dict[str, Any]:
        """Return the fields that an instance carries."""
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
