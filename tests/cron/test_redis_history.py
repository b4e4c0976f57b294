"""The history of a ledger in Redis stays on the server, and gives the answers of SQL."""

import json
import random
from contextlib import closing
from datetime import UTC, datetime
from functools import partial

import pytest

from otpy import StoreError, cron
from otpy.cron import MemoryLedger
from otpy.cron._claims import Claim, Closed, Due, End, slot_id
from otpy.cron._database import instant, span
from otpy.cron._definition import Definition
from otpy.cron._ledger import Ledger
from otpy.cron._machines.slots import DIED
from otpy.cron._redis_scripts import KEYS, PAGE_ROWS, STEP_ROWS
from otpy.cron._row_copy import key_of
from otpy.cron._stored import StoredTable
from otpy.cron._urls import open_database
from tests.cron.redis_rows import GONE, ORDER, ROWS, STATE, finished_runs, write_as_released
from tests.cron.running import RARELY, database, ended, start  # noqa: F401 - fixtures
from tests.helpers.waiting import until

pytestmark = pytest.mark.usefixtures("node")
NAMES = ["a", "a b", 'a","é', "store", "😀"]
TIMES = [datetime(year, 1, 1, tzinfo=UTC) for year in range(2031, 2037)]
WAIT = 60.0  # seconds; a busy machine needs them


@pytest.fixture
def server(request, own_server):
    return own_server(getattr(request, "param", "redis"), ["save ''"])


@pytest.fixture
def ledger(server):
    return server.url


def sent(server):
    return server.ask("INFO", "stats")["total_net_output_bytes"]


def any_change(rng):
    """Return a function that changes a ledger. It ends at most one slot, so times do not tie."""
    name, at, keep = rng.choice(NAMES), rng.choice(TIMES), rng.choice([0, 50, 200, 400])
    due, claim = partial(Due, name, slot_id(at), at), Claim(name, slot_id(at), at, 1)
    state, reason = rng.choice([("done", None), ("failed", "why"), ("interrupted", DIED)])
    definition = Definition(rng.choice(["@yearly", "@daily"]))

    def begin(turn):
        turn.request([due()])
        sets = "state = 'claimed', attempt = 1, holder = 'me', started = ?"
        which = "name = ? AND slot = ? AND finished IS NULL"
        sql = f"UPDATE otpy_cron_slot SET {sets} WHERE {which}"
        return turn.made.change(sql, turn.now, name, claim.slot)

    def end(turn):
        turn.finish_all([End(claim, state, reason=reason)])

    def end_entry(turn):
        table = StoredTable(turn)
        table.move(row.due_at(None, table.now) for row in table.get([name]).values())

    return rng.choice(
        [
            begin,
            end,
            end_entry,
            *[lambda turn: (begin(turn), end(turn))] * 3,
            lambda turn: turn.add_slots([due(reason="missed")]),
            lambda turn: turn.settle([claim], {}, {}).lost,
            lambda turn: turn.prune(keep, 1) + turn.prune(keep, 2),
            lambda turn: StoredTable(turn).add([(name, "job", definition)]),
            lambda turn: StoredTable(turn).remove(name),
            lambda turn: StoredTable(turn).prune(keep, 10),
        ]
    )


def questions(rng, now):
    name, most, match = rng.choice(NAMES), rng.randint(0, 4), rng.choice(["", "é", "or"])
    since = instant(now - span(rng.randint(0, 300)))
    return [
        lambda turn: turn.slots(None, most),
        lambda turn: turn.slots(name, most),
        lambda turn: [row for row in turn.latest_slots(NAMES, most).get(name, []) if row.finished],
        lambda turn: turn.done_since(since),
        lambda turn: turn.successes(since),
        lambda turn: turn.failed_lately(),
        lambda turn: {*turn.failing(NAMES)},
        lambda turn: StoredTable(turn).get(NAMES),
        lambda turn: StoredTable(turn).names(match, name[:most], most),
        lambda turn: (StoredTable(turn).get([name]), StoredTable(turn).count()),
    ]


def answers(ledger, *steps):
    with ledger.turn() as turn:
        return [step(turn) for step in steps]


def all_rows(turn):
    tables = "otpy_cron_slot", "otpy_cron_entry", "otpy_cron_number"
    return {key_of(one, r): r for one in tables for r in turn.made.rows(f"SELECT * FROM {one}")}


