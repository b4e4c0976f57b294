"""The machine of a candidate, in every history that a seed gives.

``OTPY_ELECTION_SEEDS=20000 pytest tests/election/pure/test_election.py`` searches further.
"""

import os

import pytest

from otpy.election._machine import Candidate
from tests.election.pure.elections import play
from tests.election.pure.mistakes import MISTAKES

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


@pytest.mark.parametrize(
    "mistake",
    [
        "a grant counts from its answer",
        "a renewal counts from its answer",
        "a term lasts until the store objects",
        "a term outlasts the ttl",
        "a lost key is not announced",
    ],
)
@pytest.mark.full_run
def test_a_mistake_is_found(mistake):
    machine = MISTAKES[mistake].planted()
    with pytest.raises(AssertionError, match=r"lead at|nobody leads"):
        search(machine)


def search(machine):
    for seed in range(2000):
        play(seed, machine)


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
