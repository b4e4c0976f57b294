"""The stores of Raft members: one suite for both, and what power cuts and damage do to files."""

import os
import random
import shutil
import sqlite3
import threading

import pytest

from otpy.ra import _sqlite
from otpy.ra._disk import Disk, WriteRequest
from otpy.ra._errors import DamagedData, DiskFull, RaftStoreError
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import COMMAND
from otpy.ra._sqlite import CHECKPOINT_BYTES, FILE, SqliteStore
from otpy.ra._store import TRIM_ENTRIES, MemberConfig, MemoryStore
from otpy.ra._wal import read_wal
from tests.helpers.drives import refuse_to_sync_folders
from tests.helpers.paths import FORMATS
from tests.helpers.simulations import small_and_full
from tests.ra.stored import ABC, CONFIG, entries, write


@pytest.fixture(params=["sqlite", "memory"])
def store(request, tmp_path):
    made = SqliteStore(tmp_path / "data") if request.param == "sqlite" else MemoryStore()
    assert made.open("a@h") == []
    made.create(CONFIG)
    yield made
    made.close()


def reopened(store, node="a@h"):
    store.close()
    return store.open(node)


def stored(store):
    (found,) = reopened(store)
    assert found.damage == ""
    assert found.config == CONFIG
    return found.stored


def test_rlog_01_12_entries_term_and_vote_are_there_after_a_restart(store):
    store.write([("bank", write(1, entries(3), 2, "b", 1))])
    kept = stored(store)
    assert (list(kept.entries), kept.term, kept.vote, kept.commit) == (entries(3), 2, "b", 1)


def test_rlog_02_one_step_writes_for_all_clusters(store):
    other = MemberConfig("shop", "other", b"", ABC)
    store.create(other)
    store.write([("bank", write(1, entries(1))), ("shop", write(1, entries(2)))])
    found = {one.config.cluster: len(one.stored.entries) for one in reopened(store)}
    assert found == {"bank": 1, "shop": 2}


def test_new_entries_replace_all_from_their_index_on(store):
    store.write([("bank", write(1, entries(5)))])
    store.write([("bank", write(3, entries(1, 2, b"new"), 2))])
    assert list(stored(store).entries) == [*entries(2), *entries(1, 2, b"new")]


def test_rlog_14_a_snapshot_replaces_the_entries_up_to_its_index(store):
    store.write([("bank", write(1, entries(5)))])
    one = Snapshot(3, 1, ABC, b"state")
    store.write([("bank", write(6, (), snapshot=one))])
    assert store.snapshot("bank") == one
    kept = stored(store)
    assert (kept.snapshot, len(kept.entries)) == (one, 2)


def test_raft_42_a_received_snapshot_replaces_everything(store):
    store.write([("bank", write(1, entries(5)))])
    one = Snapshot(3, 2, ABC, b"state")
    store.write([("bank", write(4, (), snapshot=one, received=True))])
    kept = stored(store)
    assert (kept.snapshot, list(kept.entries)) == (one, [])


def test_a_deleted_member_leaves_nothing_for_a_new_one_of_its_name(store):
    store.write([("bank", write(1, entries(5), 7))])
    store.delete("bank")
    assert reopened(store) == []
    store.create(CONFIG)
    assert (len(stored(store).entries), stored(store).term) == (0, 0)


def test_the_twin_in_memory_refuses_fails_and_loses():
    store = MemoryStore()
    store.create(CONFIG)
    store.write([("bank", write(1, entries(1)))])
    store.full = True
    with pytest.raises(DiskFull):
        store.write([("bank", write(2, entries(1)))])
    store.full = False
    store.write([("bank", write(2, entries(1)))])
    store.lose_last = True
    assert len(stored(store).entries) == 1
    store.broken = True
    with pytest.raises(RaftStoreError):
        store.write([("bank", write(2, entries(1)))])


class TightStore(MemoryStore):
    """A store with space for a new member, but not for what the others write."""

    tight = False

    def write(self, batch):
        if self.tight:
            raise DiskFull("too little space")
        super().write(batch)


