"""The machine of a candidate, in every history that a seed gives.

``OTPY_ELECTION_SEEDS=20000 pytest tests/election/pure/test_election.py`` searches further.
"""

import os

import pytest

from otpy.election._machine import Candidate
from tests.election.pure.elections import play

SEEDS = int(os.environ.get("OTPY_ELECTION_SEEDS", "400"))


@pytest.mark.search
def test_never_two_valid_leases_and_tokens_grow():
    terms = 0
    for seed in range(SEEDS):
        try:
            terms += play(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    assert terms > 4 * SEEDS, "hardly anybody ever led: the search shows nothing"


class CountsFromTheAnswer(Candidate):
    def acquired(self, sent, token, session, now):
        return super().acquired(now, token, session, now)

    def renewed(self, sent, now):
        return super().renewed(now, now)


class TrustsLateRenewals(Candidate):
    def renewed(self, sent, now):
        if self.term is not None:
            self.term.until = max(self.term.until, now + 0.001)
        return super().renewed(sent, now)

    def tick(self, now):
        return []


class NeverLetsGo(Candidate):
    """It leads for as long as nobody says otherwise."""

    def acquired(self, sent, token, session, now):
        effects = super().acquired(sent, token, session, now)
        if self.term is not None:
            self.term.until = float("inf")
        return effects


class HasNoMargin(Candidate):
    @property
    def lasts(self):
        return self.ttl * 1.02


class KeepsItsLossToItself(Candidate):
    def lost(self, why, now):
        super().lost(why, now)
        return []


@pytest.mark.parametrize(
    ("mistake", "first"),  # the seed that shows it at present
    [
        (CountsFromTheAnswer, 14),
        (TrustsLateRenewals, 1),
        (NeverLetsGo, 2),
        (HasNoMargin, 6),
        (KeepsItsLossToItself, 4),
    ],
)
@pytest.mark.full_run
def test_a_mistake_is_found(mistake, first):
    with pytest.raises(AssertionError):
        search(mistake, first)


def search(kind, first=0):
    for seed in range(first, first + 2000):
        play(seed, kind)


def test_elec_12_a_late_renewal_does_not_revive_the_term():
    candidate = Candidate(1.0, 0.0)
    (elected,) = candidate.acquired(0.0, 1, "key", 0.1)
    (ended,) = candidate.renewed(0.9, 2.0)
    assert (ended.term, ended.why) == (elected.term, "expired")
    candidate.surrendered(2.0)
    assert candidate.next(2.0).what == "release"
    candidate.released(2.1)
    (again,) = candidate.acquired(2.1, 2, "another key", 2.2)
    assert again.term.token == 2
    assert elected.term.until < 0


def test_elec_13_each_request_has_a_third_of_the_ttl_at_most():
    candidate = Candidate(3.0, 0.0)
    assert candidate.next(0.0).timeout == 1.0
    candidate.acquired(0.0, 1, "key", 0.0)
    assert candidate.next(0.7).timeout == 1.0
    assert 0 < candidate.next(2.5).timeout < 0.5, "its answer would come after the end of the term"
