"""The steps around each statement and commit of a fenced connection, for all libraries."""

import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TypeVar

from otpy._stores.postgres import sqlstate
from otpy.election._fence import leases
from otpy.election._fence.followers import warn_of_write
from otpy.election._fence.mark import Mark
from otpy.election._fence.side_effects import (
    NOT_IN_TRANSACTION,
    explain_late_mode,
    explain_refused_commit,
)
from otpy.election._fence.statements import has_query
from otpy.runtime._ending import origins
from otpy.terms.errors import BadArgument, LeaseLost, OtpyError

T = TypeVar("T")

IDLE = 0  # libpq's transaction status when no transaction is open
# Single statements that neither write nor lock. A former leader must be able to roll back, and
# PostgreSQL refuses SET TRANSACTION after the mark.
NEEDS_NO_MARK = re.compile(r"\s*(BEGIN|START|SET|SHOW|ROLLBACK|RELEASE)\b[^;]*[;\s]*\Z", re.I)
BEGINS = re.compile(r"\s*(BEGIN|START)\b", re.I)
ENDS = re.compile(r"\s*(COMMIT|END|ROLLBACK|ABORT)\b(?P<savepoint>(\s+\w+)?\s+TO\b)?", re.I)
PREPARES = re.compile(r"\s*PREPARE\s+TRANSACTION\b", re.I)
USE_THE_TOKEN = (
    "Instead, send election.lease().token with your writes, and let the database refuse a token "
    "that is lower than the highest that it has seen"
)


class Transaction:
    """What the fence remembers about the present transaction of one connection."""

    def __init__(self) -> None:
        self.marks: list[Mark] = []
        # A rollback to a savepoint releases the locks that were taken after it, marks included.
        self.may_have_older_savepoint = True
        self.may_have_query = True  # False while the user is known to have sent no query
        self.is_committing = False

    def begin(self) -> None:
        """Reset this record for the connection's next transaction."""
        self.marks = []
        self.may_have_older_savepoint = False
        self.may_have_query = False
        self.is_committing = False


class Guard(ABC):
    """The fence for one use of a connection. A subclass says how to talk to its library."""

    def __init__(self, transaction: Transaction, is_sqlite: bool) -> None:
        self.transaction = transaction
        self.is_sqlite = is_sqlite

    @abstractmethod
    def is_idle(self) -> bool:
        """Return whether PostgreSQL has no transaction open on the connection."""

    @abstractmethod
    def has_autocommit(self) -> bool:
        """Return whether the driver sends statements without beginning a transaction."""

    @abstractmethod
    def send(self, statement: str) -> None:
        """Send one of the fence's own statements, bypassing the library's hooks."""

    @abstractmethod
    def roll_back(self) -> None:
        """Roll the transaction back through the driver."""

    def wait_for(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function of ``leases.py`` that may block."""
        return origins.with_terms(function, *args)

    def execute(self, statement: object, run: Callable[[], T]) -> T:
        """Call ``run``, which sends the user's statement. In a term, mark its transaction first."""
        text = str(statement)
        transaction = self.transaction
        if not self.is_sqlite and self.is_idle():
            transaction.begin()
        try:
            if NEEDS_NO_MARK.match(text):
                return run()
            warn_of_write(statement)
            marks = self.check_leases()
            if not marks:
                transaction.may_have_query = True
                transaction.may_have_older_savepoint = True
                return run()
            if PREPARES.match(text):
                self.refuse_two_phases()
            if not (self.is_idle() and self.has_autocommit()):
                self.mark(marks)
            # The connection is still idle if it has autocommit. It may also be idle after the user
            # has sent COMMIT as SQL, because some drivers then begin no new transaction.
            return self._in_own_transaction(marks, statement, run) if self.is_idle() else run()
        except Exception as error:
            if transaction.marks and not transaction.may_have_query:
                explain_late_mode(error, statement)
            raise
        finally:
            if not transaction.may_have_query:
                transaction.may_have_query = has_query(statement)
            end = ENDS.match(text)
            if end and (not end["savepoint"] or transaction.may_have_older_savepoint):
                transaction.marks = []

    def commit(self, run: Callable[[], None]) -> None:
        """Call ``run``, which commits. A transaction that the fence refuses is rolled back."""
        try:
            marks = self.check_leases()
            if marks and not self.is_idle():
                # The transaction may still be unmarked, if all its statements ran before the term
                # began, or were sent through COPY, which the fence does not see.
                self.mark(marks)
        except Exception:
            self.roll_back()
            raise
        self.transaction.is_committing = True
        run()

    def check_leases(self) -> list[Mark]:
        """Return the marks that the calling code needs. Raises ``LeaseLost``."""
        return origins.with_terms(leases.check, self.is_sqlite)

    def mark(self, marks: list[Mark]) -> None:
        """Give the transaction the marks that it lacks. Raises ``LeaseLost``, ``StoreRefused``."""
        for mark in marks:
            if mark in self.transaction.marks:
                continue
            try:
                self.send(mark.statement)
            except Exception as error:
                refusal: OtpyError | None
                if refusal := self.wait_for(leases.explain_refusal, mark, sqlstate(error)):
                    raise refusal from error
                raise
            self.check_leases()
            self.transaction.marks.append(mark)

    def refuse_two_phases(self) -> None:
        """Refuse a two-phase transaction with ``BadArgument`` if the calling code is fenced."""
        if self.check_leases():
            raise BadArgument(
                "election.fence cannot cover a two-phase transaction, which outlives its "
                f"connection. {USE_THE_TOKEN}"
            )

    def explain_disconnect(self, error: BaseException) -> LeaseLost | None:
        """Return ``LeaseLost`` for a broken connection, or None to let ``error`` propagate."""
        lost = self.wait_for(leases.explain_disconnect, self.transaction.is_committing)
        if lost is None and self.transaction.marks:
            error.add_note(
                f"This transaction belonged to a term in {self.transaction.marks[0].name!r}. If "
                "that term is over, the next leader has ended the connection."
            )
        return lost

    def _in_own_transaction(self, marks: list[Mark], statement: object, run: Callable[[], T]) -> T:
        """Wrap an autocommit statement in BEGIN and COMMIT, because a mark needs a transaction."""
        text = str(statement)
        self.transaction.begin()
        try:
            self.send("BEGIN")
            self.mark(marks)
            result = run()
        except BaseException as error:
            # The rollback fails if the connection is broken, which ``error`` already reports.
            with suppress(Exception):
                self.send("ROLLBACK")
            explain_refused_commit(error, statement)
            if sqlstate(error) != NOT_IN_TRANSACTION or ";" in text.rstrip("; \n"):
                raise
        else:
            if not (BEGINS.match(text) or self.is_idle()):
                self.transaction.is_committing = True
                self.send("COMMIT")
                self.transaction.begin()
            return result
        origins.with_terms(leases.warn_of_maintenance)
        return run()


def send_unprepared(connection: Any, statement: str) -> None:
    """Send a statement on a blocking connection of psycopg or psycopg2.

    psycopg would prepare a statement that it sees often, and not every pooler supports that.
    """
    options = {"prepare": False} if hasattr(connection, "prepare_threshold") else {}
    with connection.cursor() as cursor:
        cursor.execute(statement, **options)


def unsupported(what: str) -> BadArgument:
    """Return the error for a database or driver that cannot be fenced."""
    return BadArgument(
        "election.fence works with PostgreSQL, through psycopg, psycopg2 or asyncpg, and with "
        f"SQLite, but not with {what}. {USE_THE_TOKEN}"
    )
