"""The message loop of a key whose state is saved in the horde's table.

It adds what only the table offers: the check of the row before each message, the alarm, later
replies that wait for the save, and copies of what local callers send and get.
"""

from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from msgspec.structs import replace

from otpy.behaviours._loop import OwnItem
from otpy.behaviours.results import UNSET, Stop
from otpy.distribution.codec import PLAIN
from otpy.horde._children.local_child import callback
from otpy.horde._hosting._machines.life import MAX_SNAPSHOTS, Attempt
from otpy.horde._hosting.copies import copy_of_reply, copy_plain_call
from otpy.horde._hosting.held_reply import HeldReply
from otpy.horde._hosting.loop import Step
from otpy.horde._hosting.saved_loop import SavedKeyLoop
from otpy.horde._hosting.task_replies import TaskReplies
from otpy.horde._key_values import Displaced, Posted
from otpy.horde._storage._machines.gate import Waiters
from otpy.horde._storage.store import Maybe, Refused, Superseded, digest_of
from otpy.horde._storage.table_store import TableStore
from otpy.inspection.answers import Subjects
from otpy.runtime._current import current, running_task
from otpy.runtime.delivery import answer_later
from otpy.runtime.mailbox import queued, unread
from otpy.runtime.marks import handles_message
from otpy.runtime.process_state import Call, Cast, From, System, is_task
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import StoreError
from otpy.terms.messages import Exit
from otpy.terms.pid import Ref
from otpy.terms.values import type_of

ALARM_IS_NEAR = 3.0  # a key does not count as idle if its alarm is due within this many seconds


class Ringing(OwnItem):
    """Stands for the alarm as the "last message" in the crash report of ``handle_alarm``."""

    __slots__ = ()
    callback = "handle_alarm"

    def __repr__(self) -> str:
        return "alarm"


