"""What the node knows about the terms of the code that sends a statement.

The public functions are called through ``origins.with_terms``, so they also serve isolated code.
"""

import time
from abc import ABC, abstractmethod
from itertools import takewhile

from otpy._behaviours._singleton.name_term import NameTerm
from otpy._runtime._ending.term import Term
from otpy._stores.postgres import NO_RIGHT, NO_SCHEMA, NO_TABLE
from otpy.election._elector import ElectedTerm, FormerTerm
from otpy.election._fence.mark import NOT_THE_HOLDER, Mark, ReadOnly
from otpy.election._fence.places import FENCED, Reach
from otpy.election._fence.statements import is_write
from otpy.election._fence.sweep import RIGHT_TO_LIST
from otpy.election._messages import CheckHolder
from otpy.election._stand_ins import stand_in
from otpy.terms._doubling import Doubling
from otpy.terms.errors import LeaseLost, OtpyError, StoreRefused
from otpy.terms.names import Global
from otpy.terms.texts import shown

RENEWAL_TIMEOUT = 2.0  # seconds to wait, after an error, for a renewal that proves the term valid
PAUSES = Doubling(0.002, 0.1)  # seconds between two polls for that renewal
REFUSED = "so the fence refuses its transactions"
SHARED_HELPER = (
    "If this code also serves others, as a background writer does, start it when your program "
    "starts, and not from the job"
)

Marks = list[Mark | ReadOnly]


class Claim(Term, ABC):
    """A term that rests on a row instead of an election, as that of a cron job does."""

    __slots__ = ("fence",)

    @abstractmethod
    def is_confirmed(self) -> bool:
        """Ask the database whether the row still names this claim. Raises ``StoreError``."""

    @abstractmethod
    def lost(self, consequence: str) -> LeaseLost:
        """Return the error for code that goes on after the claim's end."""


def marks_of(terms: list[Term]) -> Marks:
    """Return the marks that the calling code needs on connections to their databases."""
    if not terms:  # each statement of a web request comes here
        return []
    return [term.fence for term in _fenced(terms) if isinstance(term.fence, Mark | ReadOnly)]


def check(terms: list[Term], marks: Marks, text: str) -> None:
    """Raise ``LeaseLost`` or ``StoreRefused`` unless the terms of these marks allow a statement."""
    for term in _fenced(terms):
        if term.fence in marks:
            _check(term, text)


def insist(terms: list[Term], reaches: list[tuple[Mark, Reach]] | None, text: str) -> None:
    """Refuse a leader that a connection cannot fence. ``reaches`` is None for SQLite."""
    fenced = _fenced(terms)
    for term in fenced:
        if term.fence == "stand_in" or (term.fence == "sqlite" and reaches is None):
            _check(term, text)
        elif isinstance(term, ElectedTerm):
            reach = next((one for mark, one in reaches or () if mark == term.fence), "elsewhere")
            if reach not in FENCED:
                raise _unfenced(term, is_replica=reach == "replica")
    if reaches is not None and not any(term.is_elected for term in terms):
        for term in terms:
            # A framework's tests have no cluster whose database could grant a lease.
            if _is_ticking(term) and stand_in(shown(term.name), 1.0) is None:
                raise _unfenced(term, is_replica=False)


def confirm(terms: list[Term], mark: Mark) -> None:
    """Raise ``LeaseLost`` unless one of otpy's own connections finds that a mark's term lasts."""
    for term in _fenced(terms):
        # After a resignation no renewal follows, so only the node's clock can tell.
        has_resigned = isinstance(term, ElectedTerm) and term.record.why == "resigned"
        if term.fence == mark and not (has_resigned or _is_confirmed(term)):
            raise _lost(term, REFUSED)


def explain_refusal(terms: list[Term], mark: Mark, sqlstate: str | None) -> OtpyError | None:
    """Return the error to raise when a mark's statement fails, or None to keep the driver's."""
    work = f"the work for {shown(mark.name)} cannot be fenced"
    if sqlstate == NO_RIGHT:
        return StoreRefused(
            f"{work}, because the role of this connection lacks a right. The owner must run: "
            f"{mark.place.right_to_read('...')} The role also needs two rights that it has unless "
            "they were revoked: USAGE on the language plpgsql, and EXECUTE on "
            "pg_advisory_xact_lock_shared(bigint)"
        )
    if sqlstate not in (NOT_THE_HOLDER, NO_TABLE, NO_SCHEMA):
        return None
    for term in _fenced(terms):
        if term.fence == mark and not _is_confirmed(term):
            return _lost(term, REFUSED)
    return StoreRefused(
        f"{work}, because this transaction does not see its row in {mark.table}. The transaction "
        "probably has an old snapshot: with REPEATABLE READ or SERIALIZABLE, begin each "
        "transaction during the term. Or the connection leads to a restored copy of the database"
    )


