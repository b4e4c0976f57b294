"""The store of Raft members in SQLite, with a guard against damage that SQLite overlooks.

A transaction is on the disk when its commit returns, and a torn one is as if it had never been.
But SQLite does not notice that its write-ahead log is damaged or gone. A member that forgets
acknowledged entries can help to elect a leader that lacks committed ones. So:

- The log is checked before SQLite sees it (``_wal.py``).
- The main file says whether the store is in use. If it was not closed, it must have a log.
- A second file says how far each member has come (``_progress.py``).
- Each row has a checksum, which covers the main file.
- Nothing is written before all this is checked. So a refusal leaves the files as they were, and the
  next start refuses again.

A sync takes much longer if the file has grown. So the blocks of the write-ahead log are allocated
in advance, and it is not truncated after a checkpoint.

The entries of a write are one row, a *run*, because a row costs about as much as the entry in it. A
run also has the term, the vote and the commit index of its write, which saves most writes a second
row. The table of these states gets them at the end of a round, and from writes without entries or
with a snapshot.

| format | a row of the table of entries    |
|--------|----------------------------------|
| 1      | an entry                         |
| 2      | a run, or an entry from format 1 |

The tables in ``LATER_TABLES`` came without a new format. Releases that lack them ignore them.
"""

import errno
import os
import re
import sqlite3
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from otpy._distribution.file_lock import FileLock
from otpy._runtime.logger import logger
from otpy._system.files import (
    SQLITE_WITHOUT_LOCKS,
    allocate,
    make_folder,
    remove_file,
    sync_folder,
    write_new,
)
from otpy.ra._checkpoints import CheckpointFiles
from otpy.ra._errors import DamagedData, DiskFull, LostWrites, RaftStoreError
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Entry, Membership, pack, read_membership, weight_of
from otpy.ra._machines.state import Identity, Stored, Write
from otpy.ra._progress import Progress, Reached
from otpy.ra._store import TRIM_ENTRIES, Found, MemberConfig, Store
from otpy.ra._wal import PAGE, read_wal
from otpy.terms.texts import shown

LOG = logger("otpy.ra")
FILE = "raft.db"
APPLICATION_ID = 0x4F545059  # "OTPY", which SQLite writes into the first hundred bytes of the file
FORMAT = 2
CHECKPOINT_BYTES = 4 << 20  # bytes of the write-ahead log before a checkpoint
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
LATER_TABLES = ("identities(number INTEGER PRIMARY KEY, data BLOB)", "in_use(node TEXT)")
DELETE_ENTRIES = "DELETE FROM entries WHERE key BETWEEN ? AND ?"
ACCEPT_LOSS = "accept-loss"  # a file that an operator creates
CLOSED_BY_OTHERS = re.compile(rb"the OS process \d+|nobody")
REPLACE = "call on another node: ra.replace_member({!r}, {!r})"
_config_record = msgspec.msgpack.Decoder(tuple[str, bytes, bytes])
State = tuple[int, str | None, int]  # the term, the vote and the commit index
_state = msgspec.msgpack.Decoder(State)
_run = msgspec.msgpack.Decoder(tuple[State, list[Entry]])
_identity = msgspec.msgpack.Decoder(Identity)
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


def last_key(number: int) -> int:
    return ((number + 1) << INDEX_BITS) - 1


