"""The exit codes of the commands, and the errors that lead to them."""

from otpy.tools.look.text import clean

SUCCESS, PROBLEM, MISUSED, UNREACHED = 0, 1, 2, 3  # exit codes
INTERRUPTED, CLOSED = 130, 141  # as if ended by SIGINT or SIGPIPE
REFUSED = "handshake refused"  # the text in the log of a node with another cookie
WRONG_COOKIE = (
    "the cookie is refused; set OTPY_COOKIE or OTPY_COOKIE_FILE to the cookie of the cluster"
)
ERRORS = {  # why a node has not answered, as the end of a sentence
    "timeout": "does not answer",
    "noconnection": "cannot be reached",
    "wrong_cookie": "has a different cookie",
    "unknown_question": "runs an older version, which cannot report this",
}


class CommandError(Exception):
    """A wrong command line, or a node or process that does not exist."""

    code = MISUSED


class NoProcess(CommandError):
    """No process fits a text."""


class Unreached(CommandError):
    """No node of the cluster was reached."""

    code = UNREACHED


class NoAnswer(CommandError):
    """A node did not answer, so the question is open."""

    code = PROBLEM


def unanswered(error: str) -> str:
    """Return why a node has not answered, for a sentence that begins with the node."""
    return ERRORS.get(error) or clean(error)
