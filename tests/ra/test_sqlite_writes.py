"""What the store in SQLite does to keep its writes cheap, and what it makes up for later."""

import shutil
from contextlib import closing

from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import pack
from otpy.ra._sqlite import FILE, SqliteStore
from otpy.ra._store import MemberConfig
from tests.ra.stored import CONFIG, entries, write


def opened(folder, **options):
    store = SqliteStore(folder, **options)
    store.open("a@h")
    store.create(CONFIG)
    return closing(store)


def test_a_write_that_only_adds_entries_is_one_statement(tmp_path):
    with opened(tmp_path) as store:
        statements = []
        store._connected().set_trace_callback(statements.append)
        store.write([("bank", write(1, entries(3)))])
        store.write([("bank", write(4, entries(1), commit=3))])
        assert [text.split()[0] for text in statements] == ["INSERT", "INSERT"]


def test_a_write_is_one_statement_again_when_the_entries_before_a_snapshot_are_gone(tmp_path):
    with opened(tmp_path) as store:
        store.write([("bank", write(1, entries(3)))])
        store.write([("bank", write(4, commit=3, snapshot=Snapshot(3, 1, CONFIG.members)))])
        statements = []
        store._connected().set_trace_callback(statements.append)
        store.write([("bank", write(4, entries(1), commit=3))])
        assert [text.split()[0] for text in statements] == ["INSERT"]


def test_the_write_ahead_log_is_neither_cut_at_a_checkpoint_nor_does_it_grow_on(tmp_path):
    sizes, round_bytes = [], 100_000
    with opened(tmp_path, round_bytes=round_bytes) as store:
        for index in range(1, 30):
            store.write([("bank", write(index, entries(1, text=b"x" * 1000)))])
            sizes.append((tmp_path / f"{FILE}-wal").stat().st_size)
    assert round_bytes <= min(sizes[10:]) <= sizes[-1] <= 2 * round_bytes


def test_a_vote_that_only_entries_carry_gets_its_own_row_also_after_a_crash(tmp_path):
    with opened(tmp_path / "running") as store:
        store.write([("bank", write(1, entries(1, term=2), term=2, vote="b"))])
        crashed = shutil.copytree(store.folder, tmp_path / "crashed")
    with closing(SqliteStore(crashed)) as store:
        store.open("a@h")
        store.create(MemberConfig("shop", "other", b"", CONFIG.members))
        store.delete("shop")  # which ends a round
        ((state,),) = store._connected().execute("SELECT data FROM states")
        assert pack((2, "b", 0)) in state
