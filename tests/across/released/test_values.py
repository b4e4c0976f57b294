"""Released nodes get values in the form that they know, and keys keep their bytes."""

from itertools import permutations

import pytest

from otpy.testing import eventually
from tests.across.released.members import ask_all
from tests.helpers.releases import (
    ALL_RELEASES,
    FIRST,
    FOURTH,
    SECOND,
    THIRD,
    releases_since,
)


@pytest.fixture(scope="module", params=ALL_RELEASES)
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
@pytest.mark.full_run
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


@pytest.fixture
def with_03(pair):
    if pair[0].version != THIRD:
        pytest.skip("only 0.3 reads fields by name, but no other attributes")
    ask_all(pair, "mixed_invoices:same", None)
    return pair


@pytest.mark.full_run
def test_the_release_reads_the_fields_of_an_instance_with_attributes(with_03):
    old, new = with_03
    for write, read in (("encode", "decode"), ("encode_stored", "decode_exact")):
        data = new.ask("mixed_invoices:encoded_invoices", write)
        assert [*old.ask("mixed_invoices:decoded_invoices", data, read)] == [True, False]
        assert [*new.ask("mixed_invoices:decoded_invoices", data, read)] == [True, True]
    assert len({one.ask("mixed_invoices:encoded_invoices", "encode_key") for one in with_03}) == 1


@pytest.mark.full_run
def test_a_released_node_gets_the_fields_and_a_new_kind_of_value_is_refused(with_03):
    old, new = with_03
    assert new.ask("mixed_invoices:outcome", "send invoice", old.name) == "False"
    assert "upgrade that node" in new.ask("mixed_invoices:outcome", "send path", old.name)
    assert "upgrade that node" in old.ask("mixed_invoices:outcome", "fetch error", new.name)


def test_a_release_since_0_4_gets_attributes_and_the_new_kinds_of_values(pair):
    if pair[0].version not in releases_since(FOURTH):
        pytest.skip("this release reads only fields")
    ask_all(pair, "mixed_invoices:same", None)
    for near, far in permutations(pair):
        assert near.ask("mixed_invoices:outcome", "send invoice", far.name) == "True"
        assert near.ask("mixed_invoices:outcome", "fetch error", far.name) == "KeyError()"
        data = near.ask("mixed_invoices:encoded_invoices", "encode_stored")
        assert far.ask("mixed_invoices:decoded_invoices", data, "decode_exact") == [True, True]


@pytest.mark.full_run
def test_a_broadcast_that_an_old_node_cannot_read_reaches_nobody(start_members):
    sender, new, old = members = start_members()(a="current", b="current", old=THIRD)
    ask_all(members, "sees", [member.name for member in members])
    ask_all(members, "mixed_invoices:subscribe")
    heard = []

    def hears(member, text):
        sender.ask("mixed_invoices:outcome", "broadcast text", text)
        heard.extend(latest := member.ask("mixed_invoices:broadcasts"))
        return text in latest

    eventually(lambda: hears(old, "before") and hears(new, "before"), timeout=60)
    assert "upgrade that node" in sender.ask("mixed_invoices:outcome", "broadcast path", None)
    eventually(lambda: hears(new, "after"), timeout=60)
    assert "1.png" not in heard
