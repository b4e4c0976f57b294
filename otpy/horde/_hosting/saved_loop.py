"""The message loop of a key whose state is saved, in the horde's table or through callbacks.

It carries out the rules of ``_machines/life.py``: it loads the state, takes a snapshot after each
callback, saves, and sends the replies that have passed the gate. ``table_loop.py`` and
``callback_loop.py`` have the subclass for each kind of store.

A request method with ``read_only=True`` needs no snapshot of its own.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn

from otpy import process
from otpy.behaviours._callback_module import CallbackModule
from otpy.behaviours._methods import MethodCall, call_method, cast_method
from otpy.behaviours.results import UNSET, NoReply, Reply
from otpy.distribution.codec import decode_exact
from otpy.horde._hosting import state_warnings
from otpy.horde._hosting._machines.life import Ending, SavedLife
from otpy.horde._hosting.held_reply import HeldFailure, HeldReply
from otpy.horde._hosting.horde import Horde
from otpy.horde._hosting.local_key import LocalKey
from otpy.horde._hosting.loop import KeyLoop, Step
from otpy.horde._hosting.reads import FirstRead, TrustedReads
from otpy.horde._hosting.saving import LOG, Release, Saving
from otpy.horde._key_values import DELETED, LOAD_FAILED, NO_ROW, UNREADABLE, Displaced, Posted
from otpy.horde._storage._machines.gate import Waiters
from otpy.horde._storage.store import Loaded, Maybe, Refused, Rejected, Superseded, digest_of
from otpy.runtime.delivery import answer_later
from otpy.runtime.mailbox import put_back, unread
from otpy.runtime.marks import handles_message
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import From
from otpy.runtime.reports import reason_of
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import ONE_CLUSTER, CallExit, StoreError, StoreRefused
from otpy.terms.pid import Ref
from otpy.terms.reasons import SHUTDOWN, is_word
from otpy.terms.secrets import redacted
from otpy.terms.texts import text_of
from otpy.terms.values import type_of

OUTDATED = (SHUTDOWN, "outdated")  # exit reason: another process has changed the row
SUPERSEDED = (SHUTDOWN, "superseded")  # like ``OUTDATED``, but unsaved changes were lost
LAST_SAVE_TIME = 3.0  # seconds for which a stopping key retries its last save, except in a move
LAST_SAVE_PAUSE = 0.5  # maximum seconds between two attempts of the last save
# A key that has had no request yet is not stopped for ``max_running_keys`` for this many seconds.
FIRST_REQUEST_TIME = 1.0
MAX_CAUSE = 1_000  # a save's error is cut to this many characters, to leave room for the hint
REFUSAL_HINT = (
    "The save is repeated. Only if this state can never be saved, raise otpy.StoreRefused in "
    "save_state: the server then loses all changes that are not saved yet, from the refused "
    "change on, and starts again from its saved state"
)
VIOLATION_HINT = (
    "The save is repeated. If it has failed for a second and a caller waits, the server loses "
    "this change and the unsaved ones after it, as it does for otpy.StoreRefused"
)


class SavedKeyLoop(KeyLoop):
    """The loop of one key with a saved state."""

    __slots__ = (
        "first_read",
        "is_reading",
        "loaded",
        "recorded_state",
        "save_failure",
        "save_timer",
        "saving",
        "store",
    )
    life: SavedLife

    def __init__(
        self,
        horde: Horde,
        local: LocalKey,
        saving: Saving,
        inherited: tuple[Any, ...],
        *arguments: Any,
    ) -> None:
        self.saving = saving
        self.store = saving.store
        # What was loaded from the store, kept until ``init`` is over.
        self.loaded: Loaded | None = None
        self.save_timer: Ref | None = None
        # The database's error for the latest save, which a caller's timeout quotes.
        self.save_failure: str | None = None
        self.is_reading = False  # True if the only callback of this message is a read-only method
        self.first_read: FirstRead | None = None  # checks a read-only method in its first run
        # The state object as of the latest snapshot or load; ``UNSET`` if it may have changed
        # since.
        self.recorded_state: Any = UNSET
        KeyLoop.__init__(self, horde, local, saving.life, inherited, *arguments)

    @property
    def has_table(self) -> bool:
        """True if the key is saved in the horde's table, and not through ``save_state``."""
        return self.store.is_table

    def run(self, module: CallbackModule) -> None:
        KeyLoop.run(self, module)
        self.store.use(module)
        if self.saving.records_each_message:
            self.handle_call = partial(self._holding_reply, self.handle_call)

    # The start.

    def run_init(self) -> Any:
        self.begin_work()
        loading = self._waiting(self._load) if self.life.phase == "loading" else None
        return self._then(loading, partial(KeyLoop.run_init, self))

    def _load(self) -> None:
        try:
            loaded = self.store.load()
        except Refused as error:
            text = f"{self.local.title}: {error}"
            LOG.error("%s", text)
            self.quit((SHUTDOWN, UNREADABLE), (UNREADABLE, text))
        except StoreError as error:
            word = "store_refused" if isinstance(error, StoreRefused) else LOAD_FAILED
            self.quit((SHUTDOWN, LOAD_FAILED), (word, self._report(error)))
        except TypeError as error:
            self._init_failed(error)
        self._problem().clear()
        if loaded is None:
            if not self.life.found_no_row(self.local.has_had_row and not self.inherited):
                self.quit(NO_ROW, NO_ROW)
            return
        self.life.found_row(loaded.alarm, loaded.books)
        if self.inherited and self.has_table:
            self.local.report_loss(
                "keeps its stored state, and drops the state that was handed over by a node "
                "without the store. Give the horde the same store= on all nodes"
            )
        if self.has_table or not self.inherited:
            self.loaded = loaded
            self.inherited = (loaded.state,)

    def init_done(self, result: Any) -> Any:
        def save() -> Any:
            if self.life.gate.unsaved:
                return self._save()
            has_waiters = self.life.replies or self.life.effects
            return self._changed() if has_waiters or result.continue_ is not UNSET else None

        return self._then(KeyLoop.init_done(self, result), save)

    def _begin(self) -> None:
        life = self.life
        loaded, self.loaded = self.loaded, None
        has_moved_unsaved = loaded is None and not self.is_blank
        if has_moved_unsaved:
            life.reason = "move"
        KeyLoop._begin(self)
        if life.phase == "absent":
            self.quit(NO_ROW, NO_ROW)
        try:
            kept = self.kept_state()
            if has_moved_unsaved or life.alarm != life.gate.saved_alarm or life.books.edits:
                self.saving.record(kept)
            else:
                life.gate.saved_digest = self._digest_of_row(loaded, kept)
        except Refused as error:
            self._refuse_first_state(error)
        except Exception as error:  # noqa: BLE001 - if ``hand_off`` raises, the start fails
            self._init_failed(error)
        if type(kept) is not type(self.state) and not self.init_reads_state:
            state_warnings.warn_of_unread_part(self.horde, self.child[0])
        self.is_blank |= life.reason == "recovery"
        self.local.has_had_row = self._has_row()

    def _refuse_first_state(self, error: Refused) -> NoReturn:
        text = f"{self.local.title} cannot be saved"
        if error.advice is not None:
            LOG.error("%s: %s", text, error.with_advice)
            self.local.start_error = reason_of(StoreRefused(f"{text}: {error.with_advice}"))
        self._init_failed(StoreRefused(f"{text}: {error}"))

    def _digest_of_row(self, loaded: Loaded | None, kept: Any) -> bytes | None:
        """Return the digest of the stored state. ``kept`` is the state after ``init``.

        The row's bytes cannot simply be hashed, because the same state may be encoded differently
        now, for example after a field with a default was added. If the bytes differ, the row is
        decoded again, and that copy is hashed. The next snapshot then detects anything that
        ``init`` or a ``default_factory`` has changed.
        """
        data = self.store.encoded(kept)
        is_comparable = self.init_reads_state or not self.has_hand_off
        if loaded is None or loaded.data is None or loaded.data == data or not is_comparable:
            self.recorded_state = self.state
            return digest_of(data)
        self.recorded_state = UNSET
        return self.saving.digest(decode_exact(loaded.data))

    def _has_row(self) -> bool:
        return self.has_table and self.store.known.version is not None

    def _note_row(self) -> None:
        if not self.local.has_had_row and self._has_row():
            self.local.has_had_row = True
            self.horde.changed_keys.append(self.local.identity)

    # Messages.

    @handles_message
    def handle(self, item: Any) -> Any:
        life = self.life
        kind = type_of(item)
        life.begin_message(unread(self.proc), self.now())
        self.is_reading = False
        outcome = KeyLoop.handle(self, item)
        is_own = kind is Step or kind is Displaced or (kind is Posted and item.body is None)
        return outcome if is_own and not life.gate.unsaved else self._then(outcome, self._handled)

    def _handled(self) -> Any:
        life = self.life
        if self.first_read is not None:
            self.is_reading = self.is_reading and self.first_read.finish(self.proc.node)
            self.first_read = None
        if not self.is_reading or self.state is not self.recorded_state or life.needs_snapshot:
            return self._changed()
        self._release(life.record_read())
        if life.saves == "interval":
            return None
        if life.gate.unsaved:
            # Earlier messages have left unsaved changes. This read-only request may be the last
            # message of their batch, in which case the changes must be saved now.
            return self._or_stop(self._save_recorded, (), False)
        return self._save_recorded((), False)

    def _note_method(self, request: MethodCall) -> None:
        method = self.module._otpy_methods.get(request.name)
        self.is_reading = method is not None and method.is_read_only
        if self.is_reading and not self.checks_read_only:
            is_trusted = self.proc.node.own(TrustedReads).get((type_of(self.module), request.name))
            if is_trusted is None:
                self.first_read = FirstRead(self.module, request.name, self.state)
            self.is_reading = is_trusted is not False

    def cast_method(self, request: MethodCall, state: Any, /) -> Any:
        self._note_method(request)
        return cast_method(self, request, state)

    def _resume_requests(self) -> None:
        is_holding = self.suspended or self.lost_lease is not None
        if not is_holding and self.life.takes_requests(self.now()):
            put_back(self.proc)

    def go_on(self, arg: Any) -> Any:
        self.is_reading = False
        if not self.answers_are_held:
            return KeyLoop.go_on(self, arg)
        self.life.end_batch()  # save now, so that replies do not wait for ``handle_continue``
        return self._then(self._changed(), partial(KeyLoop.go_on, self, arg))

    # Holding replies back until the state is saved.

    @property
    def answers_are_held(self) -> bool:
        """True while anything waits for a save."""
        return bool(self.life.replies) or any(one.waiters for one in self.life.gate.unsaved)

    @property
    def answers_by_itself(self) -> bool:
        return self.answers_are_held or super().answers_by_itself

    def call_method(self, request: MethodCall, from_: Any, state: Any, /) -> Any:
        self._note_method(request)
        if self.saving.records_each_message:
            return self._holding_reply(partial(call_method, self), request, from_, state)
        return call_method(self, request, from_, state)

    def _holding_reply(
        self, handler: Callable[..., Any], request: Any, from_: From, state: Any
    ) -> Any:
        """Run the handler of a call, and hold its reply back until the state is saved."""
        result = self.completed(handler(request, from_, state))
        if self.is_async and is_awaitable(result):
            return self._take_awaited_reply(from_, result)
        return self._take_reply(from_, result)

    async def _take_awaited_reply(self, from_: From, result: Any) -> Any:
        return self._take_reply(from_, await result)

    def _take_reply(self, from_: From, result: Any) -> Any:
        if issubclass(type_of(result), Reply):
            self._hold_reply(from_, result.reply)
            return NoReply(result.state, result.timeout, result.continue_)
        return self._without_reply(from_, result)

    def _hold_reply(self, from_: From, value: Any) -> None:
        self.life.hold(HeldReply(from_, value))

    def _without_reply(self, from_: From, result: Any) -> Any:
        """Let a subclass see or replace the result of a call handler that returned no ``Reply``."""
        return result

    def _release(self, waiters: Waiters) -> None:
        """Send the replies that no longer wait for a save."""
        for waiter in waiters:
            waiter.send(self.proc)

    # Saving.

    def _changed(self) -> Any:
        """Save the state, now or later, because a callback may have changed it."""
        self.recorded_state = UNSET
        interval = self.horde.key_options.save_interval
        if interval is None or self.life.deletes_itself:
            return self._save(at_once=False)
        if self.save_timer is None:
            self._save_in(interval)
        return self._or_stop(self._record) if self.saving.records_each_message else None

    def _save_in(self, seconds: float) -> None:
        if self.save_timer is not None:
            self.proc.node.timers.cancel(self.save_timer, 0.0)
        self.save_timer = self.arm(seconds, self._save_when_due)

    def save_now(self, then: Callable[[], None]) -> Any:
        """Try to save now, ignoring ``save_interval``. This must run in the key's process."""
        return self._then(self._save(), then)

    def _save_when_due(self) -> Any:
        self.save_timer = None
        return self._save()

    def _save(self, at_once: bool = True) -> Any:
        if self.life.deletes_itself:
            self._delete_itself()
        return self._or_stop(self._commit, at_once)

    def _delete_itself(self) -> None:
        self.stop(DELETED, None)

    def _record(self) -> Maybe:
        kept = self.kept_state()
        self._release(self.saving.record(kept))
        self.recorded_state = self.state
        return (kept,)

    def _commit(self, at_once: bool) -> None:
        self._save_recorded(self._record(), at_once)

    def _save_recorded(self, live: Maybe, at_once: bool) -> None:
        if self.life.gate.unsaved and (at_once or not self._may_save_later()):
            self._flush(live or (self.kept_state(),))
        if self.proc.held:
            self._resume_requests()

    def _may_save_later(self) -> bool:
        queued = unread(self.proc)
        is_retrying = self.life.phase == "retrying"
        # Copy the held replies before the next message can change them. A local caller could see
        # such a change even after its reply was sent.
        is_detached = (queued > 0 or is_retrying) and self.saving.detach()
        return is_retrying or (is_detached and self.life.is_batch_open(queued, self.now()))

    def _flush(self, live: Maybe) -> None:
        if self._write(partial(self.saving.flush, live)) is not None:
            self.saving.detach()
            self._save_in(self.life.pause)
        else:
            self.local.superseded = 0
        self._note_row()

    def _write(self, write: Callable[[Release], None]) -> StoreError | None:
        """Write to the store. If that fails, report the error and return it."""
        had_failed = self.life.pause > 0
        try:
            write(self._release)
        except StoreError as error:
            if not self.store.has_given_up:
                self._report(error)
            self.save_failure = str(error) if self.has_table else None
            return error
        if had_failed:
            self.save_failure = None
            self._problem().clear()
        return None

    def _or_stop(self, work: Callable[..., Any], *arguments: Any) -> Any:
        """Do work that may wait, and end the process if its state can never be saved."""
        if self.is_async:
            return self._waiting(partial(self._guarded, work, arguments))
        return self._guarded(work, arguments)

    def _guarded(self, work: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        try:
            work(*arguments)
        except (Refused, Superseded) as error:
            reason = self._lose(error)
            if isinstance(error, Refused) and error.advice is not None:
                # Give the advice to the callers, but leave it out of the exit reason, because the
                # crash report would log it a second time.
                self._fail_replies(reason)
                reason = "not_saved", f"{self.local.title}: {error}"
            self.stop(reason, None, error=error.__cause__)
        except Exception as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, None)

    def _fail_replies(self, reason: Any) -> None:
        """Fail the calls handled since the last snapshot, once the earlier calls are answered."""
        life = self.life
        replies, life.replies = life.replies, []
        self._release(life.gate.enter([HeldFailure(one.from_, reason) for one in replies]))

    def _lose(self, error: Exception) -> Any:
        """Report changes that cannot be saved; return the reason that their callers get."""
        if self.life.pause:
            self._problem().clear()
        if not isinstance(error, Superseded):
            why = error.with_advice if isinstance(error, Refused) else text_of(error)
            self.local.report_loss(f"ends, and loses a state that cannot be saved: {why}")
            return "not_saved", f"{self.local.title}: {why}"
        if not self.life.drop_changes():
            return OUTDATED
        why = f"another process has saved the key: {error}"
        self.local.report_loss(f"ends and loses its unsaved changes, because {why}. {ONE_CLUSTER}")
        return SUPERSEDED

    def _problem(self) -> Problem:
        return Problem(self.proc.node, LOG, "horde_store", self.horde.name, owner=self.horde.pid)

    def _report(self, error: Exception) -> str:
        text = f"the store fails for {self.local.title}: {error}"
        line = text
        if isinstance(error, Rejected):
            may_be_refusal = error.is_violation and self.life.saves != "interval"
            # Put a database driver's multi-line error on one line.
            cause = " ".join(redacted(text).split())[:MAX_CAUSE]
            line = f"{cause}. {VIOLATION_HINT if may_be_refusal else REFUSAL_HINT}"
        self._problem().report(line, logging.ERROR, exc_info=error.__cause__)
        return text

    # The end.

    def evict(self) -> bool:
        # Spare a key that has just started, because its first request may still be on the way.
        is_unused = not self.life.has_had_request
        if is_unused and self.now() - self.last_request < FIRST_REQUEST_TIME:
            return False
        if self.proc.is_busy or self.suspended or self.life.pause or self._has_work():
            return False
        self.proc.put(Step(self._stop_idle))
        return True

    def _stop_idle(self) -> Any:
        def stop_if_saved() -> Any:
            return None if self.life.gate.unsaved else KeyLoop._stop_idle(self)

        return self._then(self._save(), stop_if_saved)

    def _tell_winner(self) -> None:
        if (winner := self._winner()) is not None:
            version = 0 if self.has_table else self.store.known.version
            process.send(winner, Displaced(version, None))

    def _ending(self, reason: Any, error: BaseException | None, has_reply: bool) -> Ending:
        if error is None and (reason is OUTDATED or reason is SUPERSEDED):
            self.local.reason = "recovery"
            self.local.has_had_row = True
            self.local.superseded += reason is SUPERSEDED
            return "outdated"
        ending = KeyLoop._ending(self, reason, error, has_reply)
        # A call in a callback has failed because the called process was shut down. The reason looks
        # graceful, but this key has crashed.
        if ending != "crash" and isinstance(error, CallExit):
            LOG.error("%s fails in a callback: %s", self.local.title, error)
            return "crash"
        return ending

    def _finish(self, reason: Any) -> None:
        """Save for the last time, and encode what is still unsaved for a successor."""
        # Remove the wrapper that ``run`` has installed. It forms a reference cycle, which would
        # keep the state in memory until a full garbage collection.
        self.handle_call = self.module.handle_call
        failure = self._last_save(reason)
        if failure is None:
            self._tell_winner()
        failure = failure or self.saving.doubt
        if failure is not None and self.life.keeps_last_changes:
            self.saving.fail_callers(failure)
            if self.proc.handling is not None:
                answer_later(self.proc, self.proc.handling, False, failure)
        self.life.stopped(has_succeeded=failure is None)

    def _last_save(self, reason: Any) -> Any:
        """Do the final save or deletion; return the reason to fail callers with, or None."""
        live: Maybe = ()
        failure = outage = None
        deletes = self.life.ending == "deletion"
        try:
            # Take a snapshot even for ``horde.delete``, so that the earlier changes are still saved
            # if the deletion fails.
            if self.life.keeps_last_changes and not self.life.deletes_itself:
                live = self._record()
        except Exception as error:  # noqa: BLE001 - the earlier changes are still saved
            failure = None if deletes else self._lose(error)
        try:
            outage = self._repeat(
                self.saving.delete if deletes else partial(self.saving.flush, live)
            )
        except Exception as error:  # noqa: BLE001 - ``terminate`` still runs
            failure = self._lose(error)
        self.handed_off = self.saving.hand_off() or b""
        if outage is None:
            return failure
        self._report_unsaved(reason, outage)
        return "not_saved", str(outage)

    def _repeat(self, write: Callable[[Release], None]) -> StoreError | None:
        """Retry the last write until the time is up. In a move, ``KeyMove`` sets the limit."""
        until = self.now() + (LAST_SAVE_TIME if self.life.keeps_last_changes else 0.0)
        while (error := self._write(write)) is not None:
            if self.store.has_given_up or (not self.life.is_moving and self.now() >= until):
                break
            self.saving.rest(LAST_SAVE_PAUSE)
        return error

    def _report_unsaved(self, reason: Any, error: StoreError) -> None:
        is_dismissed = not self.life.is_moving and is_word(reason, SHUTDOWN)
        if self.life.ending == "deletion":
            self.local.report_loss(f"ends, and may not have been deleted: {error}")
        elif is_dismissed or not self.handed_off or not self.saving.can_travel():
            self.local.report_loss(f"ends; its unsaved changes are lost: {error}")
        elif not self.life.is_moving:  # in a move, the horde reports if no node takes the key
            text = "%s ends; its unsaved changes are lost unless its successor saves them: %s"
            LOG.error(text, self.local.title, error)
