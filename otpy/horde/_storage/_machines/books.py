"""A durable server's *books*: the unfinished tasks and recent receipts saved with its state.

All values here are immutable, so later changes do not affect the books in a snapshot. Times are
seconds since 1970. ``Task`` and ``Receipt`` are stored by position, so do not reorder their fields.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

# A task is reported as stuck after this many consecutive blocked or unfinished attempts.
TROUBLE = 3
# The server that sent a saved request: the name of its horde, and the identity of its row.
Sender = tuple[str, bytes]


class Task(Struct, frozen=True, array_like=True):
    """A saved task: a function to run, or a request to send to another server.

    A timer is a task whose ``outcome`` is set from the start, so only the delivery remains to be
    done.
    """

    id: str
    name: str
    work: bytes  # the encoded function with its arguments, or the receiver with the request
    then: bytes | None  # the encoded request that delivers the result to the server
    on_error: bytes | None
    at: float | None  # the time of the next attempt; None if the task has failed for good
    receiver: bytes | None = None  # identifies the server to which a saved request goes
    began: float | None = None  # the time of the first attempt
    failures: int = 0  # attempts that have ended with an error
    unfinished: int = 0  # consecutive attempts that began, but whose end was never saved
    # The number of consecutive attempts for which the task's code or receiver was unavailable.
    blocks: int = 0
    outcome: tuple[bool, bytes] | None = None  # (True, encoded result) or (False, encoded error)
    deliveries: int = 0  # attempts to deliver the outcome to ``then`` or ``on_error``
    error: str | None = None  # the text of the latest error
    # How often the task has failed for good. The count is part of ``request_id``, so that the
    # receiver handles a retry as a new request instead of repeating the saved failure.
    refusals: int = 0
    # Rows that otpy 0.5 has saved lack the following fields.
    frames: str | None = None  # the end of the traceback of the task's latest failure
    # True while it is certain that the receiver has not handled the saved request.
    is_unhandled: bool = False
    trace: str | None = None  # the ``traceparent`` header of the callback that added the task

    @property
    def request_id(self) -> str:
        """The id with which a saved request is sent, so that the receiver recognizes a retry."""
        return f"task {self.id} {self.refusals}"

    @property
    def size(self) -> int:
        parts = self.work, self.then, self.on_error, self.outcome and self.outcome[1]
        return sum(len(part) for part in parts if part)

    @property
    def is_troubled(self) -> bool:
        """True if the task has failed for good or makes no progress.

        The latest attempt is not counted as unfinished, because it may still be running.
        """
        ended = max(self.unfinished, self.deliveries) - 1
        return self.at is None or max(self.blocks, ended) >= TROUBLE


class Receipt(Struct, frozen=True, array_like=True):
    """The record that a request with an id was handled, from which a retry is answered."""

    at: float
    fingerprint: bytes
    sender: Sender | None  # the server that sent a saved request; None for a plain call
    # The encoded reply. None until the server replies, and empty if the reply cannot be stored.
    reply: bytes | None = None


class Books(Struct, frozen=True, eq=False, dict=True):
    tasks: Mapping[str, Task] = {}
    receipts: Mapping[str, Receipt] = {}
    is_deleting: bool = False  # True if the server is to be deleted once its tasks are done
    edits: int = 0  # how often callbacks have changed the tasks or receipts; not stored

    @property
    def is_empty(self) -> bool:
        return not (self.tasks or self.receipts or self.is_deleting)

    @cached_property
    def lines(self) -> list[list[Task]]:
        """The tasks that have not failed, grouped into queues that run in order.

        The undelivered requests to one receiver share a queue. Every other task has its own.
        """
        lines: dict[object, list[Task]] = {}
        for task in self.tasks.values():
            if task.at is not None:
                is_sending = task.receiver is not None and task.outcome is None
                lines.setdefault(task.receiver if is_sending else task.id, []).append(task)
        return [*lines.values()]

    @property
    def wakes_at(self) -> float | None:
        """The time at which the server must next run, for a task or for its deletion."""
        if self.is_deleting and not self.tasks:
            return 0.0
        return min((line[0].at or 0.0 for line in self.lines), default=None)

    def with_tasks(self, changed: Iterable[Task] = (), removed: Iterable[str] = ()) -> "Books":
        tasks = {**self.tasks, **{task.id: task for task in changed}}
        for id_ in removed:
            del tasks[id_]
        return replace(self, tasks=tasks)

    def with_receipt(self, id_: str, receipt: Receipt) -> "Books":
        return replace(self, receipts={**self.receipts, id_: receipt}, edits=self.edits + 1)

    def edited(self) -> "Books":
        return replace(self, edits=self.edits + 1)


NO_BOOKS = Books()
