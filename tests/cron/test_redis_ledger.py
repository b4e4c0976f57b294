"""What is special about a ledger in Redis: the copies, the lock, and the data that it loses."""

import json
from contextlib import ExitStack, closing

import pytest

from otpy import StartError, StoreError, StoreRefused, Task, cron, election, supervisor
from otpy.cron import Cron
from otpy.cron._claims import Due
from otpy.cron._database import instant
from otpy.cron._ledger import Ledger
from otpy.cron._redis_scripts import KEPT_DELETIONS, KEYS, PAGE_ROWS
from otpy.cron._urls import open_database
from otpy.testing import eventually
from tests.cron.running import RARELY, database, ended, start  # noqa: F401 - fixtures
from tests.cron.stored_suite import (  # noqa: F401 - tests of every ledger
    test_a_poll_and_a_question_do_not_wait_for_the_lock,
    test_a_program_without_cron_adds_entries_and_reads_their_runs,
    test_a_slot_keeps_its_definition_through_a_restart,
    test_a_stored_entry_is_paused_replaced_and_removed,
    test_a_stored_entry_outlives_a_restart,
    test_an_entry_whose_job_no_node_has_is_reported_and_waits,
    test_entries_that_are_over_are_deleted_with_their_runs,
    test_stored_entries_are_found_by_name,
)
from tests.helpers.paths import FORMATS

pytestmark = pytest.mark.usefixtures("node")
FORMAT = FORMATS / "otpy-cron-redis-1.json"


@pytest.fixture
def server(own_server):
    return own_server("redis", ["save ''"])


@pytest.fixture
def ledger(server):
    return server.url


@pytest.fixture
def opened(ledger):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(open_database(ledger)))


def put(copy, *numbers):
    with copy.turn() as made:
        for number in numbers:
            made.write("INSERT INTO otpy_cron_number VALUES (?, 0)", str(number))


def numbers(copy):
    with copy.reading() as made:
        return sorted(int(name) for (name,) in made.rows("SELECT name FROM otpy_cron_number"))


def test_a_copy_gets_only_what_has_changed_however_large_the_ledger_is(server, opened):
    writer, reader, many = opened(), opened(), range(2 * PAGE_ROWS + 1)
    put(writer, *many)
    assert numbers(reader) == [*many]
    before = server.ask("INFO")["total_net_output_bytes"]
    with writer.turn() as made:
        made.write("DELETE FROM otpy_cron_number WHERE name = '0'")
    assert numbers(reader) == [*many[1:]]
    assert server.ask("INFO")["total_net_output_bytes"] - before < 10_000


def test_a_copy_that_has_missed_too_many_deletions_is_made_anew(server, opened):
    writer, reader = opened(), opened()
    put(writer, *range(KEPT_DELETIONS + 2))
    assert len(numbers(reader)) == KEPT_DELETIONS + 2
    with writer.turn() as made:
        made.write("DELETE FROM otpy_cron_number WHERE name <> '7'")
    assert numbers(reader) == numbers(opened()) == [7]
    assert server.ask("ZCARD", KEYS[2]) == KEPT_DELETIONS


def test_a_copy_forgets_what_the_server_has_lost_in_a_restart(server, opened):
    one, two = opened(), opened()
    put(one, 1)
    server.ask("SAVE")
    put(one, 2)
    server.kill()
    server.start()
    put(two, 3, 4)
    assert numbers(one) == [1, 3, 4]


@pytest.mark.parametrize("key", KEYS)
def test_all_copies_agree_after_a_key_is_evicted(server, opened, key):
    one, two = opened(), opened()
    put(one, 1, 2)
    assert numbers(two) == [1, 2]
    with one.turn() as made:
        made.write("DELETE FROM otpy_cron_number WHERE name = '1'")
    server.ask("DEL", key)
    put(two, 3)
    assert numbers(one) == numbers(two) == ([3] if key == KEYS[0] else [2, 3])


def test_a_transaction_whose_lock_another_has_taken_stores_nothing(server, opened):
    slow, other = opened(), opened()

    def too_slow():
        with slow.turn() as made:
            made.write("INSERT INTO otpy_cron_number VALUES ('1', 0)")
            server.ask("HSET", KEYS[3], "until", 0)
            put(other, 2)

    with pytest.raises(StoreError, match="has lost its lock"):
        too_slow()
    assert numbers(slow) == numbers(other) == [2]


def test_cron_goes_on_and_warns_when_the_server_restarts_empty(server, start, caplog):  # noqa: F811
    start((RARELY, lambda: None, {"name": "job"}), poll=0.05)
    assert "with appendonly no a restart loses" in caplog.text
    server.lose_data()
    eventually(lambda: "the ledger of cron has lost rows" in caplog.text)
    assert cron.run_now("job") == ended("job").id


def test_only_settings_that_lose_rows_are_warned_of(server, opened, caplog):
    server.ask("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always")
    opened().open()
    assert caplog.text == ""
    server.ask("CONFIG", "SET", "appendfsync", "everysec")
    opened().open()
    assert "with appendfsync everysec a crash loses" in caplog.text


def test_a_ledger_of_format_1_and_one_of_a_later_format(server, opened):
    for key, fields in json.loads(FORMAT.read_text()).items():
        is_hash = key in (KEYS[0], KEYS[3])
        for name, value in fields.items():
            server.ask(*(("HSET", key, name, value) if is_hash else ("ZADD", key, value, name)))
    with Ledger(opened()).turn() as turn:
        turn.add([Due("job", "2", instant(2))])
        assert {row.slot: row.state for row in turn.slots()} == {"1": "skipped", "2": "waiting"}
    server.ask("HSET", KEYS[3], "format", 2)
    with pytest.raises(StoreRefused, match="a later version of otpy"):
        opened().open()


@pytest.mark.parametrize("holder", ["", "frozen"])
def test_a_sign_of_life_takes_the_lock_only_from_another_holder(server, opened, holder):
    copy, other = opened(), opened()
    copy.open()
    server.ask("HSET", KEYS[3], "holder", holder, "until", 1)
    with copy.overwriting() as made:
        made.write("INSERT INTO otpy_cron_node VALUES ('me', 5, NULL)")
    assert (int(server.ask("HGET", KEYS[3], "until")) > 1) == bool(holder)
    for one in (copy, other):
        assert one.read("SELECT * FROM otpy_cron_node") == [("me", 5, None)]


@pytest.mark.usefixtures("quiet_log")
def test_a_server_that_evicts_keys_is_refused(own_server, start_supervised):
    server = own_server("redis")
    server.ask("CONFIG", "SET", "maxmemory", "50mb", "maxmemory-policy", "allkeys-lru")
    with pytest.raises(StartError, match="maxmemory-policy allkeys-lru"):
        start_supervised((Cron, {"crontab": [], "ledger": server.url}))
    elected = supervisor.child_spec((Task, print), election=election.Redis("job", server.url))
    with pytest.raises(StartError, match="maxmemory-policy allkeys-lru"):
        start_supervised(elected)
    assert server.ask("DBSIZE") == 0
