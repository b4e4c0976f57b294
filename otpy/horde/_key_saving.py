"""Saving the state of a key: the changes that wait, and the replies that wait for them.

Each message that changes the state leaves a snapshot. One save stores the latest of them. The
earlier ones are needed if a later message crashes, or makes a state that the store refuses. Only
callbacks with a ``save_interval`` get no snapshot until it is time to save.

A write succeeds only if the store still has the version that this process knows. So a process that
has been replaced, for example during a split, learns of that at its next save. A write that raises
may have succeeded all the same, and the next one finds that out. ``_key_stores.py`` has those rules
for the table and for callbacks.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple

from otpy.behaviours._later_replies import answer_later
from otpy.distribution.codec import decode, encode, encode_stored
from otpy.horde._horde import Horde
from otpy.horde._key_queue import Job
from otpy.horde._key_values import HAND_OFF, KeyedChild, described
from otpy.runtime._current import current
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import From
from otpy.terms._doubling import Doubling
from otpy.terms.errors import NotSendable, OtpyError, StoreError
from otpy.terms.values import is_hashable

PAUSES = Doubling(0.1, 2.0)  # seconds between a failed save and the next attempt
# Beyond these limits, a new snapshot replaces the one before it.
MAX_SNAPSHOTS = 200
MAX_SNAPSHOT_BYTES = 2**24
IMMUTABLE = (type(None), bool, int, float, str, bytes)
GIVEN_UP = "the store has not answered in the time that the process had to stop"
Maybe = tuple[Any] | tuple[()]  # a state or none; None itself is a state
Replies = list[tuple[From, Any]]


class Refused(OtpyError):
    """The store works, but cannot hold this state or cannot read this row."""


class Superseded(OtpyError):
    """The store has a version that another process may have saved."""


class Alarm(NamedTuple):
    """When a key is woken, in seconds since 1970, and how often its handler has failed."""

    at: float | None = None
    failures: int = 0


class Known(NamedTuple):
    """The version that the store has, unless one of the ``attempts`` since has succeeded."""

    version: Any
    attempts: tuple[Any, ...] = ()


class Copied(NamedTuple):
    """A hashable reply that waits. It may be a constant that its caller compares by identity."""

    original: Any
    data: bytes
    copy: Any

    def value(self) -> Any:
        """Return the original, unless it has changed."""
        try:
            return self.original if encode(self.original) == self.data else self.copy
        except NotSendable:
            return self.copy


@dataclass(slots=True)
class Snapshot:
    """The state after a message. ``data`` is None if it cannot be encoded."""

    data: bytes | None
    digest: bytes | None
    alarm: Alarm
    is_awaited: bool  # True if a caller waits for each of its changes, and can get an error
    replies: Replies = field(default_factory=Replies)
    copied: int = 0  # how many of the replies have been copied


class Saving(ABC):
    """The saves of one process, which calls the methods unless they say otherwise.

    The methods wait for the store, and raise ``StoreError`` if it fails.
    """

    known: Known

    def __init__(self, horde: Horde, child: KeyedChild, identity: bytes, module: Any) -> None:
        self.horde, self.child, self.identity, self.module = horde, child, identity, module
        self.queue, self.now = horde.store, horde.store.node.clock.now
        self.alarm = Alarm()
        self.saved: tuple[bytes | None, Alarm] = None, self.alarm  # the digest that needs no saving
        self.unsaved: list[Snapshot] = []
        self.pause = 0.0  # after the latest failure; 0 while saves succeed
        self.since: float | None = None  # when the save began that is under way
        self.job: Job | None = None
        self.has_given_up = False
        self.doubt: Any = None  # why callers cannot be told that the latest snapshot is saved

    @abstractmethod
    def load(self) -> Maybe:
        """Return the saved state. Raises ``Refused`` for a row that cannot be read."""

    @abstractmethod
    def is_outdated(self, version: int) -> bool:
        """Return whether the store is ahead, given the ``version`` of a ``Displaced``."""

    @abstractmethod
    def resume(self, knowledge: tuple[Any, ...]) -> bool:
        """Go on from the end of a hand-off; return False if that is not about this store."""

    @abstractmethod
    def _knowledge(self, known: Known, alarm: Alarm) -> tuple[Any, ...]:
        """Return the end of a hand-off."""

    @abstractmethod
    def _encoded(self, state: Any) -> bytes | None:
        """Return the ``data`` of a snapshot. Raises ``Refused``."""

    @abstractmethod
    def _store(self, snapshot: Snapshot, live: Maybe) -> None:
        """Save a snapshot, whose state may be at hand. Raises ``Refused`` and ``Superseded``."""

    @property
    def title(self) -> str:
        """The key, for messages."""
        return described(self.horde.replica.name, self.child)

    @property
    def records_each_message(self) -> bool:
        """True if the snapshots and the store have the changes of all finished messages."""
        return self.horde.options.save_interval is None

    def begin(self, state: Any, is_unsaved: bool) -> None:
        """Note the state after ``init``, which needs saving only if a predecessor has left it."""
        if is_unsaved or self.alarm != self.saved[1]:
            self.record(state, [])
        else:
            self.saved = digest_of(self._encoded(state)), self.alarm

    def record(self, state: Any, replies: Replies) -> None:
        """Take a snapshot if something has changed. Send the replies if nothing is unsaved."""
        data, unsaved, self.doubt = self._encoded(state), self.unsaved, None
        new = Snapshot(data, digest_of(data), self.alarm, bool(replies))
        last = unsaved[-1] if unsaved else None
        before = self.saved if last is None else (last.digest, last.alarm)
        if data is None or (new.digest, new.alarm) != before:
            room = min(MAX_SNAPSHOTS, 2 + MAX_SNAPSHOT_BYTES // len(data or b"."))
            room = room if self.horde.options.save_interval is None else 2
            if last is not None and (last.data is None or len(unsaved) >= room):
                new.replies, new.copied = last.replies, last.copied
                new.is_awaited &= last.is_awaited
                unsaved[-1] = new
            else:
                unsaved.append(new)
        self.send_when_saved(replies)

    def send_when_saved(self, replies: Replies) -> None:
        """Send replies once the snapshots so far are saved."""
        if self.unsaved:
            self.unsaved[-1].replies += replies
        else:
            send(replies)

    def detach(self) -> bool:
        """Copy the latest replies; return whether further messages cannot change what waits."""
        last = self.unsaved[-1]
        is_detached = last.data is not None
        for at in range(last.copied, len(last.replies)):
            from_, value = last.replies[at]
            if copy := copy_of(value):
                last.replies[at] = from_, copy[0]
            is_detached &= bool(copy)
        last.copied = len(last.replies)
        return is_detached

    def flush(self, live: Maybe) -> None:
        """Save the snapshots and send their replies. ``live`` is the state of the latest one.

        Raises ``Refused`` and ``Superseded``, and has then dropped what it could not save.
        """
        unsaved, self.since = self.unsaved, self.now()
        count = len(unsaved)
        try:
            while unsaved:
                last = unsaved[count - 1]
                try:
                    self._store(last, live if count == len(unsaved) else ())
                except Refused:
                    if count == 1:
                        raise
                    count = 1  # the snapshots before the refused one are saved one by one
                    continue
                done, unsaved[:count] = unsaved[:count], []
                self.saved, self.pause = (last.digest, last.alarm), 0.0
                self.queue.saved_at = self.now()
                send([reply for snapshot in done for reply in snapshot.replies])
        except StoreError:
            self.failed()
            raise
        except Exception:
            unsaved.clear()
            raise
        finally:
            self.since = self.job = None

    def flush_after_kill(self) -> None:
        """Try once, in another process, to save the snapshots of one that was killed."""
        for last in self.unsaved[-1:]:
            with suppress(StoreError, Refused, Superseded):  # the horde reports what stays unsaved
                self._store(last, ())
                self.unsaved.clear()

    def failed(self) -> None:
        """Make the pause longer."""
        self.pause = PAUSES.after(self.pause)

    def rest(self, longest: float) -> None:
        """Wait for the end of the pause, or for ``give_up``."""
        job = self.job = Job("query", None)

        def begin(wake: Callable[[], None]) -> None:
            job.wake = wake

        wait_until(current(), begin, self.now() + min(self.pause, longest))

    def _begun(self, job: Job) -> Job:
        if self.has_given_up:
            raise StoreError(GIVEN_UP)
        self.job = job
        return job

    # The horde's server and the runner call these, on their own threads.

    def give_up(self) -> None:
        """Wait for the store no longer, because the process must stop. A callback runs on."""
        self.has_given_up = True
        if (job := self.job) is not None:
            self.queue.finish(job, StoreError(GIVEN_UP))

    def can_travel(self) -> bool:
        """Return whether a hand-off would have all unsaved changes."""
        return all(last.data is not None for last in self.unsaved[-1:])

    def hand_off(self) -> bytes | None:
        """Return the unsaved changes for a successor, if there are any that can travel."""
        known = self.known  # first, so that an old state never gets a newer version
        for last in self.unsaved[::-1]:
            if last.data is not None:
                knowledge = self._knowledge(known, last.alarm)
                try:
                    return encode_stored((HAND_OFF, decode(last.data), *knowledge))
                except OtpyError:
                    break
        return None


def send(replies: Replies, ok: bool = True) -> None:
    """Send replies that have waited, or with ``ok=False`` the reasons why their calls fail."""
    me = current()
    for from_, value in replies:
        answer_later(me, from_, ok, value.value() if type(value) is Copied else value)


def copy_of(reply: Any) -> Maybe:
    """Return a copy of a reply, which may be part of the state, if the reply can be sent."""
    if type(reply) in IMMUTABLE or type(reply) is Copied:
        return (reply,)
    try:
        data, copy = encode(reply), deepcopy(reply)
        return (Copied(reply, data, copy) if copy is not reply and is_hashable(reply) else copy,)
    except Exception:  # noqa: BLE001 - copying may run user code
        return ()


def digest_of(data: bytes | None) -> bytes | None:
    """Return a short form of an encoded state."""
    return None if data is None else blake2b(data, digest_size=16).digest()
