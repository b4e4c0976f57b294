"""The steps around each statement and commit of a fenced connection, for all libraries."""

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Self
from weakref import WeakKeyDictionary

from otpy._runtime._ending import origins
from otpy._runtime._mistakes import warning_named
from otpy._stores.postgres import sqlstate
from otpy.election._fence import leases
from otpy.election._fence.leases import Marks
from otpy.election._fence.mark import Mark, ReadOnly
from otpy.election._fence.places import (
    FENCED,
    MAY_CHANGE,
    PLACES,
    Place,
    Reach,
    find_reach,
    has_started_at,
    missing_rights,
)
from otpy.election._fence.statements import (
    first_word,
    has_query,
    is_control,
    is_one_call,
    sets_mode_first,
    text_of,
)
from otpy.election._reports import LOG
from otpy.terms.errors import BadArgument, LeaseLost, OtpyError

IDLE = 0  # libpq's transaction status when no transaction is open
NOT_WRITABLE = "25006"  # the SQLSTATE of a write in a read-only transaction
# PostgreSQL also has these two for mistakes that have nothing to do with the fence, so the guard
# looks at the failed statement too.
NOT_IN_TRANSACTION = "25001"  # the SQLSTATE of VACUUM in a transaction, or a late SET TRANSACTION
CANNOT_COMMIT = "2D000"  # the SQLSTATE of a procedure's COMMIT in its caller's transaction
MODE_IS_REFUSED = re.compile(r"SET TRANSACTION|read-write mode")  # in the server's message
ENDS = re.compile(r"\s*(COMMIT|END|ROLLBACK|ABORT)\b(?P<savepoint>(\s+\w+)?\s+TO\b)?", re.I)
PREPARES = re.compile(r"\s*PREPARE\s+TRANSACTION\b", re.I)
FLUSH = "SHOW server_version"  # fetching its row waits for a pipeline, and takes no snapshot
MISSING_RIGHTS = (
    "the role of an engine or alias lacks a right that the fence needs for %s in the database %r. "
    "Without SELECT, each transaction of a leader or job is slower. Without pg_signal_backend, a "
    "successor must wait for a frozen transaction. An administrator must run: %s"
)
EARLIER_TERM = (
    "this transaction began in an earlier term of {name!r}, so the fence has ended its connection, "
    "and it was not committed"
)

# The connection of the caller's open ``slot.transaction()``.
SLOT_CONNECTION: ContextVar[object] = ContextVar("otpy_slot_connection", default=None)
# Where each connection of a driver leads. An answer that may change is valid for one mark only.
_REACHES = WeakKeyDictionary[Any, dict[Place, tuple[Reach, Mark | ReadOnly]]]()


class Transaction:
    """What the fence remembers about the present transaction of one connection."""

    def __init__(self) -> None:
        self.marks: Marks = []
        # A rollback to a savepoint releases the locks that were taken after it, marks included.
        self.may_have_older_savepoint = True
        self.may_have_query = True  # False while the user is known to have sent no query
        self.is_committing = False

    def begin(self) -> None:
        self.marks = []
        self.may_have_older_savepoint = False
        self.may_have_query = False
        self.is_committing = False


