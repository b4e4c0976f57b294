"""What a key needs of its store, which is the horde's table or the callbacks of its class.

A write succeeds only if the store still has the version that this process knows. So a process that
has been replaced, for example during a split, learns of that at its next save. A write that raises
may have succeeded all the same, and the next one finds that out.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Any, ClassVar, NamedTuple

from otpy.horde._storage._machines.books import NO_BOOKS, Books
from otpy.horde._storage._machines.gate import Alarm, Snapshot
from otpy.horde._storage.job import Job
from otpy.terms.errors import OtpyError, StoreError

GIVEN_UP = "the store has not answered in the time that the process had to stop"
DATA_ERRORS = ("IntegrityError", "DataError")  # PEP 249 gives each driver classes with these names
Maybe = tuple[Any] | tuple[()]  # a state or none; None itself is a state


class Refused(OtpyError):
    """The store works, but cannot hold this state or cannot read this row.

    ``advice`` is not part of the text, which several reports of one failure repeat.
    """

    def __init__(self, cause: str, advice: str | None = None) -> None:
        super().__init__(cause)
        self.advice = advice

    @property
    def with_advice(self) -> str:
        """The text for the caller, and for one line of the log."""
        return str(self) if self.advice is None else f"{self}. {self.advice}"


class Rejected(StoreError):
    """A save has failed although the store can be read. That may or may not pass."""

    @property
    def is_violation(self) -> bool:
        """True if the database's driver has objected to the data, as for a violated constraint."""
        return any(one.__name__ in DATA_ERRORS for one in type(self.__cause__).__mro__)


class Superseded(OtpyError):
    """The store has a version that another process may have saved."""


class Known(NamedTuple):
    """The version that the store has, unless one of the ``attempts`` since has succeeded."""

    version: Any
    attempts: tuple[Any, ...] = ()


class Loaded(NamedTuple):
    """A saved state. ``data`` is its encoding in the table."""

    state: Any
    alarm: Alarm
    data: bytes | None = None
    books: Books = NO_BOOKS


class Resumed(NamedTuple):
    """What a hand-off has besides the latest state."""

    alarm: Alarm
    earlier_states: Sequence[Any] = ()
    books: Books = NO_BOOKS


class Store(ABC):
    """The store of one process. The methods wait for it, and raise ``StoreError`` if it fails."""

    is_table: ClassVar[bool]

    def __init__(self, known: Known) -> None:
        self.known = known
        self.job: Job | None = None
        self.has_given_up = False
        self.doubt: str | None = None  # why callers cannot be told that the latest save was theirs

    @abstractmethod
    def load(self) -> Loaded | None:
        """Return the saved state. Raises ``Refused`` for a row that cannot be read."""

    @abstractmethod
    def encoded(self, state: Any) -> bytes | None:
        """Return the ``data`` of a snapshot. Raises ``Refused``."""

    @abstractmethod
    def save(self, snapshot: Snapshot, live: Maybe) -> None:
        """Save a snapshot, whose state may be at hand. Raises ``Refused`` and ``Superseded``."""

    def save_same_state(self, snapshot: Snapshot, live: Maybe) -> None:
        """Do as ``save`` for a snapshot that changes only the alarm or the books."""
        self.save(snapshot, live)

    def prepare(self, data: bytes | None) -> None:  # noqa: B027 - only the table needs it
        """Run the user's code that a later save of this ``data`` needs. Raises ``Refused``."""

    def delete(self, books: Books) -> None:
        """Remove the row, which has these books. Only the table can. Raises as ``save``."""
        raise NotImplementedError

    @abstractmethod
    def knowledge(self, known: Known, latest: Snapshot, earlier: Iterable[Any]) -> tuple[Any, ...]:
        """Return the end of a hand-off."""

    @abstractmethod
    def resume(self, knowledge: tuple[Any, ...]) -> Resumed | None:
        """Go on from the end of a hand-off; return None if that is not about this store."""

    def use(self, module: Any) -> None:  # noqa: B027 - only callbacks need it
        """Note the instance of the user's class, which ``sys.change_code`` may replace."""

    def new_job(self, subject: Any) -> Job:
        """Return a wait that ``give_up`` can end."""
        if self.has_given_up:
            raise StoreError(GIVEN_UP)
        job = self.job = Job(subject)
        return job

    def give_up(self) -> None:
        """Wait no longer, because the process must stop; from any thread. A callback runs on."""
        self.has_given_up = True
        if (job := self.job) is not None:
            job.finish(StoreError(GIVEN_UP))


def digest_of(data: bytes | None) -> bytes | None:
    """Return a short form of an encoded state."""
    return None if data is None else blake2b(data, digest_size=16).digest()
