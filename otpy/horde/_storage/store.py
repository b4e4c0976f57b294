"""The interface of a durable server's store: the horde's table, or the callbacks of its class.

A write succeeds only if the store still has the version that this process knows. A process that has
been replaced, for example during a network split, therefore finds out at its next save. A write
that raises may still have succeeded, which the next write detects.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Any, ClassVar, NamedTuple

from otpy.horde._storage._machines.books import NO_BOOKS, Books
from otpy.horde._storage._machines.gate import Alarm, Snapshot
from otpy.horde._storage.job import Job
from otpy.terms.errors import OtpyError, StoreError

GIVEN_UP = "the store has not answered before the server's time to stop ran out"
# The errors for bad data. PEP 249 gives them the same class names in every driver.
DATA_ERRORS = ("IntegrityError", "DataError")
Maybe = tuple[Any] | tuple[()]  # ``(state,)`` or ``()``, because None is a valid state


class Refused(OtpyError):
    """The store works, but cannot hold this state or cannot read this row.

    ``advice`` is kept out of the error's text, because several reports of one failure repeat that
    text, and the advice should appear only once.
    """

    def __init__(self, cause: str, advice: str | None = None) -> None:
        super().__init__(cause)
        self.advice = advice

    @property
    def with_advice(self) -> str:
        return str(self) if self.advice is None else f"{self}. {self.advice}"


class Rejected(StoreError):
    """A save has failed although the store can be read. A retry may or may not succeed."""

    @property
    def is_violation(self) -> bool:
        """True if the database's driver has objected to the data, as for a violated constraint."""
        return any(one.__name__ in DATA_ERRORS for one in type(self.__cause__).__mro__)


class Superseded(OtpyError):
    """The store has a version that another process may have saved."""


class Known(NamedTuple):
    """The last version known to be stored, and the later writes whose outcome is unknown."""

    version: Any
    attempts: tuple[Any, ...] = ()


class Loaded(NamedTuple):
    """A saved state. ``data`` is its encoding in the table."""

    state: Any
    alarm: Alarm
    data: bytes | None = None
    books: Books = NO_BOOKS


class Resumed(NamedTuple):
    """What a process inherits from its predecessor in addition to the latest state."""

    alarm: Alarm
    earlier_states: Sequence[Any] = ()
    books: Books = NO_BOOKS


class Store(ABC):
    """The store of one process. The methods block, and raise ``StoreError`` if the store fails."""

    is_table: ClassVar[bool]

    def __init__(self, known: Known) -> None:
        self.known = known
        self.job: Job | None = None
        self.has_given_up = False
        # If set, the reason why it is unknown whether this process wrote the latest version.
        self.doubt: str | None = None

    @abstractmethod
    def load(self) -> Loaded | None:
        """Return the saved state. Raises ``Refused`` for a row that cannot be read."""

    @abstractmethod
    def encoded(self, state: Any) -> bytes | None:
        """Encode ``state`` for ``Snapshot.data``. Raises ``Refused``."""

    @abstractmethod
    def save(self, snapshot: Snapshot, live: Maybe) -> None:
        """Save a snapshot.

        ``live`` holds the snapshot's state as an object, if that is still available. Raises
        ``Refused`` and ``Superseded``.
        """

    def save_same_state(self, snapshot: Snapshot, live: Maybe) -> None:
        """Like ``save``, for a snapshot in which only the alarm, tasks or receipts have changed."""
        self.save(snapshot, live)

    def prepare(self, data: bytes | None) -> None:  # noqa: B027 - only TableStore overrides this
        """Run the user's code that a later save of this ``data`` needs. Raises ``Refused``."""

    @abstractmethod
    def knowledge(self, known: Known, latest: Snapshot, earlier: Iterable[Any]) -> tuple[Any, ...]:
        """Return what a successor needs to continue saving, as the last fields of a hand-off."""

    @abstractmethod
    def resume(self, knowledge: tuple[Any, ...]) -> Resumed | None:
        """Continue from the result of a predecessor's ``knowledge``.

        Return None if the predecessor used a different kind of store.
        """

    def use(self, module: Any) -> None:  # noqa: B027 - only CallbackStore overrides this
        """Note the instance of the user's class, which ``sys.change_code`` may replace."""

    def new_job(self, subject: Any) -> Job:
        if self.has_given_up:
            raise StoreError(GIVEN_UP)
        job = self.job = Job(subject)
        return job

    def give_up(self) -> None:
        """Cancel the current job and all later jobs, because the process must stop.

        Any thread may call this. A callback that is already running is not interrupted.
        """
        self.has_given_up = True
        if (job := self.job) is not None:
            job.finish(StoreError(GIVEN_UP))


def digest_of(data: bytes | None) -> bytes | None:
    return None if data is None else blake2b(data, digest_size=16).digest()
