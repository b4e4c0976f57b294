"""Requests that a key handles once however often they are sent, and the sender's repeats.

They travel as requests for a method that no class has. So a key without the table, or one on a
node of otpy 0.4, refuses them with a proof.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from otpy.behaviours._methods import MethodCall
from otpy.runtime._current import current
from otpy.terms.errors import CallTimeout, ChildError, MaybeHandled, NotHandled, StartError
from otpy.terms.reasons import is_shutdown, is_word
from otpy.terms.values import is_tuple, same

OWNER = "$horde"  # marks the requests that the loop of a stored key handles itself
ONCE_ONLY = "$once"
TASK_COMMAND = "$task"
FAIL_TASK = "$fail_task"  # otpy 0.5 would take an unknown ``TASK_COMMAND`` for a retry
TOLD = "$told"  # begins the answer to a saved request; the reply of its receipt follows
ID_REUSED = "id_reused"  # the reason if another request has had the same id
DELETING = "deleting"  # the reason if a key takes no saved requests before its deletion
OUT_OF_ORDER = "out_of_order"  # the reason if the saved request before it has not been handled
REPLY_LOST = ("reply_lost", "the request with this id was handled, but its reply was not saved")
SUPERSEDED = ("shutdown", "superseded")
MAX_REPEATS = 3  # after a lost process; the request itself may be what kills it


class Once(NamedTuple):
    """A request with an id. The fields from ``sender`` on are those of a saved request."""

    request: Any
    id: str
    fingerprint: bytes = b""
    sender: tuple[str, bytes] | None = None
    sent_at: float = 0.0  # when its attempt was saved
    previous: str | None = None  # the id of a request that must have been handled before
    wants_reply: bool = True
    given_up: bytes | None = None  # the reply to save instead of handling it, if it has none yet

    def sent(self) -> MethodCall:
        """Return the form that travels."""
        return MethodCall(OWNER, ONCE_ONLY, self._asdict(), [])

    @staticmethod
    def received(call: MethodCall) -> "Once":
        """Read that form, to which a later release may have added."""
        return Once._make(map(call.arguments.get, Once._fields))


def is_refused_kind(error: NotHandled) -> bool:
    """Return whether a key has refused a request because it knows no ids."""
    return is_word(word_of(error.reason), "unknown_request") and ONCE_ONLY in error.reason[1]


def word_of(reason: Any) -> Any:
    """Return the word with which a reason begins."""
    return reason[0] if is_tuple(reason) and reason else reason


def repeating(call: Callable[[float | None], Any], timeout: float | None, nodes: int) -> Any:
    """Call with the time that is left, again if the key's process or its save was lost.

    The call is also repeated after the loss of so many ``nodes``, which it may have killed.
    """
    now = current().node.clock.now
    began = now()
    doubt: MaybeHandled | None = None
    repeats = 0
    while True:
        try:
            return call(None if timeout is None else max(0.0, began + timeout - now()))
        except MaybeHandled as error:
            repeats += not same(error.reason, SUPERSEDED)
            nodes -= is_node_lost(error.reason)
            is_last = repeats > MAX_REPEATS or nodes < 0
            if isinstance(error, CallTimeout) or is_last or not is_passing(error.reason):
                raise
            doubt = error
        except (NotHandled, StartError, ChildError) as error:
            if doubt is None or is_word(getattr(error, "reason", None), ID_REUSED):
                raise
            raise doubt from error


def is_node_lost(reason: Any) -> bool:
    """Return whether a call has failed because the node of its key was lost."""
    return is_word(word_of(reason), "nodedown", "noconnection")


def is_passing(reason: Any) -> bool:
    """Return whether a failure is one of the key's surroundings, not of its code."""
    words = "noproc", "killed", "not_saved"
    return is_shutdown(reason) or is_node_lost(reason) or is_word(word_of(reason), *words)
