"""Released nodes get values in the form that they know, and keys keep their bytes."""

import pytest

from otpy.testing import eventually
from tests.released.members import ask_all
from tests.released.released import FIRST, RELEASES, SECOND


@pytest.fixture(scope="module", params=RELEASES)
def pair(request, start_members):
    members = start_members()(old=request.param, new="current")
    ask_all(members, "sees", [member.name for member in members])
    ask_all(members, "mixed_values:same", None)  # imports the module
    return members


def test_the_bytes_are_those_that_the_release_writes(pair):
    old, new = pair
    if old.version in (FIRST, SECOND):  # these have one encoding for all purposes
        functions = {"encode_key": "encode", "encode_released": "encode"}
    else:
        functions = {"encode_key": "encode_key", "encode_stored": "encode_stored"}
    for now, then in functions.items():
        assert new.ask("mixed_values:encoded", now) == old.ask("mixed_values:encoded", then)


def test_values_go_there_and_back(pair):
    old, new = pair
    assert all(new.ask("mixed_values:echoed", old.name))
    assert all(old.ask("mixed_values:echoed", new.name))


def test_the_sender_refuses_a_kind_of_value_only_if_the_release_lacks_it(pair):
    old, new = pair
    when, why = new.ask("mixed_values:refusal", old.name, "deque")
    if old.version in (FIRST, SECOND):
        assert when == "at once"
        assert "upgrade that node" in why
    else:
        assert (when, why) == ("later", "noproc")


def test_the_reason_of_a_call_by_a_via_name_reaches_a_released_node(pair):
    old, new = pair
    assert "noproc" in old.ask("mixed_values:reason_of_a_call_at", new.name)


@pytest.mark.parametrize(("what", "reason"), [("point", "noproc"), ("deque", "upgrade that node")])
def test_a_message_that_waits_for_the_session_gets_the_form_of_its_node(
    start_members, what, reason
):
    start = start_members()
    (old,) = start({"hidden": True}, old=SECOND)  # so that nothing connects again by itself
    (new,) = start(new="current")
    ask_all([old, new], "mixed_values:same", None)
    new.ask("otpy.node:connect", old.name)
    new.ask("otpy.node:disconnect", old.name)
    eventually(lambda: old.ask("otpy.node:list_", "connected") == [])
    when, why = new.ask("mixed_values:refusal", old.name, what)
    assert when == "later"
    assert reason in why
