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
    "clocks may drift by only 1%": Mistake(
        "MAX_DRIFT = 0.02", "MAX_DRIFT = 0.01", "valid without the key"
    ),
    "a lost key counts as renewed": Mistake(
        "candidate.lost(result.why, now)", "candidate.renewed(now, now)", "valid without the key"
    ),
    "a grant is never too late": Mistake(
        "if now >= sent + self.lasts:", "if False:", "token does not rise"
    ),
    "a lease outlives its term": Mistake(
        "term.why = why\n        term.until = -FOREVER",
        "term.why = why",
        "after the end of its term",
    ),
    "a lease outlives its process": Mistake(
        "self.term.until = -FOREVER", "pass", "after the end of its term"
    ),
    "a resignation prolongs the claim to the key": Mistake(
        "self.kept_until = self.term.until", "self.kept_until = now + self.lasts", "counts on a key"
    ),
    "the key is released before the surrender": Mistake(
        '"leaving"\n        self.due = FOREVER', '"leaving"', "'release' before the surrender"
    ),
    "a failed renewal counts as a failed release": Mistake(
        'candidate.state != "leaving" or what == "release"', "True", "before the surrender"
    ),
    "a failed renewal cancels the release": Mistake(
        '"leaving" or what == "release"',
        '"leaving" or candidate.due < FOREVER',
        "does not release the key",
    ),
    "an answer counts for the next request": Mistake(
        "self.number += 1", "pass", "Two requests", "late-replies"
    ),
    "a candidate that drains runs for election": Mistake(
        "if not may_lead:", "if False:", "drains or has ended"
    ),
    "a session is used after its release": Mistake(
        "if self.is_releasing:", "if False:", "valid without the key", "queue"
    ),
    "the elector sleeps through the margin": Mistake(
        "term.until - self._margin(has_isolated_task)",
        "term.until",
        "does not learn in time",
        "isolated-task",
    ),
    "a term does not end at the margin": Mistake(
        "tick(now + self._margin(has_isolated_task))",
        "tick(now)",
        "does not learn in time",
        "isolated-task",
    ),
    "each probe restarts the stall limit": Mistake(
        "min(self.probed_at, now)", "now", "keeps the key", "stall-limit"
    ),
    "the answer to a probe is ignored": Mistake(
        "case Here():", "case Here() if False:", "No leader lasts", "stall-limit"
    ),
    "a stalled leader keeps a key without a ttl": Mistake(
        "self.is_stalled, self.due = True, now", "self.is_stalled = True", "keeps the key", "no-ttl"
    ),
    "a follower misses a change during its request": Mistake(
        "now if self.has_changed else", "now if False else", "No leader lasts", "conflicts"
    ),
    "a leader misses a change during its request": Mistake(
        "if self.has_changed and self.ttl == FOREVER:", "if False:", "does not notice", "conflicts"
    ),
    "the surrender is ignored": Mistake(
        "candidate.surrendered(now)", "pass", "does not release the key"
    ),
}