@pytest.mark.parametrize(
    ("seed", "changes"),
    [
        (0, 150),
        pytest.param(0, 400, marks=pytest.mark.full_run),
        *(pytest.param(seed, 400, marks=pytest.mark.long) for seed in range(1, 12)),
    ],
)
def test_redis_answers_as_sqlite_does_beside_a_writer_of_format_1(server, seed, changes):
    rng, now = random.Random(seed), span(datetime(2030, 6, 1, tzinfo=UTC).timestamp())
    with (
        closing(MemoryLedger()) as memory,
        closing(open_database(server.url)) as one,
        closing(one.again()) as two,
    ):
        for each in (memory, one, two):
            each.open()
            each.now = lambda: instant(now)
        model, *copies = (Ledger(each, "me") for each in (memory, one, two))
        for _ in range(changes):
            now += span(10)
            steps = any_change(rng), rng.choice(questions(rng, now)[:-1])
            before, *expected, after = answers(model, all_rows, *steps, all_rows)
            if rng.random() < 0.2:
                changed = sorted(key for key, _ in before.items() ^ after.items())
                write_as_released(server, {key: after.get(key) for key in changed})
            else:
                assert answers(rng.choice(copies), *steps) == expected
            if rng.random() < 0.03:
                server.ask("DEL", rng.choice([ORDER, GONE, STATE, *KEYS[5:]]))
            for question in rng.sample(questions(rng, now), 2):
                assert answers(rng.choice(copies), question) == answers(model, question)
        assert {tuple(json.loads(row)) for row in server.ask("HVALS", ROWS)} == {*after.values()}


@pytest.mark.parametrize("single", [False, True])
def test_no_program_downloads_the_history_also_after_a_restart(server, start, single):  # noqa: F811
    write_as_released(server, finished_runs(2 * STEP_ROWS, single))  # more than 600 kB
    cron.add("order", "job", RARELY, ledger=server.url)
    start((RARELY, lambda: None, {"name": "own"}), jobs={"job": lambda: None}, poll=60)
    assert cron.run_now("own") == ended("own").id
    assert [entry.name for entry in cron.find("or")] == ["order"]
    assert len(cron.runs(most=10)) == 10
    assert sent(server) < 200_000
    server.ask("SAVE")
    server.kill()
    server.start()
    with closing(open_database(server.url)) as other:
        assert len(Ledger(other).rows(most=10)) == 10
    assert sent(server) < 100_000
    assert server.ask("INFO", "commandstats").get("cmdstat_zadd", {"calls": 0})["calls"] < STEP_ROWS


def test_a_copy_keeps_neither_the_history_that_it_wrote_nor_what_it_read(database):  # noqa: F811
    due = [Due("job", str(at), instant(at), reason="missed") for at in range(PAGE_ROWS + 1)]
    ledger = Ledger(database)
    answers(ledger, lambda turn: turn.add_slots(due))
    assert answers(ledger, lambda turn: len(turn.slots("job", 2 * PAGE_ROWS))) == [len(due)]
    assert database.read("SELECT * FROM otpy_cron_slot") == []


def test_a_read_is_one_request_that_writes_nothing(server, database):  # noqa: F811
    answers(Ledger(database), lambda turn: turn.count("change"))
    server.ask("CONFIG", "RESETSTAT")
    database.read("SELECT * FROM otpy_cron_number")
    calls = server.ask("INFO", "commandstats")
    assert calls["cmdstat_eval"]["calls"] == 1
    assert not calls.keys() & {"cmdstat_hset", "cmdstat_hdel", "cmdstat_zadd"}


def test_what_a_commit_without_an_answer_has_closed_is_reported(database, monkeypatch):  # noqa: F811
    ledger, commit = Ledger(database), database._commit

    def lose_answer(*arguments):
        commit(*arguments)
        raise StoreError("no answer")

    with monkeypatch.context() as patched:
        patched.setattr(database, "_commit", lose_answer)
        with pytest.raises(StoreError), ledger.turn() as turn:
            turn.add_slots([Due("job", "1", instant(1), reason="missed")])
    answers(ledger)
    assert ledger.closed == [Closed("job@1", "job", "skipped", "missed")]


def test_a_transaction_fails_rather_than_miss_history_that_was_evicted(server, database):  # noqa: F811
    write_as_released(server, finished_runs(20))
    with pytest.raises(StoreError, match="lost data"):
        answers(Ledger(database), lambda _: server.ask("DEL", KEYS[-1]), lambda turn: turn.slots())
    assert len(Ledger(database).rows("job0")) == 2


