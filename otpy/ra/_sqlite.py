"""The store of Raft members in SQLite, with a guard against damage that SQLite overlooks.

A transaction is on the disk when its commit returns, and a torn one is as if it had never been.
But SQLite takes *any* damage in its write-ahead log for the torn end, and forgets what follows. A
member that forgets acknowledged entries can help to elect a leader that lacks committed ones. So:

- Each commit is synced before the next one begins. Hence commits behind the one at which SQLite
  stopped reading prove that acknowledged data is missing.
- Only commits of the present round count. After each checkpoint SQLite writes over the log from its
  beginning, with another salt in the head of the file and in each frame.
- Each row has a checksum, which covers the main file.

A sync takes much longer if the file has grown. So the log begins with blocks that are there, and it
is not cut after a checkpoint.

The entries of a write are one row, a *run*, because a row costs about as much as the entry in it. A
run also has the term, the vote and the commit index of its write, which saves most writes a second
row. The table of these states gets them at the end of a round, and from writes without entries or
with a snapshot.

| format | a row of the table of entries    |
|--------|----------------------------------|
| 1      | an entry                         |
| 2      | a run, or an entry from format 1 |
"""

import os
import sqlite3
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from struct import unpack

import msgspec

from otpy.distribution.file_lock import FileLock
from otpy.machines.raft_log import Snapshot
from otpy.machines.raft_messages import Entry, pack, read_membership, weight_of
from otpy.machines.raft_state import Stored, Write
from otpy.ra._checkpoints import CheckpointFiles
from otpy.ra._errors import DamagedData, DiskFull, RaftStoreError
from otpy.ra._reserve import Reserve
from otpy.ra._store import TRIM_ENTRIES, Birth, Found, Store
from otpy.runtime.logger import logger
from otpy.terms.texts import shown

LOG = logger("otpy.ra")
FILE = "raft.db"
APPLICATION_ID = 0x4F545059  # "OTPY", which SQLite writes into the first hundred bytes of the file
FORMAT = 2
CHECKPOINT_BYTES = 4 << 20  # bytes of the write-ahead log before a checkpoint
PAGE, HEADER, FRAME = 4096, 32, 24  # bytes of a page, and of the heads of the log and its frames
RUN = 3  # the kind of a row that is a run, above the kinds of entries; it has their number as term
LONGEST_RUN = 256 << 10  # bytes of a run with several entries
ENTRY_OVERHEAD = 40  # bytes that an entry takes beside its data, at most
INDEX_BITS = 40  # bits of an entry's key for its index; the bits above are the member's number
TABLES = """
CREATE TABLE node(name TEXT NOT NULL);
CREATE TABLE members(
    number INTEGER PRIMARY KEY AUTOINCREMENT, cluster TEXT UNIQUE, uid TEXT, data BLOB
);
CREATE TABLE deleted(uid TEXT PRIMARY KEY);
CREATE TABLE states(number INTEGER PRIMARY KEY, data BLOB);
CREATE TABLE snapshots(number INTEGER PRIMARY KEY, place BLOB, data BLOB);
CREATE TABLE entries(key INTEGER PRIMARY KEY, term INTEGER, kind INTEGER, data BLOB);
"""
REPLACE = "call on another node: ra.replace_member({!r}, {!r})"
_birth = msgspec.msgpack.Decoder(tuple[str, bytes, bytes])
State = tuple[int, str | None, int]  # the term, the vote and the commit index
_state = msgspec.msgpack.Decoder(State)
_run = msgspec.msgpack.Decoder(tuple[State, list[Entry]])
_place = msgspec.msgpack.Decoder(tuple[int, int, bytes])


def sealed(data: bytes, key: int) -> bytes:
    """Return data with a checksum that also depends on where it stands."""
    return data + zlib.crc32(data, key & 0xFFFFFFFF).to_bytes(4, "little")


def opened(data: bytes, key: int, what: str) -> bytes:
    """Return data without its checksum. Raises ``DamagedData``."""
    content = data[:-4]
    checksum = int.from_bytes(data[-4:], "little")
    if len(data) < 4 or zlib.crc32(content, key & 0xFFFFFFFF) != checksum:
        raise DamagedData(f"{what} is damaged")
    return content