class TableKeyLoop(SavedKeyLoop):
    """The loop of one key with a row. ``durable_loop.py`` adds tasks and receipts."""

    __slots__ = ("alarm_timer", "init_continues", "started_at", "task_replies")
    store: TableStore

    def __init__(self, *arguments: Any) -> None:
        self.alarm_timer: Ref | None = None
        self.task_replies: TaskReplies | None = None
        self.init_continues = False
        SavedKeyLoop.__init__(self, *arguments)
        self.started_at = self.life.checked_at = self.now()
        if is_coroutine_function(callback(self, "handle_alarm")):
            self.is_async = True

    # The start.

    def init_done(self, result: Any) -> Any:
        self.init_continues = getattr(result, "continue_", UNSET) is not UNSET
        return SavedKeyLoop.init_done(self, result)

    def _begin(self) -> None:
        SavedKeyLoop._begin(self)
        # A key that starts from an entry in the replicated map does not know why it was started. If
        # an alarm or a task is due, the waker has probably started it, so do not wait for a
        # request.
        soon = self.proc.node.clock.wall() + ALARM_IS_NEAR
        if self.local.identity not in self.horde.keys and self.life.gate.is_due(soon):
            self.local.is_requested = False
        # Do not fire the alarm of a key that was started to be deleted. If the deletion never
        # arrives, the waker triggers the alarm.
        if self.life.reason != "deletion":
            self._arm_alarm()

    def _is_checked(self) -> bool:
        return True

    # The check of the row, which another program may have changed.

    @handles_message
    def handle(self, item: Any) -> Any:
        is_call = issubclass(type_of(item), Call)
        if self.suspended or not (is_call or self._reaches_callback(item)):
            return SavedKeyLoop.handle(self, item)
        if is_call:
            # Register the call now, because the row check may end the process.
            self.proc.take_call(item.from_)
            if item.from_.tag > 0:
                copy_plain_call(self, item)
        is_request = is_call or type_of(item) is Posted
        now = self.now()
        if not self.life.needs_check(item, is_request, self.store.checks.valid_after(now)):
            return self._handle_current(item)
        self.is_on_local_cast = issubclass(type_of(item), Cast)
        checking = self._or_stop(self._check_row, (item,), is_request)
        return self._then(checking, partial(self._handle_current, item))

    def _handle_current(self, item: Any) -> Any:
        return SavedKeyLoop.handle(self, item)

    def _reaches_callback(self, item: Any) -> bool:
        kind = type_of(item)
        if kind is Posted:
            return item.body is not None
        return not (kind in (Step, Displaced, System) or (kind is Exit and self.of_parent(item)))

    def _check_row(self, taken: Maybe, is_request: bool) -> None:
        """Reload the state if the row has changed. ``taken`` holds the current message, if any.

        The same check also counts for the messages that are already in the mailbox.
        """
        life = self.life
        began = self.now()
        waiting = queued(self.proc, MAX_SNAPSHOTS) if unread(self.proc) else ()
        try:
            is_outdated = self._is_outdated((*taken, *waiting))
        except StoreError:  # answer from memory; the failed check is already reported
            life.must_check_row |= not taken
            return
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

    def _is_outdated(self, messages: tuple[Any, ...]) -> bool:
        return self.store.is_outdated()

    def _note_other_writer(self) -> None:
        if not self.life.must_check_row:
            self.store.checks.note_other_writer(self.local.title, self.life.checked_at)

    def _reload(self) -> bool:
        """Load the changed row into this process; return False if a restart is needed instead.

        Reloading is preferred, because a busy writer could change the row again during each
        restart.
        """
        start_sees_state = self.init_reads_state or self.init_continues or self.has_hand_off
        # Restart if a call is still unanswered, because the thread or asyncio task that will reply
        # may yet change the old state object.
        if start_sees_state or self._owes_reply() or self.life.gate.unsaved:
            return False
        # Restart if this node was cut off. The mailbox may hold requests that their senders have
        # given up, while the row already has the changes of their later requests.
        if self.store.checks.was_cut_off(self.started_at):
            return False
        with suppress(StoreError, Refused):
            if (loaded := self.store.load()) is not None:
                self.state = loaded.state
                self.life.reloaded(
                    loaded.alarm, loaded.books, self._digest_of_row(loaded, loaded.state)
                )
                self._note_row()
                self._arm_alarm()
                return True
        return False

    def _owes_reply(self) -> bool:
        return bool(self.proc.deferred)

    def _leave_to_successor(self, taken: Maybe, is_request: bool) -> None:
        for item in taken:
            self._hold(item)
            if not (is_request or issubclass(type_of(item), (OwnItem, Step))):
                self.local.report_loss(
                    "restarts because another process has changed its row in the database, and "
                    "drops a message that was sent directly to its pid"
                )

    def _meet_rival(self, loser: Displaced) -> Any:
        """Check the row and re-arm the alarm, because another process may have changed both."""
        return self._then(self._or_stop(self._check_row, (), False), self._arm_alarm)

    def _lose(self, error: Exception) -> Any:
        if isinstance(error, Superseded):
            self._note_other_writer()
        return SavedKeyLoop._lose(self, error)

    # Replies.

    def _held(self, from_: From, value: Any) -> HeldReply:
        copy = value if type(value) in PLAIN else copy_of_reply(self, from_, value)
        return HeldReply(from_, copy, is_copy=copy is not value)

    def _hold_reply(self, from_: From, value: Any) -> None:
        self.life.hold(self._noted(self._held(from_, value)))

    def _noted(self, reply: HeldReply) -> HeldReply:
        """Return the reply to hold back. ``DurableLoop`` overrides this to record a receipt."""
        return reply

    def _pass_on(self, reply: HeldReply) -> Any:
        self.life.hold(self._noted(reply))
        return self._changed()

    def _without_reply(self, from_: From, result: Any) -> Any:
        if type_of(result) is Stop and result.reply is not UNSET:
            return replace(result, reply=self._noted(HeldReply(from_, result.reply)).value())
        if self.life.saves != "interval":
            self._task_replies()
        return result

    def holds_reply(self, from_: From, value: Any) -> bool:
        """Intercept an explicit ``reply``; return whether this loop takes care of sending it.

        This covers replies that the key's process gives, and replies that another process gives to
        a call to this key. It runs in the replying process. If the reply is never sent, the call
        fails when the key's process ends.
        """
        me = current()
        if self.life.saves == "interval":
            is_own_call = me is self.proc and from_.server == me.pid
            if is_own_call:
                answer_later(me, from_, True, copy_of_reply(self, from_, value))
            return is_own_call
        reply = self._held(from_, value)
        reply.detach()
        is_from_callback = me is self.proc and not self._is_beside_callbacks()
        if is_from_callback and self.life.ending is None:
            self.life.hold(self._noted(reply))
        else:
            self._task_replies().add(reply, me, is_from_terminate=is_from_callback)
        return True

    def _is_beside_callbacks(self) -> bool:
        """Return whether the caller is a task or thread that may have outlived its callback."""
        return is_task(self.proc) and running_task() is not self.proc.task

    def _task_replies(self) -> TaskReplies:
        with self.horde.task_replies_lock:
            if self.task_replies is None:
                self.task_replies = TaskReplies(self, self.saving, self._pass_on)
                if self.life.is_moving:
                    self.task_replies.unhandled.record_senders()
            return self.task_replies

    def _release(self, waiters: Waiters) -> None:
        for waiter in waiters:
            if isinstance(waiter, HeldReply):
                waiter.send(self.proc)
            elif isinstance(waiter, Attempt):
                self.proc.put_first([Step(partial(self._ring, waiter))])
            else:
                waiter()

    # The alarm.

    def set_alarm(self, at: float | None) -> None:
        """Replace the alarm."""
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

    def _check_alarm(self) -> Any:
        if self._until_alarm() > 0:
            return self._arm_alarm()
        is_due = self.life.is_alarm_due(self.proc.node.clock.wall())
        return self._or_stop(self._save_attempt) if is_due else None

    def _save_attempt(self) -> None:
        node = self.proc.node
        data = self.store.encoded(self.kept_state())
        wall = node.clock.wall()
        self._release(self.life.begin_attempt(data, digest_of(data), wall, node.entropy.random()))
        self._flush(())

    def _ring(self, attempt: Attempt) -> Any:
        if not self.life.ring(attempt):
            return None
        if attempt.due is not None:
            node = self.proc.node
            node.own(Subjects).time("alarm_late", self.child[0], node.clock.wall() - attempt.due)
        outcome = self._run(lambda _, state: self.module.handle_alarm(state), None, Ringing())
        return self._then(outcome, self._save)

    # The end.

    def _has_work(self) -> bool:
        return self._until_alarm() < ALARM_IS_NEAR or SavedKeyLoop._has_work(self)

    def hurry(self) -> None:
        SavedKeyLoop.hurry(self)
        if self.task_replies is not None:
            self.task_replies.unhandled.record_senders()

    def _finish(self, reason: Any) -> None:
        if self.task_replies is not None:
            self.task_replies.unhandled.close_mailbox()
        SavedKeyLoop._finish(self, reason)
        self._send_last_replies()

    def run_terminate(self, reason: Any) -> Any:
        rest = partial(self._waiting, self._send_last_replies)
        return self._then(SavedKeyLoop.run_terminate(self, reason), rest)

    def _send_last_replies(self) -> None:
        if self.task_replies is not None:
            self.task_replies.send_last()
