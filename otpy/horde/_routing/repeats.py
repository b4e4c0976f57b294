"""Requests with an id, which a durable server handles only once, and the sender's retries.

Such a request is sent as a call of a method that no class has. A server that is not saved in the
horde's table therefore refuses it with ``NotHandled``.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from otpy._behaviours._methods import MethodCall
from otpy._runtime._current import current
from otpy.terms.errors import CallTimeout, ChildError, MaybeHandled, NotHandled, StartError
from otpy.terms.reasons import is_shutdown, is_word
from otpy.terms.values import is_tuple, same

OWNER = "$horde"  # marks requests that otpy's loop handles, rather than the user's class
ONCE_ONLY = "$once"
TASK_COMMAND = "$task"
FAIL_TASK = "$fail_task"
BRING_FORWARD = "$bring_forward"  # makes an alarm or task due; see ``_api/frozen_dates.py``
TOLD = "$told"  # the first element of the answer to ``horde.tell``; the saved reply follows
ID_REUSED = "id_reused"  # the reason for a refusal if a different request has used the same id
DELETING = "deleting"  # the reason for refusing a saved request while the server awaits deletion
# The reason for refusing a saved request if the sender's previous request is still unhandled.
OUT_OF_ORDER = "out_of_order"
REPLY_LOST = ("reply_lost", "the request with this id was handled, but its reply was not saved")
SUPERSEDED = ("shutdown", "superseded")  # exit reason: another process has saved first
# The maximum number of retries of a request after the server's process has died. A limit is needed
# because the request itself may be what kills the process.
MAX_REPEATS = 3


class Once(NamedTuple):
    """A request with an id. Only ``horde.tell`` uses the fields from ``sender`` on."""

    request: Any
    id: str
    fingerprint: bytes = b""
    sender: tuple[str, bytes] | None = None
    sent_at: float = 0.0  # when the sender saved this attempt to deliver the request
    previous: str | None = None  # the id of a request that must have been handled before
    wants_reply: bool = True
    # If set, the sender has given up. Unless the request was handled already, the receiver saves
    # this value as the reply and does not handle the request.
    given_up: bytes | None = None

    def sent(self) -> MethodCall:
        return MethodCall(OWNER, ONCE_ONLY, self._asdict(), [])

    @staticmethod
    def received(call: MethodCall) -> "Once":
        """Decode the result of ``sent``, ignoring any fields that a later release has added."""
        return Once._make(map(call.arguments.get, Once._fields))


def is_refused_kind(error: NotHandled) -> bool:
    """Return whether a server has refused a request because it does not support request ids."""
    return is_word(word_of(error.reason), "unknown_request") and ONCE_ONLY in error.reason[1]


def word_of(reason: Any) -> Any:
    return reason[0] if is_tuple(reason) and reason else reason


def repeating(call: Callable[[float | None], Any], timeout: float | None, nodes: int) -> Any:
    """Run ``call(seconds_left)``, and retry if the server's process or its save was lost.

    ``nodes`` limits the retries after the loss of a whole node, because the request itself may be
    what kills the nodes.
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
    return is_word(word_of(reason), "nodedown", "noconnection")


def is_passing(reason: Any) -> bool:
    """Return whether a failure is worth a retry, because the server's own code did not cause it."""
    words = "noproc", "killed", "not_saved"
    return is_shutdown(reason) or is_node_lost(reason) or is_word(word_of(reason), *words)
