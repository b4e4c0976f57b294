"""The success or failure of a committed command: one result for all members and replays.

``apply`` may raise on one member and not on another, because they run different releases or one has
no memory left. So the leader decides:

1. A command on which ``apply`` raises there has failed as soon as a *verdict* that says so is
   committed. Only then is its caller answered, and only then does the leader go on.
2. All other commands that the leader has applied have succeeded. The index up to which that is
   known is *settled*. It travels with later commands, and members ask for it when they need it.
3. Other members apply settled commands only, and skip those that have a verdict. A member that
   cannot apply a command that has succeeded stops.
4. A new leader may find commands that are not settled, although an earlier leader has answered
   them. It may declare one of them failed only if no leader since can have applied it: each had the
   same release, or has said where it ended (a *seal*), or has said that it could not apply it
   either. Otherwise it stops, and asks the operator.

``verdicts.py`` holds the facts that these rules use. ``_agreement.py`` sends the messages.
"""

from typing import Literal, NamedTuple

from otpy.ra._machines.commands import BOOKKEEPING, Command
from otpy.ra._machines.messages import pack
from otpy.ra._machines.user_machine import Outcome, Raised, Replicated


class Held(NamedTuple):
    """The next command, on which ``apply`` has raised here."""

    at: int
    term: int
    raised: Raised


class Results:
    """The decisions of one member. ``code`` is the digest of its release.

    The caller takes the entries in ``proposals``, and puts them into the log in ``term``.
    """

    def __init__(self, replicated: Replicated, code: bytes) -> None:
        self.replicated, self.verdicts, self.code = replicated, replicated.verdicts, code
        self.term = 0  # the term in which this member leads, or 0
        self.held: Held | None = None
        self.proposals: list[tuple[str, bytes]] = []  # the kind and the body of each
        self.proposed: set[tuple[str, int]] = set()  # entries of this term, each to be made once
        self.skipped: set[int] = set()  # failed commands, until their verdicts are applied
        self.loaded = 0  # the index of the last snapshot that was read

    @property
    def deciding(self) -> bool:
        """True if the member leads, and has seen all entries of earlier terms."""
        return self.term in self.verdicts.codes

    @property
    def is_failing(self) -> bool:
        """True while the leader's verdict about the next command is on its way."""
        return ("failed", self.replicated.index + 1) in self.proposed

    def knowledge(self) -> tuple[int, int, dict[int, int]]:
        """Return the arguments for ``Verdicts.hear`` on the other members."""
        verdicts = self.verdicts
        settled = max(verdicts.settled, self.replicated.index)
        return settled, verdicts.last_verdict, dict(verdicts.seals)

    def lead(self, term: int) -> bool:
        """Begin to lead in a term, or cease with 0; return whether that has sealed a term."""
        ended, self.term = self.term, term
        self.proposed.clear()
        if ended:
            self.verdicts.seals[ended] = self.replicated.index
        return bool(ended)

    def propose_once(self, kind: str, number: int, body: bytes) -> None:
        """Ask for an entry of the leader, once in its term."""
        if (kind, number) not in self.proposed:
            self.proposed.add((kind, number))
            self.proposals.append((kind, body))

    def note_loaded(self, index: int) -> None:
        self.verdicts.received = max(self.verdicts.received, index)
        self.verdicts.failed = {at: why for at, why in self.verdicts.failed.items() if at > index}
        self.loaded, self.held = index, None

    def outcome_of(self, index: int, term: int, command: Command) -> Outcome | None:
        """Apply a command, or return None if it has to wait. Raises as ``attempt`` does.

        After ``Raised`` the caller sets ``held``. It may try again unless ``is_failing``.
        """
        replicated, verdicts = self.replicated, self.verdicts
        if replicated.format == 1:
            return replicated.apply(index, term, command)
        # A follower does not even skip a command before the leader, or it would miss comparisons.
        if not (self.deciding or index <= verdicts.settled or command.kind in BOOKKEEPING):
            return None
        if index in verdicts.failed:
            self.skipped.add(index)
            return replicated.fail(index, term, command, verdicts.failed[index])
        return replicated.attempt(index, term, command)

    def may_decide(self, index: int) -> bool:
        """Return whether the result of a command is open, and this member has to decide it."""
        return self.deciding and index > self.verdicts.settled and index not in self.verdicts.failed

    def decide(self, expects_news: bool) -> Literal["wait", "has_succeeded", "in_doubt"]:
        """Fail the held command if that is safe; return "wait", or why the member must stop.

        ``expects_news``: other members have yet to tell this leader what they know.
        """
        assert self.held is not None
        index, term, raised = self.held
        if index <= self.verdicts.settled and index not in self.verdicts.failed:
            return "has_succeeded"
        if not self.may_decide(index) or self.is_failing or (expects_news and term != self.term):
            return "wait"
        if self.verdicts.doubts(index, term, self.term, None if raised.passing else self.code):
            if not raised.passing:
                self.propose_once("undecided", index, pack((index, None)))
            return "in_doubt"
        self.fail(index)
        return "wait"

    def fail(self, index: int) -> Literal["ok", "not_undecided", "has_succeeded"]:
        """Declare the held command failed, whatever the doubts; return "ok", or why not."""
        if self.held is None or self.held.at != index or not self.deciding:
            return "not_undecided"
        if index <= self.verdicts.settled:
            return "has_succeeded"
        self.propose_once("failed", index, pack((index, self.held.raised.error)))
        return "ok"

    def accept_verdict(self, index: int) -> bool:
        """Apply a verdict; return False if the state has the command that it declares failed."""
        self.verdicts.failed.pop(index, None)
        self.proposed.discard(("failed", index))
        was_skipped = index in self.skipped
        self.skipped.discard(index)
        return was_skipped or index <= self.loaded
