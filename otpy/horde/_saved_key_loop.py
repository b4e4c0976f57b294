"""The message loop of a key whose state is saved, in the horde's table or through callbacks.

- Without a ``save_interval``, a reply waits until the state is saved. The messages that were in the
  mailbox together are handled first, and share that save. With the table, other processes of the
  node give their replies to the key's calls to this loop, so that those wait too.
- Whatever ends the process, its snapshots are saved, or else go to a successor. A successor that
  gets none loads the state.
- ``handle_alarm`` runs when the alarm is due. A snapshot with a later alarm is taken before it, and
  that one is saved if the handler fails.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from otpy import process
from otpy.behaviours._callback_module import CallbackModule
from otpy.behaviours._loop import OwnItem
from otpy.behaviours._methods import MethodCall, call_method
from otpy.behaviours.results import NoReply, Reply
from otpy.horde._key_loop import LOG, KeyLoop, Step
from otpy.horde._key_saving import (
    MAX_SNAPSHOTS,
    Alarm,
    Maybe,
    Refused,
    Replies,
    Saving,
    Superseded,
    copy_of,
    send,
)
from otpy.horde._key_stores import TableSaving
from otpy.horde._key_values import DELETED, LOAD_FAILED, UNREADABLE, Displaced, Posted
from otpy.runtime._current import running_task
from otpy.runtime.mailbox import unread
from otpy.runtime.marks import handles_message
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import From
from otpy.terms.awaitables import is_awaitable, is_coroutine_function
from otpy.terms.backoff import Backoff
from otpy.terms.errors import CallExit, StoreError, StoreRefused
from otpy.terms.pid import Ref
from otpy.terms.reasons import SHUTDOWN, is_shutdown, is_word
from otpy.terms.texts import text_of
from otpy.terms.values import type_of

OUTDATED, SUPERSEDED = (SHUTDOWN, "outdated"), (SHUTDOWN, "superseded")
BATCH_TIME = 0.1  # seconds after which no further message joins those that share a save
LAST_SAVE_TIME = 3.0  # seconds for which a process that stops, and is not to move, repeats its save
LAST_SAVE_PAUSE = 0.5  # seconds between those attempts, at most
FIRST_REQUEST_TIME = 1.0  # seconds for which ``max_running_keys`` spares a process without one
ALARM_PAUSES = Backoff(1.0, 300.0)  # seconds after a failure of ``handle_alarm``
ALARM_IS_NEAR = 3.0  # seconds before its alarm in which a process does not count as idle


class Ringing(OwnItem):
    """The last message that reports show if ``handle_alarm`` ended the process."""

    __slots__ = ()
    callback = "handle_alarm"

    def __repr__(self) -> str:
        return "alarm"


class SavedKeyLoop(KeyLoop):
    """The loop of one key with a saved state."""

    __slots__ = (
        "batch",
        "batch_ends",
        "deletes",
        "has_table",
        "interval",
        "interval_runs",
        "is_ending",
        "is_new",
        "is_unsaved",
        "last_save_done",
        "pause_runs",
        "relayed",
        "replies",
        "saving",
        "state_counts",
        "timer",
    )

    def save_with(self, saving: Saving, knowledge: tuple[Any, ...]) -> None:
        """Set up a new loop after ``of_key``. ``knowledge`` is the end of its hand-off."""
        self.saving, self.has_table = saving, isinstance(saving, TableSaving)
        self.interval = self.supervisor.options.save_interval
        self.is_unsaved = bool(self.inherited)  # the state that it begins with
        self.is_new = not (knowledge and saving.resume(knowledge))  # until the store has a row
        self.replies: Replies = []  # the replies to the message that is being handled
        self.relayed: dict[From, Maybe] = {}  # the replies that other processes have given
        self.batch, self.batch_ends = 0, 0.0  # the messages that may still share the next save
        self.interval_runs = self.pause_runs = False  # True while that timer for a save is armed
        self.timer: Ref | None = None  # the timer of the alarm
        self.deletes = False  # True once a callback has deleted its own key
        self.is_ending = False
        self.last_save_done = False  # True once the last save has succeeded
        self.state_counts = False  # True if the process ends with a state that is to be saved
        if self.has_table and is_coroutine_function(getattr(self.module, "handle_alarm", None)):
            self.is_async = True
        self.run(self.module)

    def run(self, module: CallbackModule) -> None:
        KeyLoop.run(self, module)
        if hasattr(self, "saving"):
            self.saving.module = module
            if self.saving.records_each_message:
                self.handle_call = partial(self._holding_reply, self.handle_call)

    # The start.

    def run_init(self) -> Any:
        self.begin_work()
        loaded = self._waiting(self._load) if self.is_new else None
        return self._then(loaded, partial(KeyLoop.run_init, self))

    def _load(self) -> None:
        try:
            loaded = self.saving.load()
        except Refused as error:
            text = f"{self._described()}: {error}"
            LOG.error("%s", text)
            self.quit((SHUTDOWN, UNREADABLE), (UNREADABLE, text))
        except StoreError as error:
            text = self._report(error)
            lasts = isinstance(error, StoreRefused)
            self.quit((SHUTDOWN, LOAD_FAILED), ("store_refused" if lasts else LOAD_FAILED, text))
        except TypeError as error:
            self._init_failed(error)
        self._problem().clear()
        if loaded and self.inherited and self.has_table:
            self._report_loss("keeps its stored state, and drops that of a node without the store")
            self.inherited, self.is_unsaved = (), False
        self.inherited, self.is_new = self.inherited or loaded, not loaded

    def init_done(self, result: Any) -> Any:
        return self._then(KeyLoop.init_done(self, result), self._changed_by_init)

    def _begin(self) -> None:
        try:
            kept = self._kept()
            self.saving.begin(kept, self.is_unsaved)
        except Refused as error:
            self._init_failed(StoreRefused(f"{self._described()} cannot be saved: {error}"))
        except Exception as error:  # noqa: BLE001 - of ``hand_off``; the starter gets it
            self._init_failed(error)
        checked = self.supervisor.checked_states
        if type(kept) is not type(self.state) and not (self.init_asks or self.child[0] in checked):
            checked[self.child[0]] = 0
            LOG.warning(
                "%s will start again with the result of hand_off as its whole state, because init "
                "does not call horde.handed_over",
                self._described(),
            )
        self._arm_alarm()

    def _is_checked(self) -> bool:
        return self.has_table or KeyLoop._is_checked(self)

    def _changed_by_init(self) -> Any:
        return self._save() if self.saving.unsaved else self._changed() if self.continued else None

    # Messages.

    @handles_message
    def handle(self, item: Any) -> Any:
        if self.saving.unsaved:
            self.batch -= 1
        elif self.interval is None:
            self.batch = min(unread(self.proc), MAX_SNAPSHOTS - 1)
            self.batch_ends = self.now() + BATCH_TIME
        kind, outcome = type_of(item), KeyLoop.handle(self, item)
        is_own = kind is Step or kind is Displaced or (kind is Posted and item.body is None)
        return outcome if is_own and not self.saving.unsaved else self._then(outcome, self._changed)

    def go_on(self, arg: Any) -> Any:
        if not (self.replies or any(one.replies for one in self.saving.unsaved)):
            return KeyLoop.go_on(self, arg)
        self.batch = 0  # a reply does not wait for ``handle_continue``
        return self._then(self._changed(), partial(KeyLoop.go_on, self, arg))

    def call_method(self, request: MethodCall, from_: Any, state: Any, /) -> Any:
        if self.saving.records_each_message:
            return self._holding_reply(partial(call_method, self), request, from_, state)
        return call_method(self, request, from_, state)

    def _holding_reply(self, callback: Callable[..., Any], *args: Any) -> Any:
        """Call ``handle_call``, and keep its reply until the state is saved."""

        def held(result: Any) -> Any:
            reply: Reply[Any] = result
            if not issubclass(type_of(result), Reply):
                return result
            self.replies.append((args[1], reply.reply))
            return NoReply(reply.state, reply.timeout, reply.continue_)

        async def later(result: Any) -> Any:
            return held(await result)

        result = callback(*args)
        return later(result) if self.is_async and is_awaitable(result) else held(result)

    @property
    def answers_by_itself(self) -> bool:
        return bool(self.replies or self.saving.unsaved) or super().answers_by_itself

    def holds_reply(self, from_: From, value: Any) -> bool:
        """Keep a reply of ``gen_server.reply`` until the state is saved, or return False."""
        holds = self.has_table and self.interval is None and self.handed_off is None
        if holds:
            (value,) = copy_of(value) or (value,)
            self.replies.append((from_, value))
            self._note_change()
        return holds

    def relays_reply(self, from_: From, value: Any) -> bool:
        """Keep another process's reply until the state is saved, or return False.

        That process calls this. If the last save fails, the end of the key fails the call.
        """
        if not self.has_table or self.interval is not None:
            return False
        self.relayed.setdefault(from_, copy_of(value) or (value,))
        if self.last_save_done:  # whichever thread removes the reply sends it
            return not self.relayed.pop(from_, ())
        self.proc.put(Step(lambda: self._changed() if self.relayed else None))
        return True

    def _take_relayed(self) -> Replies:
        relayed = self.relayed
        return [(from_, value) for from_ in relayed.copy() for value in relayed.pop(from_, ())]

    def _note_change(self) -> None:
        """Ask for a save if the caller is a task or thread that may have outlived its callback."""
        if self.is_async and running_task() is not getattr(self.proc, "task", None):
            self.proc.put(Step(self._changed))

    # Saving.

    def _changed(self) -> Any:
        """Save the state, now or later, because a callback may have changed it."""
        if self.interval is None or self.deletes:
            return self._save(at_once=False)
        if not self.interval_runs:
            self.interval_runs = True
            self._arm(self.interval, self._save_after_interval)
        return self._snapshot() if self.saving.records_each_message else None

    def _save_after_interval(self) -> Any:
        self.interval_runs = False
        return None if self.pause_runs else self._save()

    def _save_after_pause(self) -> Any:
        self.pause_runs = False
        return self._save()

    def _save(self, at_once: bool = True) -> Any:
        if self.deletes:
            self.stop(DELETED, None)
        return self._waiting(partial(self._or_stop, partial(self._commit, at_once)))

    def _commit(self, at_once: bool) -> None:
        saving, live = self.saving, self._record()
        if not saving.unsaved:
            return
        is_shared = self.batch > 0 and unread(self.proc) and self.now() < self.batch_ends
        if not at_once and (is_shared or self.pause_runs) and (saving.detach() or self.pause_runs):
            return
        if self._attempt(partial(saving.flush, live)) is not None:
            saving.detach()
            if not self.pause_runs:
                self.pause_runs = True
                self._arm(saving.pause, self._save_after_pause)

    def _snapshot(self) -> Any:
        return self._waiting(partial(self._or_stop, self._record))

    def _record(self) -> Maybe:
        kept, replies, self.replies = self._kept(), self.replies, []
        self.saving.record(kept, replies if self.interval is None else [])
        if self.interval is not None:
            send(replies)
        elif self.relayed:
            self.saving.send_when_saved(self._take_relayed())
        return (kept,)

    def _attempt(self, write: Callable[[], None]) -> StoreError | None:
        """Write to the store; report and return its error."""
        had_failed = self.saving.pause
        try:
            write()
        except StoreError as error:
            if not self.saving.has_given_up:
                self._report(error)
            return error
        if had_failed:
            self._problem().clear()
        return None

    def _or_stop(self, work: Callable[[], Any]) -> None:
        """Do work, and end the process if that shows that its state can never be saved."""
        try:
            work()
        except (Refused, Superseded) as error:
            self.stop(self._lose(error), None, error=error.__cause__)
        except Exception as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, None)

    def _lose(self, error: Exception) -> Any:
        """Report changes that cannot be saved; return the reason that their callers get."""
        if self.saving.pause:
            self._problem().clear()
        if isinstance(error, Superseded):
            self.saving.unsaved.clear()
            why = f"another process has saved the key: {error}"
            self._report_loss(f"ends and loses its unsaved changes, because {why}")
            return SUPERSEDED
        self._report_loss(f"ends, and loses a state that cannot be saved: {text_of(error)}")
        return "not_saved", f"{self._described()}: {text_of(error)}"

    def _problem(self) -> Problem:
        return Problem(self.proc.node, LOG, "horde_store", self.horde, owner=self.supervisor.pid)

    def _report(self, error: Exception) -> str:
        text = f"the store fails for {self._described()}: {error}"
        self._problem().report(text, logging.ERROR, exc_info=error.__cause__)
        return text

    def _report_loss(self, what: str) -> None:
        self.proc.node.deadline.report_loss(LOG, f"{self._described()} {what}")

    # The alarm.

    def set_alarm(self, at: float | None) -> None:
        """Replace the alarm. As with the state, what ``init`` sets counts only for a new key."""
        if self.starter is None or self.is_new:
            self.saving.alarm = Alarm(at)
            self._arm_alarm()
            self._note_change()

    def _until_alarm(self) -> float:
        at = self.saving.alarm.at
        return float("inf") if at is None else at - self.proc.node.clock.wall()

    def _arm_alarm(self) -> None:
        if self.timer is not None:
            self.proc.node.timers.cancel(self.timer, 0.0)
        if (seconds := self._until_alarm()) > 0:
            self.timer = self._arm(seconds, self._check_alarm)
        else:  # an alarm that is overdue comes before the request that has started the process
            self.proc.put(Step(self._check_alarm))

    def _check_alarm(self) -> Any:
        if self._until_alarm() > 0:
            return self._arm_alarm()
        if self.refuses_from is not None:  # it is left to the successor
            return None
        node, failures = self.proc.node, self.saving.alarm.failures + 1
        pause = ALARM_PAUSES.pause(failures, node.entropy.random())
        self.saving.alarm = Alarm(node.clock.wall() + pause, failures)
        return self._then(self._snapshot(), self._ring)

    def _ring(self) -> Any:
        self.saving.alarm = Alarm()
        outcome = self._run(lambda _, state: self.module.handle_alarm(state), None, Ringing())
        return self._then(outcome, self._save)

    # The end.

    def _has_work(self) -> bool:
        return self._until_alarm() < ALARM_IS_NEAR or KeyLoop._has_work(self)

    def evict(self) -> bool:
        """Let the process stop as an idle one, unless it has work. The server calls this."""
        is_unused = self.last_request == self.proc.born  # its first request may be on the way
        if is_unused and self.now() - self.last_request < FIRST_REQUEST_TIME:
            return False
        if self.proc.is_busy or self.suspended or self.saving.pause or self._has_work():
            return False
        self.proc.put(Step(self._stop_idle))
        return True

    def _stop_idle(self) -> Any:
        return self._then(
            self._save(), lambda: None if self.saving.unsaved else KeyLoop._stop_idle(self)
        )

    def stop(
        self,
        reason: Any,
        item: Any,
        then: Callable[[], None] | None = None,
        error: BaseException | None = None,
    ) -> NoReturn:
        has_reply = then is not None
        self.state_counts = has_reply or (is_shutdown(reason) and reason is not SUPERSEDED)
        if self.state_counts and isinstance(error, CallExit):  # only its callee was shut down
            LOG.error("%s fails in a callback: %s", self._described(), error)
            self.state_counts = False
        self.is_ending = True
        KeyLoop.stop(self, reason, item, then, error)

    def _finish(self, reason: Any) -> None:
        """Save for the last time, and encode what is still unsaved for a successor."""
        # The wrapper makes a cycle, which would keep the state in memory until a full collection.
        self.handle_call = self.module.handle_call
        saving, failure, outage = self.saving, None, None
        deletes = self.state_counts and (
            self.deletes or (is_shutdown(reason) and reason == DELETED)
        )
        write: Callable[[], None] = partial(saving.flush, ())
        replies, self.replies = self.replies, []
        try:
            if self.state_counts and not self.deletes:
                write = partial(saving.flush, self._record())
        except Exception as error:  # noqa: BLE001 - the earlier changes are still saved
            failure = None if deletes else self._lose(error)
        if deletes and isinstance(saving, TableSaving):
            write = saving.delete
        try:
            outage = self._repeat(write)
        except Exception as error:  # noqa: BLE001 - ``terminate`` still runs
            failure = self._lose(error)
        self.handed_off = saving.hand_off() or b""
        if outage is not None:
            failure = "not_saved", str(outage)
            self._report_unsaved(reason, outage, deletes)
        if self.state_counts and failure is None:
            self._tell_winner()
        failure = failure or saving.doubt
        if self.state_counts and failure is None:
            self.last_save_done = True
            send(replies + self._take_relayed())
        elif self.state_counts:
            callers = [*(from_ for from_, _ in replies), self.proc.handling]
            send([(from_, failure) for from_ in callers if from_ is not None], ok=False)

    def _repeat(self, write: Callable[[], None]) -> StoreError | None:
        """Repeat the last write while there is time. In a move, the horde decides about that."""
        until = self.now() + (LAST_SAVE_TIME if self.state_counts else 0.0)
        while (error := self._attempt(write)) is not None:
            if self.saving.has_given_up or (self.refuses_from is None and self.now() >= until):
                break
            self.saving.rest(LAST_SAVE_PAUSE)
        return error

    def _report_unsaved(self, reason: Any, error: StoreError, deletes: bool) -> None:
        is_dismissed = self.refuses_from is None and is_word(reason, SHUTDOWN)
        if deletes:
            self._report_loss(f"ends, and may not have been deleted: {error}")
        elif is_dismissed or not self.handed_off or not self.saving.can_travel():
            self._report_loss(f"ends; its unsaved changes are lost: {error}")
        elif self.refuses_from is None:  # in a move, the horde reports a lack of successors
            text = "%s ends; its unsaved changes are lost unless its successor saves them: %s"
            LOG.error(text, self._described(), error)

    def _tell_winner(self) -> None:
        if (winner := self._winner()) is not None:
            process.send(
                winner, Displaced(0 if self.has_table else self.saving.known.version, None)
            )

    def _succeed(self, loser: Displaced) -> Any:
        """End if the store has a newer state, or else check that the alarm is not overdue."""

        def check() -> None:
            with suppress(StoreError, Refused):  # the next save finds out
                if self.saving.is_outdated(loser.version):
                    self.stop(OUTDATED, None)
            self._arm_alarm()

        return self._waiting(check)