def explain_write(terms: list[Term], mark: ReadOnly) -> LeaseLost | None:
    """Return the error for a write that the database has refused in a former leader."""
    former = (term for term in terms if isinstance(term, FormerTerm) and term.fence == mark)
    return next((term.refusal() for term in former), None)


def explain_disconnect(terms: list[Term], marks: Marks, was_commit: bool) -> LeaseLost | None:
    """Return the error for a broken connection, or None unless a term is known to be over."""
    for term in _fenced(terms):
        if isinstance(term.fence, Mark) and term.fence in marks and _is_known_over(term):
            if was_commit:
                outcome = "Its transaction was rolled back, or committed before a successor began"
            else:
                outcome = "Its transaction was not committed"
            return _lost(term, f"and its connection has been ended. {outcome}")
    return None


def _fenced(terms: list[Term]) -> list[Term]:
    """Return the terms that may need a fence, up to the first term of ``election.once``.

    The function of ``election.once`` is not fenced, even if it runs within a leader's term.
    """
    return [
        term
        for term in takewhile(lambda term: term.is_leadership or not term.is_elected, terms)
        if not isinstance(term, FormerTerm) or term.applies
    ]


def _check(term: Term, text: str) -> None:
    if isinstance(term, FormerTerm):
        if is_write(text):
            raise term.refusal()
    elif not (term.is_exclusive() if isinstance(term, ElectedTerm) else term.is_valid()):
        raise _lost(term, REFUSED)
    elif isinstance(term.fence, Mark) and not term.fence.is_swept:
        raise StoreRefused(
            f"the election {shown(term.name)} cannot be fenced, because its role may not look for "
            f"the transactions of former leaders. An administrator must {RIGHT_TO_LIST}"
        )


def _is_ticking(term: Term) -> bool:
    ticker = getattr(term.holder.server, "ticker", None)
    is_global = isinstance(term, NameTerm) and isinstance(term.given, Global)
    return is_global and ticker is not None and ticker.is_running


def _unfenced(term: Term, is_replica: bool) -> StoreRefused:
    leader = f"the leader of {shown(term.name)} cannot be fenced"
    if is_replica:
        return StoreRefused(
            f"{leader} on a replica. Fence only the primary, and read from the replica through an "
            "engine or alias for which you do not call election.fence"
        )
    where = f", which is {term.fence.database!r}" if isinstance(term.fence, Mark) else ""
    return StoreRefused(
        f"{leader}, because election.fence was called for another database than the one that "
        f"elects it{where}. Elect it with election.in_database({shown(term.name)}, URL), or in "
        "Django with DatabaseElection, and stop the old nodes first, because in a rolling deploy "
        "both elections would have a leader. Or remove the call, and check lease.token in your "
        "writes"
    )


def _lost(term: Term, consequence: str) -> LeaseLost:
    if isinstance(term, Claim):
        return term.lost(consequence)
    assert isinstance(term, ElectedTerm)
    return LeaseLost(
        f"this leader's term in {shown(term.name)} is over, {consequence}. This is expected "
        "after a freeze or an outage, and needs no action unless it keeps happening. In that case, "
        f"the job may be starving the renewals of its own lease. {term.advice}. {SHARED_HELPER}"
    )


def _is_known_over(term: Term) -> bool:
    if isinstance(term, ElectedTerm):
        return not (_is_renewed(term) or term.is_exclusive())
    try:
        return not _is_confirmed(term)
    except OtpyError:  # the database is down, which also explains the broken connection
        return False


def _is_confirmed(term: Term) -> bool:
    if isinstance(term, Claim):
        return term.is_confirmed()
    return isinstance(term, ElectedTerm) and _is_renewed(term)


def _is_renewed(term: ElectedTerm) -> bool:
    """Have the elector renew the lease at once, and return whether that succeeds.

    The node may not have heard yet that its term is over, for example after its host was suspended.
    """
    node = term.holder.node
    asked_at = node.clock.boottime()
    pause = 0.0
    while term.lease._lasts() and node.clock.boottime() < asked_at + RENEWAL_TIMEOUT:
        if term.is_renewed_since(asked_at):
            return True
        node.delivery.put_message(term.elector, CheckHolder())
        pause = PAUSES.after(pause)
        time.sleep(pause)
    return False
