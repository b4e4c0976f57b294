"""A store that has lost acknowledged writes is refused at every start, and is left as it was."""

import shutil
import sqlite3

import pytest

from otpy.ra._errors import DamagedData, RaftStoreError
from otpy.ra._machines.state import Identity
from otpy.ra._sqlite import ACCEPT_LOSS, FILE, SqliteStore
from otpy.ra._store import MemberConfig
from tests.helpers.paths import FORMATS
from tests.ra.stored import ABC, CONFIG, entries, write

WAL, WRITES, ROUND = f"{FILE}-wal", 20, 1 << 18


def use(folder):
    """Return an open store with acknowledged writes, of which the main file has the first."""
    store = SqliteStore(folder, ROUND)
    store.open("a@h")
    store.create(CONFIG, Identity("a@first", 1, 7))
    for at in range(WRITES):
        if at == 3:
            store.close()
            store.open("a@h")
        store.write([("bank", write(at + 1, entries(1)))])
        store.note_progress()
    return store


@pytest.fixture
def killed(tmp_path):
    """The folder of a program that was killed."""
    store = use(tmp_path / "live")
    shutil.copytree(store.folder, tmp_path / "killed")
    store.close()
    return tmp_path / "killed"


def files(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def count_entries(folder, node="a@h"):
    store = SqliteStore(folder, ROUND)
    (found,) = store.open(node)
    store.close()
    return len(found.stored.entries)


def flipped(data, at):
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def used(data):
    """The length of a log without the blocks that were never written."""
    return len(data.rstrip(b"\0"))


DAMAGE = {
    "log missing": (WAL, lambda data: None),
    "log emptied": (WAL, lambda data: b""),
    "log zeroed": (WAL, lambda data: bytes(len(data))),
    "head zeroed": (WAL, lambda data: bytes(4096) + data[4096:]),
    "only the head left": (WAL, lambda data: data[:32]),
    "log cut": (WAL, lambda data: data[: used(data) // 2]),
    "second half zeroed": (WAL, lambda data: data[: used(data) // 2].ljust(len(data), b"\0")),
    "bit in the middle": (WAL, lambda data: flipped(data, used(data) // 3)),
    "bit in the last write": (WAL, lambda data: flipped(data, used(data) - 1)),
    "database missing": (FILE, lambda data: None),
    "database emptied": (FILE, lambda data: b""),
    "database zeroed": (FILE, lambda data: bytes(len(data))),
}


def harm(folder, damage):
    name, change = DAMAGE[damage]
    data = change((folder / name).read_bytes())
    (folder / name).unlink()
    if data is not None:
        (folder / name).write_bytes(data)


def test_a_killed_store_opens_whole_and_so_does_its_next_copy(killed, tmp_path):
    store = SqliteStore(killed, ROUND)
    store.open("a@h")
    shutil.copytree(killed, tmp_path / "killed before a write")
    store.close()
    assert count_entries(killed) == count_entries(tmp_path / "killed before a write") == WRITES


@pytest.mark.parametrize("damage", DAMAGE)
def test_damage_is_refused_at_every_start_and_no_byte_changes(killed, damage):
    harm(killed, damage)
    before = files(killed)
    for _ in range(2):
        with pytest.raises(DamagedData, match=r"raft\.db.*Move .* away"):
            SqliteStore(killed, ROUND).open("a@h")
        assert files(killed) == before


def test_a_copy_of_the_database_alone_is_refused(killed, tmp_path):
    (tmp_path / "copy").mkdir()
    shutil.copy(killed / FILE, tmp_path / "copy")
    with pytest.raises(DamagedData, match="is missing, empty or zeroed"):
        SqliteStore(tmp_path / "copy").open("a@h")


def test_an_older_database_in_a_closed_store_is_refused(killed):
    count_entries(killed)
    older = (killed / FILE).read_bytes()
    store = SqliteStore(killed, ROUND)
    store.open("a@h")
    store.write([("bank", write(WRITES + 1, entries(1)))])
    store.close()
    (killed / FILE).write_bytes(older)
    with pytest.raises(DamagedData, match="a file is an older copy"):
        store.open("a@h")


def test_the_folder_of_another_node_is_left_as_it_was(killed):
    before = files(killed)
    with pytest.raises(RaftStoreError, match="has the data of 'a@h'"):
        SqliteStore(killed).open("b@h")
    assert files(killed) == before
    assert count_entries(killed, "a@elsewhere") == WRITES


def test_a_store_whose_only_member_is_damaged_changes_when_that_is_deleted(killed):
    count_entries(killed)
    with sqlite3.connect(killed / FILE) as db:
        db.execute("UPDATE entries SET data=x'0011223344'")
    db.close()
    before, store = files(killed), SqliteStore(killed, ROUND)
    for _ in range(2):
        store.close()
        assert files(killed) == before
        assert "is damaged" in store.open("a@h")[0].damage
    store.delete("bank")
    store.create(MemberConfig("bank", "new", b"", ABC))
    store.close()
    assert count_entries(killed) == 0


@pytest.mark.parametrize("damage", ["log missing", "log cut", "bit in the middle"])
def test_an_operator_can_accept_the_loss_once(killed, damage, caplog):
    harm(killed, damage)
    (killed / ACCEPT_LOSS).touch()
    left = count_entries(killed)
    assert 3 <= left < WRITES
    assert "going on with what is left" in caplog.text
    assert not (killed / ACCEPT_LOSS).exists()
    assert count_entries(killed) == left


def test_a_store_that_closed_after_a_failed_write_opens_again(tmp_path):
    store = use(tmp_path)
    assert "restart the node" in str(store._failure(sqlite3.OperationalError("disk I/O error")))
    assert count_entries(tmp_path) == WRITES


def test_stored_files_with_identities_and_progress_open_for_ever(tmp_path):
    """``use`` has written them."""
    stored = FORMATS / "otpy-raft-progress-1"
    store = SqliteStore(shutil.copytree(stored, tmp_path / "data"))
    assert store._progress.read() == [(1, 1, 0, WRITES, True)]
    (found,) = store.open("a@h")
    store.close()
    assert (found.identity, len(found.stored.entries)) == (Identity("a@first", 1, 7), WRITES)


def test_an_operator_can_start_afresh_in_a_folder_whose_database_was_deleted(killed):
    for name in (FILE, WAL):
        (killed / name).unlink()
    (killed / ACCEPT_LOSS).touch()
    store = SqliteStore(killed, ROUND)
    assert store.open("a@h") == []
    store.create(CONFIG)
    store.close()
    assert count_entries(killed) == 0
