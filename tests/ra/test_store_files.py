"""What the files of a store keep through any series of writes, and which losses they reveal."""

import shutil
import sqlite3
from contextlib import closing
from random import Random

import pytest

from otpy import ra
from otpy.ra._checkpoints import CheckpointFiles, CheckpointsInMemory
from otpy.ra._machines.messages import COMMAND
from otpy.ra._machines.state import Snapshot, Stored
from otpy.ra._progress import Progress, Reached
from otpy.ra._sqlite import FILE, SqliteStore
from otpy.ra._store import MemberConfig
from tests.ra.stored import ABC, CONFIG, entries, write


def opened(folder):
    store = SqliteStore(folder, round_bytes=60_000)
    store.open("a@h")
    return closing(store)


class Writer:
    """A member that makes the writes that Raft allows, and remembers its whole log."""

    def __init__(self, rng):
        self.rng, self.log, self.snapshot = rng, [], Snapshot(0, 0, ABC)
        self.term, self.vote, self.commit = 1, None, 0

    def next_write(self):
        rng, log, snapshot = self.rng, self.log, None
        step = rng.choice(["append", "append", "append", "vote", "replace", "snapshot", "receive"])
        if step == "vote":
            self.vote = "b"
        elif step == "replace":
            self.term, self.vote = self.term + 1, None
            del log[rng.randint(self.commit, len(log)) :]
        elif step == "receive":
            self.term, self.commit = self.term + 1, self.commit + rng.randint(1, 4)
            log[:] = entries(self.commit, self.term)
        if step in ("snapshot", "receive") and self.commit > self.snapshot.index:
            snapshot = Snapshot(self.commit, log[self.commit - 1][0], ABC, rng.randbytes(4))
            self.snapshot = snapshot
        first = len(log) + 1
        log += [(self.term, COMMAND, rng.randbytes(4)) for _ in range(rng.randrange(5))]
        self.commit = min(len(log), self.commit + rng.randrange(3))
        state = (self.term, self.vote, self.commit)
        return write(first, log[first - 1 :], *state, snapshot, step == "receive")

    def check(self, found):
        stored = found.stored
        assert stored is not None, found.damage
        assert (stored.term, stored.vote, stored.commit) == (self.term, self.vote, self.commit)
        assert stored.snapshot == self.snapshot
        assert list(stored.entries) == self.log[self.snapshot.index :]


@pytest.mark.parametrize("seed", range(5))
def test_a_crash_after_any_writes_of_several_members_loses_none_of_them(tmp_path, seed):
    rng, twin, writers = Random(seed), ra.MemoryStore(), {}
    for crash in range(15):
        with opened(tmp_path / str(crash)) as store:
            for name, writer in writers.items():
                writer.check(store.read(name))
                writer.check(twin.read(name))
            for _ in range(rng.randint(1, 12)):
                names = rng.choices("xyz", k=rng.choice([1, 1, 4]))
                for name in names:
                    if name not in writers or rng.random() < 0.03:
                        writers[name] = Writer(rng)
                        for one in (store, twin):
                            one.delete(name)
                            one.create(MemberConfig(name, name, b"", ABC))
                batch = [(name, writers[name].next_write()) for name in names]
                if rng.random() < 0.2:
                    batch.insert(0, ("deleted", write(1, entries(1))))
                for one in (store, twin):
                    one.write(batch)
                    one.note_progress()
            ignore = shutil.ignore_patterns("reserve")
            shutil.copytree(store.folder, tmp_path / str(crash + 1), ignore=ignore)


@pytest.mark.parametrize(
    ("lost", "noticed"),
    [
        ([write(3, vote=None)], False),
        ([write(3, vote="b")], True),
        ([write(3, vote=None, term=2)], True),
        ([write(3, vote=None, commit=1)], True),
        ([write(3, entries(1), vote=None)], True),
        ([write(3, entries(1), vote=None), write(4, vote=None)], True),
    ],
    ids=["nothing", "vote", "term", "commit", "entry", "earlier entry"],
)
def test_the_loss_of_any_single_promise_is_noticed(tmp_path, lost, noticed):
    with opened(tmp_path) as store:
        store.create(CONFIG)
        store.write([("bank", write(1, entries(2), vote=None))])
    older = (tmp_path / FILE).read_bytes()
    with opened(tmp_path) as store:
        store.write([("bank", one) for one in lost])
    (tmp_path / FILE).write_bytes(older)
    if noticed:
        with pytest.raises(ra.RaftStoreError, match="lack writes that were acknowledged") as lacks:
            opened(tmp_path)
        assert "accept-loss to go on with what is left, which may lack commands" in str(lacks.value)
        (tmp_path / "accept-loss").touch()
    with opened(tmp_path) as store:
        assert store.read("bank").stored == Stored(Snapshot(0, 0, ABC), entries(2), 1, None, 0)


