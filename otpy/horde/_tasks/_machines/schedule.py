"""When the saved tasks of a key are attempted, and what becomes of each attempt.

A task first *runs*, until it has an outcome. The outcome is then *delivered* to a method of the
key. Both steps are attempts, which wait for a save of the key's row. Rules:

1. An attempt is saved before it begins, with the time of the next one. So a process whose row
   another process has taken over begins no attempt, and attempts that kill their node are counted,
   have growing pauses, and are finally given up.
2. While a task runs, the time of its next attempt is pushed back like a lease, so that no other
   program attempts it.
3. A task is removed from the row in the same snapshot as the changes of the method that got its
   outcome.
4. A result is saved before its delivery, so a method that crashes does not make its task run again.
   A task that has succeeded never reaches ``on_error``.
5. A task ends only by its delivery, by a success that nobody waits for, or on request. If it fails
   without ``on_error``, or its deliveries keep failing, it is kept.
6. Requests to one key are sent in their order, by one attempt at a time. Only the receiver's answer
   ends a request, because the sender cannot know whether it was handled. The loss of the receiver's
   node counts as an attempt that did not finish.
7. An attempt that a graceful move interrupts does not count, and neither does a blocked one.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Any, Protocol

from msgspec.structs import replace

from otpy.horde._storage._machines.books import Books, Task
from otpy.terms.backoff import Backoff

MAX_TASKS = 1_000  # the most saved tasks that one key may have
MAX_BYTES = 2**20  # the limit on the arguments and outcomes of all tasks of one key
MAX_UNFINISHED = 10  # give up after this many attempts in a row die with their process or node
WINDOW = 50  # the most saved requests that one attempt sends
LEASE = 10.0  # seconds for which a running task is reserved; renewed when half is left
PAUSES = Backoff(1.0, 300.0)  # seconds between the starts of attempts that do not finish
BLOCKED_PAUSES = Backoff(1.0, 30.0)
# Prefix of the error of a task whose work may have been done.
HAS_RETURNED = "its function has returned, but "


@dataclass(frozen=True, slots=True)
class Ended:
    """A task's result or final error. ``data`` encodes ``value``, or is empty if not stored."""

    is_success: bool
    value: Any
    data: bytes
    error: str | None = None
    frames: str | None = None


@dataclass(frozen=True, slots=True)
class Failed:
    """A failed attempt. The task is retried after ``pause`` seconds.

    If ``pause`` is None, the task is kept until somebody retries or discards it.
    """

    error: str
    pause: float | None
    frames: str | None = None


@dataclass(frozen=True, slots=True)
class Blocked:
    """An attempt that could not run, for example as its function or receiver is unavailable."""

    error: str


@dataclass(frozen=True, slots=True)
class ReceiverLost:
    """An attempt to send a request, during which the node of the receiver was lost."""

    error: str


Outcome = Ended | Failed | Blocked | ReceiverLost


class Holder(Protocol):
    """The object that holds a key's current tasks and receipts, and saves them with the state."""

    books: Books


