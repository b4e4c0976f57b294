"""The stand-ins for a part of a value that this node cannot make."""

from collections.abc import Sequence
from typing import Any

from otpy.terms.gaps import Gap


class Missing(Gap):
    """Stands for a value that cannot be made here. ``key`` has its bytes, if they are known."""

    # The tag and the items from which the value would have been made. With them it can be packed
    # again, for a node that has its class.
    written: tuple[int, Sequence[Any]] | None = None

    def __init__(self, why: str, key: bytes | None = None) -> None:
        self.why = why
        self.key = key

    def written_as(self, tag: int, *items: Any) -> "Missing":
        self.written = tag, items
        return self

    def of_container(self) -> "Missing":
        return Missing(self.why)


class Unread:
    """An attribute with a ``Missing`` in it. The instance carries it, but does not show it."""

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value
