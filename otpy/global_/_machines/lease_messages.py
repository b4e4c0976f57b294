"""The messages between the granters and candidates of a lease.

| message  | from, to             | meaning                                                     |
|----------|----------------------|-------------------------------------------------------------|
| Ask      | candidate, granter   | promise the name to this process, or renew the promise      |
| Granted  | granter, candidate   | promised; with the change of members accepted before, if any|
| Refused  | granter, candidate   | refused, and why; try again after ``wait`` seconds          |
| Release  | candidate, granter   | the promise is no longer needed                             |
| Free     | granter, a node      | a name that was refused to you may be free now              |
| Propose  | holder, granter      | the next version should have these members                  |
| Accepted | granter, holder      | the proposed members are on my disk                         |

The instant ``sent`` is by the candidate's clock. The granter only returns it to the candidate, so
no node compares its clock with another's.
"""

from typing import Annotated, Any, NamedTuple, get_args

import msgspec

from otpy.terms.pid import Pid
from otpy.terms.typed_decoding import converter
from otpy.terms.values import is_hashable, is_tuple

HELD = "held"  # promised to another process, or the granter has just started
BEHIND = "behind"  # a greater token was promised
STALE = "stale"  # the members have changed since
OTHER_QUORUM = "other_quorum"  # the granter knows other members, or another quorum size
OTHER_LEASE = "other_lease"  # the granter has another lease time
CROWDED = "crowded"  # more nodes are running than the quorum's size
NO_MEMBER = "no_member"  # the granter is not one of the members
MISCONFIGURATIONS = (OTHER_QUORUM, OTHER_LEASE, CROWDED, NO_MEMBER)  # waiting does not help

Count = Annotated[int, msgspec.Meta(ge=0)]
Positive = Annotated[int, msgspec.Meta(ge=1)]
Seconds = Annotated[float, msgspec.Meta(ge=0)]
Members = Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]


class Quorum(NamedTuple):
    """The granters of a name: ``members``, or any ``size`` nodes if there are no members."""

    version: Count
    size: Positive
    members: tuple[str, ...] = ()

    @classmethod
    def of(cls, configured: tuple[str, ...] | int) -> "Quorum":
        if isinstance(configured, int):
            return cls(0, configured)
        return cls(0, len(configured), tuple(sorted(configured)))

    @property
    def majority(self) -> int:
        """The least number of granters such that any two sets of that size overlap."""
        return self.size // 2 + 1

    def next(self, members: tuple[str, ...]) -> "Quorum":
        return Quorum(self.version + 1, len(members), members)

    def one_apart(self, members: tuple[str, ...]) -> bool:
        """Return whether these members differ by one node, so that the majorities overlap."""
        return len(set(self.members) ^ set(members)) == 1 and bool(members and self.members)


class Pending(NamedTuple):
    """The members that a granter has accepted for the next version, with the proposal's token."""

    token: Count
    members: Members


class Ask(NamedTuple):
    name: Any
    pid: Pid
    token: Count
    quorum: Quorum
    lease: Seconds
    sent: Seconds


class Granted(NamedTuple):
    """The promise of a granter; ``durable`` is True if its disk keeps the token for a restart."""

    name: Any
    pid: Pid
    token: Count
    version: Count
    sent: Seconds
    durable: bool
    pending: Pending | None


class Refused(NamedTuple):
    """The refusal of a granter; ``highest`` is the greatest token that it has promised.

    ``quorum`` is the one that the granter knows. ``lease`` is its lease time in seconds. ``nodes``
    is the number of nodes that it sees, including itself.
    """

    name: Any
    pid: Pid
    token: Count
    why: str
    highest: Count
    wait: Seconds
    quorum: Quorum
    lease: Seconds
    nodes: Positive


class Release(NamedTuple):
    """The end of all promises to ``pid`` up to ``token``."""

    name: Any
    pid: Pid
    token: Count


class Free(NamedTuple):
    name: Any


class Propose(NamedTuple):
    name: Any
    pid: Pid
    token: Count
    version: Count
    members: Members


class Accepted(NamedTuple):
    name: Any
    pid: Pid
    token: Count
    version: Count


ToGranter = Ask | Release | Propose
ToCandidate = Granted | Refused | Free | Accepted
_CONVERTERS = {kind: converter(kind) for kind in get_args(ToGranter | ToCandidate)}


def read(message: Any) -> ToGranter | ToCandidate | None:
    if not isinstance(message, ToGranter | ToCandidate) or not is_hashable(message.name):
        return None
    convert = _CONVERTERS.get(type(message))
    if convert is None:  # a subclass
        return None
    # As plain tuples, because ``convert`` does not look into a value that has its class already.
    plain = [tuple(part) if isinstance(part, Quorum | Pending) else part for part in message]
    try:
        typed = convert(plain)
    except msgspec.ValidationError:
        return None
    return message if all(map(_is_valid, message[1:], typed[1:])) else None


def _is_valid(given: Any, typed: Any) -> bool:
    """Check what ``convert`` does not: it takes a list for a pid or a tuple, and any members."""
    match typed:
        case Quorum(_, size, members) if len(members) not in (0, size):
            return False
        case Quorum() | Pending():
            return type(given) is type(typed) and _is_valid(given.members, typed.members)
        case _ if is_tuple(typed):  # members
            return is_tuple(given) and len(set(typed)) == len(typed)
        case _:
            return isinstance(given, Pid) == isinstance(typed, Pid)
