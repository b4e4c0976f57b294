"""What a watcher and the process of a key send to each other.

Each step of ``horde.watch`` is one call, which the key answers once it has something new to show.
Like the requests of ``repeats.py`` it names a method that no class has, so a key without the table
refuses it, and so does one on a node of otpy 0.5.
"""

from typing import NamedTuple

from otpy.behaviours._methods import MethodCall
from otpy.horde._routing.repeats import OWNER
from otpy.terms.pid import Pid

WATCH = "$watch"


class Seen(NamedTuple):
    """Describes a key's answer. The watcher sends it back with its next call, as a plain tuple."""

    pid: Pid | None = None
    has_row: bool = False
    state: bytes | None = None  # the digest of the state that was read
    reply: bytes | None = None  # the digest of the reply
    row_id: str = ""
    tag: str | None = None  # the tag that the row had

    @staticmethod
    def received(fields: tuple[object, ...]) -> "Seen":
        """Read the plain tuple, to which a later release may have added."""
        return Seen._make(fields[: len(Seen._fields)])


def watch_call(request: bytes, seen: Seen) -> MethodCall:
    """Return the call for an encoded request.

    Its answer is the next ``Seen`` and the encoded reply. The reply is None if the method replies
    later, and the watcher must then send the request itself.
    """
    return MethodCall(OWNER, WATCH, {"request": request, "seen": tuple(seen)}, [])
