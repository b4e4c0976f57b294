"""The choice of the commands after which a member records the digest of its state.

A digest reads the whole state, so it cannot follow every command. Two allowances limit its cost:

- One pays for the last of the commands that are applied together, and for the end of a burst.
- The other pays for the first command of each kind since the last copy of the state. A release
  usually changes what one kind of command does, and a burst of other kinds must not hide that.
"""

import math
from collections import defaultdict
from enum import Enum
from typing import Any

from otpy.terms.atom import Atom
from otpy.terms.values import type_of

PAUSE_FACTOR = 100  # an allowance pays for one part in so many of the time
SAVED_UP = 0.01  # seconds of digests that an allowance pays for without a pause
LEAST_COST = 20e-6  # seconds that a digest counts for, even on a clock that stands still
MAX_NAMES = 32  # values of one type that count as kinds of commands; further ones are data
NAME_TYPES = frozenset((str, Atom, int, bool))


class Allowance:
    """A token bucket of time. A digest may overdraw it."""

    __slots__ = ("available_at",)

    def __init__(self) -> None:
        self.available_at = -math.inf

    def spend(self, now: float, seconds: float) -> None:
        start = max(self.available_at, now - PAUSE_FACTOR * SAVED_UP)
        self.available_at = start + PAUSE_FACTOR * max(seconds, LEAST_COST)


class DigestPace:
    __slots__ = ("for_new_kinds", "kinds", "regular")

    def __init__(self) -> None:
        self.regular, self.for_new_kinds = Allowance(), Allowance()
        self.kinds: defaultdict[type, set[int]] = defaultdict(set)  # the hashes of their names

    def allowance_for(self, command: Any, is_last: bool, now: float) -> Allowance | None:
        if self._is_new(command) and now >= self.for_new_kinds.available_at:
            return self.for_new_kinds
        return self.regular if is_last and now >= self.regular.available_at else None

    def _is_new(self, command: Any) -> bool:
        """Note the kind of a command, which is its class or the name with which it begins."""
        head, kind = command, type_of(command)
        if (kind is tuple or kind is list) and command:
            head = command[0]
        elif kind is dict and command:
            head = next(iter(command.values()))
        kind = type_of(head)
        names = self.kinds[kind]
        name = hash(head) if kind in NAME_TYPES or issubclass(kind, Enum) else 0
        if name in names or len(names) >= MAX_NAMES:
            return False
        names.add(name)
        return True
