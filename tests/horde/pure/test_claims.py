"""The agreement on which node adds a new key."""

from otpy.horde._machines.claims import AGREEMENT_KEPT_TIME, Claims
from otpy.horde._machines.entries import score

KEY = ("carts", b"ann")
LAST, OTHER, HOME = sorted("abc", key=lambda node: score(b"ann", node))


def test_an_open_claim_yields_only_to_a_node_with_a_smaller_name():
    claims = Claims()
    own = claims.begin(KEY, "ac")
    assert (claims.vote(KEY, "b", "c", 0.0), claims.counts(own)) == (False, True)
    assert (claims.vote(KEY, "b", "a", 0.0), claims.counts(own)) == (True, False)


def test_a_claim_also_needs_the_members_that_others_know_and_then_yields_to_nobody():
    claims = Claims()
    own = claims.begin(KEY, "c")
    assert claims.agree(own, "c", "cd") == ["d"]
    assert own.unanswered == {"d"}
    assert claims.agree(own, "d", "cd") == []
    assert not claims.vote(KEY, "b", "a", 0.0)


def test_in_a_split_only_the_side_of_a_keys_home_may_add_it():
    assert Claims().obstacle(KEY, [HOME], away=[OTHER, LAST]) is None
    assert Claims().obstacle(KEY, [OTHER, LAST], away=[HOME]) == HOME


def test_a_recent_claimant_that_is_out_of_reach_may_have_added_the_key():
    claims = Claims()
    claims.vote(KEY, HOME, OTHER, 100.0)
    assert claims.obstacle(KEY, [HOME, OTHER], away=[LAST]) is None
    for seconds, obstacle in ((AGREEMENT_KEPT_TIME, OTHER), (AGREEMENT_KEPT_TIME + 1, None)):
        claims.vote(("carts", b"bob"), HOME, LAST, 100.0 + seconds)
        assert claims.obstacle(KEY, [HOME, LAST], away=[OTHER]) == obstacle
