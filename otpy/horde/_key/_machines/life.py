"""The life cycle of one process of a key, like an activation in Orleans.

| phase    | the process                         | event                       | next phase |
|----------|-------------------------------------|-----------------------------|------------|
| loading  | reads its row                       | loaded                      | starting   |
|          |                                     | missing: see rule 1         | absent     |
| starting | runs ``init``                       | started                     | running    |
|          |                                     | missing: see rule 1         | absent     |
| running  | handles messages, and saves         | saved                       | running    |
|          |                                     | failed                      | retrying   |
|          |                                     | stop                        | stopping   |
| retrying | handles messages, and saves later   | saved                       | running    |
|          |                                     | failed                      | retrying   |
|          |                                     | stop                        | stopping   |
| stopping | saves for the last time, or deletes | saved, failed               | stopping   |
|          |                                     | kept: the store has it all  | saved      |
|          |                                     | removed                     | deleted    |
|          |                                     | lost: a crash, or no save   | unsaved    |

``terminate`` runs in the phases "saved", "deleted" and "unsaved". Rules:

1. Only a request creates a key. A start for an alarm or a deletion needs a row. So does any other
   start without a request, if the key has had a row. If ``init`` sets an alarm, a recovered key
   must have had a row, because alarms are saved.
2. A reply is sent when the changes so far are saved, and replies are sent in order. With a
   ``save_interval`` they wait only for a snapshot.
3. The changes of a callback that crashes are not saved, and its replies and effects are dropped.
4. ``handle_alarm`` runs only after its attempt is saved. The attempt is saved as a later alarm,
   whose delay grows with each attempt, and which fires if the handler does not finish. A new alarm
   cancels the attempt.
5. Unless several messages may share a save, the store gets each change. Messages wait while too
   many changes are unsaved. Just before a move they share a save instead, so that none is lost.
6. A change that the store refuses is dropped with all later changes, and the earlier ones are
   saved.
7. After other errors a change is dropped only while the store can be read: when all callers have
   timed out, or after ``PATIENCE`` in which the store has saved other keys.
8. A process that ends because its row has changed is started again.
9. After the end in rule 8, or the loss of a node, the start is a *recovery*. The process checks its
   row before its first request, because another process may have saved the key meanwhile.
10. With the table, a message is handled only after a check of the row that began after the message
    arrived, or that is still recent enough for the horde's options. If the reply must wait for a
    save anyway, that save counts as the check.
11. A *violation* is an error with which the database's driver objects to the data. It counts as a
    refusal (rule 6) once it has lasted ``VIOLATION_TIME`` and a caller waits for that save or
    behind it. Until then, and always with a ``save_interval``, rule 7 applies, because a foreign
    key may hold later.
"""

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass, field
from math import inf
from typing import Any, Literal

from otpy.horde._storage._machines.books import NO_BOOKS, Books
from otpy.horde._storage._machines.gate import NO_ALARM, Alarm, Gate, Snapshot, Waiters
from otpy.terms._doubling import Doubling
from otpy.terms.backoff import Backoff

Phase = Literal[
    "loading",
    "starting",
    "running",
    "retrying",
    "stopping",
    "saved",
    "deleted",
    "unsaved",
    "absent",
]
Reason = Literal["request", "alarm", "deletion", "move", "recovery", "restart"]
Saves = Literal["each", "shared", "interval"]
Ending = Literal["graceful", "deletion", "crash", "outdated"]

TRANSITIONS: dict[Phase, dict[str, Phase]] = {
    "loading": {"loaded": "starting", "missing": "absent"},
    "starting": {"started": "running", "missing": "absent"},
    "running": {"saved": "running", "failed": "retrying", "stop": "stopping"},
    "retrying": {"saved": "running", "failed": "retrying", "stop": "stopping"},
    "stopping": {
        "saved": "stopping",
        "failed": "stopping",
        "kept": "saved",
        "removed": "deleted",
        "lost": "unsaved",
    },
}
LAST_REQUESTS_TIME = 0.5  # seconds for which a process still takes requests before a move
BATCH_TIME = 0.1  # seconds for which further messages may join a batch that shares one save
SAVE_PAUSES = Doubling(0.1, 2.0)  # seconds between a failed save and the next attempt
ALARM_PAUSES = Backoff(1.0, 300.0)  # seconds between the starts of two attempts of an alarm
# A key gives up a save that keeps failing while other keys have been saving successfully for this
# many seconds. See rule 7 above.
PATIENCE = 300.0
VIOLATION_TIME = 1.0  # seconds for which a constraint violation is retried while a caller waits
MAX_SNAPSHOTS = 200
MAX_SNAPSHOT_BYTES = 2**24


