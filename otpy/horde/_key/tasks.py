"""Runs the saved tasks of one key, by the rules in ``_tasks/_machines/schedule.py``."""

from collections.abc import Callable
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from otpy._distribution.codec import DecodeError, decode_exact
from otpy._distribution.codec._copying import copied
from otpy._runtime.process_state import Cast
from otpy._runtime.traces import Trace, handled
from otpy.horde._key.graceful_stop import may_begin_function
from otpy.horde._key.loop import Step
from otpy.horde._key.saving import LOG
from otpy.horde._routing.key_values import DELETED
from otpy.horde._storage._machines.books import Books, Task
from otpy.horde._storage.task_rows import log_dropped
from otpy.horde._tasks._machines.pool import Need, waits_of
from otpy.horde._tasks._machines.schedule import Blocked, ReceiverLost, Schedule
from otpy.horde._tasks.ids import DerivedIds
from otpy.horde._tasks.methods import request_with
from otpy.horde._tasks.room import Room, need_of
from otpy.horde._tasks.runner import Run
from otpy.horde._tasks.traces import is_link, saved_trace, span_of
from otpy.terms.errors import TaskFailed
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy.horde._key.durable_loop import DurableLoop

TIMER_SLACK = 0.001  # seconds; rounding must not make a timer fire before its task is due


class TaskStep(Step):
    """A loop step that is treated like a request: a row check precedes it, and a save follows."""

    __slots__ = ()


