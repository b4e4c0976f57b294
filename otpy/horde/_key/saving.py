"""Writes the snapshots of a key's process to the key's store.

Whatever ends the process, its snapshots are saved, or else go to a successor in a hand-off.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from otpy._distribution.codec import decode, encode_stored
from otpy._runtime._current import current
from otpy._runtime.delivery import answer_later
from otpy._runtime.logger import logger
from otpy.horde._key._machines.life import SavedLife
from otpy.horde._key.held_reply import HeldReply, has_waiting_caller
from otpy.horde._routing.key_values import HAND_OFF, KeyedChild, described
from otpy.horde._storage._machines.gate import Snapshot, Waiters
from otpy.horde._storage.shared import Storage
from otpy.horde._storage.store import Maybe, Refused, Rejected, Store, Superseded, digest_of
from otpy.horde._storage.table_store import EarlyWrite, TableStore
from otpy.terms.errors import OtpyError, StoreError, StoreRefused

LOG = logger("otpy.horde")
Release = Callable[[Waiters], None]  # sends the replies and runs the effects of a save


@dataclass(slots=True, eq=False, repr=False)
class Saving:
    """Saves the state of one key. The key's process calls the methods, unless noted."""

    horde: str
    child: KeyedChild
    life: SavedLife
    store: Store
    storage: Storage
    since: float | None = None  # when the current save began; None between saves
    doubt: Any = None  # the error for callers if it is unknown whether the last save worked

    @property
    def records_each_message(self) -> bool:
        return self.store.is_table or self.life.saves != "interval"

    def resume(self, knowledge: tuple[Any, ...]) -> None:
        """Skip the load, unless the ``knowledge`` of the hand-off is about another store."""
        if (resumed := self.store.resume(knowledge)) is not None:
            self.life.found_row(resumed.alarm, resumed.books)
            for state in resumed.earlier_states:
                self.record(state)

    def digest(self, state: Any) -> bytes | None:
        """Return the digest that a snapshot would have. Raises ``Refused``."""
        return digest_of(self.store.encoded(state))

    def record(self, state: Any) -> Waiters:
        """Take a snapshot; return the replies that need not wait. Raises ``Refused``."""
        self.doubt = None
        data = self.store.encoded(state)
        digest = digest_of(data)
        is_saved_later = self.life.saves == "interval" and self.life.phase != "starting"
        if is_saved_later and digest != self.life.gate.saved_digest:
            # Fail now if the state cannot be saved. By the time of the save, callers will have had
            # their replies.
            self.store.prepare(data)
        return self.life.record(data, digest)

    def detach(self) -> bool:
        """Copy the latest held replies; return whether later messages can change nothing held."""
        last = self.life.gate.unsaved[-1]
        shared = [x for x in last.waiters if isinstance(x, HeldReply) and not x.detach()]
        return last.data is not None and not shared

    def flush(self, live: Maybe, release: Release) -> None:
        """Save the unsaved snapshots. ``live`` holds the current state object, or is empty.

        Raises ``StoreError``, ``Refused`` and ``Superseded``.
        """
        life = self.life
        self.since = self.storage.now()
        try:
            while life.gate.unsaved:
                snapshot = life.next_save()
                try:
                    self._save(snapshot, live if snapshot is life.gate.unsaved[-1] else ())
                except Refused:
                    if not life.refused(snapshot):
                        raise
                else:
                    release(life.saved(snapshot))
        finally:
            self.since = None

    def _save(self, snapshot: Snapshot, live: Maybe) -> None:
        life = self.life
        storage = self.storage
        others_saved_at = storage.callback_saved_at
        began = storage.now()
        try:
            if snapshot.digest == life.gate.saved_digest:
                self.store.save_same_state(snapshot, live)
            else:
                self.store.save(snapshot, live)
        except Rejected as error:
            if self._gives_up(error, others_saved_at):
                raise Refused(f"{error}, again and again") from error.__cause__
            raise
        except StoreError as error:
            # ``StoreRefused`` means that the database refuses all writes, for example for lack of a
            # privilege. Give up only if every unsaved change has a caller who will get the error.
            # Otherwise keep retrying until the database accepts writes again.
            if isinstance(error, StoreRefused) and life.are_all_awaited:
                raise Refused(str(error)) from None
            life.failed()
            raise
        except Refused, Superseded:
            raise
        except Exception:
            # A callback has a bug. Drop the changes, on which the next process would fail too.
            life.drop_changes()
            raise
        finally:
            storage.note_time("save", self.child[0], storage.now() - began)
            if self.store.doubt is not None:
                self._pass_on_doubt()
        storage.saved_at = storage.now()
        if not self.store.is_table:
            storage.callback_saved_at = storage.saved_at

    def _gives_up(self, error: Rejected, others_saved_at: float) -> bool:
        """Note a rejected save; return whether its change is dropped."""
        life = self.life
        me = current()
        now = self.storage.now()
        if life.rejected(now, others_saved_at, lambda x: x.is_wanted(me), error.is_violation):
            return True
        return life.is_refusal(now, lambda: has_waiting_caller(me, life.gate.waiters()))

    def _pass_on_doubt(self) -> None:
        why, self.store.doubt = self.store.doubt, None
        LOG.warning("%s may have lost a change: %s", described(self.horde, self.child), why)
        self.doubt = "maybe_saved", why
        self.fail_callers(self.doubt)

    def fail_callers(self, reason: Any) -> None:
        for waiter in self.life.take_waiters():
            if isinstance(waiter, HeldReply):
                answer_later(current(), waiter.from_, False, reason)

    def delete(self, release: Release) -> None:
        """Delete the key's row. Raises the same errors as ``flush``."""
        assert isinstance(self.store, TableStore)
        # Receipts are kept after the deletion, and each says that a request was handled. So the
        # changes of those requests must be saved first.
        if self.life.books.receipts:
            self.flush((), release)
        try:
            self.store.delete(self.life.gate.saved_books)
        except StoreError:
            self.life.failed()
            raise
        release(self.life.removed())

    def rest(self, longest: float) -> None:
        """Sleep until a failed save is due for its retry, or until the horde gives the save up."""
        until = self.storage.now() + min(self.life.pause, longest)
        with suppress(StoreError):
            self.store.new_job(None).wait(lambda: None, until)

    # Methods that other processes call.

    def early_write(self) -> EarlyWrite | None:
        """Prepare the write of the latest snapshot to the table, unless the process is saving."""
        store = self.store
        return store.early_write(self._waiting_snapshot) if isinstance(store, TableStore) else None

    def _waiting_snapshot(self) -> Snapshot | None:
        if self.since is not None or self.life.phase != "running":
            return None
        return next(iter(self.life.gate.unsaved[-1:]), None)

    def is_in_table(self) -> bool:
        """Return whether the latest snapshot is saved, by the process or by ``early_write``."""
        if not isinstance(self.store, TableStore) or self.life.phase == "unsaved":
            return False
        early = self.store.early
        written = early.snapshot if early is not None and early.job.result is True else None
        return all(last is written for last in self.life.gate.unsaved[-1:])

    def flush_after_kill(self) -> None:
        for last in self.life.gate.unsaved[-1:]:
            with suppress(StoreError, Refused, Superseded):  # the horde reports what stays unsaved
                self.store.save(last, ())
                self.life.drop_changes()

    def can_travel(self) -> bool:
        """Return whether the latest unsaved state could be encoded, so that it can be moved."""
        return all(last.data is not None for last in self.life.gate.unsaved[-1:])

    def hand_off(self) -> bytes | None:
        """Encode the unsaved changes for the next process; None if there are none to encode."""
        # Read the row's version before the snapshots, so that a concurrent save cannot pair an old
        # state with a newer version.
        known = self.store.known
        unsaved = [(one.data, one) for one in self.life.gate.unsaved[:] if one.data]
        if not unsaved:
            return None
        latest, snapshot = unsaved.pop()
        try:
            earlier = [decode(data) for data, _ in unsaved if self.life.saves == "each"]
            knowledge = self.store.knowledge(known, snapshot, earlier)
            return encode_stored((HAND_OFF, decode(latest), *knowledge))
        except OtpyError:
            return None
