"""The facts about the results of committed commands. ``results.py`` has the rules and terms."""

from collections.abc import Mapping, Sequence

import msgspec

from otpy.ra._machines.commands import Command, read_command, read_verdict, unmarked
from otpy.ra._machines.messages import COMMAND, NOTHING, Entry

Kept = tuple[int, dict[int, bytes], dict[int, int]]  # ``last_verdict``, ``codes`` and ``seals``


class Founding(msgspec.Struct, array_like=True):
    """The first entry of a cluster: its members, and what other leaders' first entries have."""

    voters: msgspec.Raw
    joining: msgspec.Raw
    code: bytes = b""


_read_founding = msgspec.msgpack.Decoder(Founding).decode


class Verdicts:
    """The knowledge of one member about the results of committed commands."""

    def __init__(self) -> None:
        self.received = 0  # the last committed entry that the member has seen
        self.settled = 0
        self.last_unnamed = 0  # the index of the latest command in format 1
        self.last_verdict = 0  # the index of the latest entry with a verdict
        self.early = (0, 0)  # a settled index, and the entry with a verdict that must come first
        self.failed: dict[int, str] = {}  # the errors of commands, until their verdicts are applied
        self.first_failed: dict[int, int] = {}  # by term: the first command that its leader failed
        self.codes: dict[int, bytes] = {}  # by term: the digest of its leader's code
        self.seals: dict[int, int] = {}  # by term: the last entry that its leader has applied
        self.undecided: list[tuple[int, int]] = []  # terms with an index; see rule 4 of the results

    def receive(self, first: int, entries: Sequence[Entry]) -> list[Command | None]:
        """Note committed entries before they are applied; return the commands among them."""
        commands: list[Command | None] = []
        settled = self.settled
        for term, kind, data in entries:
            command = None
            if kind == COMMAND:
                command = read_command(data)
                if command.settled > settled:
                    settled = command.settled
                elif command.settled < 0:
                    self.last_unnamed = first + len(commands)
                if command.kind:
                    self._note(first + len(commands), term, command)
            elif kind == NOTHING:
                self.codes[term] = data
            elif first + len(commands) == 1:
                self.codes[term] = _read_founding(data).code
            commands.append(command)
        self.received = first + len(entries) - 1
        self.settled = max(settled, self.early[0] if self.early[1] <= self.received else 0)
        return commands

    def _note(self, index: int, term: int, command: Command) -> None:
        if command.kind == "failed":
            failed, error = read_verdict(command.body)
            self.failed.setdefault(failed, error or "")
            self.first_failed.setdefault(term, failed)
            self.last_verdict = max(self.last_verdict, index)
        elif command.kind == "undecided":
            self.undecided.append((term, read_verdict(command.body)[0]))
        elif command.kind == "format":
            self.codes[term] = unmarked(command.body) or b""

    def hear(self, settled: int, last_verdict: int, seals: Mapping[int, int]) -> None:
        """Note what another member knows."""
        self.seals.update(seals)
        if last_verdict <= self.received:
            self.settled = max(self.settled, settled)
        else:
            self.early = max(self.early, (settled, last_verdict))

    def doubts(self, index: int, term: int, own_term: int, own_code: bytes | None) -> list[int]:
        """Return the terms whose leaders may have applied a command on which ``apply`` raises here.

        ``term`` is that of the command. ``own_code`` is None if the error says nothing about other
        members with the same code.
        """
        codes = {term: b""} | self.codes
        return [
            one
            for one, code in sorted(codes.items())
            if term <= one < own_term
            and code != own_code
            and self.seals.get(one, index) >= index
            and (one, index) not in self.undecided
        ]

    def skip_to(self, index: int) -> None:
        """Note that a snapshot stands in for the entries up to an index, and for their verdicts."""
        self.received, self.last_verdict = index, max(self.last_verdict, index)

    def forget_before(self, term: int) -> None:
        """Forget the leaders before a term, because all their commands are applied."""
        self.codes = {one: code for one, code in self.codes.items() if one >= term}
        self.seals = {one: index for one, index in self.seals.items() if one >= term}
        self.undecided = [one for one in self.undecided if one[0] >= term]

    def kept(self) -> Kept:
        return self.last_verdict, self.codes, self.seals

    def restore(self, kept: Kept) -> None:
        self.last_verdict = max(self.last_verdict, kept[0])
        self.codes = kept[1] | self.codes
        self.seals = kept[2] | self.seals
