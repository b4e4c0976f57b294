"""Calls, limits of mailboxes, back-off and draining between this version and a release."""

import pytest

from tests.across.released.members import ask_all
from tests.helpers.releases import ALL_RELEASES, FIRST, SECOND, each_compatible_release


@pytest.fixture(scope="module", params=ALL_RELEASES)
def pair(request, start_members):
    members = start_members()({"imports": "mixed_calls"}, old=request.param, new="current")
    ask_all(members, "sees", [member.name for member in members])
    return members


@pytest.mark.parametrize("pair", [FIRST, SECOND], indirect=True)  # they cannot prove "not handled"
@pytest.mark.full_run
def test_a_call_that_waits_gets_the_answer_of_a_released_node(pair):
    old, new = pair
    old.ask("mixed_calls:start_server")
    assert new.ask("mixed_calls:call_and_end", old.name) == ["hello", "MaybeHandled"]


def test_a_released_caller_gets_the_plain_reason(pair):
    old, new = pair
    assert old.ask("mixed_calls:reason_of_a_queued_call", new.name) == "killed"


@pytest.mark.parametrize(
    ("overflow", "answers"),
    [("wait", [0, 1]), ("refuse", [0, "mailbox_full"]), ("drop_oldest", ["mailbox_full", 1])],
)
def test_a_released_caller_meets_the_limit_of_a_mailbox(pair, overflow, answers):
    old, new = pair
    new.ask("mixed_calls:start_limited_server", overflow)
    assert old.ask("mixed_calls:overfill", overflow, new.name) == answers
    assert old.complaints() == ""


def test_a_released_supervisor_starts_a_child_that_has_a_backoff(pair):
    old, new = pair
    old.ask("mixed_calls:start_supervisor")
    assert new.ask("mixed_calls:start_child", old.name) == old.name


@each_compatible_release
def test_a_consumer_drains_with_a_released_producer(start_members, release):
    old, new = members = start_members()({"imports": "mixed_stages"}, old=release, new="current")
    ask_all(members, "sees", [member.name for member in members])
    old.ask("mixed_stages:start_producer")
    assert new.ask("mixed_stages:consume_and_stop", old.name) == [[0, 1], [2]]
    assert old.complaints() == new.complaints() == ""