def test_deletions_that_are_no_longer_listed_leave_the_indexes(server, database):  # noqa: F811
    write_as_released(server, rows := finished_runs(20))
    *_, earlier, last = rows
    assert Ledger(database).rows(most=1)[0].slot == last[2]
    write_as_released(server, {last: None})
    server.ask("DEL", GONE)
    server.ask("HSET", STATE, "gone", 0, "floor", server.ask("HGET", STATE, "number"))
    assert Ledger(database).rows(most=1)[0].slot == earlier[2]
    assert server.ask("ZCARD", KEYS[-1]) == 19


@pytest.mark.parametrize(
    ("server", "single"), [("redis", False), ("valkey", True)], indirect=["server"]
)
def test_a_full_server_refuses_new_entries_until_cron_has_pruned_it(server, start, single):  # noqa: F811
    write_as_released(server, finished_runs(3000 if single else 6000, single))
    server.ask("CONFIG", "SET", "maxmemory", server.ask("INFO")["used_memory"] - 100_000)
    with pytest.raises(StoreError, match="maxmemory"):
        cron.add("order", "job", RARELY, ledger=server.url)
    start(("@reboot", lambda: None, {"name": "boot"}), jobs={"job": lambda: None}, keep=60)
    until(lambda: server.ask("HLEN", ROWS) < 40, WAIT)
    assert ended("boot").state == "done"
    cron.add("order", "job", RARELY, ledger=server.url)
    assert len(cron.runs()) == (1 if single else 11)


def test_rows_of_later_tables_are_shared_but_kept_apart(server, database):  # noqa: F811
    def is_hidden():
        keys = [server.ask("ZRANGE", key, 0, -1) for key in (ORDER, GONE)]
        return "definition" not in str([keys, server.ask("HKEYS", ROWS)])

    with closing(database.again()) as other:
        with other.turn() as made:
            made.write("INSERT INTO otpy_cron_definition VALUES ('a', '1', 'job', '{}')")
        assert is_hidden()
        server.ask("DEL", ORDER)
        assert database.read("SELECT name FROM otpy_cron_definition") == [("a",)]
        with other.turn() as made:
            made.write("DELETE FROM otpy_cron_definition")
    assert is_hidden()
    assert database.read("SELECT name FROM otpy_cron_definition") == []


def test_a_slot_that_a_new_schedule_has_skipped_runs_when_the_old_one_returns(database):  # noqa: F811
    ledger = Ledger(database)
    at = datetime(database.now().year + 1, 1, 1, tzinfo=UTC)
    answers(ledger, lambda turn: turn.add_slots([Due("a", slot_id(at), at, reason="replaced")]))
    for expression in ("@daily", "@yearly"):
        with ledger.turn() as turn:
            StoredTable(turn).add([("a", "job", Definition(expression))])
    assert ledger.rows() == []


def test_the_open_slot_of_an_ended_entry_is_not_abandoned_while_a_node_has_its_job(
    server,
    database,  # noqa: F811
):
    write_as_released(server, finished_runs(1, single=True))
    with Ledger(database).turn() as turn:
        turn.add_slots([Due("job0", "1", instant(1))])
        assert turn.abandon(1.0, [], jobs=["job"]) == 0


def test_an_ended_entry_with_a_recent_run_is_not_pruned(server, database):  # noqa: F811
    write_as_released(server, finished_runs(2, single=True))
    ledger = Ledger(database)
    answers(ledger, lambda turn: turn.add_slots([Due("job0", "1", instant(1), reason="missed")]))
    answers(ledger, lambda turn: StoredTable(turn).prune(1800, 10))
    assert {row.name for row in ledger.rows()} == {"job0"}


def test_an_unsure_claim_is_put_back_after_its_node_was_taken_for_dead(server, database):  # noqa: F811
    row = "job", "1", 1, "interrupted", 1, 0, "me", None, 1, 2, DIED
    write_as_released(server, {key_of("otpy_cron_slot", row): row})
    ledger = Ledger(database, "me")
    ledger._unsure_claims.add(Claim("job", "1", instant(1), 1))
    answers(ledger)
    assert [(row.state, row.attempt) for row in ledger.rows()] == [("waiting", 0)]


def test_a_transaction_whose_fetch_fails_does_not_wait_for_the_server_again(server, database):  # noqa: F811
    def fetch():
        with Ledger(database).turn() as turn:
            server.ask("CLIENT", "PAUSE", 600_000, "WRITE")
            database.request_timeout = 0.2
            before.append(server.ask("INFO", "stats")["total_connections_received"])
            turn.slots()

    before = []
    with pytest.raises(StoreError, match="no answer in time"):
        fetch()
    assert server.ask("INFO", "stats")["total_connections_received"] == before[0] + 1  # for INFO
