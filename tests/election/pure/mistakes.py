"""Mistakes to plant in the machine of an elector, to show that the searches can fail."""

from typing import NamedTuple

from otpy.election import _machine
from tests.helpers.every_order import with_mistake


class Mistake(NamedTuple):
    correct: str
    mistaken: str
    violation: str  # a part of what the check of every order says
    bounds: str = "plain"  # the case of that check which finds it

    def planted(self):
        return with_mistake(_machine, self.correct, self.mistaken)


MISTAKES = {
    "a grant counts from its answer": Mistake(
        "acquired(grant.sent,", "acquired(now,", "valid without the key"
    ),
    "a renewal counts from its answer": Mistake(
        "renewed(result, now)", "renewed(now, now)", "valid without the key"
    ),
    "a term lasts until the store objects": Mistake(
        "TermRecord(token, sent + self.lasts)",
        "TermRecord(token, FOREVER)",
        "valid without the key",
    ),
    "a term outlasts the ttl": Mistake(
        "(1 - MAX_DRIFT)", "(1 + MAX_DRIFT)", "valid without the key"
    ),
    "a lost key is not announced": Mistake(
        "effects += candidate.lost(", "candidate.lost(", "does not learn in time"
    ),
}
