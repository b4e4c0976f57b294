"""What the node knows about the terms of the code that sends a statement.

The public functions are called through ``origins.with_terms``, so they also serve isolated code.
"""

import time
from itertools import takewhile

from otpy._stores.postgres import NO_RIGHT, NO_SCHEMA, NO_TABLE, quoted
from otpy.behaviours._singleton.name_term import NameTerm
from otpy.election._elector import ElectedTerm
from otpy.election._fence.mark import NOT_THE_HOLDER, ON_REPLICA, Mark
from otpy.election._fence.sweep import RIGHT_TO_LIST
from otpy.election._messages import CheckHolder
from otpy.election._reports import LOG
from otpy.runtime._ending.term import Term
from otpy.runtime._mistakes import warn_once
from otpy.terms._doubling import Doubling
from otpy.terms.errors import LeaseLost, OtpyError, StoreRefused
from otpy.terms.names import Global
from otpy.terms.texts import shown

RENEWAL_TIMEOUT = 2.0  # seconds to wait, after an error, for a renewal that proves the term valid
PAUSES = Doubling(0.002, 0.1)  # seconds between two polls for that renewal


def check(terms: list[Term], is_sqlite: bool) -> list[Mark]:
    """Return the marks that a transaction needs. Raises ``LeaseLost`` and ``StoreRefused``."""
    marks: list[Mark] = []
    elected = _elected(terms)
    for term in elected:
        if not term.is_exclusive():
            raise _lost(term, "so the fence refuses its transactions")
        if isinstance(term.fence, Mark) and not is_sqlite:
            if not term.fence.is_swept:
                raise StoreRefused(
                    f"the election {shown(term.name)} cannot be fenced, because its role may not "
                    "look for the transactions of former leaders. An administrator must "
                    f"{RIGHT_TO_LIST}"
                )
            marks.append(term.fence)
        elif not (term.fence == "stand_in" or (is_sqlite and term.fence == "sqlite")):
            _warn_of_election(term)
    if not any(term.is_elected for term in terms):
        for named in terms:
            if isinstance(named, NameTerm) and isinstance(named.given, Global):
                _warn_of_election(named)
    return marks


def explain_refusal(terms: list[Term], mark: Mark, sqlstate: str | None) -> OtpyError | None:
    """Return the error to raise when a mark's statement fails, or None to keep the driver's."""
    leader = f"the leader of {shown(mark.name)} cannot be fenced"
    if sqlstate == ON_REPLICA:
        return StoreRefused(
            f"{leader} on a replica. Fence only the primary, and read from the replica through an "
            "engine or alias without a fence"
        )
    if sqlstate == NO_RIGHT:
        schema = quoted(mark.schema)
        return StoreRefused(
            f"{leader}, because the role of this connection lacks a right. The owner must run: "
            f"GRANT USAGE ON SCHEMA {schema} TO ...; GRANT SELECT ON {schema}.otpy_elections TO "
            "...; The role also needs two rights that it has unless they were revoked: USAGE on "
            "the language plpgsql, and EXECUTE on pg_advisory_xact_lock_shared(bigint)"
        )
    if sqlstate not in (NOT_THE_HOLDER, NO_TABLE, NO_SCHEMA):
        return None
    for term in _elected(terms):
        if term.fence == mark and not _is_renewed(term):
            return _lost(term, "so the fence refuses its transactions")
    return StoreRefused(
        f"{leader}, because this transaction does not see the election's row. The connection "
        f"probably leads to another database than the election's, which is {mark.database!r}. "
        "Hold the election in the database that you write to, or remove the fence and check "
        "lease.token in your writes. If it is the same database, row security hides "
        "otpy_elections from this role, or the transaction has an old snapshot: with REPEATABLE "
        "READ or SERIALIZABLE, begin each transaction during the term, and fence it once"
    )


def explain_disconnect(terms: list[Term], was_commit: bool) -> LeaseLost | None:
    """Return the error for a broken connection, or None unless a term is known to be over."""
    for term in _elected(terms):
        if isinstance(term.fence, Mark) and not (_is_renewed(term) or term.is_exclusive()):
            if was_commit:
                outcome = "Its transaction was rolled back, or committed before the next term"
            else:
                outcome = "Its transaction was not committed"
            return _lost(term, f"and its connection has been ended. {outcome}")
    return None


def warn_of_maintenance(terms: list[Term]) -> None:
    """Warn that a statement such as ``VACUUM`` runs without a mark."""
    for term in _elected(terms):
        text = (
            f"the leader of {shown(term.name)} sends a statement that cannot run in a transaction, "
            "such as VACUUM. The fence checks the lease before it, but a successor does not end it"
        )
        warn_once(term.holder.node, "unfenced_statement", text, LOG)


def _elected(terms: list[Term]) -> list[ElectedTerm]:
    """Return the leadership terms among ``terms``, up to the first term of ``election.once``.

    The function of ``election.once`` is not fenced, even if it runs within a leader's term.
    """
    elected = (term for term in terms if isinstance(term, ElectedTerm))
    return list(takewhile(lambda term: term.is_leadership, elected))


def _lost(term: ElectedTerm, consequence: str) -> LeaseLost:
    return LeaseLost(
        f"this leader's term in {shown(term.name)} is over, {consequence}. This is expected "
        "after a freeze or an outage, and needs no action unless it keeps happening. In that case, "
        "the job may be starving the renewals of its own lease. If a long call holds the GIL, "
        "raise the election's ttl=. If the job takes all connections of a pooler, give the "
        "election the database's own URL as its url, because renewals do not use direct="
    )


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


def _warn_of_election(term: Term) -> None:
    text = (
        f"the leader of {shown(term.name)} uses a database that has election.fence, but it is not "
        "elected in that database. So its transactions are not fenced, and may commit beside "
        f"those of its successor. Elect it with election.in_database({shown(term.name)}, URL), or "
        "in Django with DatabaseElection"
    )
    warn_once(term.holder.node, "unfenced_leader", text, LOG)
