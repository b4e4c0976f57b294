"""Hordes and stages refuse an outdated node, and take over what it has left to later releases."""

from itertools import pairwise

import pytest

from otpy.distribution._outdated import refusal
from otpy.testing import eventually
from tests.across.released.members import ask_all
from tests.helpers.releases import OUTDATED, SECOND, releases_since

pytestmark = pytest.mark.full_run

IMPORTS = {"imports": "mixed_hordes, mixed_stages"}
TIMEOUT = 30.0  # seconds
TITLES = {"users": "horde.registry users", "carts": "the horde carts"}


@pytest.fixture(scope="module", params=OUTDATED)
def nodes(request, start_members):
    members = start_members()(IMPORTS, old=request.param, new="current")
    ask_all(members, "sees", [member.name for member in members])
    return members


@pytest.fixture
def pair(nodes):
    yield nodes
    ask_all(nodes, "mixed_hordes:stop")
    for member in nodes:
        assert "Traceback" not in member.complaints()
        assert "session ended" not in member.complaints()


def await_line(member, text):
    eventually(lambda: text in member.complaints(), TIMEOUT)


def await_problems(member, count):
    eventually(lambda: len(member.ask("mixed_hordes:problems")) == count, TIMEOUT)


@pytest.mark.parametrize("how", ["end_of_consumer", "streamed"])
@pytest.mark.parametrize("produces", ["old", "new"])
def test_a_subscription_fails_and_the_producer_keeps_its_events(pair, produces, how):
    producer, consumer = pair if produces == "old" else reversed(pair)
    text = refusal(pair[0].name, "stages")
    producer.ask("mixed_stages:start_producer")
    assert consumer.ask(f"mixed_stages:{how}", producer.name) == ["outdated_node", text]
    assert producer.ask("mixed_stages:streamed", producer.name) == [0, 1, 2]
    producer.ask("mixed_stages:stop_producer")
    for member in pair:
        await_line(member, text)


def test_a_horde_and_a_registry_do_not_start_beside_outdated_ones(pair):
    old, new = pair
    old.ask("mixed_hordes:start")
    texts = [refusal(old.name, title) for title in TITLES.values()]
    assert new.ask("mixed_hordes:start") == [["outdated_node", text] for text in texts]
    for text in texts:
        await_line(old, text)
    old.ask("mixed_hordes:await_members", [old.name])
    old.ask("mixed_hordes:stop")
    assert new.ask("mixed_hordes:start") == [None, None]


def test_a_running_horde_goes_on_and_reports_an_outdated_one_until_that_is_gone(pair):
    old, new = pair
    new.ask("mixed_hordes:start")
    new.ask("mixed_hordes:add", "ann")
    assert new.ask("mixed_hordes:count", "ann") == [1, new.name]
    old.ask("mixed_hordes:start")
    await_problems(new, 2)
    for name, text in new.ask("mixed_hordes:problems").items():
        assert refusal(old.name, TITLES[name]) in text
    for member in pair:
        assert member.ask("mixed_hordes:add", member.name) is None
        member.ask("mixed_hordes:await_members", [member.name])
    assert new.ask("mixed_hordes:count", "ann") == [2, new.name]
    old.ask("mixed_hordes:stop")
    await_problems(new, 0)


def test_an_empty_horde_starts_no_child_that_an_outdated_one_may_run(pair):
    old, new = pair
    new.ask("mixed_hordes:start")
    old.ask("mixed_hordes:start")
    await_problems(new, 2)
    text = refusal(old.name, TITLES["carts"])
    assert new.ask("mixed_hordes:add", "ann") == ["outdated_node", text]
    old.ask("mixed_hordes:stop")
    await_problems(new, 0)
    assert new.ask("mixed_hordes:add", "ann") is None


@pytest.mark.long
def test_the_children_of_otpy_0_2_arrive_through_each_later_release(start_members):
    versions = {f"of_{version}": version for version in (*releases_since(SECOND), "current")}
    old, *_, new = members = start_members()(IMPORTS, **versions)
    ask_all(members, "sees", [member.name for member in members])
    old.ask("mixed_hordes:start")
    old.ask("mixed_hordes:add", "bob")
    old.ask("mixed_hordes:crash_until_given_up", "bob")  # no later node writes this entry again
    old.ask("mixed_hordes:add", "ann")
    assert old.ask("mixed_hordes:count", "ann") == [1, old.name]
    for count, (leaves, joins) in enumerate(pairwise(members), 2):
        assert joins.ask("mixed_hordes:start") == [None, None]
        ask_all([leaves, joins], "mixed_hordes:await_members", [leaves.name, joins.name])
        leaves.ask("mixed_hordes:stop")
        leaves.stop()
        assert joins.ask("mixed_hordes:count", "ann") == [count, joins.name]
    new.ask("mixed_hordes:restart_given_up")
    assert new.ask("mixed_hordes:count", "bob") == [1, new.name]
