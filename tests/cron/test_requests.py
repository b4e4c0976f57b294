"""The functions of ``otpy.cron``, for both kinds of entry, with and without a local ``Cron``."""

from datetime import datetime, timedelta
from functools import partial

import pytest

from otpy import cron, gen_server, process, sys
from otpy.cron._client import Clients
from otpy.cron._stored import StoredTable
from otpy.terms.errors import BadArgument, CallExit, StoreError
from tests.cron.virtual import Ran, World, at

BOTH_KINDS = pytest.mark.parametrize("name", ["fixed", "stored"])


@pytest.fixture
def world():
    """A node with the minutely entries "fixed", from its crontab, and "stored"."""
    world = World()
    world.start([("* * * * *", Ran(), {"name": "fixed"})], jobs={"job": Ran()}, poll=5.0)
    world.ask("add", "stored", "job", "* * * * *")
    return world


@pytest.fixture(params=["cron", "ledger"])
def ask(request, world):
    if request.param == "cron":
        return world.ask
    return partial(world.ask, node="b@sim", ledger=world.ledger)


def done(world, name):
    return sorted(f"{row.at:%H:%M}" for row in world.ask("runs", name) if row.state == "done")


@BOTH_KINDS
def test_a_backfill_runs_the_slots_after_since_up_to_until_once(world, ask, name):
    since = at("2025-12-31T10:00")
    counts = [ask("backfill", name, since, since + timedelta(minutes=n)) for n in (0, 2, 3, 3)]
    world.let_pass(6.0)
    assert (counts, done(world, name)) == ([0, 2, 1, 0], ["10:01", "10:02", "10:03"])
    assert ask("runs", name, 1) == [ask("last_run", name)] == ask("runs", name)[:1]


@BOTH_KINDS
def test_the_slots_of_a_pause_are_left_out(world, name):
    world.ask("pause", name)
    world.until("2026-01-01T00:01:10")
    world.ask("resume", name)
    world.until("2026-01-01T00:02:01")
    assert done(world, name) == ["00:02"]


@BOTH_KINDS
@pytest.mark.parametrize("request_", [("resume",), ("reschedule", "* * * * *")])
def test_a_request_that_changes_nothing_costs_no_slot_that_is_due(world, name, request_):
    world.sim.run(sys.suspend, "otpy_cron")
    world.until("2026-01-01T00:01:10")
    world.ask(request_[0], name, *request_[1:], ledger=world.ledger)
    world.sim.run(sys.resume, "otpy_cron")
    world.let_pass(1.0)
    assert done(world, name) == ["00:01"]


@BOTH_KINDS
def test_a_new_schedule_keeps_the_zone_unless_it_names_one(world, ask, name):
    for schedule in (("0 8 * * *", "Asia/Tokyo"), ("0 10 * * *",)):
        ask("reschedule", name, *schedule)
        world.let_pass(1.0)
    assert [one.isoformat() for one in ask("next_runs", name)] == ["2026-01-01T10:00:00+09:00"]
    assert ask("explain", name).endswith(", Asia/Tokyo")
    assert ask("get", name).next_run == at("2026-01-01T01:00")


def test_a_single_run_has_one_next_run_and_reboot_has_none(world):
    world.ask("reschedule", "stored", at("2027-01-01"))
    world.ask("reschedule", "fixed", "@reboot")
    world.let_pass(1.0)
    assert world.ask("next_runs", "stored", 10_000) == [at("2027-01-01")]
    assert world.ask("next_runs", "stored", 0) == world.ask("next_runs", "fixed") == []
    assert world.ask("explain", "fixed") == "once per start of the cluster"
    assert world.ask("backfill", "fixed", at("2025-01-01"), world.now) == 0


def test_a_removed_entry_keeps_only_its_runs(world, ask):
    slot = ask("run_now", "stored")
    world.let_pass(6.0)
    ask("pause", "stored")
    assert [ask("remove", name) for name in ("stored", "stored", "\0")] == [True, False, False]
    assert (ask("get", "stored"), ask("find"), ask("last_run", "stored").id) == (None, [], slot)
    with pytest.raises(BadArgument, match="no entry 'stored'"):
        ask("run_now", "stored")
    ask("add", "stored", "job", "* * * * *")
    assert not ask("get", "stored").paused