def newest(*states: State) -> State:
    """Return the latest state of a member. Its term, vote and commit index never go back."""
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
        self._reserve = self.folder / "reserve"
        self._wal, self._holder = self.folder / f"{FILE}-wal", self.folder / "holder"
        self._progress = Progress(self.folder / "progress")
        self._reached: dict[int, Reached] = {}  # by the members, when they were read
        self._written: list[Sequence[tuple[str, Write]]] = []  # since ``note_progress``
        self._version = 0  # the format of the file; 0 if it has no tables yet
        self._tables: set[str] = set()
        self._holds = False  # the store has been opened for writing, or that was tried
        self._writable = False
        self._numbers: dict[str, int] = {}
        self._states: dict[int, State] = {}  # as they stand in the table
        self._later: dict[int, State] = {}  # those that only runs have
        self._trim: dict[int, int] = {}  # up to which index entries are to be removed; 0: none
        self._last: dict[int, int] = {}  # no entry has a greater index
        self._room = round_bytes
        self._node = self._first_node = ""
        self._db: sqlite3.Connection | None = None

    # Opening.

    def open(self, node: str) -> list[Found]:
        try:
            make_folder(self.folder)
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
            f"here and has no ra.ClusterSpec, {REPLACE.format('CLUSTER', node)}"
        )

    def _take(self) -> None:
        if not self._lock.take():
            holder = self._holder.read_text("utf-8", "replace") if self._holder.exists() else ""
            who = holder if holder.startswith("the OS process") else "another program"
            raise RaftStoreError(f"{self.folder} is in use by {who}")

    def _open(self, node: str) -> list[Found]:
        self._node, self._reached = node, {}
        consent = self.folder / ACCEPT_LOSS
        try:
            found = self._inspect()
        except LostWrites as error:
            if not consent.exists():
                raise DamagedData(
                    f"{error}. {self._how_to_go_on(node)}. If this is the last copy of the data, "
                    f"create the file {consent} to go on with what is left, which may lack "
                    "commands that were answered"
                ) from None
            LOG.error("%s; going on with what is left, because of %s", error, consent)
            self._progress.path.unlink(missing_ok=True)
            self._connect_for_writing()
            found = self._read_all()
        # With nothing but damaged members the files stay as they are, until one is deleted.
        if not found or consent.exists() or any(one.stored is not None for one in found):
            try:
                self._begin()
            except DiskFull:
                if self._version == 0:
                    raise  # else the first write tries again
            consent.unlink(missing_ok=True)
        return found

    def _inspect(self) -> list[Found]:
        """Read all members without changing a file. Raises ``RaftStoreError``."""
        try:
            wal = read_wal(self._wal)
        except DamagedData as error:
            raise LostWrites(str(error)) from None
        # Both files are made after the first database is complete.
        used = self._reserve.exists() or self._progress.path.exists()
        self._version = 0
        found: list[Found] = []
        if self.path.exists() and self.path.stat().st_size:
            # Without locks SQLite needs no shared memory. It would delete a log without frames.
            how = f"mode=ro&vfs={SQLITE_WITHOUT_LOCKS}" if wal.frames else "immutable=1"
            self._connect(f"{self.path.as_uri()}?{how}")
            found = self._read_all()
        elif wal.has_head:
            used = True
        if self._version == 0:
            if used:
                raise LostWrites(f"{self.path} is empty or missing in a folder that was in use")
            return []
        if not wal.has_head and self._was_not_closed():
            raise LostWrites(
                f"{self._wal} is missing, empty or zeroed, although the store was not closed"
            )
        self._check_progress()
        return found

    def _connect(self, uri: str) -> sqlite3.Connection:
        if self._db is not None:
            self._db.close()
        db = self._db = sqlite3.connect(
            uri, uri=True, isolation_level=None, check_same_thread=False
        )
        db.execute("PRAGMA locking_mode=EXCLUSIVE")
        return db

    def _connect_for_writing(self) -> sqlite3.Connection:
        db = self._connect(self.path.as_uri())
        db.execute(f"PRAGMA page_size={PAGE}")
        db.execute("PRAGMA fullfsync=ON")  # on macOS a plain sync does not reach the disk
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("PRAGMA synchronous=FULL")
        db.execute("PRAGMA wal_autocheckpoint=0")
        db.execute(f"PRAGMA journal_size_limit={2 * self.round_bytes}")  # this limits the WAL file
        db.execute("PRAGMA secure_delete=OFF")  # or a deletion needs as much space as the data
        return db

    def _read_all(self) -> list[Found]:
        db = self._connected()
        version = self._version = db.execute("PRAGMA user_version").fetchone()[0]
        kind = db.execute("PRAGMA application_id").fetchone()[0]
        if version > FORMAT:
            raise RaftStoreError(
                f"{self.path} has the format {version}; this release of otpy reads up to {FORMAT}: "
                "install the newer release again"
            )
        self._tables = {name for (name,) in db.execute("SELECT name FROM sqlite_master")}
        if kind not in (0, APPLICATION_ID) or (version == 0 and self._tables):
            raise RaftStoreError(f"{self.path} is a database of another program")
        if version == 0:
            return []
        (name,) = db.execute("SELECT name FROM node").fetchone() or (None,)
        if not isinstance(name, str):
            raise DamagedData(
                f"{self.path} does not name its node. {self._how_to_go_on(self._node)}"
            )
        if not self.any_node and name.partition("@")[0] != self._node.partition("@")[0]:
            raise RaftStoreError(
                f"{self.folder} has the data of {shown(name)}; expected that of {self._node}. Give "
                "each node a folder of its own"
            )
        self._first_node = name
        rows = list(db.execute("SELECT number, cluster, data FROM members"))
        return [self._found(*row) for row in rows]

    def _is_in_use(self) -> bool:
        query = "SELECT count(*) FROM in_use"
        return "in_use" in self._tables and self._connected().execute(query).fetchone() != (0,)

    def _was_not_closed(self) -> bool:
        """Return whether the last user left a write-ahead log.

        An earlier release closes the store without a note in it, and so does one whose disk has
        failed. Both leave another text in the file of the holder.
        """
        holder = self._holder.read_bytes() if self._holder.exists() else b""
        return self._is_in_use() and CLOSED_BY_OTHERS.fullmatch(holder) is None

    def _check_progress(self) -> None:
        query = "SELECT max(seq) FROM sqlite_sequence"
        latest = self._connected().execute(query).fetchone()[0] or 0  # number of a member
        for claimed in self._progress.read():
            there = self._reached.get(claimed.number)
            if claimed.number > latest or (there is not None and there.is_behind(claimed)):
                raise LostWrites(
                    f"{self.path} and {self._wal.name} lack writes that were acknowledged: the log "
                    "is damaged at its end, or a file is an older copy"
                )

    def _begin(self) -> None:
        """Take the store into use. Raises ``DiskFull`` or ``RaftStoreError``."""
        if self._writable:
            return
        if self._version:
            self._connected()  # this raises if the store is closed
        try:
            self._holds = True
            db = self._connect_for_writing()
            if self._version == 0:
                self._create()
            elif self._is_in_use():
                db.execute("DELETE FROM in_use")  # the log is about to be empty for a moment
            db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            self._holder.write_text(f"the OS process {os.getpid()} ({self._node})", "utf-8")
            self._fill()
            with self._transaction():
                for table in LATER_TABLES:
                    db.execute(f"CREATE TABLE IF NOT EXISTS {table}")
                db.execute("INSERT INTO in_use VALUES(?)", (self._node,))
                if self._version < FORMAT:  # an earlier release must not open it now
                    db.execute(f"PRAGMA user_version={FORMAT}")
            self._tables |= {"identities", "in_use"}
            db.execute("PRAGMA wal_checkpoint(RESTART)")
            self._progress.begin(list(self._reached.values()))
        except sqlite3.Error as error:
            raise self._failure(error) from error
        except OSError as error:
            kind = DiskFull if error.errno == errno.ENOSPC else RaftStoreError
            raise kind(f"{self.folder}: {error}") from error
        self._writable = True
        self._keep_reserve()

    def _fill(self) -> None:
        """Give the empty write-ahead log the blocks for a round, if the disk has them."""
        with suppress(OSError), self._wal.open("r+b") as file:  # or it grows as it is written
            file.write(bytes(self.round_bytes * 5 // 4))  # a little more than a round takes

    def read(self, cluster: str) -> Found | None:
        query = "SELECT number, cluster, data FROM members WHERE cluster=?"
        row = self._connected().execute(query, (cluster,)).fetchone()
        return None if row is None else self._found(*row)

    def _create(self) -> None:
        db = self._connected()
        with self._transaction():
            for table in TABLES.split(";")[:-1]:
                db.execute(table)
            db.execute("INSERT INTO node VALUES(?)", (self._node,))
            db.execute(f"PRAGMA application_id={APPLICATION_ID}")
            db.execute(f"PRAGMA user_version={FORMAT}")
        self._version, self._first_node = FORMAT, self._node
        sync_folder(self.folder)  # a new file counts only once its folder is synced as well

    def _found(self, number: int, cluster: str, data: bytes) -> Found:
        """Read a member. Damage in its rows keeps only this member from starting."""
        self._numbers[cluster] = number
        where = f"the member of {shown(cluster)} in {self.path}"
        config = MemberConfig(cluster, "", b"", Membership(()))
        identity = None
        try:
            uid, machine, members = _config_record.decode(
                opened(data, number, f"{where}: its record")
            )
            config = MemberConfig(cluster, uid, machine, read_membership(members))
            identity = self._identity(number, where)
            stored = self._stored(number, where)
        except sqlite3.Error as error:  # a damaged page, which cannot be deleted either
            damage = f"{where}: {error}. {self._how_to_go_on(self._node)}"
        except DamagedData as error:
            damage = f"{error}; {REPLACE.format(cluster, self._node)}"
        except (msgspec.MsgspecError, TypeError) as error:
            damage = f"{where}: {error}; {REPLACE.format(cluster, self._node)}"
        else:
            self._reached[number] = Reached.of(number, stored)
            return Found(config, stored, identity=identity)
        return Found(config, None, damage, identity)

    def _identity(self, number: int, where: str) -> Identity:
        """Return the identity of a member. That of an earlier release is the folder's node."""
        query, db = "SELECT data FROM identities WHERE number=?", self._connected()
        row = db.execute(query, (number,)).fetchone() if "identities" in self._tables else None
        if row is None:
            return Identity(self._first_node)
        return _identity.decode(opened(row[0], number, f"{where}: its identity"))

    def _stored(self, number: int, where: str) -> Stored:
        db = self._connected()
        row = db.execute("SELECT data FROM states WHERE number=?", (number,)).fetchone()
        data = opened(row[0] if row else b"", number, f"{where}: its term and vote")
        state = self._states[number] = _state.decode(data)
        snapshot = self._snapshot(number, where)
        entries: list[Entry] = []
        start, index = number << INDEX_BITS, snapshot.index + 1  # ``index`` is the next entry's
        rows = db.execute(
            "SELECT key, term, kind, data FROM entries WHERE key BETWEEN ? AND ? ORDER BY key",
            (self._row_at(number, index), last_key(number)),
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
    def _transaction(self) -> Generator[None]:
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
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_FULL:
            return DiskFull(f"{self.path}: {error}")
        if code == sqlite3.SQLITE_CORRUPT:  # found before anything was written
            return DamagedData(f"{self.path}: {error}. {self._how_to_go_on(self._node)}")
        self._drop_connection()
        return RaftStoreError(
            f"{self.path}: {error}; the disk may have lost data, so restart the node"
        )

    def create(
        self, birth: MemberConfig, identity: Identity | None = None, stored: Stored | None = None
    ) -> None:
        self._begin()
        db = self._connected()
        number = None if stored is None else self._numbers.get(birth.cluster)
        one = stored or Stored(Snapshot(0, 0, birth.members))
        state, base = (one.term, one.vote, one.commit), one.snapshot.index
        with self._transaction():
            insert = "INSERT INTO members(cluster) VALUES(?)"
            number = number or db.execute(insert, (birth.cluster,)).lastrowid
            assert number is not None
            members = pack(birth.members)
            record = sealed(pack((birth.uid, birth.machine, members)), number)
            update = "UPDATE members SET uid=?, data=? WHERE number=?"
            db.execute(update, (birth.uid, record, number))
            known_as = sealed(pack(identity or Identity(self._node)), number)
            db.execute("INSERT OR REPLACE INTO identities VALUES(?,?)", (number, known_as))
            self._put_state(number, state)
            self._write(number, Write(0, *state, base + 1, one.entries, one.snapshot, True), 0)
        self._numbers[birth.cluster] = number
        self._states[number] = state
        self._later.pop(number, None)
        self._trim[number], self._last[number] = 0, base + len(one.entries)

    def set_aside(self, name: str, backup: bytes) -> None:
        write_new(self.folder / f"superseded-{name}.backup", backup)

    def kept_aside(self) -> list[str]:
        return sorted(map(str, self.folder.glob("superseded-*.backup")))

    def delete(self, cluster: str, whole: bool = False) -> None:
        number = self._numbers.get(cluster)
        if number is None:
            return
        remove_file(self._reserve)
        self._begin()
        db = self._connected()
        self._make_room()
        with self._transaction():
            for other, state in self._later.items():
                self._put_state(other, state)  # before the next checkpoint
            if whole:
                gone = "INSERT OR IGNORE INTO deleted SELECT uid FROM members WHERE number=?"
                db.execute(gone, (number,))
            for table in ("members", "identities", "states", "snapshots"):
                db.execute(f"DELETE FROM {table} WHERE number=?", (number,))
            db.execute(DELETE_ENTRIES, (number << INDEX_BITS, last_key(number)))
        self._states.update(self._later)
        self._later.clear()
        self.note_progress()  # before a new member gets the name
        del self._numbers[cluster]
        self._reached.pop(number, None)
        self.checkpoints.forget(cluster)
        self._make_room()
        self._keep_reserve()

    def deleted(self, uid: str) -> bool:
        found = self._connected().execute("SELECT 1 FROM deleted WHERE uid=?", (uid,))
        return found.fetchone() is not None

    def write(self, batch: Sequence[tuple[str, Write]]) -> None:
        if not self._writable:
            self._begin()
        weight = 2 * PAGE
        for _, write in batch:
            weight += weight_of(write.entries) + ENTRY_OVERHEAD * len(write.entries)
        if len(batch) > 1 or not (batch and self._append(*batch[0], weight)):
            self._write_all(batch, weight)
        self._written.append(batch)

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
            self._keep_reserve()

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
        db, start = self._connected(), number << INDEX_BITS
        key = self._row_at(number, first)
        query = "SELECT term, kind, data FROM entries WHERE key=?"
        row = db.execute(query, (key,)).fetchone()
        db.execute(DELETE_ENTRIES, (start + first, last_key(number)))
        if row is not None and row[1] == RUN and key < start + first < key + row[0]:
            data = opened(row[2], key ^ row[0] ^ RUN, f"the entry {key - start} of a member")
            state, run = _run.decode(data)
            self._put_run(key, state, run[: start + first - key])

    def _put_state(self, number: int, state: State) -> None:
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

    def _keep_reserve(self) -> None:
        """Keep some of the disk free in a file, because SQLite needs space to delete anything."""
        size = self.round_bytes + (1 << 20)
        if self._reserve.exists() and self._reserve.stat().st_size >= size:
            return
        try:
            with self._reserve.open("wb") as file:
                allocate(file, size)
        except OSError:
            remove_file(self._reserve)  # what is left belongs to those who need it now

    def _make_room(self) -> None:
        """Make room on a disk that may be full: the write-ahead log begins anew."""
        remove_file(self._reserve)
        self._room = 0
        self._checkpoint(1)

    def _checkpoint(self, weight: int) -> None:
        """Move the write-ahead log into the main file, if it has become long."""
        self._room -= weight
        if self._room < 0:
            # On a full disk, the entries are safe in the log, and the next write tries again.
            with suppress(sqlite3.OperationalError):
                self._connected().execute("PRAGMA wal_checkpoint(RESTART)")
                self._room = self.round_bytes

    def snapshot(self, cluster: str) -> Snapshot:
        return self._snapshot(self._numbers[cluster], f"the member of {cluster} in {self.path}")

    def note_progress(self) -> None:
        written, self._written = self._written, []
        for batch in written:
            for cluster, write in batch:
                if (number := self._numbers.get(cluster)) is not None:
                    self._progress.note(number, write)
        self._progress.flush()

    def close(self) -> None:
        if self._writable and self._db is not None:
            self.note_progress()
            with suppress(sqlite3.Error):
                self._db.execute("DELETE FROM in_use")
        self._drop_connection()

    def _drop_connection(self) -> None:
        db, self._db = self._db, None
        if db is not None:
            db.close()
        if self._holds and not self._wal.exists():
            with suppress(OSError):
                self._holder.write_text("nobody")
        self._writable = self._holds = False
        self._written.clear()
        self._progress.close()
        self._lock.leave()
