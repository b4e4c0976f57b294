"""The nodes that belong together although their names differ before the ``@``.

DNS gives only addresses, so a node expects its own name at each of them. But the default name of
``otpy run`` has a process id, as in ``report-4711@10.0.0.5``, which no other node can know. The
*base name* of such a node is its name without that id: ``report``. The base name of any other node
is all that stands before its ``@``, so ``--name app-1`` and ``--name app-2`` stay apart. A name to
which ``--nodes`` has added a number counts as a default name.

Rules. Two nodes are *namesakes* if they have the same base name, and at least one of them has a
default name. A node accepts the name of a namesake in place of the one that it has expected.
"""

import msgspec


class Named(msgspec.Struct, frozen=True, array_like=True):
    name: str
    base_name: str

    @property
    def has_default_name(self) -> bool:
        """True if the name is known to be a default name, such as one that ends in a process id."""
        return self.base_name != short_name(self.name)

    def is_namesake(self, other: "Named") -> bool:
        """Return whether this node accepts ``other`` in place of the name that it expected."""
        is_same = other.base_name == self.base_name
        return is_same and (self.has_default_name or other.has_default_name)


def short_name(name: str) -> str:
    return name.partition("@")[0]