def test_bad_requests_say_what_is_wrong_and_change_nothing(world, ask):
    for *request, why in [
        ("runs", "unknown", "no entry 'unknown'"),
        ("resume", "unknown", "no entry 'unknown'"),
        ("explain", "\ud800", "no entry"),
        ("runs", None, -1, "most=-1"),
        ("find", 5, "match=5"),
        ("find", "\0", "expected a printable str"),
        ("remove", 5, "name=5; expected a str"),
        ("remove", "fixed", "belongs to a crontab"),
        ("reschedule", "stored", "@reboot", "belongs in a crontab"),
        ("reschedule", "fixed", timedelta(0), "whole seconds"),
        ("backfill", "fixed", datetime(2026, 1, 1), world.now, "since=.*time zone"),
        ("backfill", "fixed", world.now, "today", "until='today'"),
        ("add", "other", "job", 5, "expression=5"),
        ("add_many", [{"name": "other"}], "expected dicts"),
        ("add_many", ["other"], "expected dicts"),
        ("add_many", [{"name": "other", "job": "job"}], "either a cron expression"),
    ]:
        with pytest.raises(BadArgument, match=why):
            ask(*request)
    assert ask("entries") == {"fixed": "* * * * *"}
    assert [(one.name, one.expression) for one in ask("find")] == [("stored", "* * * * *")]


def test_a_request_of_another_version_is_refused(world):
    for request in ("entries", ("unknown",), ("get",), ("get", "fixed", "more")):
        assert "has no request" in str(world.sim.run(gen_server.call, "otpy_cron", request))


def test_a_node_without_cron_is_told_to_name_the_ledger(world):
    with pytest.raises(CallExit, match="ledger="):
        world.ask("entries", node="b@sim")


def test_a_request_that_has_waited_too_long_raises_a_store_error_and_is_dropped(world, ask):
    ask("entries")
    clients = world.sim.nodes["b@sim"].own(Clients).values()
    node, server = ("b@sim", *clients) if clients else ("a@sim", "otpy_cron")
    world.sim.run(sys.suspend, server, node=node)
    with pytest.raises(StoreError, match="may still carry out the request"):
        ask("add", "late", "job", "@daily")
    world.sim.run(sys.resume, server, node=node)
    assert ask("get", "late") is None


@pytest.mark.parametrize("way", ["cron", "ledger"])
def test_a_silent_ledger_costs_each_caller_one_timeout(world, way, monkeypatch, quiet_log):
    ledger = world.ledger if way == "ledger" else None
    waited = []

    def silent(*_):
        process.sleep(5.0)
        raise StoreError("no answer in time")

    def view(number):
        process.sleep(0.7 * number)
        began = world.now
        with pytest.raises(StoreError, match="no answer in time"):
            cron.add(f"order {number}", "job", "@daily", ledger=ledger)
        waited.append((world.now - began).total_seconds())

    with monkeypatch.context() as patch:
        patch.setattr(cron.MemoryLedger, "transaction", silent)
        world.sim.run(lambda: [process.spawn(view, number) for number in range(30)])
        world.let_pass(30.0)
        assert world.ask("entries") == {"fixed": "* * * * *"}  # this needs no ledger
    assert len(waited) == 30
    assert max(waited) < 5.5
    world.let_pass(6.0)
    assert [one.name for one in world.ask("find")] == ["stored"]


def test_a_full_ledger_fails_only_the_request_that_needs_room(world, monkeypatch, quiet_log):
    def refuse(*_):
        process.sleep(1.0)
        raise StoreError("it is full")

    def add():
        with pytest.raises(StoreError, match="it is full"):
            cron.add("order", "job", "@daily")

    monkeypatch.setattr(cron.MemoryLedger, "is_full", True)
    monkeypatch.setattr(StoredTable, "add", refuse)
    world.sim.run(process.spawn, add)
    world.let_pass(0.5)
    assert world.ask("remove", "stored")