def test_ra_09_a_write_that_waits_for_space_reaches_no_new_member_of_its_name():
    store, written = TightStore(), []
    disk = Disk(store, None)
    disk.ask(lambda: store.create(CONFIG))
    store.tight = True
    disk.write(WriteRequest("old", "bank", write(1, entries(3)), None, written.append))
    disk.delete("bank", whole=False)
    disk.ask(lambda: store.create(CONFIG))
    store.tight = False
    disk.write(WriteRequest("new", "bank", write(1, entries(1)), None, written.append))
    disk.stop()
    assert len(store.read("bank").stored.entries) == 1
    assert written == [0]  # the number of the second write
    with pytest.raises(RaftStoreError, match="closed"):  # and does not wait for ever
        disk.ask(lambda: store.read("bank"))


def test_rlog_02_what_waits_while_the_disk_syncs_is_one_step():
    syncs, go, steps = threading.Event(), threading.Event(), []

    class SlowStore(MemoryStore):
        def write(self, batch):
            steps.append([cluster for cluster, _ in batch])
            syncs.set()
            assert go.wait(60)
            super().write(batch)

    disk = Disk(SlowStore(), None)
    disk.write(WriteRequest("first", "bank", write(1, entries(1)), None, print))
    assert syncs.wait(60)
    for cluster in ("shop", "bank", "club"):
        disk.write(WriteRequest(cluster, cluster, write(2, entries(1)), None, print))
    go.set()
    disk.stop(60.0)
    assert steps == [["bank"], ["shop", "bank", "club"]]


# Files.


@pytest.fixture
def disk(tmp_path, request):
    """An open store. A test may give the bytes of its rounds as the parameter."""
    made = SqliteStore(tmp_path / "data", getattr(request, "param", CHECKPOINT_BYTES))
    made.open("a@h")
    made.create(CONFIG)
    yield made
    made.close()


def copied(disk, folder, wal):
    """Return a copy of the store with another write-ahead log, as a crash would leave it."""
    shutil.rmtree(folder, ignore_errors=True)  # the last copy; all of them would take gigabytes
    shutil.copytree(disk.folder, folder)
    (folder / f"{FILE}-wal").write_bytes(wal)
    return SqliteStore(folder, disk.round_bytes)


@pytest.mark.parametrize("disk", [1 << 17], indirect=True)
def test_rlog_03_a_torn_write_is_dropped_and_all_before_it_is_there(disk, tmp_path):
    """Each sector of the last write is old or new by chance. The log begins anew now and then."""
    disk.close()
    disk._room = 0
    disk.open("a@h")
    dice, heads = random.Random(1), set()
    wal = disk.folder / f"{FILE}-wal"
    count = 0
    for case in range(60):
        before, main = wal.read_bytes(), disk.path.read_bytes()
        more = dice.randrange(1, 9)
        disk.write([("bank", write(count + 1, entries(more, 1, b"%d" % case)))])
        after = wal.read_bytes()
        heads.add(after[:32])
        before = after[:32] + before[32:]  # SQLite syncs the head before it writes more
        torn = bytearray(after[: dice.choice((len(after), dice.randint(len(before), len(after))))])
        for at in range(0, len(torn), 512):
            if dice.random() < 0.5:
                old = before[at : at + 512].ljust(512, b"\0")
                torn[at : at + 512] = old[: len(torn) - at]
        copy = copied(disk, tmp_path / f"torn{case}", bytes(torn))
        copy.path.write_bytes(main)  # the log is moved there only after it was synced
        (found,) = copy.open("a@h")
        assert len(found.stored.entries) in (count, count + more)
        copy.close()
        count += more
    assert len(heads) > 3