class Schedule:
    """Decides when each saved task of one key is attempted.

    ``draw`` returns a random number from 0 to 1. ``waited`` returns the seconds for which a due
    task has waited for the node's concurrency limits.
    """

    def __init__(
        self,
        holder: Holder,
        draw: Callable[[], float],
        waited: Callable[[Task], float] = lambda _: 0.0,
    ) -> None:
        self.waited = waited
        self.holder = holder
        self.draw = draw
        self.running: set[str] = set()  # ids of tasks whose attempt is running or being saved
        self.delivering: set[str] = set()
        # Outcomes by task id, kept in memory because they may not be storable.
        self.results: dict[str, Ended] = {}
        self.lacks_room: set[str] = set()  # ids of due tasks that wait for a concurrency limit

    def _change(self, task: Task, **changes: Any) -> None:
        self.holder.books = self.holder.books.with_tasks([replace(task, **changes)])

    # What callbacks and operators ask for.

    def add(self, task: Task) -> bool:
        books = self.holder.books
        if len(books.tasks) >= MAX_TASKS or not self._fits(task.size):
            return False
        self.holder.books = books.with_tasks([task]).edited()
        return True

    def _fits(self, size: int) -> bool:
        return size + sum(one.size for one in self.holder.books.tasks.values()) <= MAX_BYTES

    def remove(self, id_: str) -> Task | None:
        task = self.holder.books.tasks.get(id_)
        if task is not None:
            self.holder.books = self.holder.books.with_tasks(removed=[id_]).edited()
        self.results.pop(id_, None)
        return task

    def retry(self, task: Task, wall: float) -> None:
        """Reset a task's attempts, and make it due now. A saved outcome is kept."""
        if task.id in self.running | self.delivering:
            return
        if task.at is None:  # re-add a failed task, so that it comes after the pending ones
            self.holder.books = self.holder.books.with_tasks(removed=[task.id])
        task = replace(task, failures=0, unfinished=0, blocks=0, deliveries=0, frames=None)
        self._change(task, at=wall, began=wall)

    def fail(self, task: Task, wall: float) -> str | None:
        """End a task as if its last attempt had failed, or return why that is not safe."""
        if (why := self._why_not_failed(task, wall)) is not None:
            return why
        if task.at is None and task.on_error is None:
            return "it has already failed, and has no on_error"
        last_error = f"; its last error: {task.error}" if task.error else ""
        error = f"an operator has ended it{last_error}"
        task = replace(task, at=wall, unfinished=0, blocks=0, error=error)
        self.holder.books = self.holder.books.with_tasks([_given_up(task, b"")]).edited()
        return None

    def _why_not_failed(self, task: Task, wall: float) -> str | None:
        if not task.work:
            return "it is a timer, which has no on_error"
        if task.outcome is not None and not task.outcome[0]:
            return "it has already failed, and its on_error has yet to succeed"
        if task.outcome is not None or task.deliveries or task.id in self.results:
            return "it has succeeded"
        if (task.error or "").startswith(HAS_RETURNED):
            return "its function has returned, so it may have succeeded"
        # An unfinished attempt may still be running on another node until its lease ends.
        is_leased = task.unfinished and wall < _time(task)
        if task.id in self.running or (is_leased and task.receiver is None):
            return "it is running"
        if task.receiver is not None and not task.is_unhandled:
            return "the request may have been handled"
        return None

    def prepare_deletion(self, wall: float) -> list[Task]:
        """Mark the key for deletion, and remove and return its failed and its delayed tasks."""
        books = self.holder.books
        dropped = [
            task
            for task in books.tasks.values()
            if (not books.is_deleting if task.at is None else _is_delayed(task, wall))
        ]
        # Mark the remaining tasks as begun. Otherwise a node whose clock is behind would take them
        # for delayed tasks, and drop them.
        begun = [replace(task, began=wall) for task in books.tasks.values() if task.began is None]
        if begun or not books.is_deleting:
            rest = books.with_tasks(begun, removed=[task.id for task in dropped])
            self.holder.books = replace(rest, is_deleting=True).edited()
        return dropped

    # Attempts.

    def begin(self, wall: float, reserve: Callable[[list[Task]], bool]) -> list[str]:
        """Begin the due attempts; return the ids of tasks whose outcomes are to be delivered.

        ``reserve`` gets the tasks of each run, and returns whether the node has room for it.
        """
        changed = self._renewed(wall)
        deliveries: list[Task] = []
        self.lacks_room.clear()
        for line in self.holder.books.lines:
            task = line[0]
            if self._is_busy(line) or _time(task) > wall:
                continue
            if (exhausted := self._exhausted(task)) is not None:
                changed.append(exhausted)
            elif task.outcome is not None or task.id in self.results:
                deliveries.append(task)
            else:
                changed += self._begin_run(line, wall, reserve)
        # Calls of ``then`` or ``on_error`` that were attempted before are repeated last, and one at
        # a time. Otherwise a method that crashes again would use up the attempts of other tasks.
        again = sorted((task for task in deliveries if task.deliveries), key=_time)
        deliveries = [task for task in sorted(deliveries, key=_time) if not task.deliveries]
        if not self.delivering:
            deliveries += again[:1]
        changed += [self._begin_delivery(task, wall) for task in deliveries]
        if changed:
            self.holder.books = self.holder.books.with_tasks(changed)
        return [task.id for task in deliveries]

    def _is_busy(self, line: list[Task]) -> bool:
        first = line[0]
        is_behind = bool(first.deliveries and self.delivering)
        return is_behind or first.id in self.running or first.id in self.delivering

    def _leased(self) -> list[Task]:
        return [line[0] for line in self.holder.books.lines if line[0].id in self.running]

    def _renewed(self, wall: float) -> list[Task]:
        leased = self._leased()
        if all(wall < _time(task) - LEASE / 2 for task in leased):
            return []
        return [replace(task, at=max(_time(task), wall + LEASE)) for task in leased]

    def _exhausted(self, task: Task) -> Task | None:
        if task.deliveries >= MAX_UNFINISHED:
            error = f"the method that gets its outcome has crashed {task.deliveries} times"
            return replace(task, at=None, error=error)
        if task.unfinished >= MAX_UNFINISHED and task.receiver is None:
            error = f"{task.unfinished} attempts in a row have ended with their process or node"
            return _given_up(replace(task, unfinished=0, error=error), b"")
        return None

    def _begin_run(
        self, line: list[Task], wall: float, reserve: Callable[[list[Task]], bool]
    ) -> list[Task]:
        first = line[0]
        count = first.unfinished + 1
        at = wall + self._unfinished_pause(count)
        has_failed = first.failures or first.blocks or first.unfinished
        began = first.began + self.waited(first) if first.began and has_failed else wall
        first = replace(first, at=at, unfinished=count, began=began)
        tasks = [first] if has_failed else [first, *line[1:WINDOW]]
        if not reserve(tasks):
            self.lacks_room.add(first.id)
            return []
        self.running.add(first.id)
        changed = [replace(task, is_unhandled=False) for task in tasks]
        # Any request of the unfinished attempt may have killed a node, so mark them all to be sent
        # one at a time.
        if count > 1:
            suspects = (x for x in line[1:WINDOW] if not (x.is_unhandled or x.unfinished))
            changed += (replace(task, unfinished=1) for task in suspects)
        return changed

    def _unfinished_pause(self, count: int) -> float:
        return max(LEASE, PAUSES.pause(count, self.draw()))

    def _begin_delivery(self, task: Task, wall: float) -> Task:
        self.delivering.add(task.id)
        count = task.deliveries + 1
        at = wall + PAUSES.pause(count, self.draw())
        return replace(task, at=at, deliveries=count, began=task.began or wall)

    def next_time(self) -> float:
        """Return when ``begin`` has something to do, unless another event comes first."""
        times = [
            _time(line[0])
            for line in self.holder.books.lines
            if not self._is_busy(line) and line[0].id not in self.lacks_room
        ]
        return min([*times, *(_time(task) - LEASE / 2 for task in self._leased())], default=inf)

    def ran(self, attempted: Task, outcome: Outcome, wall: float) -> bool:
        """Record an attempt's outcome; return False if the task is cancelled or already over."""
        self.running.discard(attempted.id)
        task = self.holder.books.tasks.get(attempted.id)
        if task is None or task.outcome is not None or task.refusals != attempted.refusals:
            return False
        # How many earlier attempts of a saved request ended with a lost node.
        losses = 0 if task.receiver is None else max(0, task.unfinished - 1)
        task = replace(task, at=wall, unfinished=0, began=task.began or wall)
        if isinstance(outcome, ReceiverLost):
            later = wall + self._unfinished_pause(losses + 1)
            self._change(task, at=later, unfinished=losses + 1, blocks=0, error=outcome.error)
        elif isinstance(outcome, Blocked):
            # Keep the count of lost nodes, because a receiver that keeps killing its node is often
            # unreachable in between.
            self._block(replace(task, unfinished=losses), outcome.error, wall)
        elif isinstance(outcome, Failed):
            at = None if outcome.pause is None else wall + outcome.pause
            task = replace(task, error=outcome.error, frames=outcome.frames)
            self._change(task, at=at, failures=task.failures + 1, blocks=0)
        elif outcome.is_success and task.then is None:
            self.holder.books = self.holder.books.with_tasks(removed=[task.id])
        else:
            self._end(replace(task, blocks=0, error=outcome.error, frames=outcome.frames), outcome)
        return True

    def note(self, id_: str, **facts: Any) -> None:
        if (task := self.holder.books.tasks.get(id_)) is not None:
            self._change(task, **facts)

    def _block(self, task: Task, error: str, wall: float) -> None:
        count = task.blocks + 1
        at = wall + BLOCKED_PAUSES.pause(count, self.draw())
        self._change(task, at=at, blocks=count, error=error)

    def _end(self, task: Task, ended: Ended) -> None:
        data = ended.data if self._fits(len(ended.data)) else b""
        if ended.is_success:
            task = replace(task, outcome=(True, data) if data else None, on_error=None)
        else:
            task = _given_up(replace(task, failures=task.failures + 1), data)
        if task.at is not None:
            self.results[task.id] = ended
        self._change(task)

    def take_delivery(self, id_: str) -> Task | None:
        """Return the task whose ``then`` or ``on_error`` may run now, or None if cancelled."""
        if id_ not in self.delivering:
            return None
        self.delivering.remove(id_)
        return self.holder.books.tasks.get(id_)

    def undeliverable(self, task: Task, error: str, wall: float) -> None:
        """Postpone ``then`` or ``on_error``, as the method is missing or the outcome unreadable."""
        self._block(replace(task, deliveries=task.deliveries - 1), error, wall)

    def interrupt(self, wall: float) -> None:
        """Make the current attempts due again without counting them, because the key is moving."""
        for task in self.holder.books.tasks.values():
            if task.at is not None and task.id in self.running:
                self._change(task, at=wall, unfinished=max(0, task.unfinished - 1))
            elif task.at is not None and task.id in self.delivering:
                self._change(task, at=wall, deliveries=max(0, task.deliveries - 1))
        self.running.clear()
        self.delivering.clear()


def _time(task: Task) -> float:
    return inf if task.at is None else task.at


def _is_delayed(task: Task, wall: float) -> bool:
    return task.began is None and task.receiver is None and _time(task) > wall


def _given_up(task: Task, error: bytes) -> Task:
    if task.on_error is None:
        return replace(task, at=None, refusals=task.refusals + 1)
    return replace(task, outcome=(False, error))