class Guard(ABC):
    """The fence for one use of a connection. A subclass says how to talk to its library.

    ``insists`` is True if the program has called ``election.fence`` for the connection.
    """

    takes_scripts = True  # whether ``send`` can send several statements at once

    def __init__(self, driver: Any, transaction: Transaction, vendor: str, insists: bool) -> None:
        self.driver = driver
        self.transaction = transaction
        self.is_sqlite = vendor == "sqlite"
        self.insists = insists
        self.wanted: Marks = []  # the marks of the calling code, for any database

    def is_idle(self) -> bool:
        """Return whether PostgreSQL has no transaction open on the connection."""
        return bool(self.driver.info.transaction_status == IDLE)

    def has_autocommit(self) -> bool:
        """Return whether the driver sends statements without beginning a transaction."""
        return bool(self.driver.autocommit)

    def is_in_pipeline(self) -> bool:
        """Return whether psycopg sends statements without waiting for their results."""
        return bool(getattr(getattr(self.driver, "info", None), "pipeline_status", False))

    def send(self, statement: str) -> Sequence[Any]:
        """Send one of the fence's own statements past the library's hooks, and return its row."""
        # psycopg would prepare a statement that it sees often, and not every pooler supports that.
        options = {"prepare": False} if hasattr(self.driver, "prepare_threshold") else {}
        with self.driver.cursor() as cursor:
            cursor.execute(statement, **options)
            if self.is_in_pipeline():
                self.driver.execute(FLUSH, **options).fetchone()
            return values_of(cursor.fetchone()) if cursor.description else ()

    def send_async(self, statement: str, wait: Callable[[Any], Any]) -> Sequence[Any]:
        """Do the same on psycopg's ``AsyncConnection``. ``wait`` returns a coroutine's result."""
        cursor = wait(self.driver.execute(statement, prepare=False))
        if self.is_in_pipeline():
            wait(wait(self.driver.execute(FLUSH, prepare=False)).fetchone())
        return values_of(wait(cursor.fetchone())) if cursor.description else ()

    def undo(self) -> None:
        """End a transaction that has only the fence's own queries, unnoticed by the library."""
        self.driver.rollback()

    @abstractmethod
    def roll_back(self) -> None:
        """Roll back a transaction that the fence has refused."""

    def wait_for[T](self, function: Callable[..., T], *args: Any) -> T:
        """Call a function of ``leases.py`` that may block."""
        return origins.with_terms(function, *args)

    def wanting(self, marks: Marks) -> Self:
        """Set the calling code's marks, which are slow to look up again in isolated code."""
        self.wanted = [] if self.is_sqlite else marks
        return self

    # Statements and commits.

    def execute[T](self, statement: object, run: Callable[[], T]) -> T:
        """Call ``run``, which sends the user's statement. In a term, mark its transaction first."""
        text, transaction = text_of(statement), self.transaction
        if not self.is_sqlite and self.is_idle():
            transaction.begin()
            # A query inside the transaction would come before the user's SET TRANSACTION or LOCK.
            self._here()
        try:
            return run() if is_control(text) else self._execute(text, run)
        except Exception as error:
            if transaction.marks and not transaction.may_have_query:
                _explain_late_mode(error, text)
            if sqlstate(error) == NOT_WRITABLE and (refusal := self._explain_write()):
                raise refusal from error
            raise
        finally:
            if not transaction.may_have_query:
                transaction.may_have_query = has_query(text)
            end = ENDS.match(text)
            if end and (not end["savepoint"] or transaction.may_have_older_savepoint):
                transaction.marks = []

    def _execute[T](self, text: str, run: Callable[[], T]) -> T:
        marks = self.needed_marks(text)
        if not marks:
            self.transaction.may_have_query = True
            self.transaction.may_have_older_savepoint = True
            return run()
        if PREPARES.match(text):
            self.refuse_two_phases()
        if self.has_autocommit() and self.is_in_pipeline():
            raise BadArgument(
                "the fence cannot cover a pipeline with autocommit, because it does not see when "
                "that commits. Open the pipeline inside transaction.atomic() or engine.begin()"
            )
        self.check_statement(text)
        if not (self.is_idle() and self.has_autocommit()):
            if self._must_lock_first(text):
                return run()
            self.mark(marks)
        # The connection is still idle if it has autocommit. It may also be idle after the user has
        # sent COMMIT as SQL, because some drivers then begin no new transaction.
        return self._in_own_transaction(marks, text, run) if self.is_idle() else run()

    @contextmanager
    def copying(self) -> Generator[None]:
        """Fence a block in which the driver sends COPY."""
        marks = self.needed_marks()
        try:
            if marks and self.is_idle() and self.has_autocommit():
                with self._own_transaction(marks, "COPY"):
                    yield
            else:
                self.execute("COPY", lambda: None)  # this marks the user's transaction
                yield
        except Exception as error:
            if sqlstate(error) == NOT_WRITABLE and (refusal := self._explain_write()):
                raise refusal from error
            raise

    def commit(self, run: Callable[[], None]) -> None:
        """Call ``run``, which commits. A transaction that the fence refuses is rolled back."""
        try:
            marks = self.needed_marks()
            if marks and not self.is_idle():
                # The transaction may still be unmarked, if all its statements ran before the term
                # began, or were sent on the driver's own connection, which the fence does not see.
                self.mark(marks)
        except Exception:
            self.roll_back()
            raise
        self.transaction.is_committing = True
        run()

    def _must_lock_first(self, text: str) -> bool:
        """Return whether a mark would take the snapshot that the user wants after a LOCK TABLE."""
        if self.transaction.may_have_query or first_word(text) != "LOCK" or has_query(text):
            return False
        level: str = self.send("SHOW transaction_isolation")[0]
        return level != "read committed"

    def check_statement(self, text: str) -> None:  # noqa: B027 - most libraries have no more rules
        """Raise ``BadArgument`` if fenced code must not send a statement on this connection."""

    @contextmanager
    def _own_transaction(self, marks: Marks, text: str) -> Generator[None]:
        """Wrap an autocommit statement in BEGIN and COMMIT, because a mark needs a transaction."""
        self.transaction.begin()
        try:
            self.mark(marks, "BEGIN")
            yield
            origins.with_terms(leases.check, marks, "")  # as before any commit
        except BaseException:
            # The rollback fails if the connection is broken, which the first error already reports.
            with suppress(Exception):
                self.send("ROLLBACK")
            raise
        if not (first_word(text) in ("BEGIN", "START") or self.is_idle()):
            self.transaction.is_committing = True
            self.send("COMMIT")
            self.transaction.begin()

    def _in_own_transaction[T](self, marks: Marks, text: str, run: Callable[[], T]) -> T:
        """Run an autocommit statement in a transaction, or without one if it allows none."""
        try:
            with self._own_transaction(marks, text):
                return run()
        except Exception as error:
            commits = sqlstate(error) == CANNOT_COMMIT and is_one_call(text)
            if commits and self.insists:
                error.add_note(
                    "election.fence runs a leader's statements in a transaction even with "
                    "autocommit, so a procedure cannot commit by itself. Use an engine or alias "
                    "for which you do not call it."
                )
                raise
            is_single = ";" not in text.rstrip("; \n")
            if not (commits or (is_single and sqlstate(error) == NOT_IN_TRANSACTION)):
                raise
            if any(isinstance(mark, ReadOnly) for mark in marks):
                raise self._explain_write() or error from error
        LOG.info(
            "%s cannot run in a transaction, so a successor in %r would not end it",
            first_word(text),
            marks[0].name,
        )
        return run()

    # Marks.

    def needed_marks(self, text: str = "") -> Marks:
        """Return the marks that the calling code needs. Raises ``LeaseLost``, ``StoreRefused``."""
        if self.insists:
            reaches = None if self.is_sqlite else [(one, self._reach(one)) for one in self.wanted]
            origins.with_terms(leases.insist, reaches, text)
        if marks := self._here():
            origins.with_terms(leases.check, marks, text)
        return marks

    def mark(self, marks: Marks, *first: str) -> None:
        """Give the transaction the marks that it lacks. Raises ``LeaseLost``, ``StoreRefused``.

        ``first`` are statements to send before the first mark.
        """
        for mark in marks:
            if mark in self.transaction.marks:
                continue
            if isinstance(mark, ReadOnly):
                self._send_all(*first, mark.statement)
            else:
                self._lock_and_check(mark, first)
            first = ()
            self.transaction.marks.append(mark)

    def _lock_and_check(self, mark: Mark, first: Sequence[str]) -> None:
        is_blind = self._reach(mark) == "blind" and not self.insists
        try:
            self._send_all(*first, *([mark.blind_statement] if is_blind else mark.statements))
        except Exception as error:
            refusal: OtpyError | None
            if refusal := self.wait_for(leases.explain_refusal, mark, sqlstate(error)):
                raise refusal from error
            raise
        if is_blind:
            self.wait_for(leases.confirm, mark)
        origins.with_terms(leases.check, [mark], "")

    def _send_all(self, *statements: str) -> None:
        for message in ["; ".join(statements)] if self.takes_scripts else statements:
            self.send(message)

    # The connection's database.

    def _here(self) -> Marks:
        """Return the wanted marks whose database this connection leads to."""
        return [mark for mark in self.wanted if self._reach(mark) in FENCED]

    def _reach(self, mark: Mark | ReadOnly) -> Reach:
        known = _REACHES.setdefault(self.driver, {})
        reach, asked_for = known.get(mark.place, (None, None))
        if reach is None or (reach in MAY_CHANGE and asked_for != mark):
            reach = self._inquire(find_reach, mark.place)
            known[mark.place] = reach, mark
        return reach

    def _inquire[T](self, find: Callable[..., T], place: Place) -> T:
        was_idle = self.is_idle()
        try:
            return find(self.send, place, partial(self.wait_for, has_started_at, place))
        finally:
            if was_idle and not self.is_idle():
                with suppress(Exception):  # the user's statement reports a broken connection
                    self.undo()

    def check_rights(self, checked: set[Place]) -> None:
        """Log the rights that this connection lacks, unless a transaction is open."""
        if not self.is_idle():
            return
        for place in PLACES.copy() - checked:
            checked.add(place)
            with suppress(Exception):  # code outside a term must not fail because of the fence
                if grants := self._inquire(missing_rights, place):
                    where = place.table, place.database
                    LOG.warning(
                        MISSING_RIGHTS, *where, grants, extra=warning_named("missing_fence_right")
                    )

    # Errors.

    def refuse_two_phases(self) -> None:
        if self.needed_marks():
            raise BadArgument(
                "the fence cannot cover a two-phase transaction, which outlives its connection. "
                "Use an ordinary transaction, or give up the fence by holding the election or the "
                "ledger in another database. A leader can then check its lease.token instead"
            )

    def _explain_write(self) -> LeaseLost | None:
        former = (mark for mark in self.transaction.marks if isinstance(mark, ReadOnly))
        return next((origins.with_terms(leases.explain_write, mark) for mark in former), None)

    def explain_disconnect(self, error: BaseException) -> LeaseLost | None:
        """Return ``LeaseLost`` for a broken connection, or None to let ``error`` propagate."""
        known = _REACHES.get(self.driver, {})
        marks = [mark for mark in self.wanted if known.get(mark.place, ("",))[0] in FENCED]
        if not marks:
            return None
        present = {mark.name for mark in marks}
        for mark in self.transaction.marks:
            if isinstance(mark, Mark) and mark.name in present and mark not in marks:
                return LeaseLost(EARLIER_TERM.format(name=mark.name))
        lost = self.wait_for(leases.explain_disconnect, marks, self.transaction.is_committing)
        if lost is None and self.transaction.marks:
            error.add_note(
                f"This transaction belonged to a term in {self.transaction.marks[0].name!r}. If "
                "that term is over, the next leader has ended the connection."
            )
        return lost


def _explain_late_mode(error: BaseException, text: str) -> None:
    """Add a note if a statement could not set a mode. The mark must be the only earlier query."""
    is_late = sqlstate(error) == NOT_IN_TRANSACTION and MODE_IS_REFUSED.search(str(error))
    if is_late and sets_mode_first(text):
        error.add_note(
            "The fence (election.fence) has sent a query of its own before this statement. Send "
            "SET TRANSACTION first and by itself, and the fence lets it pass. Or set the isolation "
            "level on your engine or connection."
        )


def values_of(row: Any) -> Sequence[Any]:
    """Return the values of a row, even if the connection returns its rows as dicts."""
    return list(row.values()) if isinstance(row, dict) else row  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def unsupported(what: str) -> BadArgument:
    return BadArgument(
        "the fence works with PostgreSQL, through psycopg, psycopg2, asyncpg or pg8000, and with "
        f"SQLite, but not with {what}. Instead, send election.lease().token with your writes, and "
        "let the database refuse a token that is lower than the highest that it has seen"
    )
