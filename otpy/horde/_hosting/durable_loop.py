"""The message loop of a key in the horde's table, with its saved tasks, receipts and watchers.

The helper object for each of the three is created on first use, so other keys do not pay for it.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from otpy.behaviours._methods import MethodCall
from otpy.horde._hosting._machines.life import Ending
from otpy.horde._hosting.held_reply import HeldReply
from otpy.horde._hosting.key_receipts import KeyReceipts
from otpy.horde._hosting.key_tasks import KeyTasks, TaskStep
from otpy.horde._hosting.key_watchers import KeyWatchers
from otpy.horde._hosting.saved_loop import SavedKeyLoop
from otpy.horde._hosting.table_loop import ALARM_IS_NEAR, TableKeyLoop
from otpy.horde._key_values import DELETED, Displaced
from otpy.horde._routing.repeats import FAIL_TASK, ONCE_ONLY, OWNER, TASK_COMMAND, Once
from otpy.horde._routing.watch_calls import WATCH, Seen
from otpy.horde._storage.store import Maybe
from otpy.horde._storage.trouble import log_dropped
from otpy.horde._tasks.ids import DerivedIds
from otpy.runtime.process_state import Call, From
from otpy.terms.pid import Pid
from otpy.terms.values import type_of


class DurableLoop(TableKeyLoop):
    """The loop of one key of a horde with ``store=``."""

    __slots__ = ("ids", "receipts", "tasks", "watchers")

    def __init__(self, *arguments: Any) -> None:
        self.tasks: KeyTasks | None = None
        self.receipts: KeyReceipts | None = None
        self.watchers: KeyWatchers | None = None
        # The source of task ids while the key handles a task's outcome or a saved request.
        self.ids: DerivedIds | None = None
        TableKeyLoop.__init__(self, *arguments)

    # Tasks.

    def saved_tasks(self) -> KeyTasks:
        """Return the manager of this key's saved tasks, which is created on first use."""
        if self.tasks is None:
            self.tasks = KeyTasks(self, self.store, self._caused_by)
        return self.tasks

    def _caused_by(self, cause: str, step: Callable[[], Any]) -> Any:
        """Run ``step``, deriving the ids of the tasks that it starts from the id ``cause``."""

        def end() -> None:
            self.ids = None

        self.ids = DerivedIds(cause)
        return self._then(step(), end)

    def _look_at_tasks(self) -> None:
        books = self.life.books
        is_queued = self.horde.runner.room.waiter(self.local.identity) is not None
        if books.tasks or books.is_deleting or is_queued or self.tasks is not None:
            self.saved_tasks().notify()

    def _begin(self) -> None:
        TableKeyLoop._begin(self)
        if self.life.reason != "deletion":
            self._look_at_tasks()

    def _reload(self) -> bool:
        if not TableKeyLoop._reload(self):
            return False
        if self.receipts is not None:
            self.receipts.archived.clear()
        if self.tasks is not None:
            # The program that changed the row may also have sent this key's saved requests, so the
            # receivers may have handled any of the requests by now.
            self.tasks.unhandled.clear()
        self._look_at_tasks()
        return True

    def _meet_rival(self, loser: Displaced) -> Any:
        return self._then(TableKeyLoop._meet_rival(self, loser), self._look_at_tasks)

    def _record(self) -> Maybe:
        if self.tasks is not None:
            self.tasks.advance()
        live = SavedKeyLoop._record(self)
        if self.watchers is not None:
            self.watchers.note_change()
        return live

    def _has_work(self) -> bool:
        is_busy = self.tasks is not None and self.tasks.is_busy_within(ALARM_IS_NEAR)
        return is_busy or TableKeyLoop._has_work(self)

    # Watchers.

    def _handle_watch(self, call: Call) -> Any:
        seen = Seen.received(call.request.arguments["seen"])
        add = partial(SavedKeyLoop.handle, self, TaskStep(partial(self._add_watcher, call, seen)))
        # The watcher may have seen a newer state at another process of this key, so check the row
        # even if the last check is recent.
        if seen.has_row and seen.pid != self.proc.pid and self.store.checks.validity:
            return self._then(self._or_stop(self._check_row, (call,), True), add)
        return add()

    def _add_watcher(self, call: Call, seen: Seen) -> None:
        if self.watchers is None:
            self.watchers = KeyWatchers(self, self._is_own_task)
            self.horde.watched[self.proc.pid] = None
        self.watchers.add(call, seen)

    def drop_gone_watchers(self) -> None:
        """Forget the watchers that no longer wait. This must run in the key's process."""
        if self.watchers is not None:
            self.watchers.drop_cancelled()
            if not self.watchers.waiting:
                self.watchers = None
                self.horde.watched.pop(self.proc.pid, None)

    def _note_row(self) -> None:
        SavedKeyLoop._note_row(self)
        if self.watchers is not None:
            self.watchers.note_change()

    def _owes_reply(self) -> bool:
        return len(self.proc.deferred or ()) > self.count_watchers()

    def count_watchers(self) -> int:
        """Return how many unanswered calls come from ``horde.watch``. Any thread may call this."""
        watchers = self.watchers
        owed = self.proc.deferred or {}
        return 0 if watchers is None else sum(from_.ref in owed for from_ in watchers.calls())

    # Requests with ids, and the commands of operators.

    def _is_outdated(self, messages: tuple[Any, ...]) -> bool:
        if self.receipts is None or not self._has_row():
            return self.store.is_outdated()
        return self.receipts.is_row_outdated(messages)

    def _handle_current(self, item: Any) -> Any:
        kind = type_of(item)
        if (
            issubclass(kind, Call)
            and type(item.request) is MethodCall
            and item.request.owner == OWNER
        ):
            return self._handle_own_call(item)
        if self.life.books.is_deleting and not (kind is TaskStep or self._is_of_own_task(item)):
            return self._hold(item)
        return SavedKeyLoop.handle(self, item)

    def _handle_own_call(self, call: Call) -> Any:
        request: MethodCall = call.request
        self.last_request = self.now()
        self.life.has_had_request = True
        self.local.is_requested = False
        if self.now() >= self.life.refuses_from or self.lost_lease is not None:
            return self._hold(call)
        if request.name in (TASK_COMMAND, FAIL_TASK):
            return SavedKeyLoop.handle(self, TaskStep(partial(self._obey, call)))
        if request.name == WATCH:
            return self._handle_watch(call)
        if request.name != ONCE_ONLY or self.life.saves == "interval":
            return SavedKeyLoop.handle(self, call)  # the base class refuses the request as unknown
        once = Once.received(request)
        # While this key waits to be deleted, new calls are held back. A request from ``horde.tell``
        # is refused instead, because the sender may itself be waiting to be deleted, and need the
        # answer first.
        books = self.life.books
        is_new_call = once.sender is None and once.id not in books.receipts
        if books.is_deleting and is_new_call and not self._is_of_own_task(call):
            return self._hold(call)
        receipts = self.receipts = self.receipts or KeyReceipts(self, self.store)

        def handle() -> Any:
            if call.from_ not in receipts.open:
                return SavedKeyLoop.handle(self, TaskStep(lambda: None))
            call.request = once.request
            # Do not derive task ids from a user's ``request_id``, which may be reused after it
            # expires.
            if once.sender is None:
                return SavedKeyLoop.handle(self, call)
            return self._caused_by(once.id, partial(SavedKeyLoop.handle, self, call))

        return self._then(self._or_stop(receipts.admit, call.from_, once), handle)

    def _obey(self, call: Call) -> None:
        arguments = call.request.arguments
        command = "fail" if call.request.name == FAIL_TASK else arguments["command"]
        self.proc.defer_call(call.from_)
        self._hold_reply(call.from_, self.saved_tasks().obey(command, arguments["id"]))

    def _noted(self, reply: HeldReply) -> HeldReply:
        return reply if self.receipts is None else self.receipts.note_reply(reply)

    def _without_reply(self, from_: From, result: Any) -> Any:
        if self.receipts is not None:
            self.receipts.answers_later(from_)
        return TableKeyLoop._without_reply(self, from_, result)

    # Deleting.

    def _is_of_own_task(self, item: Any) -> bool:
        """Return whether a message is a call from one of this key's own saved tasks.

        Such a call must be handled during a deletion, because the deletion waits for the task.
        """
        return issubclass(type_of(item), Call) and self._is_own_task(item.from_.pid)

    def _is_own_task(self, pid: Pid) -> bool:
        return self.tasks is not None and self.tasks.has_process(pid)

    def _can_wait(self, request: Any) -> bool:
        is_awaited = not self.life.is_moving and self._is_of_own_task(request)
        return not is_awaited and TableKeyLoop._can_wait(self, request)

    def _may_be_deleted(self) -> bool:
        """Return whether a key that deletes itself has no tasks to finish first."""
        life = self.life
        if not life.books.is_empty:
            # ``books.is_deleting`` replaces this flag, because it is saved and survives a restart.
            life.deletes_itself = False
            self.saved_tasks().prepare_deletion()
        return not life.books.tasks

    def _delete_itself(self) -> None:
        if self._may_be_deleted():
            self.stop(DELETED, None)

    def _ending(self, reason: Any, error: BaseException | None, has_reply: bool) -> Ending:
        ending = TableKeyLoop._ending(self, reason, error, has_reply)
        if ending == "graceful" and self.life.deletes_itself and self._may_be_deleted():
            return "deletion"
        return ending

    def _finish(self, reason: Any) -> None:
        TableKeyLoop._finish(self, reason)
        if self.watchers is not None:
            self.watchers.finish(reason)
            self.watchers = None
        if self.life.phase == "deleted" and (self.life.books.tasks or self.tasks is not None):
            log_dropped(self.local.title, self.life.books.tasks.values())
            self.saved_tasks().kill_runs()
