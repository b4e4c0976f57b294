"""The messages between a caller of ``horde.watch`` and the durable server that it watches.

Like the requests of ``repeats.py``, a watcher's call names a method that no class has. A server
that is not saved in the horde's table therefore refuses the call.
"""

from typing import NamedTuple

from otpy._behaviours._methods import MethodCall
from otpy.horde._routing.repeats import OWNER
from otpy.terms.pid import Pid

WATCH = "$watch"


class Seen(NamedTuple):
    """What a watcher saw last, by which the server can tell whether anything has changed.

    The watcher sends it back with its next call, as a plain tuple.
    """

    pid: Pid | None = None
    has_row: bool = False
    state: bytes | None = None  # the digest of the state that was read
    reply: bytes | None = None  # the digest of the reply
    row_id: str = ""
    tag: str | None = None  # the version of the server's row at the time of the answer

    @staticmethod
    def received(fields: tuple[object, ...]) -> "Seen":
        """Build a ``Seen`` from a tuple, ignoring any fields that a later release has added."""
        return Seen._make(fields[: len(Seen._fields)])


def watch_call(request: bytes, seen: Seen) -> MethodCall:
    """Return the call that waits for a new reply to the encoded ``request``.

    The server answers with the next ``Seen`` and the encoded reply. The reply is None if the
    request method defers its reply, and the watcher must then send the request as an ordinary call.
    """
    return MethodCall(OWNER, WATCH, {"request": request, "seen": tuple(seen)}, [])