class KeyTasks:
    """Manages a key's saved tasks. The key's process calls the methods, unless noted."""

    is_starting = False

    def __init__(self, loop: "DurableLoop") -> None:
        self.loop = loop
        self.store = loop.table
        self.life = loop.life
        self.node = loop.proc.node
        self.wall = self.node.clock.wall
        self.task_runner = loop.horde.task_runner
        self.needs: dict[str, Need] = {}  # the queue and limit of each due task, by task id
        waited = partial(_waited, self.task_runner.room, self.needs)  # a method would form a cycle
        self.schedule = Schedule(loop.life, self.node.entropy.random, waited)
        self.runs: dict[str, Run] = {}
        # The ids of the saved requests that are being sent now, and that the receiver has certainly
        # not handled in any earlier attempt.
        self.unhandled: set[str] = set()
        # The books at the end of the last ``advance``, which has nothing to do until they change.
        self.planned: Books | None = None
        self.is_notified = False
        self.timer: Ref | None = None
        self.next_time = inf
        for id_ in self.life.books.tasks:
            if (run := self.task_runner.adopt(id_, self)) is not None:
                self.runs[id_] = run
                self.schedule.running.add(id_)

    @property
    def is_alive(self) -> bool:
        return self.loop.proc.alive

    def notify(self) -> None:
        """Wake the key's process, so that it checks its saved tasks. Any thread may call this."""
        if self.is_notified:
            return
        self.is_notified = True
        self.node.delivery.put_message(self.loop.proc.pid, TaskStep(lambda: None))

    def is_busy_within(self, seconds: float) -> bool:
        """Return whether a task is under way, or is due within ``seconds``.

        A task that waits for a concurrency limit does not count, because the waker can keep its
        place in the queue while the key is stopped. Any thread may call this.
        """
        is_under_way = bool(self.runs or self.schedule.delivering)
        return is_under_way or self.next_time < self.wall() + seconds

    def advance(self) -> None:
        """Collect finished attempts, and begin the due ones. The caller then takes a snapshot."""
        life = self.life
        if life.books is self.planned and not self.is_notified and life.ending is None:
            return
        self.is_notified = False
        wall = self.wall()
        self._take_outcomes(wall)
        if life.books.is_deleting:
            self.prepare_deletion()
        if life.ending is None and not life.is_moving:
            for id_ in self._begin(wall):
                self._queue_delivery(life.books.tasks[id_])
            self._arm(wall)
            if life.books.is_deleting and not life.books.tasks:
                self._after_save(self.loop.proc.put, Step(self._finish_deletion))
        elif life.is_moving:
            self.task_runner.room.leave(self.loop.local.identity, self)
            if life.ending is not None:
                self.schedule.interrupt(wall)
                self.kill_runs()
        self.planned = life.books

    def _after_save(self, function: Callable[..., Any], *arguments: Any) -> None:
        self.life.effects.append(partial(function, *arguments))

    def _arm(self, wall: float) -> None:
        if self.timer is not None:
            self.node.timers.cancel(self.timer, 0.0)
        self.next_time = self.schedule.next_time()
        if self.next_time < inf:
            seconds = max(0.0, self.next_time - wall) + TIMER_SLACK
            self.timer = self.loop.arm(seconds, self._look_again, TaskStep)

    def _look_again(self) -> None:
        self.planned = None

    # Attempts to run a function or to send saved requests.

    def _begin(self, wall: float) -> list[str]:
        """Begin or queue the due tasks; return the ids of those whose outcome is due."""
        room = self.task_runner.room
        key = self.loop.local.identity
        due = [
            (task, task.at)
            for task, *_ in self.life.books.lines
            if task.outcome is None and task.at is not None and task.at <= wall
        ]
        needs = {task.id: self.needs.get(task.id) or need_of(task) for task, _ in due}
        self.needs.clear()  # the schedule shares this dict
        self.needs.update(needs)
        if not due and room.waiter(key) is None:  # nothing to queue, so skip the queues' lock
            return self.schedule.begin(wall, self._reserve)
        for id_ in self.needs:
            # Drop any attempt that an earlier process of this key began under the same task id. An
            # id can recur after a lost save, because the callback that started the task then runs
            # again and derives the same id.
            run = self.task_runner.runs.get(id_)
            if run is not None and run.owner is not self:
                self.task_runner.drop(run)
        functions = {task.id for task, _ in due if task.receiver is None}
        held = functions if functions and not may_begin_function(self.loop) else set[str]()

        def reserve(tasks: list[Task]) -> bool:
            return tasks[0].id not in held and self._reserve(tasks)

        with room.turn_of(key):
            deliveries = self.schedule.begin(wall, reserve)
            left = self.schedule.lacks_room - held
            room.wait(key, self, waits_of((self.needs[x.id], at) for x, at in due if x.id in left))
        return deliveries

    def _reserve(self, tasks: list[Task]) -> bool:
        id_ = tasks[0].id
        wall = self.wall()
        due_at = self.life.books.tasks[id_].at or wall
        run = Run(tasks, self, self.needs[id_], wall, max(0.0, wall - due_at))
        if not self.task_runner.reserve(run):
            return False
        self.runs[id_] = run
        self.unhandled |= {task.id for task in tasks if task.is_unhandled}
        self._after_save(self._start, run)
        return True

    def _start(self, run: Run) -> None:
        id_ = run.tasks[0].id
        if run.outcomes is None and id_ in self.life.gate.saved_books.tasks:
            sender = self.loop.horde.name, self.store.identity
            self.task_runner.start(run, sender, self.loop.local.title)

    def _take_outcomes(self, wall: float) -> None:
        for id_, run in [*self.runs.items()]:
            if run.outcomes is None and id_ in self.life.books.tasks:
                continue
            del self.runs[id_]
            self.schedule.running.discard(id_)
            # The runner keeps the attempt until the outcome is saved. If this process ends before
            # the save, the key's next process can still collect the outcome.
            self._after_save(self.task_runner.drop, run)
            for task, outcome in zip(run.tasks, run.outcomes or (), strict=False):
                is_recorded = self.schedule.ran(task, outcome, wall)
                if is_recorded and isinstance(outcome, Blocked | ReceiverLost):
                    self._log_block(task, outcome.error)
            for request in self.unhandled & run.unhandled:
                self.schedule.note(request, is_unhandled=True)
            self.unhandled -= {task.id for task in run.tasks}
            if run.new_trace is not None:
                self.schedule.note(id_, trace=run.new_trace)

    def _log_block(self, task: Task, error: str) -> None:
        if task.blocks == 0:
            text = "the task %s of %s could not proceed, so it is kept and will be tried again: %s"
            LOG.warning(text, task.name, self.loop.local.title, error)

    def has_process(self, pid: Pid) -> bool:
        if (proc := self.node.procs.get(pid)) is None:
            return False
        family = {pid, *proc.callers, *proc.ancestors}
        return any(family.intersection(run.pids) for run in self.runs.values())

    def kill_runs(self) -> None:
        """Kill the running attempts, because the key leaves this node or is deleted."""
        while self.runs:
            self.task_runner.drop(self.runs.popitem()[1])

    # Passing outcomes to ``then`` and ``on_error``.

    def _queue_delivery(self, task: Task) -> None:
        step = TaskStep(partial(self._deliver, task.id))
        if task.deliveries == 1:
            self._after_save(self.loop.proc.put, step)
        else:
            # Put a repeated call of ``then`` or ``on_error`` at the front of the mailbox. Otherwise
            # an unrelated message could crash the process first, and the crash would count against
            # this task.
            self.life.end_batch()
            self._after_save(self.loop.proc.put_first, [step])

    def _deliver(self, id_: str) -> None:
        loop = self.loop
        self.planned = None
        if (task := self.schedule.take_delivery(id_)) is None:
            return
        is_success, data = task.outcome or (True, b"")
        try:
            value = self._outcome(task, is_success, data)
            method = task.then if is_success else task.on_error
            request = request_with(type_of(loop.module), method or b"", value)
        except DecodeError as error:
            self._log_block(task, str(error))
            self.schedule.undeliverable(task, str(error), self.wall())
            return
        self.schedule.remove(id_)
        cast = Cast(request)
        step = partial(loop._run, loop.cast_method, request, cast)
        if is_link(trace := task.trace):
            with span_of(task.name, trace):
                trace = saved_trace(is_delayed=False)
        if trace is not None:
            step = partial(handled, loop.proc, cast, Trace(trace, loop.now()), step)
        loop.ids = DerivedIds(id_)
        loop.complete(step)
        loop.ids = None

    def _outcome(self, task: Task, is_success: bool, data: bytes) -> Any:
        ended = self.schedule.results.get(task.id)
        if ended is not None and ended.is_success == is_success and data in (b"", ended.data):
            return copied(ended.value, self.loop.child[0].__module__)
        try:
            return decode_exact(data)
        except DecodeError:
            if is_success:
                raise
            return TaskFailed(task.error)

    # Deleting, and the commands of operators.

    def prepare_deletion(self) -> None:
        """Let the key be deleted when the tasks that are due have ended."""
        self.life.set_alarm(None)
        if dropped := self.schedule.prepare_deletion(self.wall()):
            self._after_save(log_dropped, self.loop.local.title, dropped)

    def _finish_deletion(self) -> None:
        if self.life.books.is_deleting and not self.life.books.tasks:
            self.loop.stop(DELETED, None)

    def obey(self, command: str, id_: str) -> bool | str:
        """Return True if the command was carried out, False for an unknown task, or a refusal."""
        if (task := self.life.books.tasks.get(id_)) is None:
            return False
        if command == "fail" and self.task_runner.has_orphan(id_):
            return "it is running: an attempt has timed out, but its thread has not ended"
        if command == "fail":
            return self.schedule.fail(task, self.wall()) or True
        if command == "discard":
            self.schedule.remove(id_)
        else:
            self.schedule.retry(task, self.wall())
        return True


def _waited(room: Room, needs: dict[str, Need], task: Task) -> float:
    return room.waited(needs[task.id], task.at or 0.0)