def newest(*states: State) -> State:
    """Return the latest state of a member: none of the three ever goes back."""
    return max(states, key=lambda state: (state[0], state[2], state[1] is not None))


def runs(entries: Sequence[Entry]) -> Iterator[tuple[int, Sequence[Entry]]]:
    """Cut entries into runs, each with the place of its first entry."""
    first = weight = 0
    for at, entry in enumerate(entries):
        weight += len(entry[2])
        if weight > LONGEST_RUN and at > first:
            yield first, entries[first:at]
            first, weight = at, len(entry[2])
    yield first, entries[first:]


class SqliteStore(Store):
    """A store in a folder of this machine. ``round_bytes`` is the length of a round."""

    def __init__(self, folder: Path, round_bytes: int = CHECKPOINT_BYTES) -> None:
        self.round_bytes = round_bytes
        self.folder = folder.absolute()
        self.path = self.folder / FILE
        self.checkpoints = CheckpointFiles(self.folder / "checkpoints")
        self._lock = FileLock(self.folder / "lock")
        self._reserve = Reserve(self.folder / "reserve", round_bytes + (1 << 20))
        self._numbers: dict[str, int] = {}
        self._states: dict[int, State] = {}  # as they stand in the table
        self._later: dict[int, State] = {}  # those that only runs have
        self._trim: dict[int, int] = {}  # up to which index entries are to be removed; 0: none
        self._last: dict[int, int] = {}  # no entry has a greater index
        self._room = round_bytes
        self._node = ""
        self._db: sqlite3.Connection | None = None

    # Opening.

    def open(self, node: str) -> list[Found]:
        try:
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._take()
            return self._open(node)
        except sqlite3.DatabaseError as error:
            self.close()
            kind = RaftStoreError if isinstance(error, sqlite3.OperationalError) else DamagedData
            help_ = "" if kind is RaftStoreError else f". {self._how_to_go_on(node)}"
            raise kind(f"{self.path} cannot be opened: {error}{help_}") from error
        except OSError as error:
            self.close()
            raise RaftStoreError(f"{self.path} cannot be opened: {error}") from error
        except BaseException:
            self.close()
            raise

    def _how_to_go_on(self, node: str) -> str:
        return (
            f"Move {self.folder} away and start ra again; then for each cluster that had a member "
            f"here, {REPLACE.format('CLUSTER', node)}"
        )

    def _take(self) -> None:
        holder = self.folder / "holder"
        if not self._lock.take():
            who = holder.read_text() if holder.exists() else "another program"
            raise RaftStoreError(f"{self.folder} is in use by {who}")
        holder.write_text(f"the OS process {os.getpid()}")

    def _open(self, node: str) -> list[Found]:
        self._node = node
        commits = _commits(Path(f"{self.path}-wal"))
        new = not self.path.exists() or self.path.stat().st_size == 0
        db = self._db = sqlite3.connect(self.path, isolation_level=None, check_same_thread=False)
        db.execute("PRAGMA locking_mode=EXCLUSIVE")
        db.execute(f"PRAGMA page_size={PAGE}")
        version = db.execute("PRAGMA user_version").fetchone()[0]
        kind = db.execute("PRAGMA application_id").fetchone()[0]
        if version > FORMAT:
            raise RaftStoreError(
                f"{self.path} has the format {version}; this release of otpy reads up to {FORMAT}: "
                "install the newer release again"
            )
        if kind not in (0, APPLICATION_ID):
            raise RaftStoreError(f"{self.path} is a database of another program")
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=FULL")
        db.execute("PRAGMA wal_autocheckpoint=0")
        db.execute(f"PRAGMA journal_size_limit={2 * self.round_bytes}")  # of the write-ahead log
        db.execute("PRAGMA secure_delete=OFF")  # or a deletion needs as much space as the data
        accepted = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()[1]
        missing = [frame for frame in commits[:-1] if frame > accepted]
        if missing:
            raise DamagedData(
                f"{self.path}-wal is damaged at frame {accepted + 1}, and the commit at frame "
                f"{missing[0]} was acknowledged. {self._how_to_go_on(node)}"
            )
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        self._fill()
        if version == 0:
            self._create(node, new)
            if self._reserve.path.exists():  # made after the first database was complete
                LOG.warning(
                    "%s was empty or missing in a folder that has been in use; for each cluster "
                    "that had a member here, %s",
                    self.path,
                    REPLACE.format("CLUSTER", node),
                )
        elif version < FORMAT:
            db.execute(f"PRAGMA user_version={FORMAT}")  # an earlier release must not open it now
        (name,) = db.execute("SELECT name FROM node").fetchone() or (None,)
        if not isinstance(name, str):
            raise DamagedData(f"{self.path} does not name its node. {self._how_to_go_on(node)}")
        if name != node:
            raise RaftStoreError(
                f"{self.folder} has the data of {shown(name)}; expected that of {node}. Give each "
                "node a folder of its own"
            )
        self._reserve.keep()
        rows = list(db.execute("SELECT number, cluster, data FROM members"))
        return [self._found(*row) for row in rows]

    def _fill(self) -> None:
        """Give the empty write-ahead log the blocks for a round, if the disk has them."""
        try:
            with open(f"{self.path}-wal", "r+b") as file:
                file.write(bytes(self.round_bytes * 5 // 4))  # a little more than a round takes
        except OSError:
            pass  # the log grows as it is written

    def read(self, cluster: str) -> Found | None:
        query = "SELECT number, cluster, data FROM members WHERE cluster=?"
        row = self._connected().execute(query, (cluster,)).fetchone()
        return None if row is None else self._found(*row)

    def _create(self, node: str, new: bool) -> None:
        db = self._connected()
        if not new and db.execute("SELECT count(*) FROM sqlite_master").fetchone()[0]:
            raise RaftStoreError(f"{self.path} is a database of another program")
        with self._transaction():
            for table in TABLES.split(";")[:-1]:
                db.execute(table)
            db.execute("INSERT INTO node VALUES(?)", (node,))
            db.execute(f"PRAGMA application_id={APPLICATION_ID}")
            db.execute(f"PRAGMA user_version={FORMAT}")
        file = os.open(self.folder, os.O_RDONLY)
        try:
            os.fsync(file)  # a new file counts only once its folder is synced as well
        finally:
            os.close(file)

    def _found(self, number: int, cluster: str, data: bytes) -> Found:
        """Read a member. Damage in its rows keeps only this member from starting."""
        self._numbers[cluster] = number
        where = f"the member of {shown(cluster)} in {self.path}"
        birth = Birth(cluster, "", b"", read_membership(b"\x92\x90\x80"))
        try:
            uid, machine, members = _birth.decode(opened(data, number, f"{where}: its record"))
            birth = Birth(cluster, uid, machine, read_membership(members))
            return Found(birth, self._stored(number, where))
        except sqlite3.Error as error:  # a damaged page, which cannot be deleted either
            return Found(birth, None, f"{where}: {error}. {self._how_to_go_on(self._node)}")
        except DamagedData as error:
            return Found(birth, None, f"{error}; {REPLACE.format(cluster, self._node)}")
        except (msgspec.MsgspecError, TypeError) as error:
            return Found(birth, None, f"{where}: {error}; {REPLACE.format(cluster, self._node)}")

    def _stored(self, number: int, where: str) -> Stored:
        db = self._connected()
        (data,) = db.execute("SELECT data FROM states WHERE number=?", (number,)).fetchone() or (
            b"",
        )
        state = self._states[number] = _state.decode(
            opened(data, number, f"{where}: its term and vote")
        )
        snapshot = self._snapshot(number, where)
        entries: list[Entry] = []
        start, index = number << INDEX_BITS, snapshot.index + 1  # of the next entry
        rows = db.execute(
            "SELECT key, term, kind, data FROM entries WHERE key BETWEEN ? AND ? ORDER BY key",
            (self._row_at(number, index), start + (1 << INDEX_BITS) - 1),
        )
        for key, term, kind, body in rows:
            first = key - start
            if first > index:
                raise DamagedData(f"{where}: the entry {index} is missing")
            what = f"{where}: the entry {first}"
            data = opened(body, key ^ term ^ kind, what)
            if kind == RUN:
                of_run, run = _run.decode(data)
                state = newest(state, of_run)
            else:
                run = [(term, kind, data)]
            entries += run[index - first :]
            index = max(index, first + len(run))
        if state[2] >= index:
            raise DamagedData(f"{where}: entries up to {state[2]} were committed and are missing")
        self._trim[number] = snapshot.index
        self._last[number] = index - 1
        if state != self._states[number]:
            self._later[number] = state
        return Stored(snapshot, entries, *state)

    def _row_at(self, number: int, index: int) -> int:
        """Return the key of the row that has an entry, or would have it."""
        start = number << INDEX_BITS
        query = "SELECT max(key) FROM entries WHERE key BETWEEN ? AND ?"
        (key,) = self._connected().execute(query, (start, start + index)).fetchone()
        return start + index if key is None else key

    def _snapshot(self, number: int, where: str) -> Snapshot:
        query = "SELECT place, data FROM snapshots WHERE number=?"
        place, data = self._connected().execute(query, (number,)).fetchone() or (b"", b"")
        what = f"{where}: its snapshot"
        index, term, members = _place.decode(opened(place, number, what))
        return Snapshot(index, term, read_membership(members), opened(data, number ^ index, what))

    # Writing.

    def _connected(self) -> sqlite3.Connection:
        if self._db is None:
            raise RaftStoreError(f"{self.path} is closed")
        return self._db

    @contextmanager
    def _transaction(self) -> Generator[None, None, None]:
        """Write all or nothing. Raises ``DiskFull`` or ``RaftStoreError``."""
        db = self._connected()
        try:
            db.execute("BEGIN IMMEDIATE")
            yield
            db.execute("COMMIT")
        except BaseException as error:
            if db.in_transaction:
                db.execute("ROLLBACK")
            if not isinstance(error, sqlite3.Error):
                raise
            raise self._failure(error) from error

    def _failure(self, error: sqlite3.Error) -> RaftStoreError:
        """Return the error for a write that has failed; close the store if the disk has failed."""
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_FULL:
            return DiskFull(f"{self.path}: {error}")
        if code == sqlite3.SQLITE_CORRUPT:  # found before anything was written
            return DamagedData(f"{self.path}: {error}. {self._how_to_go_on(self._node)}")
        self.close()
        return RaftStoreError(
            f"{self.path}: {error}; the disk may have lost data, so restart the node"
        )

    def create(self, birth: Birth) -> None:
        db = self._connected()
        with self._transaction():
            cursor = db.execute(
                "INSERT INTO members(cluster, uid) VALUES(?,?)", (birth.cluster, birth.uid)
            )
            number = cursor.lastrowid
            assert number is not None
            members = pack(birth.members)
            record = sealed(pack((birth.uid, birth.machine, members)), number)
            db.execute("UPDATE members SET data=? WHERE number=?", (record, number))
            self._put_state(number, (0, None, 0))
            self._put_snapshot(number, Snapshot(0, 0, birth.members))
        self._numbers[birth.cluster] = number
        self._states[number] = (0, None, 0)
        self._trim[number] = self._last[number] = 0

    def delete(self, cluster: str, whole: bool = False) -> None:
        number = self._numbers.get(cluster)
        if number is None:
            return
        db, start = self._connected(), number << INDEX_BITS
        self._make_room()
        with self._transaction():
            for other, state in self._later.items():
                self._put_state(other, state)  # before the next checkpoint
            if whole:
                gone = "INSERT OR IGNORE INTO deleted SELECT uid FROM members WHERE number=?"
                db.execute(gone, (number,))
            db.execute("DELETE FROM members WHERE number=?", (number,))
            db.execute("DELETE FROM states WHERE number=?", (number,))
            db.execute("DELETE FROM snapshots WHERE number=?", (number,))
            db.execute(
                "DELETE FROM entries WHERE key BETWEEN ? AND ?",
                (start, start + (1 << INDEX_BITS) - 1),
            )
        self._states.update(self._later)
        self._later.clear()
        del self._numbers[cluster]
        self.checkpoints.forget(cluster)
        self._make_room()
        self._reserve.keep()

    def deleted(self, uid: str) -> bool:
        found = self._connected().execute("SELECT 1 FROM deleted WHERE uid=?", (uid,))
        return found.fetchone() is not None

    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        weight = 2 * PAGE
        for _, write in batch:
            weight += weight_of(write.entries) + ENTRY_OVERHEAD * len(write.entries)
        if len(batch) > 1 or not (batch and self._append(*batch[0], weight)):
            self._write_all(batch, weight)

    def _append(self, cluster: str, write: Write, weight: int) -> bool:
        """Carry out a write that only adds one run, as most do; return False for any other.

        One statement is a transaction of its own. That saves two statements, each of which would
        wait for the interpreter's lock several times.
        """
        number, entries = self._numbers.get(cluster), write.entries
        if number is None or not entries or write.snapshot is not None or self._trim[number]:
            return False
        if write.first <= self._last[number] or weight > min(self._room, LONGEST_RUN):
            return False
        state = (write.term, write.vote, write.commit)
        try:
            self._put_run((number << INDEX_BITS) + write.first, state, entries)
        except sqlite3.Error as error:
            raise self._failure(error) from error
        self._later[number] = state
        self._last[number] = write.first + len(entries) - 1
        self._room -= weight
        return True

    def _write_all(self, batch: Sequence[tuple[str, Write]], weight: int) -> None:
        states: dict[int, State] = {}  # for the table
        later: dict[int, State] = {}
        trim: dict[int, int] = {}
        last: dict[int, int] = {}
        with self._transaction():
            for cluster, write in batch:
                number = self._numbers.get(cluster)
                if number is None:
                    continue
                self._write(number, write, last.get(number, self._last[number]))
                last[number] = write.first + len(write.entries) - 1
                state = (write.term, write.vote, write.commit)
                if write.snapshot is not None:
                    trim[number] = write.snapshot.index
                if write.entries and number not in trim:  # a snapshot may remove the run soon
                    later[number] = state
                    states.pop(number, None)
                else:
                    states[number] = state
                    later.pop(number, None)
            if weight > self._room:  # a checkpoint follows
                states = {**self._later, **later, **states}
            for number, state in states.items():
                if state != self._states[number]:
                    self._put_state(number, state)
            trimmed = [
                number
                for number in last
                if (index := trim.get(number, self._trim[number])) and self._drop_old(number, index)
            ]
        self._later.update(later)
        for number in states:
            self._later.pop(number, None)
        self._states.update(states)
        self._trim.update(trim)
        self._last.update(last)
        self._trim.update(dict.fromkeys(trimmed, 0))
        self._checkpoint(weight)
        if self._room == self.round_bytes:  # there was a checkpoint
            self._reserve.keep()

    def _write(self, number: int, write: Write, last: int) -> None:
        if write.snapshot is not None:
            self._put_snapshot(number, write.snapshot)
        first = 0 if write.received else write.first
        if first <= last:
            self._cut(number, first)
        if write.entries:
            state = (write.term, write.vote, write.commit)
            for at, run in runs(write.entries):
                self._put_run((number << INDEX_BITS) + write.first + at, state, run)

    def _put_run(self, key: int, state: State, run: Sequence[Entry]) -> None:
        data = sealed(pack((state, run)), key ^ len(run) ^ RUN)
        query = "INSERT OR REPLACE INTO entries VALUES(?,?,?,?)"
        self._connected().execute(query, (key, len(run), RUN, data))

    def _cut(self, number: int, first: int) -> None:
        """Remove the entries from ``first`` on."""
        db, start = self._connected(), number << INDEX_BITS
        key = self._row_at(number, first)
        query = "SELECT term, kind, data FROM entries WHERE key=?"
        row = db.execute(query, (key,)).fetchone()
        db.execute(
            "DELETE FROM entries WHERE key BETWEEN ? AND ?",
            (start + first, start + (1 << INDEX_BITS) - 1),
        )
        if row is not None and row[1] == RUN and key < start + first < key + row[0]:
            data = opened(row[2], key ^ row[0] ^ RUN, f"the entry {key - start} of a member")
            state, run = _run.decode(data)
            self._put_run(key, state, run[: start + first - key])

    def _put_state(self, number: int, state: tuple[int, str | None, int]) -> None:
        row = (number, sealed(pack(state), number))
        self._connected().execute("INSERT OR REPLACE INTO states VALUES(?,?)", row)

    def _put_snapshot(self, number: int, one: Snapshot) -> None:
        place = sealed(pack((one.index, one.term, pack(one.members))), number)
        row = (number, place, sealed(one.data, number ^ one.index))
        self._connected().execute("INSERT OR REPLACE INTO snapshots VALUES(?,?,?)", row)

    def _drop_old(self, number: int, index: int) -> bool:
        """Remove a few entries before the snapshot; return whether that were all.

        Many at once would hold the other members up. A run goes when none of it is needed.
        """
        start, db = number << INDEX_BITS, self._connected()
        needed = self._row_at(number, index + 1)
        query = "SELECT min(key) FROM entries WHERE key BETWEEN ? AND ?"
        (oldest,) = db.execute(query, (start, needed)).fetchone()
        if oldest is None:
            return True
        end = min(needed, oldest + TRIM_ENTRIES)
        db.execute("DELETE FROM entries WHERE key >= ? AND key < ?", (oldest, end))
        return end == needed

    def _make_room(self) -> None:
        """Make room on a disk that may be full: the write-ahead log becomes empty."""
        self._reserve.give_back()
        self._room = 0
        self._checkpoint(1, "TRUNCATE")

    def _checkpoint(self, weight: int, how: str = "RESTART") -> None:
        """Move the write-ahead log into the main file, if it has become long."""
        self._room -= weight
        if self._room < 0:
            try:
                self._connected().execute(f"PRAGMA wal_checkpoint({how})")
                self._room = self.round_bytes
            except sqlite3.OperationalError:
                pass  # a full disk: the entries are safe in the log, and the next write tries again

    def snapshot(self, cluster: str) -> Snapshot:
        return self._snapshot(self._numbers[cluster], f"the member of {cluster} in {self.path}")

    def close(self) -> None:
        db, self._db = self._db, None
        if db is not None:
            db.close()
        self._lock.leave()


def _commits(path: Path) -> list[int]:
    """Return the numbers of the frames that end a transaction, and of the last frame.

    Only frames of the present round count. They have the salt of the head. If the head is damaged,
    they have that of the first frame.
    """
    if not path.exists():
        return []
    with path.open("rb") as file:
        start = file.read(HEADER)
        count = max(0, path.stat().st_size - HEADER) // (PAGE + FRAME)
        heads = [os.pread(file.fileno(), 16, HEADER + at * (PAGE + FRAME)) for at in range(count)]
    salt = start[16:24] if _is_whole(start) else b"".join(heads[:1])[8:]
    if not any(salt):
        return []  # nothing has been written in this round
    ours = [(at, head) for at, head in enumerate(heads, 1) if head[8:16] == salt]
    commits = [at for at, head in ours if head[4:8] != bytes(4)]
    if commits and commits[-1] != ours[-1][0]:
        commits.append(ours[-1][0])
    return commits


def _is_whole(head: bytes) -> bool:
    """Return whether the head of a write-ahead log has its right checksum."""
    if len(head) < HEADER:
        return False
    order = ">" if head[3] & 1 else "<"  # of the bytes for the checksum, as its writer chose it
    words = unpack(f"{order}6I", head[:24])
    first = second = 0
    for one, other in zip(words[::2], words[1::2], strict=True):
        first = (first + one + second) & 0xFFFFFFFF
        second = (second + other + first) & 0xFFFFFFFF
    return (first, second) == unpack(">2I", head[24:32])
