"""The messages between a member and its applier."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import msgspec

from otpy._runtime.process_state import From
from otpy.ra._answers import Caller, Piped
from otpy.ra._machines.commands import Command
from otpy.ra._machines.log import Log
from otpy.ra._machines.messages import COMMAND, Entry


class Batch(msgspec.Struct):
    """Apply entries. ``callers`` wait for the results of some, by index."""

    first: int
    entries: list[Entry]
    leads: bool
    callers: dict[int, Caller | None] = {}
    commands: list[Command | None] = []  # the entries as the applier has read them


class Query(msgspec.Struct):
    """Call a function with the state as soon as the entry at ``index`` is applied."""

    caller: From
    function: Callable[[Any], Any]
    index: int = 0


@dataclass(frozen=True, slots=True)
class AuxCommand:
    command: Any
    caller: From | None = None


@dataclass(frozen=True, slots=True)
class FailCommand:
    """Declare a command failed about which the leader cannot decide."""

    index: int
    caller: From | None = None


@dataclass(frozen=True, slots=True)
class AcceptReplay:
    """Go on with the state that the leader's replay has given, whatever was recorded."""

    caller: From | None = None


@dataclass(frozen=True, slots=True)
class ReadEntries:
    """Ask the member for commands of its log; it answers with None if one of them is gone."""

    indexes: tuple[int, ...]

    def of(self, log: Log) -> list[bytes] | None:
        """Return the commands as they stand in the log."""
        there = all(log.base < index <= log.last for index in self.indexes)
        found = [log.between(index, index)[0] for index in self.indexes] if there else []
        whole = there and all(kind == COMMAND for _, kind, _ in found)
        return [data for _, _, data in found] if whole else None


class Lead(msgspec.Struct):
    """Begin or cease to do what the machine wants."""

    leads: bool
    leader: str | None
    term: int


@dataclass(frozen=True, slots=True)
class HandOver:
    """Ask the own member to make another one the leader."""

    to: str


class Taken(msgspec.Struct):
    """The state after ``index`` as bytes, for the member."""

    index: int
    data: bytes


class Event(msgspec.Struct):
    """A command that the leader makes, for the member. ``kind`` is as in ``Command``.

    With a ``term`` it is dropped unless the member still leads in that term.
    """

    kind: str
    body: bytes
    caller: Piped | None = None
    term: int = 0
