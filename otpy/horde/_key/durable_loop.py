"""The message loop of a key whose state is saved, in the horde's table or through callbacks.

It carries out the rules of ``_machines/life.py``. Begin with ``handle``, from which a message takes
three steps:

1. ``_check_row`` asks the database whether another process has saved the key meanwhile.
2. ``_run_callback`` runs the user's code, and holds its reply back.
3. ``_save_changes`` takes a snapshot, writes it, and releases the replies that waited for it.

All of this is blocking code, also for an async class; ``loop.py`` explains how.

Only a key in the table has an alarm and the parts ``tasks``, ``receipts``, ``watchers`` and
``task_replies``. Each part is created on first use, so other keys do not pay for it.
"""

import logging
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, NoReturn, final

from msgspec.structs import replace

from otpy import process
from otpy._behaviours._callback_module import CallbackModule
from otpy._behaviours._loop import OwnItem, callback_for
from otpy._behaviours._methods import MethodCall, call_method, cast_method
from otpy._behaviours._ticker import Ticker
from otpy._behaviours.results import UNSET, NoReply, Ok, Reply, Stop
from otpy._distribution.codec import decode_exact
from otpy._distribution.codec.format import PLAIN
from otpy._inspection.answers import Subjects
from otpy._runtime._current import current, running_task
from otpy._runtime.delivery import answer_later
from otpy._runtime.mailbox import put_back, queued, unread
from otpy._runtime.marks import handles_message
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Call, Cast, From, Process, System, is_task
from otpy._runtime.reports import reason_of
from otpy._runtime.scheduler import TimedOut
from otpy.horde._children.local_child import callback
from otpy.horde._key._machines.life import MAX_SNAPSHOTS, Attempt, Ending, SavedLife
from otpy.horde._key.constants import ClassConstants
from otpy.horde._key.copies import copy_plain_call
from otpy.horde._key.first_state import check_first_state, own_first_state
from otpy.horde._key.fresh_values import has_fresh_value
from otpy.horde._key.held_reply import HeldFailure, HeldReply, still_waits
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.loop import KeyLoop, Step, waits
from otpy.horde._key.overload import Overload
from otpy.horde._key.receipts import KeyReceipts
from otpy.horde._key.saving import LOG, Release, Saving
from otpy.horde._key.task_replies import TaskReplies
from otpy.horde._key.tasks import KeyTasks, TaskStep
from otpy.horde._key.unsaved_data import DataGuard, FirstRead, ServerClasses, TrustedReads
from otpy.horde._key.watchers import KeyWatchers
from otpy.horde._routing._machines.routes import REMINDER
from otpy.horde._routing.key_values import (
    DELETED,
    LOAD_FAILED,
    NO_ROW,
    UNREADABLE,
    Displaced,
    Posted,
)
from otpy.horde._routing.repeats import (
    BRING_FORWARD,
    FAIL_TASK,
    ONCE_ONLY,
    OWNER,
    SUPERSEDED,
    TASK_COMMAND,
    Once,
)
from otpy.horde._routing.watch_calls import WATCH, Seen
from otpy.horde._storage._machines.gate import Waiters
from otpy.horde._storage.callback_store import CallbackStore
from otpy.horde._storage.store import Loaded, Maybe, Refused, Rejected, Superseded, digest_of
from otpy.horde._storage.table import is_outage
from otpy.horde._storage.table_store import TableStore
from otpy.horde._storage.task_rows import log_dropped
from otpy.horde._tasks.ids import DerivedIds
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import ONE_CLUSTER, CallExit, StoreError, StoreRefused
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN, is_word
from otpy.terms.secrets import redacted
from otpy.terms.texts import text_of
from otpy.terms.values import type_of

ALARM_IS_NEAR = 3.0  # a key does not count as idle if its alarm is due within this many seconds
ROW_CHECK_PAUSE = 1.0  # seconds after which a failed check of the row is due again
OUTDATED = (SHUTDOWN, "outdated")  # exit reason: another process has changed the row
LAST_SAVE_TIME = 3.0  # seconds for which a stopping key retries its last save, except in a move
LAST_SAVE_PAUSE = 0.5  # maximum seconds between two attempts of the last save
# A key that has had no request yet is not stopped for ``max_running_keys`` for this many seconds.
FIRST_REQUEST_TIME = 1.0
MAX_CAUSE = 1_000  # a save's error is cut to this many characters, to leave room for the hint
# The error of a user's callback may quote the state, so callers are not given its text.
CALLBACK_FAILURE = "the log has the error of save_state"
UNREAD_PART = (
    "hand_off returns only a part of the state, but init does not call horde.handed_over(), so "
    "the server would start again with that part as its whole state. Rebuild the state in "
    "init, as in Ok(Session(connect(), horde.handed_over(default=[])))"
)
REFUSAL_HINT = (
    "The save is repeated. Only if this state can never be saved, raise otpy.StoreRefused in "
    "save_state: the server then loses all changes that are not saved yet, from the refused "
    "change on, and starts again from its saved state"
)
VIOLATION_HINT = (
    "The save is repeated. If it has failed for a second and a caller waits, the server loses "
    "this change and the unsaved ones after it, as it does for otpy.StoreRefused"
)


