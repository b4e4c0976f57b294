"""What a granter promises and saves, and what a node knows of the holders of leases."""

import pytest

from otpy.global_._machines.lease_granter import Granter, Send
from otpy.global_._machines.lease_holders import MAX_REASONS, Holders
from otpy.global_._machines.lease_messages import (
    BEHIND,
    HELD,
    Accepted,
    Ask,
    Free,
    Granted,
    Pending,
    Propose,
    Quorum,
    Release,
)
from otpy.global_._machines.names import Freed
from otpy.terms.pid import Pid
from otpy.terms.reasons import NOCONNECTION, NOPROC

THREE = Quorum.of(tuple("abc"))
ME, RIVAL = Pid(0, "a", 0, 1), Pid(1, "b", 0, 1)
NOW, LATER, LEASE = 100.0, 200.0, 10.0
PROPOSE = Propose("x", ME, 5, THREE.version, tuple("abcd"))


def ask(granter, pid, token, now=NOW):
    return granter.message(pid.node, Ask("x", pid, token, THREE, LEASE, now), now)[-1].message


def promised(durable=True):
    granter = Granter("a", LEASE, 0.0, durable)
    assert isinstance(ask(granter, ME, 5), Granted)
    return granter


@pytest.mark.parametrize(("pid", "least"), [(ME, 5), (RIVAL, 6)])
def test_only_the_same_process_is_promised_the_same_token_again(pid, least):
    granter = promised()
    refused = ask(granter, pid, least - 1, LATER)
    assert (refused.why, refused.highest, refused.wait) == (BEHIND, 5, 0.0)
    assert isinstance(ask(granter, pid, least, LATER), Granted)


def test_a_refusal_says_when_the_name_is_free_and_how_many_nodes_run():
    granter = promised()
    granter.node_up("b")
    refused = ask(granter, RIVAL, 6)
    assert refused.nodes == 2
    assert ask(granter, RIVAL, 6, NOW + refused.wait - 0.01).why == HELD
    assert isinstance(ask(granter, RIVAL, 6, NOW + refused.wait + 0.01), Granted)


@pytest.mark.parametrize("release", [("y", ME, 5), ("x", RIVAL, 5), ("x", ME, 4)])
def test_a_foreign_or_earlier_release_frees_nothing(release):
    granter = promised()
    granter.message("a", Release(*release), NOW)
    assert ask(granter, RIVAL, 6).why == HELD


def test_a_release_is_announced_only_to_the_refused_nodes_that_are_still_up():
    granter = promised()
    for node in "bc":
        ask(granter, Pid(1, node, 0, 1), 6)
    granter.node_down("b")
    assert granter.message("a", Release("x", ME, 5), NOW) == [Send("c", Free("x"))]


@pytest.mark.parametrize(
    "fields",
    [{"name": "y"}, {"pid": RIVAL}, {"token": 4}, {"version": 1}, {"members": tuple("abd")}],
)
def test_a_proposal_that_does_not_fit_the_promise_is_ignored(fields):
    assert promised().message("a", PROPOSE._replace(**fields), NOW) == []


def test_members_are_accepted_only_with_a_disk_and_are_known_after_a_restart():
    assert promised(durable=False).message("a", PROPOSE, NOW) == []
    write, answer = promised().message("a", PROPOSE, NOW)
    assert answer == Send("a", Accepted("x", ME, 5, THREE.version))
    restarted = Granter("a", LEASE, NOW, True, (write.record,))
    assert ask(restarted, RIVAL, 6, LATER).pending == Pending(5, PROPOSE.members)


def test_the_greatest_token_holds_and_watchers_wait_for_the_last_holder_to_go():
    holders = Holders()
    holders.held("x", RIVAL, 1)
    holders.held("x", ME, 2)
    assert holders.first("x") == [ME, RIVAL]
    assert holders.monitor("x", ME, "ref") == []
    assert holders.node_down("c") == []
    assert holders.gone("x", ME, "crash") == []
    assert holders.node_down("b") == [Freed("x", NOCONNECTION, [(ME, "ref")])]
    assert holders.monitor("x", ME, "late") == [Freed("x", NOCONNECTION, [(ME, "late")])]
    assert holders.watching() == []


def test_a_watcher_that_ends_leaves_the_others_watching():
    holders = Holders()
    holders.held("x", ME, 1)
    for pid in (ME, RIVAL, RIVAL):
        holders.monitor("x", pid, "ref")
    assert holders.watching() == [ME, RIVAL]
    holders.pid_down(RIVAL)
    assert holders.gone("x", ME, "crash") == [Freed("x", "crash", [(ME, "ref")])]


def test_only_the_latest_free_names_keep_their_reasons():
    holders = Holders()
    for name in range(MAX_REASONS + 1):
        holders.held(name, ME, 1)
        holders.gone(name, ME, "crash")
    assert (holders.why(0), holders.why(1)) == (NOPROC, "crash")
