"""The state of one member of a Raft cluster, its effects, and the rule by which it promises.

The rule: a message that promises something, such as a vote or an acknowledgement, is an effect of
the *write* that backs it. ``promise`` puts the message into the next ``Write``, whose driver sends
it when the disk has all that the member knew when it promised. If nothing is left to write, the
message waits for the latest write, and is an effect of ``written``. So no caller can send it too
early, and a crash between the two leaves no promise that nobody keeps.

The member is changed by events, one at a time. After each, ``Raft.settle`` returns the effects.
"""

from collections.abc import Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, field
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec.structs import force_setattr

from otpy.ra._machines.log import Log, Snapshot
from otpy.ra._machines.messages import Entry, Membership, Message
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_whole

Role = Literal["follower", "pre_candidate", "candidate", "leader", "removed"]
PendingReads = tuple[int, int, list[Any]]  # their round, their index and their keys
Vote = Literal["now", "later", "never"]
Basis = tuple[int, int, frozenset[str]]  # a leader's term, last index and members at a decision


class Timings(msgspec.Struct, frozen=True):
    """The timeouts and sizes for the Raft members of a node. All times are in seconds.

    - ``heartbeat``: the time between two heartbeats of the leader.
    - ``election``: how long a member waits for a silent leader before it starts an election. The
      actual wait is up to half as long again.
    - ``disk``: how long a write may take before the leader hands its leadership over.
    - ``snapshot``: the pause before a snapshot is sent again, which doubles each time.
    - ``hold_timeouts``: for how many election timeouts requests wait for a leader before they are
      refused.
    - ``snapshot_entries``, ``snapshot_bytes``: the entries, or bytes of commands, between two
      snapshots.
    - ``kept_entries``: how many entries from before a snapshot stay in memory for members that lag.
    - ``message_entries``, ``piece_bytes``: the entries, or bytes of a snapshot, in one message.

    Raises ``BadArgument`` for a size that is not a whole number, or is too small.
    """

    heartbeat: float = 0.1
    election: float = 0.6  # the shortest election timeout; the longest is half as long again
    disk: float = 5.0  # for a write; then a leader hands leadership over
    snapshot: float = 5.0  # until a snapshot is sent again; each pause is twice as long
    hold_timeouts: int = 4  # election timeouts without a leader until requests are refused
    snapshot_entries: int = 20_000  # entries between two snapshots
    snapshot_bytes: int = 32 << 20  # bytes of commands between two snapshots
    kept_entries: int = 1000  # entries before a snapshot that stay in memory for members that lag
    message_entries: int = 256  # entries in one message
    piece_bytes: int = 1 << 20  # bytes of a snapshot in one message

    if TYPE_CHECKING:

        def __init__(
            self,
            heartbeat: Seconds = ...,
            election: Seconds = ...,
            disk: Seconds = ...,
            snapshot: Seconds = ...,
            hold_timeouts: int = ...,
            snapshot_entries: int = ...,
            snapshot_bytes: int = ...,
            kept_entries: int = ...,
            message_entries: int = ...,
            piece_bytes: int = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        for name in ("heartbeat", "election", "disk", "snapshot"):
            force_setattr(self, name, in_seconds(getattr(self, name)))
        for name, least in (
            ("hold_timeouts", 0),
            ("snapshot_entries", 1),
            ("snapshot_bytes", 1),
            ("kept_entries", 0),
            ("message_entries", 1),
            ("piece_bytes", 1),
        ):
            value = getattr(self, name)
            if not is_whole(value, least):
                raise BadArgument(f"{name}={shown(value)}; expected an int of at least {least}")


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """The identity of a member, which lasts as long as its data.

    ``name`` stands for the member in the log and in messages, wherever it runs. ``term`` and
    ``index`` are those of a committed entry at which no member had this name, or 0 for a founder.
    So a member is never taken for an earlier one of its name: see ``membership.py``.
    """

    name: str
    term: int = 0
    index: int = 0


@dataclass(frozen=True, slots=True)
class Stored:
    """The content of a member's disk when the member starts."""

    snapshot: Snapshot
    entries: Sequence[Entry] = ()
    term: int = 0
    vote: str | None = None
    commit: int = 0


# Effects. Those of one event are carried out in their order.


class Send(msgspec.Struct):
    to: str
    message: Message


class Write(msgspec.Struct):
    """Write all this atomically, after all earlier writes.

    Then send the ``promises``, and report ``written(number)``, in any order. ``entries`` replace
    everything from the index ``first`` on. A ``snapshot`` replaces the entries up to its index; if
    it was ``received``, it replaces the later ones, too.
    """

    number: int
    term: int
    vote: str | None
    commit: int
    first: int
    entries: Sequence[Entry]
    snapshot: Snapshot | None = None
    received: bool = False
    promises: Sequence[Send] = ()


class Apply(msgspec.Struct):
    first: int
    entries: list[Entry]


class Load(msgspec.Struct):
    snapshot: Snapshot


class SendSnapshot(msgspec.Struct):
    """Send the latest snapshot on the disk to a member, as ``Install`` in this term."""

    to: str
    term: int


class Read(msgspec.Struct):
    """Answer these reads as soon as the entry at ``index`` is applied."""

    keys: list[Any]
    index: int


class ReadsLost(msgspec.Struct):
    """The member does not lead any more; another one must be asked for these reads."""

    keys: list[Any]


class Done(msgspec.Struct):
    """A change of members, or a hand-over, ended with this result."""

    key: Any
    result: Any


class RoleChanged(msgspec.Struct):
    role: Role
    term: int
    leader: str | None


class Forgot(msgspec.Struct):
    """A member has lost entries that it had acknowledged, up to ``index``."""

    name: str
    index: int


Effect = Send | Write | Apply | Load | SendSnapshot | Read | ReadsLost | Done | RoleChanged | Forgot


@dataclass(slots=True)
class Progress:
    """The progress of another member, as the leader knows it.

    | mode      | entries                                                                     |
    |-----------|-----------------------------------------------------------------------------|
    | probe     | one message at a time, until the logs agree somewhere                       |
    | replicate | sent without waiting for answers                                            |
    | snapshot  | none, because the member first needs a snapshot                             |
    """

    next: int
    heard: float
    match: int = 0
    round: int = 0
    mode: Literal["probe", "replicate", "snapshot"] = "probe"
    asked: bool = False  # a probe is under way
    retry: float = 0.0  # when the snapshot is sent again
    pause: float = 0.0
    # The long messages that it has not acknowledged: the last index and the bytes of each.
    bulk: tuple[tuple[int, int], ...] = ()
    # If it seems to lack what it has acknowledged: the round that will tell, and ``match`` then.
    doubt: tuple[int, int] | None = None


class PendingWrite(msgspec.Struct):
    """A write that the disk has not confirmed. ``last`` is the last entry that it leaves there.

    ``promises`` are those that the member made to itself, or later.
    """

    number: int
    last: int
    since: float
    drop: int = 0  # the log up to here is not needed any more once the disk has the write
    promises: list[tuple[str, Message]] = []


@dataclass(slots=True)
class Wanted:
    """A change of members that has not begun. ``vote`` is None for a removal.

    With a ``round``, a majority of the new voters must answer in it by the time ``until``.
    """

    key: Any
    name: str
    vote: Vote | None
    forced: bool = False
    basis: Basis | None = None
    round: int = 0
    until: float = 0.0


@dataclass(slots=True)
class HandingOver:
    key: Any
    to: str
    term: int
    until: float
    asked_at: float = float("-inf")


@dataclass(slots=True, eq=False, repr=False)
class State:
    """The record that all parts of the algorithm share.

    It has slots because a dictionary of so many fields takes 1.3 kB, and a node may have thousands
    of idle members. A class with several bases can have slots in only one of them, so those of the
    parts are here as well.
    """

    identity: InitVar[str | Identity]
    disk: InitVar[Stored]
    now: float  # the time of the current event
    draw: float  # the random number of the current event
    timings: Timings = field(default_factory=Timings)
    _: KW_ONLY
    born: Identity = field(init=False)
    me: str = field(init=False)
    effects: list[Effect] = field(default_factory=list[Effect])
    # On the disk.
    term: int = field(init=False)
    vote: str | None = field(init=False)
    log: Log = field(init=False)
    commit: int = field(init=False)
    # Writes.
    stored: int = field(init=False)  # the last entry that the disk has
    writes: list[PendingWrite] = field(default_factory=list[PendingWrite])
    number: int = 0
    commit_written: int = field(init=False)  # by the latest write
    changed_from: int | None = None  # the first entry that the next write must contain
    changed: bool = False
    promises: list[tuple[str, Message]] = field(default_factory=list[tuple[str, Message]])
    snapshot: tuple[Snapshot, bool] | None = None  # to be written, and if it was received
    snapshot_index: int = field(init=False)  # the index of the latest snapshot
    # Any role.
    role: Role = "follower"
    leader: str | None = None
    heard: float = float("-inf")  # when a leader was heard last
    elect_at: float = float("inf")
    reported: tuple[Role, int, str | None] = field(init=False)
    handed: int = field(init=False)  # the last entry that was given to ``Apply``
    greeting: bytes = b""  # the data of the first entry of each term that the member leads
    # Candidates.
    votes: set[str] = field(default_factory=set[str])
    poll: int = 0
    # Leaders.
    peers: dict[str, Progress] = field(default_factory=dict[str, Progress])
    first: int = 0  # the leader's first own entry
    beat_at: float = 0.0
    round: int = 0  # the latest round of heartbeats that has begun
    reads: list[PendingReads] = field(default_factory=list[PendingReads])
    handing: HandingOver | None = None
    # Changes of members.
    changes: list[Wanted] = field(default_factory=list[Wanted])  # those that may not begin yet
    removal: tuple[Any, int] | None = None  # its key and index, until it is committed
    leaving: tuple[str, ...] = ()  # removed members, to be notified of it
    last_change: tuple[int, int] = (0, 0)  # the term and index of its latest one as leader
    # Most events change no members, so each part notes for which membership it has done all.
    matched: Membership | None = None
    settled: Membership | None = None

    def __post_init__(self, identity: str | Identity, disk: Stored) -> None:
        self.born = identity if isinstance(identity, Identity) else Identity(identity)
        self.me = self.born.name
        self.term = max(disk.term, self.born.term)
        self.vote = disk.vote
        self.log = Log(disk.snapshot, disk.entries)
        self.stored = self.log.last
        self.commit = max(min(disk.commit, self.log.last), disk.snapshot.index)
        self.commit_written = self.commit
        self.snapshot_index = self.handed = disk.snapshot.index
        self.reported = ("follower", self.term, None)

    @property
    def members(self) -> Membership:
        """The membership in force: the latest in the log, committed or not."""
        return self.log.members

    def committed_members(self) -> Membership:
        return self.log.members_at(max(self.commit, self.born.index))

    def others(self) -> list[str]:
        """Return the other members with a vote."""
        return [name for name in self.members.voters if name != self.me]

    def disk_hangs(self) -> bool:
        return bool(self.writes) and self.now - self.writes[0].since > self.timings.disk

    def event(self, now: float, draw: float) -> None:
        self.now, self.draw = now, draw

    def send(self, to: str, message: Message) -> None:
        """Send a message that promises nothing."""
        self.effects.append(Send(to, message))

    def promise(self, to: str, message: Message) -> None:
        """Send a message once the disk has everything that the member knows now."""
        self.promises.append((to, message))

    def turn(self) -> float:
        """Return when it is the member's turn to stand, as a share of the time for all turns.

        Each voter draws from a part of its own, so two of them hardly ever split the votes.
        """
        voters = self.log.members.voters
        place = voters.index(self.me) if self.me in voters else 0
        return (place + self.draw / 2) / max(1, len(voters))

    def wait_for_leader(self) -> None:
        """Start the election timeout again. It is drawn anew each time."""
        self.elect_at = self.now + self.timings.election * (1 + self.turn() / 2)

    def follow(self, term: int, leader: str | None = None) -> None:
        """Become a follower in this term, which is not earlier than the own one."""
        if term > self.term:
            self.term, self.vote, self.changed = term, None, True
            self.leader = None
        if self.role == "leader":
            self.leader = None
            self.wait_for_leader()
            self.peers.clear()
        if self.role != "removed" or leader is not None:
            self.role = "follower"
        if leader is not None:
            self.leader, self.heard = leader, self.now
            self.wait_for_leader()

    def append(self, entries: Sequence[Entry]) -> int:
        first = self.log.last + 1
        self.log.append(entries)
        self._changed_from(first)
        return first

    def overwrite(self, first: int, entries: Sequence[Entry]) -> None:
        assert first > self.commit, "a committed entry would be replaced"
        self.log.cut(first)
        self.stored = min(self.stored, first - 1)
        for write in self.writes:
            write.last = min(write.last, first - 1)
        self.log.append(entries)
        self._changed_from(first)

    def _changed_from(self, first: int) -> None:
        self.changed = True
        self.changed_from = first if self.changed_from is None else min(first, self.changed_from)

    def release(self, number: int) -> list[tuple[str, Message]]:
        """Note that the disk has the writes up to ``number``; return the promises they back."""
        promises: list[tuple[str, Message]] = []
        while self.writes and self.writes[0].number <= number:
            write = self.writes.pop(0)
            self.stored = write.last
            self.log.drop(min(write.drop, self.handed))
            promises += write.promises
        return promises

    def keep_commit(self) -> None:
        """Write the commit index, if nothing else is being written.

        A member that restarts then knows which effects of the machine were carried out.
        """
        if self.commit > self.commit_written and not self.writes:
            self.changed = True

    def flush(self) -> None:
        """Return what has changed as a write, and tie the promises to it."""
        if self.changed:
            log, snapshot = self.log, self.snapshot
            promises = [Send(to, message) for to, message in self.promises if to != self.me]
            self.promises = [one for one in self.promises if one[0] == self.me]
            first = self.changed_from if self.changed_from is not None else log.last + 1
            first = max(first, log.base + 1)
            self.number += 1
            self.effects.append(
                Write(
                    self.number,
                    self.term,
                    self.vote,
                    self.commit,
                    first,
                    log.between(first, log.last),
                    snapshot and snapshot[0],
                    snapshot is not None and snapshot[1],
                    promises,
                )
            )
            drop = snapshot[0].index - self.timings.kept_entries if snapshot is not None else 0
            self.commit_written = self.commit
            self.writes.append(PendingWrite(self.number, log.last, self.now, drop))
            self.changed, self.changed_from, self.snapshot = False, None, None
        if self.promises:
            if self.writes:
                self.writes[-1].promises += self.promises
            else:
                self.effects += [Send(to, message) for to, message in self.promises]
            self.promises = []

    def report(self) -> None:
        now = (self.role, self.term, self.leader)
        if now != self.reported:
            self.reported = now
            self.effects.append(RoleChanged(*now))
        if self.commit > self.handed:
            first = self.handed + 1
            self.effects.append(Apply(first, self.log.between(first, self.commit)))
            self.handed = self.commit
