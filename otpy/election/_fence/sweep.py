"""The sweep: before its term begins, a candidate ends the transactions of earlier leaders.

The candidate first lists the marked transactions, and then confirms that it still holds the row.
The list therefore cannot include a transaction of a later term. A connection is terminated only if
it is still in the listed transaction, so a request that arrives late, for example after a freeze,
does no harm.

otpy cannot mark the transactions of another program, such as that of ``otpy lead``. It names that
program's sessions instead, and any transaction in such a session counts as marked.
"""

import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from otpy._stores.postgres import is_lasting
from otpy._system import clocks
from otpy.election._fence.mark import Mark
from otpy.terms._doubling import Doubling
from otpy.terms.errors import StoreError

Ask = Callable[..., list[list[Any]]]  # runs SQL, and takes its parameters as keyword arguments
PAUSES = Doubling(0.002, 0.1)  # seconds between two checks whether the connections have ended

MARKED: Final = """
FROM pg_locks, (SELECT oid AS here FROM pg_database WHERE datname = current_database()) AS d
WHERE (
    locktype = 'advisory' AND mode = 'ShareLock' AND objsubid = 1 AND database = here
    AND (classid::bigint << 32 | objid::bigint) = %(lock)s
    OR virtualxid = virtualtransaction AND pid <> pg_backend_pid() AND pid IN (
        SELECT a.pid FROM pg_stat_get_activity(NULL) AS a
        WHERE datid = here AND strpos(application_name, 'otpy-' || to_hex(%(lock)s::bigint)) > 0
    )
)
"""
LIST: Final = f"""
SELECT virtualtransaction, pid {MARKED};
SELECT token FROM otpy_elections
WHERE name = %(name)s AND token = %(token)s AND candidate = %(candidate)s;
"""
# The short form of ``LIST``, for a candidate that does not know yet whether it has got the row.
IS_ANY_MARKED: Final = f"""
SELECT token, EXISTS(SELECT {MARKED}) FROM otpy_elections
WHERE name = %(name)s AND candidate = %(candidate)s;
"""
END: Final = f"""
SELECT pg_terminate_backend(pid) {MARKED}
AND virtualtransaction = ANY(%(transactions)s::text[]) AND pid = ANY(%(pids)s::int[]);
"""
# Retries as the login role. A connection belongs to the role that logged in, even after SET ROLE,
# so that role may have the right to terminate it.
END_AS_LOGIN_ROLE: Final = f"SET LOCAL ROLE NONE; {END}"
IS_UNMARKED: Final = "SELECT pg_try_advisory_xact_lock(%(lock)s);"
RIGHT_TO_LIST = "GRANT SELECT ON pg_locks, pg_database TO the role of the election"


class StillOpen(Exception):
    """A transaction of an earlier leader is still open. The message has the cause and remedy."""


def session_name(mark: Mark) -> str:
    """Return what the ``application_name`` of a command's sessions must contain."""
    return f"otpy-{mark.lock:x}"


def sweep(ask: Ask, mark: Mark, until: float) -> Mark | None:
    """End the transactions of earlier terms, and return the mark for the new term.

    Return None if another candidate has taken the row meanwhile. Raises ``StoreError``, and
    ``StillOpen`` if a transaction cannot be ended, or has not ended at ``until``.
    """
    pause = 0.0
    while True:
        try:
            marked, is_holder = ask(LIST, lock=mark.lock)
        except StoreError as error:
            if not is_lasting(error):
                raise
            return _check_without_list(ask, mark)
        if not is_holder:
            return None
        if not marked:
            return mark
        pids = [pid for _, pid in marked]
        if None in pids:
            raise StillOpen(
                "it is prepared for a two-phase commit. Find it in pg_prepared_xacts, and end it "
                "with ROLLBACK PREPARED"
            )
        if pause and clocks.monotonic() >= until:
            raise StillOpen(
                f"the server's process {pids[0]} has been told to end, but has not done so yet. "
                "Look for it in pg_stat_activity"
            )
        _end(ask, mark, [transaction for transaction, _ in marked], pids)
        pause = PAUSES.after(pause)
        time.sleep(pause)


def _end(ask: Ask, mark: Mark, transactions: list[str], pids: list[int]) -> None:
    refusal = ""
    for statements in (END, END_AS_LOGIN_ROLE):
        try:
            ask(statements, lock=mark.lock, transactions=transactions, pids=pids)
        except StoreError as error:
            if not is_lasting(error):
                raise
            refusal = str(error).partition("\n")[0]
        else:
            return
    raise StillOpen(
        f"this candidate may not end its connection ({refusal}). To end it now, have an "
        f"administrator run SELECT pg_terminate_backend({pids[0]}). To prevent this, let the "
        "election log in with the same role as your application, or GRANT pg_signal_backend TO "
        "the role of the election, which also needs EXECUTE on pg_terminate_backend. Only a "
        "superuser can end a superuser's connection"
    )


def _check_without_list(ask: Ask, mark: Mark) -> Mark:
    """Check for marked transactions when the election's role may not read ``pg_locks``.

    Raises ``StillOpen`` if a transaction holds the advisory lock. If the role may not even test
    that lock, the candidate still leads, but its mark has ``is_swept=False``.
    """
    try:
        (((is_unmarked,),),) = ask(IS_UNMARKED, lock=mark.lock)
    except StoreError as error:
        if not is_lasting(error):
            raise
        return replace(mark, is_swept=False)
    if not is_unmarked:
        raise StillOpen(
            f"this candidate may not look for its connection. An administrator must {RIGHT_TO_LIST}"
        )
    return mark