@small_and_full("flips", 25, 100)
@pytest.mark.parametrize("earlier", [0, 30])
def test_rlog_04_05_damage_is_never_taken_for_the_end(disk, tmp_path, earlier, flips):
    """One byte of what was acknowledged is flipped, in the write-ahead log or in the main file.

    The log may still hold writes of an earlier round, which are in the main file by now.
    """
    for at in range(earlier + 20):
        if at == earlier:
            disk._db.execute("PRAGMA wal_checkpoint(RESTART)")
        disk.write([("bank", write(at * 10 + 1, entries(10)))])
    last = disk.folder / f"{FILE}-wal"
    acknowledged, dice, errors = last.read_bytes(), random.Random(2), []
    size = 32 + 4120 * read_wal(last).frames  # of this round
    for _ in range(flips):
        rotten = bytearray(acknowledged)
        rotten[dice.randrange(size * 3 // 4)] ^= 1 << dice.randrange(8)
        copy = copied(disk, tmp_path / "copy", bytes(rotten))
        try:
            (found,) = copy.open("a@h")
        except DamagedData as error:
            errors.append(str(error))
        else:
            assert found.damage or len(found.stored.entries) == 10 * (earlier + 20)
        copy.close()
    assert len(errors) > 0.8 * flips
    assert all("is damaged" in error and "ra.replace_member(" in error for error in errors)


def test_rlog_05_a_damaged_head_of_the_log_is_not_taken_for_an_empty_one(disk, tmp_path):
    for at in range(5):
        disk.write([("bank", write(at + 1, entries(1)))])
    disk._db.execute("PRAGMA wal_checkpoint(RESTART)")
    for at in range(5, 8):
        disk.write([("bank", write(at + 1, entries(1)))])
    log = (disk.folder / f"{FILE}-wal").read_bytes()
    for at in range(32):
        rotten = bytearray(log)
        rotten[at] ^= 16
        copy = copied(disk, tmp_path / "copy", bytes(rotten))
        with pytest.raises(DamagedData):
            copy.open("a@h")
        copy.close()


def test_rbet_07_08_damage_in_one_cluster_leaves_the_others_alone(disk):
    disk.create(MemberConfig("shop", "other", b"", ABC))
    disk.write([("bank", write(1, entries(2))), ("shop", write(1, entries(3)))])
    disk.write([("bank", write(3, entries(1)))])
    disk.close()
    with sqlite3.connect(disk.path) as db:
        db.execute("UPDATE entries SET data=x'0011223344' WHERE key & 255 = 3 AND key < 2 << 40")
    db.close()
    bank, shop = disk.open("a@h")
    assert len(shop.stored.entries) == 3
    assert bank.stored is None
    assert f"'bank' in {disk.path}: the entry 3 is damaged" in bank.damage
    assert "call on another node: ra.replace_member('bank', 'a@h')" in bank.damage


def test_rlog_15_a_member_whose_snapshot_is_damaged_says_that_it_must_be_replaced(disk):
    one = Snapshot(3, 1, ABC, b"state")
    disk.write([("bank", write(1, entries(5), snapshot=one))])
    disk.close()
    with sqlite3.connect(disk.path) as db:
        db.execute("UPDATE snapshots SET data=CAST('other' || data AS BLOB)")
    db.close()
    (found,) = disk.open("a@h")
    assert found.stored is None
    assert "its snapshot is damaged; call on another node: ra.replace_member" in found.damage


def test_rlog_17_an_opening_reads_each_entry_after_the_snapshot_once(disk, monkeypatch):
    disk.write([("bank", write(1, entries(1000)))])
    disk.write([("bank", write(1001, entries(5), snapshot=Snapshot(1000, 1, ABC, b"state")))])
    disk.close()
    read = []
    whole = _sqlite.opened
    monkeypatch.setattr(
        _sqlite, "opened", lambda data, key, what: read.append(what) or whole(data, key, what)
    )
    (found,) = disk.open("a@h")
    assert len(found.stored.entries) == 5
    assert [what.rpartition(": ")[2] for what in read if "the entry" in what] == ["the entry 1001"]


@pytest.mark.linux
def test_rlog_07_a_new_file_counts_when_its_folder_is_synced(tmp_path, monkeypatch):
    synced, sync = [], os.fsync
    monkeypatch.setattr(
        os, "fsync", lambda file: synced.append(os.readlink(f"/proc/self/fd/{file}")) or sync(file)
    )
    store = SqliteStore(tmp_path / "data")
    store.open("a@h")
    store.close()
    assert synced == [str(tmp_path), str(tmp_path / "data")]  # the folder is new, too


@pytest.mark.linux
def test_rlog_07_a_drive_that_cannot_sync_the_folder_is_refused(tmp_path, monkeypatch):
    refuse_to_sync_folders(monkeypatch)
    with pytest.raises(RaftStoreError, match="Invalid argument"):
        SqliteStore(tmp_path / "data").open("a@h")


def test_rlog_06_an_empty_file_does_not_keep_a_node_from_starting(tmp_path):
    (tmp_path / FILE).touch()
    store = SqliteStore(tmp_path)
    assert store.open("a@h") == []
    store.close()


def test_rlog_09_a_full_disk_refuses_writes_until_there_is_space(disk):
    disk.write([("bank", write(1, entries(3)))])
    db = disk._db
    pages = db.execute("PRAGMA page_count").fetchone()[0]
    db.execute(f"PRAGMA max_page_count={pages}")
    with pytest.raises(DiskFull):
        disk.write([("bank", write(4, entries(5000)))])
    db.execute("PRAGMA max_page_count=100000")
    disk.write([("bank", write(4, entries(1)))])
    assert len(stored(disk).entries) == 4


def test_rlog_09_the_reserve_is_taken_again_when_there_is_space(disk, monkeypatch):
    reserve = disk.folder / "reserve"
    assert reserve.stat().st_size > 4 << 20
    with monkeypatch.context() as full:
        full.setattr(
            os, "posix_fallocate", lambda *_: (_ for _ in ()).throw(OSError("full")), raising=False
        )
        disk.delete("bank")
    assert not reserve.exists()
    disk.create(CONFIG)
    disk._room = 0
    disk.write([("bank", write(1, entries(100)))])
    assert reserve.exists()


def test_rlog_16_old_entries_are_removed_step_by_step_and_their_space_is_used(disk):
    count, sizes = 0, []
    for _ in range(8):
        for _ in range(10):
            disk.write([("bank", write(count + 1, entries(TRIM_ENTRIES // 2)))])
            count += TRIM_ENTRIES // 2
        one = Snapshot(count, 1, ABC, b"state")
        disk.write([("bank", write(count + 1, (), snapshot=one))])
        disk._db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        sizes.append(disk.path.stat().st_size)
    assert sizes[-1] < 3 * sizes[0]
    assert list(stored(disk).entries) == []


def test_rlog_19_a_second_user_is_refused_and_told_who_the_first_is(disk):
    with pytest.raises(RaftStoreError, match=f"in use by the OS process {os.getpid()}"):
        SqliteStore(disk.folder).open("a@h")
    disk.write([("bank", write(1, entries(1)))])


def test_rlog_20_the_data_of_another_node_or_a_newer_format_is_refused(disk):
    disk.close()
    with pytest.raises(RaftStoreError, match=r"has the data of 'a@h'; expected that of b@h"):
        disk.open("b@h")
    with sqlite3.connect(disk.path) as db:
        db.execute("PRAGMA user_version=3")
    db.close()
    with pytest.raises(RaftStoreError, match="has the format 3"):
        disk.open("a@h")


def write_format(folder):
    """Write the file that ``test_rlog_20_a_stored_file_opens_for_ever`` opens; once a format."""
    store = SqliteStore(folder)
    store.open("a@127.0.0.1")
    for config in (CONFIG, MemberConfig("old", "gone", b"", ABC)):
        store.create(config)
    store.delete("old", whole=True)
    store.write([("bank", write(1, entries(5), 2, "b", 4))])
    store.write([("bank", write(6, (), 3, "c", 5, Snapshot(3, 1, ABC, b"state")))])
    store.close()


@pytest.mark.every_case
@pytest.mark.parametrize("version", [1, 2])
def test_rlog_20_a_stored_file_opens_for_ever(tmp_path, version):
    shutil.copyfile(FORMATS / f"otpy-raft-{version}" / FILE, tmp_path / FILE)
    store = SqliteStore(tmp_path)
    (found,) = store.open("a@127.0.0.1")
    assert store.deleted("gone")
    store.close()
    kept = found.stored
    assert found.config == CONFIG
    assert (kept.snapshot, kept.entries) == (Snapshot(3, 1, ABC, b"state"), entries(2))
    assert (kept.term, kept.vote, kept.commit) == (3, "c", 5)


def test_rlog_20_a_member_of_format_1_goes_on_in_runs(tmp_path):
    shutil.copyfile(FORMATS / "otpy-raft-1" / FILE, tmp_path / FILE)
    store = SqliteStore(tmp_path)
    store.open("a@127.0.0.1")
    store.write([("bank", write(6, entries(4, 4), 4, "a", 5))])
    store.write([("bank", write(5, entries(1, 5), 5, "b", 4))])  # in place of an old row
    store.write([("bank", write(6, entries(3, 5), 5, "b", 5))])
    store.close()
    (found,) = store.open("a@127.0.0.1")
    kept = found.stored
    assert kept.entries == [*entries(1), *entries(4, 5)]
    assert (kept.term, kept.vote, kept.commit) == (5, "b", 5)
    store.close()


# Runs: the entries of one write in one row.


def test_rlog_11_a_run_is_cut_anywhere(disk):
    for first in range(1, 12):
        disk.write([("bank", write(1, entries(10)))])
        disk.write([("bank", write(first, entries(2, 2), 2))])
        kept = stored(disk)
        assert list(kept.entries) == [*entries(first - 1), *entries(2, 2)]
        assert kept.term == 2


ONE_STEP = {
    "truncation": [("bank", write(3, entries(1, 2, b"new"), 2))],
    "snapshot": [("bank", write(6, entries(1), 1, snapshot=Snapshot(3, 1, ABC, b"state")))],
    "received snapshot": [("bank", write(9, (), 2, None, 8, Snapshot(8, 2, ABC, b"state"), True))],
    "two clusters": [("bank", write(6, entries(1))), ("shop", write(1, entries(900)))],
}


@pytest.mark.parametrize("step", ONE_STEP)
def test_rlog_02_11_14_no_crash_leaves_half_a_step(disk, tmp_path, step):
    """Of what a step adds to the write-ahead log, any part may be on the disk."""

    def content(store):
        found = {one.config.cluster: one for one in reopened(store)}
        assert not any(one.damage for one in found.values())
        return {cluster: one.stored for cluster, one in found.items()}

    disk.create(MemberConfig("shop", "other", b"", ABC))
    disk.write([("bank", write(1, entries(5)))])
    wal = disk.folder / f"{FILE}-wal"
    before = wal.read_bytes()
    disk.write(ONE_STEP[step])
    after = wal.read_bytes()
    piece = 2048  # bytes, half a page
    places = range(0, len(after), piece)
    changed = [at for at in places if after[at : at + piece] != before[at : at + piece]]
    found = []
    for at in [*changed, len(after)]:
        copy = copied(disk, tmp_path / f"cut{at}", after[:at] + before[at:])
        found.append(content(copy))
        copy.close()
    assert found[0] != found[-1] == content(disk)
    assert all(one in (found[0], found[-1]) for one in found)


def test_rlog_12_the_latest_state_counts_wherever_it_stands(disk):
    """A run has the term, the vote and the commit index, and so has a table."""
    steps = [
        write(1, entries(3), 1, None, 0),
        write(4, (), 1, "b", 1),  # a vote, without entries
        write(4, entries(2), 1, "b", 3),
        write(6, (), 2, None, 3),
        write(4, entries(1, 2), 2, "c", 3),  # removes the run with the latest state
        write(5, (), 2, "c", 4, Snapshot(4, 2, ABC, b"state")),
        write(5, entries(1, 2), 2, "c", 4),
        write(6, entries(1, 3), 3, "a", 5, Snapshot(5, 2, ABC, b"state")),
    ]
    for step in steps:
        disk.write([("bank", step)])
        kept = stored(disk)
        assert (kept.term, kept.vote, kept.commit) == (step.term, step.vote, step.commit)


def test_rlog_16_a_run_goes_when_a_snapshot_has_all_of_it(disk):
    disk.write([("bank", write(1, entries(10)))])
    disk.write([("bank", write(11, entries(10)))])
    for index, oldest in ((9, 1), (15, 11), (20, 11), (21, 21)):
        if index == 21:
            disk.write([("bank", write(21, entries(1)))])
        one = Snapshot(index, 1, ABC, b"")
        disk.write([("bank", write(max(21, index + 1), (), commit=index, snapshot=one))])
        keys = [key & 255 for (key,) in disk._db.execute("SELECT key FROM entries")]
        assert min(keys) == oldest
        assert len(stored(disk).entries) == max(0, 20 - index)


def test_a_write_of_many_long_entries_becomes_several_runs(disk):
    """A row has a limit, and a long one would hold others up when it is removed."""
    long = [(1, COMMAND, bytes([at]) * size) for at, size in enumerate((9, 200_000, 300_000, 9))]
    disk.write([("bank", write(1, long * 3))])
    (rows,) = disk._db.execute("SELECT count(*) FROM entries").fetchone()
    assert rows > 6
    disk.write([("bank", write(6, entries(1, 2), 2))])
    assert list(stored(disk).entries) == [*(long * 3)[:5], *entries(1, 2)]


@pytest.mark.parametrize("disk", [1 << 16], indirect=True)
def test_rlog_05_entries_that_were_committed_and_are_missing_are_noticed(disk):
    """The table of states, which is brought up to date in each round, shows what runs are gone."""
    disk._room = 0
    for at in range(20):
        disk.write([("bank", write(at + 1, entries(1), commit=at))])
    disk.close()
    with sqlite3.connect(disk.path) as db:
        db.execute("DELETE FROM entries WHERE key & 255 > 5")
    db.close()
    (found,) = disk.open("a@h")
    assert "were committed and are missing" in found.damage