def test_a_later_term_excuses_a_shorter_log_but_no_lost_commit():
    claimed = Reached(1, term=2, commit=5, last=9, voted=True)
    assert not Reached(1, term=3, commit=5, last=0, voted=False).is_behind(claimed)
    assert Reached(1, term=3, commit=4, last=9, voted=True).is_behind(claimed)


def test_a_torn_record_of_progress_claims_nothing_and_spoils_no_other(tmp_path):
    records = [Reached(number, 2, 3, 4, True) for number in (1, 2)]
    with closing(Progress(tmp_path / "progress")) as progress:
        progress.begin(records)
    whole = progress.path.read_bytes()
    for data, count in ((whole, 2), (whole[:-1], 1), (whole[:-4] + b"torn", 1), (whole[1:], 0)):
        progress.path.write_bytes(data)
        assert progress.read() == records[:count]


@pytest.mark.parametrize(
    ("statement", "damage"),
    [
        ("DELETE FROM entries WHERE key % 8 = 2", "the entry 2 is missing"),
        ("DELETE FROM entries WHERE key % 8 = 3", "up to 3 were committed and are missing"),
        ("UPDATE entries SET term = 2 WHERE key % 8 = 2", "the entry 2 is damaged"),
        ("UPDATE entries SET data = NULL", "NoneType"),
        ("DELETE FROM states", "its term and vote is damaged"),
        ("DELETE FROM snapshots", "its snapshot is damaged"),
        ("UPDATE identities SET data = x'00'", "its identity is damaged"),
        ("UPDATE members SET data = x'00'", "its record is damaged"),
    ],
)
def test_a_damaged_row_is_named_and_its_member_can_be_made_anew(tmp_path, statement, damage):
    with opened(tmp_path) as store:
        store.create(CONFIG)
        store.write([("bank", write(index, entries(1))) for index in (1, 2, 3)])
        store.write([("bank", write(4, commit=3))])
    with closing(sqlite3.connect(tmp_path / FILE)) as db, db:
        db.execute(statement)
    with opened(tmp_path) as store:
        found = store.read("bank")
        assert found.stored is None
        assert damage in found.damage
        store.delete("bank")
        store.create(CONFIG)
        assert not store.deleted(CONFIG.uid)
        assert store.read("bank").stored == Stored(Snapshot(0, 0, ABC), [], 0, None, 0)


@pytest.mark.parametrize("name", ["holder", "progress"])
def test_a_file_that_cannot_be_used_is_named_and_leaves_the_folder_unlocked(tmp_path, name):
    with opened(tmp_path):
        pass
    (tmp_path / name).unlink()
    (tmp_path / name).symlink_to(tmp_path if name == "holder" else tmp_path / "no" / "folder")
    with pytest.raises(ra.RaftStoreError, match=name):
        opened(tmp_path)
    (tmp_path / name).unlink()
    with opened(tmp_path) as store:
        store.create(CONFIG)


@pytest.mark.parametrize("in_files", [False, True])
def test_a_snapshot_removes_only_the_checkpoints_that_it_covers(tmp_path, in_files):
    kept = CheckpointFiles(tmp_path) if in_files else CheckpointsInMemory()
    for cluster in ("bank", "shop"):
        kept.set_suspect(cluster, True)
        for index in (9, 10, 11):
            kept.keep(cluster, "uid", Snapshot(index, 1, ABC, b"state"), most=3)
    assert kept.latest("bank", "uid", 10).index == 10
    kept.forget("bank", 10)
    kept.forget("shop")
    assert (kept.indexes("bank"), kept.is_suspect("bank")) == ([11], True)
    assert (kept.indexes("shop"), kept.is_suspect("shop")) == ([], False)