@dataclass(slots=True, eq=False, repr=False)
class Life:
    """The life cycle of a key's process without a store.

    Only that process calls the methods, except for ``hurry``.
    """

    reason: Reason
    _: KW_ONLY
    phase: Phase = "starting"
    ending: Ending | None = None
    has_had_request: bool = False
    refuses_from: float = inf  # from this time on, requests are left to the next process

    def _on(self, event: str) -> None:
        self.phase = TRANSITIONS[self.phase][event]

    @property
    def is_moving(self) -> bool:
        return self.refuses_from < inf

    @property
    def has_ended(self) -> bool:
        """True once nothing more will be saved."""
        return self.phase not in TRANSITIONS

    @property
    def must_restart(self) -> bool:
        """True if a new process must follow, whatever the options of the class are."""
        return self.ending == "outdated"

    def started(self) -> None:
        self._on("started")

    def hurry(self, now: float) -> None:
        """Stop taking requests soon, because the key is about to move.

        Working off a long queue would use up the time that the process has for stopping.
        """
        self.refuses_from = now + LAST_REQUESTS_TIME

    def takes_requests(self, now: float) -> bool:
        """Return whether requests are still handled, rather than left to the next process."""
        return now < self.refuses_from

    def stop(self, ending: Ending) -> None:
        """Note that the process has handled its last message."""
        self._on("stop")
        self.ending = ending

    def stopped(self, has_succeeded: bool) -> None:
        """Note the outcome of the last save, or of the deletion."""
        if not has_succeeded or self.ending in ("crash", "outdated"):
            self._on("lost")
        else:
            self._on("removed" if self.ending == "deletion" else "kept")


@dataclass(slots=True, eq=False)
class Attempt:
    """An attempt to fire the alarm that was set for ``due``. The attempt must be saved first."""

    due: float | None


@dataclass(slots=True)
class Rejection:
    """A period in which the store can be read, but rejects each save of this key."""

    since: float
    others_saved_since: float = inf
    # The time at which consecutive constraint violations will have lasted ``VIOLATION_TIME``. The
    # value is infinite if the latest error was of another kind.
    refusal_from: float = inf
    has_caller: bool = False  # True if a caller is known to have waited since ``refusal_from``