class Ringing(OwnItem):
    """Stands for the alarm as the "last message" in the crash report of ``handle_alarm``."""

    __slots__ = ()
    callback = "handle_alarm"

    def __repr__(self) -> str:
        return "alarm"


def _callback_name(item: Any) -> str:
    name = callback_for(Cast(None) if type_of(item) is Posted else item)
    return "handle_tick" if type_of(item) is Ticker else name or "handle_info"


@final
class DurableLoop(KeyLoop):
    __slots__ = (
        "alarm_timer",
        "constants",
        "first_read",
        "guard",
        "ids",
        "init_continues",
        "is_reading",
        "loaded",
        "overload",
        "receipts",
        "recorded_state",
        "save_failure",
        "save_timer",
        "saving",
        "started_at",
        "store",
        "task_replies",
        "tasks",
        "watchers",
    )
    life: SavedLife

    def __init__(
        self, horde: LocalHorde, local: LocalKey, saving: Saving, inherited: Maybe, *arguments: Any
    ) -> None:
        self.saving = saving
        self.store = saving.store
        self.loaded: Loaded | None = None  # what the store had, until ``init`` is over
        self.save_timer: Ref | None = None
        # The database's error for the latest save, which a caller's timeout quotes.
        self.save_failure: str | None = None
        self.is_reading = False  # True if the only callback of this message is a read-only method
        self.first_read: FirstRead | None = None  # checks a read-only method in its first run
        # The state as of the latest snapshot or load; ``UNSET`` if it may have changed since.
        self.recorded_state: Any = UNSET
        self.init_continues = False  # True if ``init`` has returned ``continue_=``
        self.alarm_timer: Ref | None = None
        self.overload: Overload | None = None  # only for a class with ``save_state``
        self.task_replies: TaskReplies | None = None
        self.tasks: KeyTasks | None = None
        self.receipts: KeyReceipts | None = None
        self.watchers: KeyWatchers | None = None
        # The source of task ids while the key handles a task's outcome or a saved request.
        self.ids: DerivedIds | None = None
        KeyLoop.__init__(self, horde, local, saving.life, inherited, *arguments)
        self.started_at = self.life.checked_at = self.now()
        if self.has_table and is_coroutine_function(callback(self, "handle_alarm")):
            self.is_async = True

    @property
    def has_table(self) -> bool:
        return self.store.is_table

    @property
    def table(self) -> TableStore:
        assert isinstance(self.store, TableStore)
        return self.store

    def has_row(self) -> bool:
        return self.has_table and self.store.known.version is not None

    def run(self, module: CallbackModule) -> None:
        KeyLoop.run(self, module)
        self.store.use(module)
        self.constants = self.horde.node.own(ClassConstants)[type(module)]
        self.guard = DataGuard(module, self.horde.node.own(ServerClasses)[type(module)])

    def attach(self, proc: Process) -> None:
        KeyLoop.attach(self, proc)
        if not self.has_table and self.life.saves != "interval":
            self.overload = Overload(proc, self.child[0])

    # The start.

    @waits
    def run_init(self) -> None:
        self.begin_work()
        if self.life.phase == "loading":
            self._load()
        with self.guard.exempting(self.get_state):
            self.complete(KeyLoop.run_init, self)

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

    @waits
    def init_done(self, result: Any) -> None:
        self.init_continues = getattr(result, "continue_", UNSET) is not UNSET
        self.complete(KeyLoop.init_done, self, result)
        if self.life.gate.unsaved:
            self._save()
        elif self.life.replies or self.life.effects or self.init_continues:
            self._changed()

    def _own_first_state(self, given: Ok[Any], inherited: Maybe) -> None:
        reads_state = self.init_reads_state
        try:
            if not (inherited or reads_state):
                check_first_state(self.module, given.state)
            # With ``hand_off`` or ``save_state``, a state may hold parts that are not saved.
            if not inherited and self.has_table and not self.has_hand_off:
                self.state = own_first_state(self.constants, self.module, given, reads_state)
            if not inherited or self.state is not inherited[0]:
                self._copy_constants()
        except Exception as error:  # noqa: BLE001 - ``hand_off`` may raise anything
            self._init_failed(error)

    def _copy_constants(self) -> None:
        """Give the state its own copy of each constant that would be saved with it."""
        found = self.constants.find(self.state)
        if found and self.has_hand_off:  # the other parts may be shared on purpose, as a cache is
            found &= {id(self.state), *self.constants.find(self.kept_state())}
        if found:
            self.state = self.constants.replaced(self.state, found)

    def _begin(self) -> None:
        """Note what ``init`` has changed, and resume the alarm and tasks, for ``init_done``."""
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
            if type(kept) is not type(self.state) and not self.init_reads_state:
                raise Refused(UNREAD_PART)
            if has_moved_unsaved or life.alarm != life.gate.saved_alarm or life.books.edits:
                self.saving.record(kept)
            elif loaded is None and has_fresh_value(type_of(self.module), kept):
                self.store.encoded(kept)  # without a saved digest, the first message saves it
            else:
                life.gate.saved_digest = self._digest_of_row(loaded, kept)
        except Refused as error:
            self._refuse_first_state(error)
        except Exception as error:  # noqa: BLE001 - if ``hand_off`` raises, the start fails
            self._init_failed(error)
        self.is_blank |= life.reason == "recovery"
        self.local.has_had_row = self.has_row()
        if not self.has_table:
            return
        # A key that starts from an entry in the replicated map does not know why it was started. If
        # an alarm or a task is due, the waker has probably started it, so expect no request.
        soon = self.proc.node.clock.wall() + ALARM_IS_NEAR
        if self.local.identity not in self.horde.keys and self.life.gate.is_due(soon):
            self.local.is_requested = False
        # Do not fire the alarm of a key that was started to be deleted. If the deletion never
        # arrives, the waker triggers the alarm.
        if life.reason != "deletion":
            self._arm_alarm()
            self._look_at_tasks()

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

    # A message.

    @waits
    @handles_message
    def handle(self, item: Any) -> None:
        if not self.has_table:
            return self._handle_without_table(item)
        if self.suspended or not self._reaches_callback(item):
            return self.transact(item)
        kind = type_of(item)
        is_call = issubclass(kind, Call)
        if is_call:
            # Register the call now, because the row check may end the process.
            self.proc.take_call(item.from_)
            if item.from_.tag > 0:  # from ``gen_server.call``, which has not copied the request
                copy_plain_call(self.proc, self.child[0], item)
        self._check_row(item, is_request=is_call or kind is Posted)
        if is_call and type(item.request) is MethodCall and item.request.owner == OWNER:
            self._handle_own_call(item)
        elif self.life.books.is_deleting and not (kind is TaskStep or self._is_of_own_task(item)):
            self._set_aside(item)
        else:
            self.transact(item)

    def transact(self, item: Any) -> None:
        """Take the second and third step for a message that needs no further row check."""
        self._run_callback(item)
        self._save_changes(item)

    def _handle_without_table(self, item: Any) -> None:
        """Handle a message for a class with ``save_state``. Its row is checked only if in doubt."""
        life = self.life
        kind = type_of(item)
        is_call = issubclass(kind, Call)
        if kind is Posted and item.previous == REMINDER:  # a router says that its callers wait
            return self.transact(Step(self._caller_waits))
        if life.rejection and is_call and still_waits(self.proc, item.from_):
            self._caller_waits()
        if not life.takes_messages() and kind is not TimedOut and self._reaches_callback(item):
            return self._set_aside(item)
        if life.must_check_row and (is_call or kind is Posted) and not self.suspended:
            # The next process gets the request if the row check ends this process.
            self._set_aside(item)
            self._or_stop(self._check_version, None)
            return self._resume_requests()
        if self.overload is not None:
            # Calls must take the slow path, which sets them aside if too many changes are unsaved.
            self.is_quick &= not life.gate.unsaved
            if life.saves == "each" and is_call and self.overload.sheds(item):
                return None
        self.transact(item)

    def _caller_waits(self) -> None:
        if self.life.caller_waits(self.now()):
            self._save_in(0.0)  # try once more, because the violated constraint may hold by now

    def _reaches_callback(self, item: Any) -> bool:
        kind = type_of(item)
        if kind is Posted:
            return item.body is not None
        # The exact type matters, because a ``TaskStep`` is treated like a request.
        return not (kind in (Step, Displaced, System) or (kind is Exit and self.of_parent(item)))

    def _resume_requests(self) -> None:
        """Put the messages of ``_set_aside`` back into the mailbox, unless they must still wait."""
        is_holding = self.suspended or self.lost_lease is not None
        if not is_holding and self.life.takes_requests(self.now()):
            self.life.is_full = False
            put_back(self.proc)

    # Step 1: check the row.

    def _check_row(self, item: Any, is_request: bool) -> None:
        if self.life.needs_check(item, is_request, self.table.checks.valid_after(self.now())):
            self.is_on_local_cast = issubclass(type_of(item), Cast)
            self._or_stop(self._compare_row, (item,), is_request)

    def _compare_row(self, taken: Maybe, is_request: bool) -> None:
        """Reload the state if the row has changed. ``taken`` holds the current message, if any.

        The same check also counts for the messages that are already in the mailbox.
        """
        life = self.life
        began = self.now()
        waiting = queued(self.proc, MAX_SNAPSHOTS) if unread(self.proc) else ()
        try:
            if self.receipts is not None and self.has_row():
                is_outdated = self.receipts.is_row_outdated((*taken, *waiting))
            else:
                is_outdated = self.table.is_outdated()
        except StoreError:  # answer from memory; the failed check is already reported
            life.must_check_row |= not taken
            return
        if self.table.has_twin and self.save_timer is None and not life.gate.unsaved:
            # A twin of the key was saved after this server had started. Restart, so that the start
            # is refused. Setting ``must_check_row`` keeps the twin from being reported as a writer.
            is_outdated = life.must_check_row = True
        if is_outdated:
            # If ``taken`` is empty, ``_meet_rival`` has asked for this check, so the writer was
            # probably a duplicate process in this cluster. Setting ``must_check_row`` keeps that
            # process from being reported as a program outside the cluster.
            life.must_check_row |= not taken
            self._note_other_writer()
            if not self._reload():
                self._leave_to_successor(taken, is_request)
                raise Superseded("its row was changed")
        life.checked(began, filter(self._reaches_callback, waiting), is_request)

    def _note_other_writer(self) -> None:
        if not self.life.must_check_row:
            self.table.checks.note_other_writer(self.local.title, self.life.checked_at)

    def _reload(self) -> bool:
        """Load the changed row into this process; return False if a restart is needed instead.

        Reloading is preferred, because a busy writer could change the row again during each
        restart.
        """
        start_sees_state = self.init_reads_state or self.init_continues or self.has_hand_off
        # Restart if a call is still unanswered, because the thread or asyncio task that will reply
        # may yet change the old state object.
        owes_reply = len(self.proc.deferred or ()) > self.count_watchers()
        if start_sees_state or owes_reply or self.life.gate.unsaved:
            return False
        # Restart if this node was cut off. The mailbox may hold requests that their senders have
        # given up, while the row already has the changes of their later requests.
        if self.table.checks.was_cut_off(self.started_at):
            return False
        try:
            if (loaded := self.store.load()) is None:
                return False
            self.state = loaded.state
            digest = self._digest_of_row(loaded, loaded.state)
        except StoreError, Refused:
            return False
        self.life.reloaded(loaded.alarm, loaded.books, digest)
        self._note_row()
        self._arm_alarm()
        if self.receipts is not None:
            self.receipts.archived.clear()
        if self.tasks is not None:
            # The program that changed the row may also have sent this key's saved requests, so the
            # receivers may have handled any of the requests by now.
            self.tasks.unhandled.clear()
        self._look_at_tasks()
        return True

    def _leave_to_successor(self, taken: Maybe, is_request: bool) -> None:
        for item in taken:
            self._set_aside(item)
            if not (is_request or issubclass(type_of(item), (OwnItem, Step))):
                self.local.report_loss(
                    "restarts because another process has changed its row in the database, and "
                    "drops a message that was sent directly to its pid"
                )

    def _check_version(self, rival_version: int | None) -> None:
        """Raise ``Superseded`` if ``load_state`` or the rival has a newer state."""

        def check_again() -> None:
            self.life.must_check_row = True

        assert isinstance(self.store, CallbackStore)
        self.life.must_check_row = False
        try:
            is_outdated = self.store.is_outdated(rival_version)
        except StoreError, Refused:
            self.arm(ROW_CHECK_PAUSE, check_again)
            return
        if is_outdated:
            if self.save_timer is not None:
                self.take_snapshot()  # so that the loss of any unsaved changes is reported
            raise Superseded("its row was changed")

    @waits
    def _meet_rival(self, loser: Displaced) -> None:
        """Check the row, because a duplicate process may have changed the state, alarm or tasks."""
        if not self.has_table:
            return self._or_stop(self._check_version, loser.version)
        self._or_stop(self._compare_row, (), False)
        self._arm_alarm()
        self._look_at_tasks()

    # Step 2: run the callback.

    def _run_callback(self, item: Any) -> None:
        """Dispatch a message. The base classes then use ``call_method`` or ``cast_method``."""
        self.life.begin_message(unread(self.proc), self.now())
        self.is_reading = False
        # A request method begins its check in ``note_method``, where its name is known.
        is_method = type_of(item) in (Call, Cast) and type(item.request) is MethodCall
        if not is_method and self._reaches_callback(item):
            self.guard.begin(_callback_name(item), self.state)
        try:
            self.complete(KeyLoop.handle, self, item)
        finally:
            self._report_unsaved_data()

    def _report_unsaved_data(self) -> None:
        """End the check of a callback whose message cannot be refused."""
        if self.guard.callback is not None and (found := self.guard.end(self.state)):
            self.guard.report(found, self.local.title)

    def call_method(self, request: MethodCall, from_: Any, state: Any, /) -> Any:
        self.note_method(request)
        return self._finish_handler(from_, call_method(self, request, from_, state))

    def cast_method(self, request: MethodCall, state: Any, /) -> Any:
        self.note_method(request)
        return cast_method(self, request, state)

    def note_method(self, request: MethodCall) -> None:
        """Set ``is_reading`` if a request's method is read-only, and was not seen to write."""
        method = self.module._otpy_methods.get(request.name)
        if method is not None:
            if self.guard.callback is not None:  # one message may run several methods
                self._report_unsaved_data()
            self.guard.begin(request.name, self.state)
        self.is_reading = method is not None and method.is_read_only
        if self.is_reading and not self.checks_read_only:
            is_trusted = self.proc.node.own(TrustedReads).get((type_of(self.module), request.name))
            if is_trusted is None:
                self.first_read = FirstRead(self.module, request.name, self.state)
            self.is_reading = is_trusted is not False

    @waits
    def go_on(self, arg: Any) -> None:
        self.is_reading = False
        self._report_unsaved_data()
        self._or_stop(self._copy_constants)
        if self.life.replies or self.life.gate.waiters():
            self.life.end_batch()  # save now, so that replies do not wait for ``handle_continue``
            self._changed()
        with self.guard.exempting(self.get_state):
            self.complete(KeyLoop.go_on, self, arg)

    # Holding replies back until the state is saved.

    def _take_reply(self, from_: From, result: Any) -> Any:
        if not self.saving.records_each_message:
            return KeyLoop._take_reply(self, from_, result)
        # ``ids`` marks a request from ``horde.tell``, which has no caller to refuse.
        if self.proc.handling is from_ and self.ids is None:
            returned = result.state if type_of(result) in (Reply, NoReply, Stop) else UNSET
            if found := self.guard.end(self.state if returned is UNSET else returned):
                # As after a crash, the callback's changes are dropped and the key is loaded again.
                return Stop(("not_saved", f"{self.local.title}: {found[0]}"))
        if issubclass(type_of(result), Reply):
            self._hold_reply(from_, result.reply)
            return NoReply(result.state, result.timeout, result.continue_)
        if self.receipts is not None:
            self.receipts.answers_later(from_)
        if type_of(result) is Stop and result.reply is not UNSET:
            reply = self._with_receipt(self._new_reply(from_, result.reply))
            return replace(result, reply=reply.value())
        if self.has_table and self.life.saves != "interval":
            # A task may reply later. Create the part now, because ``hurry`` needs it before that.
            self._task_replies()
        return result

    def _new_reply(self, from_: From, value: Any) -> HeldReply:
        copy = value if type(value) in PLAIN else self._copy_for(from_, value)
        return HeldReply(from_, copy, is_copy=copy is not value)

    def _hold_reply(self, from_: From, value: Any) -> None:
        self.life.hold(self._with_receipt(self._new_reply(from_, value)))

    def _with_receipt(self, reply: HeldReply) -> HeldReply:
        """Record the receipt of a request with an id; return the reply to hold back."""
        return reply if self.receipts is None else self.receipts.note_reply(reply)

    def pass_on(self, reply: HeldReply) -> None:
        self.life.hold(self._with_receipt(reply))
        self._changed()

    def holds_reply(self, from_: From, value: Any) -> bool:
        """Intercept an explicit ``reply``; return whether this loop takes care of sending it.

        This covers replies that the key's process gives, and replies that another process gives to
        a call to this key. It runs in the replying process. If the reply is never sent, the call
        fails when the key's process ends.
        """
        if not self.has_table or self.life.saves == "interval":
            return KeyLoop.holds_reply(self, from_, value)
        me = current()
        reply = self._new_reply(from_, value)
        reply.detach()
        is_from_callback = me is self.proc and not self._is_beside_callbacks()
        if is_from_callback and self.life.ending is None:
            self.life.hold(self._with_receipt(reply))
        else:
            self._task_replies().add(reply, me, is_from_terminate=is_from_callback)
        return True

    def _is_beside_callbacks(self) -> bool:
        """Return whether the caller is a task or thread that may have outlived its callback."""
        return is_task(self.proc) and running_task() is not self.proc.task

    def _task_replies(self) -> TaskReplies:
        with self.horde.task_replies_lock:
            if (replies := self.task_replies) is None:
                replies = self.task_replies = TaskReplies(self)
                if self.life.is_moving:
                    replies.unhandled.record_senders()
            return replies

    # Step 3: save.

    def _save_changes(self, item: Any) -> None:
        """Save whatever a message has changed. A read-only method needs no snapshot of its own."""
        life = self.life
        kind = type_of(item)
        # These messages save their own changes, if they make any. A ``TaskStep`` does not.
        is_internal = kind is Step or kind is Displaced or (kind is Posted and item.body is None)
        if is_internal and not life.gate.unsaved:
            return None
        if self.first_read is not None:
            self.is_reading = self.is_reading and self.first_read.finish(self.proc.node)
            self.first_read = None
        if not self.is_reading or self.state is not self.recorded_state or life.needs_snapshot:
            return self._changed()
        self._release(life.record_read())
        if life.saves != "interval":
            # This read-only request may be the last message of a batch. The changes of the earlier
            # messages must then be saved now.
            self._or_stop(self.save_snapshots, (), False)

    def _changed(self) -> None:
        """Save the state, now or later, because a callback may have changed it."""
        self.recorded_state = UNSET
        self._or_stop(self._copy_constants)
        interval = self.horde.key_options.save_interval
        if interval is None or self.life.deletes_itself:
            return self._save(at_once=False)
        if self.save_timer is None:
            self._save_in(interval)
        if self.saving.records_each_message:
            self._or_stop(self.take_snapshot)

    def _save(self, at_once: bool = True) -> None:
        """Take a snapshot and save it. Without ``at_once``, queued messages may share the save."""
        if self.life.deletes_itself and self._may_be_deleted():
            self.stop(DELETED, None)
        live = self._or_stop(self.take_snapshot)
        self._or_stop(self.save_snapshots, live, at_once)

    def take_snapshot(self) -> Maybe:
        """Take a snapshot; return its state, which spares the store from decoding the snapshot."""
        if self.tasks is not None:
            self.tasks.advance()
        kept = self.kept_state()
        self._release(self.saving.record(kept))
        self.recorded_state = self.state
        if self.watchers is not None:
            self.watchers.note_change()
        return (kept,)

    def save_snapshots(self, live: Maybe, at_once: bool) -> None:
        """Save the unsaved snapshots, unless they can wait for the next message or a retry."""
        if self.life.gate.unsaved and (at_once or not self._may_save_later()):
            self._flush(live or (self.kept_state(),))
        if self.proc.held or self.life.is_full:
            self._resume_requests()
        if self.overload is not None and not self.life.gate.unsaved:
            self.overload.forget_if_idle()

    def _may_save_later(self) -> bool:
        waiting = unread(self.proc)
        is_retrying = self.life.phase == "retrying"
        # Copy the held replies before the next message can change them. A local caller could see
        # such a change even after its reply was sent.
        is_detached = (waiting > 0 or is_retrying) and self.saving.detach()
        return is_retrying or (is_detached and self.life.is_batch_open(waiting, self.now()))

    def _flush(self, live: Maybe) -> None:
        if self._write(partial(self.saving.flush, live)) is not None:
            self.saving.detach()
            self._save_in(self.life.pause)
        else:
            self.local.superseded = 0
        self._note_row()

    def _write(self, write: Callable[[Release], None]) -> StoreError | None:
        had_failed = self.life.pause > 0
        try:
            write(self._release)
        except StoreError as error:
            if not self.store.has_given_up:
                self._report(error)
            self.save_failure = str(error) if self.has_table else CALLBACK_FAILURE
            return error
        if had_failed:
            self.save_failure = None
            self._problem().clear()
        return None

    def _release(self, waiters: Waiters) -> None:
        for waiter in waiters:
            if isinstance(waiter, HeldReply):
                waiter.send(self.proc)
            elif isinstance(waiter, Attempt):  # the alarm may fire now
                self.proc.put_first([Step(partial(self._ring, waiter))])
            else:
                waiter()

    def _note_row(self) -> None:
        if not self.local.has_had_row and self.has_row():
            self.local.has_had_row = True
            self.horde.changed_keys.append(self.local.identity)
        if self.watchers is not None:
            self.watchers.note_change()

    def _save_in(self, seconds: float) -> None:
        if self.save_timer is not None:
            self.proc.node.timers.cancel(self.save_timer, 0.0)
        self.save_timer = self.arm(seconds, self._save_when_due)

    def save_now(self, then: Callable[[], None]) -> None:
        """Try to save now, ignoring ``save_interval``. This must run in the key's process."""
        self._save()
        then()

    def _save_when_due(self) -> None:
        self.save_timer = None
        self._save()

    # Failures of the store.

    def _or_stop[T](self, work: Callable[..., T], *arguments: Any) -> T:
        """Do work with the store, and end the process if the work raises."""
        try:
            return work(*arguments)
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
        if self.has_table and isinstance(error, Superseded):
            self._note_other_writer()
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
        if self.has_table and is_outage(error):
            self.table.queue.outage_log.report(self._problem(), line, logging.ERROR)
        else:
            self._problem().report(line, logging.ERROR, exc_info=error.__cause__)
        return text

    # otpy's own calls: requests with ids, watchers, and the commands of operators.

    def _handle_own_call(self, call: Call) -> None:
        request: MethodCall = call.request
        self.last_request = self.now()
        self.local.idle_for = 0.0
        self.life.has_had_request = True
        self.local.is_requested = False
        if self.now() >= self.life.refuses_from or self.lost_lease is not None:
            return self._set_aside(call)
        if request.name in (TASK_COMMAND, FAIL_TASK):
            return self.transact(TaskStep(partial(self._obey, call)))
        if request.name == BRING_FORWARD:
            return self.transact(TaskStep(partial(self._bring_forward, call)))
        if request.name == WATCH:
            return self._handle_watch(call)
        if request.name != ONCE_ONLY or self.life.saves == "interval":
            return self.transact(call)  # the base class refuses the request as unknown
        self._handle_once(call)

    def _handle_once(self, call: Call) -> None:
        """Handle a request with an id, unless a receipt shows that it has been handled before."""
        once = Once.received(call.request)
        # While this key waits to be deleted, new calls are held back. A request from ``horde.tell``
        # is refused instead, because the sender may itself be waiting to be deleted, and need the
        # answer first.
        books = self.life.books
        is_new_call = once.sender is None and once.id not in books.receipts
        if books.is_deleting and is_new_call and not self._is_of_own_task(call):
            return self._set_aside(call)
        receipts = self.receipts = self.receipts or KeyReceipts(self)
        self._or_stop(receipts.admit, call.from_, once)
        if call.from_ not in receipts.open:
            # ``admit`` has dealt with the call. An empty step releases any reply that it has held.
            return self.transact(TaskStep(lambda: None))
        call.request = once.request
        # Do not derive task ids from a user's ``request_id``, which may be reused after it expires.
        self.ids = None if once.sender is None else DerivedIds(once.id)
        self.transact(call)
        self.ids = None

    def _obey(self, call: Call) -> None:
        arguments = call.request.arguments
        command = "fail" if call.request.name == FAIL_TASK else arguments["command"]
        self.proc.defer_call(call.from_)
        self._hold_reply(call.from_, self.saved_tasks().obey(command, arguments["id"]))

    def _bring_forward(self, call: Call) -> None:
        at: float = call.request.arguments["at"]
        wall = self.proc.node.clock.wall()
        if self.life.alarm_time == at:
            self.set_alarm(wall)
        for task in [*self.life.books.tasks.values()]:
            if task.at == at:
                self.saved_tasks().schedule.note(task.id, at=wall)
        self.proc.defer_call(call.from_)
        self._hold_reply(call.from_, None)

    def _handle_watch(self, call: Call) -> None:
        seen = Seen.received(call.request.arguments["seen"])
        # The watcher may have seen a newer state at another process of this key, so check the row
        # even if the last check is recent.
        if seen.has_row and seen.pid != self.proc.pid and self.table.checks.validity:
            self._or_stop(self._compare_row, (call,), True)
        self.transact(TaskStep(partial(self._add_watcher, call, seen)))

    def _add_watcher(self, call: Call, seen: Seen) -> None:
        if self.watchers is None:
            self.watchers = KeyWatchers(self)
            self.horde.watched[self.proc.pid] = None
        self.watchers.add(call, seen)

    def drop_gone_watchers(self) -> None:
        """Forget the watchers that no longer wait. This must run in the key's process."""
        if self.watchers is not None:
            self.watchers.drop_cancelled()
            if not self.watchers.waiting:
                self.watchers = None
                self.horde.watched.pop(self.proc.pid, None)

    def count_watchers(self) -> int:
        """Return how many unanswered calls come from ``horde.watch``. Any thread may call this."""
        watchers = self.watchers
        owed = self.proc.deferred or {}
        return 0 if watchers is None else sum(from_.ref in owed for from_ in watchers.calls())

    # The alarm.

    def set_alarm(self, at: float | None) -> None:
        self.life.set_alarm(at)
        if self.life.phase != "starting":
            self._arm_alarm()
            self.save_if_beside_callbacks()

    def save_if_beside_callbacks(self) -> None:
        """Schedule a save for a change made outside a callback, which nothing else would save."""
        if self._is_beside_callbacks():
            self.proc.put(Step(self._changed))

    def _until_alarm(self) -> float:
        at = self.life.alarm_time
        return inf if at is None else at - self.proc.node.clock.wall()

    def _arm_alarm(self) -> None:
        if self.alarm_timer is not None:
            self.proc.node.timers.cancel(self.alarm_timer, 0.0)
        seconds = self._until_alarm()
        if seconds <= 0:  # queue an overdue alarm now, ahead of the request that started the key
            self.proc.put(Step(self._check_alarm))
        elif seconds < inf:
            self.alarm_timer = self.arm(seconds, self._check_alarm)

    def _check_alarm(self) -> None:
        if self._until_alarm() > 0:
            self._arm_alarm()
        elif self.life.is_alarm_due(self.proc.node.clock.wall()):
            self._or_stop(self._save_attempt)

    def _save_attempt(self) -> None:
        """Save a later alarm before this one fires, so that a crash leads to a delayed retry."""
        node = self.proc.node
        data = self.store.encoded(self.kept_state())
        wall = node.clock.wall()
        self._release(self.life.begin_attempt(data, digest_of(data), wall, node.entropy.random()))
        self._flush(())

    def _ring(self, attempt: Attempt) -> None:
        if not self.life.ring(attempt):
            return
        if attempt.due is not None:
            node = self.proc.node
            node.own(Subjects).time("alarm_late", self.child[0], node.clock.wall() - attempt.due)

        def handle_alarm(_: None, state: Any) -> Any:
            return self.module.handle_alarm(state)

        self.guard.begin("handle_alarm", self.state)
        self.complete(self._run, handle_alarm, None, Ringing())
        self._report_unsaved_data()
        self._or_stop(self._copy_constants)
        self._save()

    # Saved tasks, and the deletion that waits for them.

    def saved_tasks(self) -> KeyTasks:
        if self.tasks is None:
            self.tasks = KeyTasks(self)
        return self.tasks

    def _look_at_tasks(self) -> None:
        books = self.life.books
        is_queued = self.horde.task_runner.room.waiter(self.local.identity) is not None
        if books.tasks or books.is_deleting or is_queued or self.tasks is not None:
            self.saved_tasks().notify()

    def _is_of_own_task(self, item: Any) -> bool:
        """Return whether a message is a call from one of this key's own saved tasks.

        Such a call must be handled during a deletion, because the deletion waits for the task.
        """
        return issubclass(type_of(item), Call) and self.is_own_task(item.from_.pid)

    def is_own_task(self, pid: Pid) -> bool:
        tasks = self.tasks
        return tasks is not None and tasks.has_process(pid)

    def _can_wait(self, request: Any) -> bool:
        is_awaited = not self.life.is_moving and self._is_of_own_task(request)
        return not is_awaited and KeyLoop._can_wait(self, request)

    def _may_be_deleted(self) -> bool:
        """Return whether a key that deletes itself has no tasks to finish first."""
        life = self.life
        if not life.books.is_empty:
            # ``books.is_deleting`` replaces this flag, because it is saved and survives a restart.
            life.deletes_itself = False
            self.saved_tasks().prepare_deletion()
        return not life.books.tasks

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

    def _has_work(self) -> bool:
        tasks = self.tasks  # ``evict`` runs on another thread, so this process may end meanwhile
        has_task = tasks is not None and tasks.is_busy_within(ALARM_IS_NEAR)
        return has_task or self._until_alarm() < ALARM_IS_NEAR or KeyLoop._has_work(self)

    def _stop_idle(self) -> None:
        self._save()
        if not self.life.gate.unsaved:
            KeyLoop._stop_idle(self)

    def hurry(self) -> None:
        KeyLoop.hurry(self)
        if self.life.is_full:  # the messages that wait for room would end with the process
            self.proc.put_first([Step(partial(put_back, self.proc))])
        if (replies := self.task_replies) is not None:
            replies.unhandled.record_senders()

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
        if ending == "deletion" and not self.has_table:
            return "graceful"
        if ending == "graceful" and self.life.deletes_itself and self._may_be_deleted():
            return "deletion"
        return ending

    def _finish(self, reason: Any) -> None:
        if self.task_replies is not None:
            self.task_replies.unhandled.close_mailbox()
        failure = self._last_save(reason)
        if failure is None:
            self._tell_winner()
        failure = failure or self.saving.doubt
        if failure is not None and self.life.keeps_last_changes:
            self.saving.fail_callers(failure)
            if (handling := self.proc.handling) is not None:
                answer_later(self.proc, handling, False, failure)
        self.life.stopped(has_succeeded=failure is None)
        if self.task_replies is not None:
            self.task_replies.send_last()
        if self.watchers is not None:
            self.watchers.finish(reason)
            self.watchers = None
        if self.life.phase == "deleted" and (self.life.books.tasks or self.tasks is not None):
            log_dropped(self.local.title, self.life.books.tasks.values())
            self.saved_tasks().kill_runs()

    def _call_terminate(self, reason: Any) -> None:
        self._report_unsaved_data()
        with self.guard.exempting(self.get_state):
            KeyLoop._call_terminate(self, reason)
        if self.task_replies is not None:
            self.task_replies.send_last()

    def break_cycles(self) -> None:
        self.tasks = self.receipts = self.watchers = self.task_replies = None
        KeyLoop.break_cycles(self)

    def _last_save(self, reason: Any) -> Any:
        """Do the final save or deletion; return the reason to fail callers with, or None."""
        live: Maybe = ()
        failure = outage = None
        deletes = self.life.ending == "deletion"
        try:
            # Take a snapshot even for ``horde.delete``, so that the earlier changes are still saved
            # if the deletion fails.
            if self.life.keeps_last_changes and not self.life.deletes_itself:
                live = self.take_snapshot()
        except Exception as error:  # noqa: BLE001 - the earlier changes are still saved
            failure = None if deletes else self._lose(error)
        try:
            write = self.saving.delete if deletes else partial(self.saving.flush, live)
            outage = self._repeat(write)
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
