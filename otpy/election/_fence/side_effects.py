"""The errors of statements that would have worked without the fence.

PostgreSQL uses the same SQLSTATEs for mistakes that have nothing to do with the fence, so these
functions also look at the failed statement.
"""

import re

from otpy._stores.postgres import sqlstate
from otpy.election._fence.statements import is_one_call, sets_mode_first

NOT_IN_TRANSACTION = "25001"  # the SQLSTATE of VACUUM in a transaction, or a late SET TRANSACTION
CANNOT_COMMIT = "2D000"  # the SQLSTATE of a procedure's COMMIT in its caller's transaction
MODE_IS_REFUSED = re.compile(r"SET TRANSACTION|read-write mode")  # in the server's message
COMMIT_IS_REFUSED = (
    "election.fence runs a leader's statements in a transaction even with autocommit, so a "
    "procedure cannot commit by itself. Use an engine or alias for which you do not call it."
)


def explain_late_mode(error: BaseException, text: str) -> None:
    """Add a note if a statement could not set a mode. The mark must be the only earlier query."""
    if sqlstate(error) != NOT_IN_TRANSACTION or not MODE_IS_REFUSED.search(str(error)):
        return
    if sets_mode_first(text):
        error.add_note(
            "The fence (election.fence) has sent a query of its own before this statement. Send "
            "SET TRANSACTION first and by itself, and the fence lets it pass. Or set the isolation "
            "level on your engine or connection."
        )


def is_maintenance(error: BaseException, text: str) -> bool:
    """Return whether a statement has failed because, like VACUUM, it allows no transaction."""
    return sqlstate(error) == NOT_IN_TRANSACTION and ";" not in text.rstrip("; \n")


def is_committing_call(error: BaseException, text: str) -> bool:
    """Return whether a procedure could not commit in the transaction that the fence has begun."""
    return sqlstate(error) == CANNOT_COMMIT and is_one_call(text)
