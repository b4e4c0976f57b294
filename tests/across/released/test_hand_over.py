"""Calls, limits of mailboxes, back-off and draining between this version and a release."""

import pytest

from tests.across.released.members import ask_all
from tests.helpers.releases import LATEST


@pytest.fixture(scope="module")
def pair(start_members):
    members = start_members()({"imports": "mixed_calls"}, old=LATEST, new="current")
    ask_all(members, "sees", [member.name for member in members])
    return members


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


def test_stages_work_with_released_ones(start_members):
    old, new = members = start_members()({"imports": "mixed_stages"}, old=LATEST, new="current")
    ask_all(members, "sees", [member.name for member in members])
    old.ask("mixed_stages:start_producer")
    assert new.ask("mixed_stages:consume_and_stop", old.name) == [[0, 1], [2]]
    for producer, consumer in ((old, new), (new, old)):
        producer.ask("mixed_stages:start_finite_producer")
        seen = consumer.ask("mixed_stages:consume_to_the_end", producer.name)
        assert seen == [[*range(25)], "normal"]
    assert old.complaints() == new.complaints() == ""