@dataclass(slots=True, eq=False, repr=False)
class SavedLife(Life):
    """The life cycle of a key's process with a store.

    Several methods return ``Waiters``. Those are the replies and effects that no longer wait for a
    save, and the caller must send or run them.
    """

    saves: Saves
    _: KW_ONLY
    phase: Phase = "loading"
    gate: Gate = field(default_factory=Gate)
    # The replies that will wait for the save of the next snapshot, and the functions to run then.
    replies: Waiters = field(default_factory=Waiters)
    effects: list[Callable[[], object]] = field(default_factory=list[Callable[[], object]])
    books: Books = NO_BOOKS
    is_new: bool = True
    is_full: bool = False  # True while all messages wait for saves, by rule 5
    must_check_row: bool = False
    checked_at: float = -inf  # when the latest load or check of the row began
    # The messages that were already queued when the row was last checked, and therefore need no
    # check of their own. The oldest message is at the end.
    covered: list[Any] = field(default_factory=list[Any])
    deletes_itself: bool = False
    alarm: Alarm = NO_ALARM
    attempt: Attempt | None = None
    batch_left: int = 0  # how many more messages may share the next save
    batch_ends: float = 0.0
    pause: float = 0.0  # seconds between a failed save and its retry; 0 while saves succeed
    # True while snapshots are saved one by one, to find the change that the store rejects.
    saves_oldest_first: bool = False
    rejection: Rejection | None = None

    def __post_init__(self) -> None:
        self.must_check_row = self.reason == "recovery"

    # The start.

    def found_row(self, alarm: Alarm, books: Books = NO_BOOKS) -> None:
        self._on("loaded")
        self.is_new = False
        self.books = self.gate.saved_books = books
        self.alarm = self.gate.saved_alarm = alarm

    def found_no_row(self, has_had_row: bool) -> bool:
        """Note that the key has no row; return whether it may start as a new key (rule 1)."""
        is_unwanted = self.reason in ("alarm", "deletion")
        is_deleted = has_had_row and self.reason != "request"
        self._on("missing" if is_unwanted or is_deleted else "loaded")
        return self.phase == "starting"

    def started(self) -> None:
        would_be_saved = self.alarm.at is not None or bool(self.books.tasks)
        is_deleted = self.is_new and self.reason == "recovery" and would_be_saved
        self._on("missing" if is_deleted else "started")

    @property
    def counts_changes(self) -> bool:
        """Whether changes to the alarm and the saved tasks take effect now.

        They are ignored in the ``init`` of a key that has a row, because the row's values apply.
        """
        return self.phase != "starting" or self.is_new

    # The check of the row.

    def needs_check(self, message: Any, is_request: bool, valid_after: float) -> bool:
        """Return whether the row must be checked before a message. Ask once for each message."""
        if self.covered and self.covered.pop() is message:
            return False
        self.covered.clear()
        if self.gate.unsaved and self.saves != "interval":
            return False
        return self.checked_at <= valid_after or (is_request and self.must_check_row)

    def checked(self, began: float, queued: Iterable[Any], is_for_request: bool) -> None:
        """Note that the state matches the row. The ``queued`` messages need no further check."""
        self.checked_at = began
        self.covered = [*queued][::-1]
        self.must_check_row &= not is_for_request

    def reloaded(self, alarm: Alarm, books: Books, digest: bytes | None) -> None:
        self.is_new = False
        self.alarm = self.gate.saved_alarm = alarm
        self.attempt = None
        self.books = self.gate.saved_books = books
        self.gate.saved_digest = digest

    # Messages.

    def takes_requests(self, now: float) -> bool:
        unsaved = self.gate.unsaved
        if unsaved and self.saves != "interval":
            if self.rejection is not None:  # new changes would be dropped with the rejected one
                return False
            data = unsaved[-1].data
            if self.saves == "each" and (data is None or len(unsaved) >= self._room_for(data)):
                return False
        return now < self.refuses_from and not self.books.is_deleting

    def takes_messages(self) -> bool:
        """Return whether there is room for the change of any message, even if it is no request."""
        unsaved = self.gate.unsaved
        if self.saves == "each" and unsaved and len(unsaved) >= self._room_for(unsaved[-1].data):
            self.is_full = True
        return self.is_moving or not self.is_full

    def begin_message(self, queued: int, now: float) -> None:
        """Note the start of a message. Only messages that are already queued may share its save."""
        if self.gate.unsaved:
            self.batch_left -= 1
        elif self.saves == "shared":
            self.batch_left = min(queued, MAX_SNAPSHOTS - 1)
            self.batch_ends = now + BATCH_TIME

    def end_batch(self) -> None:
        self.batch_left = 0

    def is_batch_open(self, queued: int, now: float) -> bool:
        return self.batch_left > 0 and queued > 0 and now < self.batch_ends

    def hold(self, reply: Any) -> None:
        self.replies.append(reply)

    def record(self, data: bytes | None, digest: bytes | None) -> Waiters:
        """Take a snapshot after a callback; return the replies and effects that await no save."""
        replies, self.replies = self.replies, []
        effects, self.effects = self.effects, []
        gate = self.gate
        if gate.has_saved(digest, self.alarm, self.books):
            return effects + replies
        if self.saves == "interval":
            gate.add(Snapshot(data, digest, self.alarm, False, self.books), 2)
            return gate.enter(effects) + replies
        # When every change is saved separately, messages wait once the unsaved snapshots reach
        # ``_room_for``. The next snapshot may be larger, so allow twice as many.
        room = self._room_for(data) * (2 if self.saves == "each" else 1)
        gate.add(Snapshot(data, digest, self.alarm, bool(replies), self.books), room)
        return gate.enter(effects + replies)

    @property
    def needs_snapshot(self) -> bool:
        """True if anything besides the state has changed since the latest snapshot."""
        gate = self.gate  # ``gate.latest`` is written out, because every read gets here
        alarm = gate.unsaved[-1].alarm if gate.unsaved else gate.saved_alarm
        books = gate.unsaved[-1].books if gate.unsaved else gate.saved_books
        is_same = self.alarm == alarm and self.books is books
        return not is_same or self.deletes_itself or bool(self.effects)

    def record_read(self) -> Waiters:
        """Like ``record``, but without a snapshot, for a callback that has changed nothing."""
        replies, self.replies = self.replies, []
        return replies if self.saves == "interval" else self.gate.enter(replies)

    def _room_for(self, data: bytes | None) -> int:
        return min(MAX_SNAPSHOTS, 2 + MAX_SNAPSHOT_BYTES // len(data or b"."))

    # The alarm.

    @property
    def alarm_time(self) -> float | None:
        """The time for which the user has set the alarm."""
        return self.alarm.at if self.attempt is None else self.attempt.due

    def set_alarm(self, at: float | None) -> None:
        if self.counts_changes:
            self.alarm = Alarm(at)
            self.attempt = None

    def is_alarm_due(self, wall: float) -> bool:
        """Return whether to fire the alarm now. A moving key leaves that to its next process."""
        is_time = self.alarm.at is not None and self.alarm.at <= wall
        return is_time and self.attempt is None and not self.is_moving

    def begin_attempt(
        self, data: bytes | None, digest: bytes | None, wall: float, draw: float
    ) -> Waiters:
        """Take a snapshot with the time of the alarm's retry. ``draw`` is random, from 0 to 1."""
        attempts = self.alarm.failures + 1
        self.attempt = Attempt(self.alarm.at)
        self.alarm = Alarm(wall + ALARM_PAUSES.pause(attempts, draw), attempts)
        return self.record(data, digest) + self.gate.enter([self.attempt])

    def ring(self, attempt: Attempt) -> bool:
        """Clear the alarm now that ``attempt`` is saved; return whether to run ``handle_alarm``."""
        if attempt is not self.attempt:
            return False
        self.set_alarm(None)
        return True

    # Saving.

    def next_save(self) -> Snapshot:
        """Return the snapshot to write next. At least one snapshot must be unsaved."""
        return self.gate.unsaved[0 if self.saves == "each" or self.saves_oldest_first else -1]

    def saved(self, snapshot: Snapshot) -> Waiters:
        self._on("saved")
        passing = self.gate.open_up_to(snapshot)
        self.pause = 0.0
        self.rejection = None
        self.must_check_row = False
        self.saves_oldest_first &= bool(self.gate.unsaved)
        return passing

    def failed(self) -> None:
        """Note that the store is unavailable. The save is retried after ``pause``."""
        self._on("failed")
        self.pause = SAVE_PAUSES.after(self.pause)
        self.rejection = None

    def rejected(
        self,
        now: float,
        others_saved_at: float,
        is_waiting: Callable[[Any], bool],
        is_violation: bool,
    ) -> bool:
        """Note that a save has failed while the store can be read; return whether to give up.

        ``others_saved_at`` is when another key was last saved before this save began.
        """
        rejection = self.rejection or Rejection(now)
        self.failed()
        self.rejection = rejection
        self.saves_oldest_first |= self.saves == "shared"
        if is_violation and self.saves != "interval":
            rejection.refusal_from = min(rejection.refusal_from, now + VIOLATION_TIME)
        else:
            rejection.refusal_from = inf
            rejection.has_caller = False
        if now < rejection.refusal_from:
            self.pause = min(self.pause, rejection.refusal_from - now)
        if others_saved_at > rejection.since:
            rejection.others_saved_since = min(rejection.others_saved_since, others_saved_at)
        if others_saved_at >= rejection.others_saved_since + PATIENCE:
            return True
        return self.are_all_awaited and not any(map(is_waiting, self.gate.waiters()))

    def caller_waits(self, now: float) -> bool:
        """Note that a caller is waiting; return whether a rejected save gets just one more try."""
        rejection = self.rejection
        if rejection is None or now < rejection.refusal_from:
            return False
        rejection.has_caller = True
        return True

    def is_refusal(self, now: float, has_caller: Callable[[], bool]) -> bool:
        """Return whether to give up a save that keeps violating a constraint (rule 11 above)."""
        rejection = self.rejection
        if rejection is None or now < rejection.refusal_from:
            return False
        return rejection.has_caller or has_caller()

    @property
    def are_all_awaited(self) -> bool:
        """True if each unsaved change comes from a call that has not been answered yet."""
        return all(one.is_awaited for one in self.gate.unsaved)

    def refused(self, snapshot: Snapshot) -> bool:
        """Note that the store refuses ``snapshot``; return whether to try earlier snapshots."""
        self.saves_oldest_first = True
        if snapshot is self.gate.unsaved[0]:
            self.drop_changes()
        return bool(self.gate.unsaved)

    def drop_changes(self) -> bool:
        """Discard the unsaved snapshots; return whether they held changes by the user's code.

        otpy's own records of the attempts of alarms and tasks do not count.
        """
        gate = self.gate
        dropped, gate.unsaved = gate.unsaved, []
        return any(
            one.digest is None
            or one.digest != gate.saved_digest
            or one.books.edits != gate.saved_books.edits
            or (one.alarm != gate.saved_alarm and not one.alarm.failures)
            for one in dropped
        )

    # The end.

    def stop(self, ending: Ending) -> None:
        Life.stop(self, "deletion" if ending == "graceful" and self.deletes_itself else ending)
        self.attempt = None
        if not self.keeps_last_changes:
            self.replies = []
            self.effects = []

    @property
    def keeps_last_changes(self) -> bool:
        return self.ending in ("graceful", "deletion")

    def take_waiters(self) -> Waiters:
        replies, self.replies = self.replies, []
        effects, self.effects = self.effects, []
        return self.gate.take_waiters() + effects + replies

    def removed(self) -> Waiters:
        waiters = self.take_waiters()
        self.drop_changes()
        return waiters
