"""What otpy saves in a key's row beside the state: unfinished tasks, and the latest receipts.

Nothing here is changed in place, so a snapshot keeps the books as they were. Times are seconds
since 1970. The order of the fields of ``Task`` and ``Receipt`` is a stored format.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

TROUBLE = 3  # attempts in a row that were blocked or did not finish, and make a task a problem
Sender = tuple[str, bytes]  # the horde of a key that has sent a request, and its row's identity


class Task(Struct, frozen=True, array_like=True):
    """A function to run, or a request to send. A timer is a task that begins with its outcome."""

    id: str
    name: str
    work: bytes  # the encoded function with its arguments, or the receiver with the request
    then: bytes | None  # the encoded request that gets the result
    on_error: bytes | None
    at: float | None  # of the next attempt; None once it has failed for good
    receiver: bytes | None = None  # the same for all requests to one key
    began: float | None = None  # when the first attempt did
    failures: int = 0  # attempts that have ended with an error
    unfinished: int = 0  # attempts since the last one that has ended
    blocks: int = 0  # attempts in a row that lacked their code or their receiver
    outcome: tuple[bool, bytes] | None = None  # whether it has succeeded; the result or the error
    deliveries: int = 0  # attempts to give the outcome to the key
    error: str | None = None  # the text of the latest one
    refusals: int = 0  # each makes a request need a new id
    # A node of otpy 0.5 ignores the following fields, and drops them when it saves the row.
    frames: str | None = None  # the end of the traceback of its final failure
    is_unhandled: bool = False  # True while it is certain that a request has not been handled
    trace: str | None = None  # the ``traceparent`` header of the callback that has added it

    @property
    def request_id(self) -> str:
        """The id under which the receiver keeps its receipt."""
        return f"task {self.id} {self.refusals}"

    @property
    def size(self) -> int:
        """The bytes that depend on the user's values."""
        parts = self.work, self.then, self.on_error, self.outcome and self.outcome[1]
        return sum(len(part) for part in parts if part)

    @property
    def is_troubled(self) -> bool:
        """True if it has failed or makes no progress. The latest attempt may still be running."""
        ended = max(self.unfinished, self.deliveries) - 1
        return self.at is None or max(self.blocks, ended) >= TROUBLE


class Receipt(Struct, frozen=True, array_like=True):
    """The proof that a request with an id was handled."""

    at: float
    fingerprint: bytes
    sender: Sender | None  # of a saved request
    reply: bytes | None = None  # None until there is one; empty if it cannot be stored


class Books(Struct, frozen=True, eq=False, dict=True):
    """The books of one key. Tasks are in the order in which they were added."""

    tasks: Mapping[str, Task] = {}
    receipts: Mapping[str, Receipt] = {}
    is_deleting: bool = False  # True if the key is deleted as soon as it has no tasks
    edits: int = 0  # counts the changes that callbacks have made; it is not stored

    @property
    def is_empty(self) -> bool:
        """True if the row needs only the state."""
        return not (self.tasks or self.receipts or self.is_deleting)

    @cached_property
    def lines(self) -> list[list[Task]]:
        """The tasks that have not failed. Requests to one key stand in one line, others alone."""
        lines: dict[object, list[Task]] = {}
        for task in self.tasks.values():
            if task.at is not None:
                is_sending = task.receiver is not None and task.outcome is None
                lines.setdefault(task.receiver if is_sending else task.id, []).append(task)
        return [*lines.values()]

    @property
    def wakes_at(self) -> float | None:
        """When the key needs a process."""
        if self.is_deleting and not self.tasks:
            return 0.0
        return min((line[0].at or 0.0 for line in self.lines), default=None)

    def with_tasks(self, changed: Iterable[Task] = (), removed: Iterable[str] = ()) -> "Books":
        """Return the books with these changes."""
        tasks = {**self.tasks, **{task.id: task for task in changed}}
        for id_ in removed:
            del tasks[id_]
        return replace(self, tasks=tasks)

    def with_receipt(self, id_: str, receipt: Receipt) -> "Books":
        """Return the books with a new or completed receipt."""
        return replace(self, receipts={**self.receipts, id_: receipt}, edits=self.edits + 1)

    def edited(self) -> "Books":
        """Return the books with the mark that a callback has changed them."""
        return replace(self, edits=self.edits + 1)


NO_BOOKS = Books()
