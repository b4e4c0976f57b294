"""What a ``Store`` answers. These are not in ``store.py``, because the pure machine reads them."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from otpy.election._fence.mark import Fence
    from otpy.global_._base_lease import Lease


@dataclass(frozen=True, slots=True)
class Acquired[S]:
    """The candidate is the holder: the store has shown it as such after the key was taken.

    ``sent`` is the time just before the request from which the store counts the ttl. ``token`` is
    None where the store has none, and ``lease`` a lease that the store itself keeps. Only
    otpy's own stores set ``fence``.
    """

    sent: float
    token: int | None
    session: S
    lease: "Lease | None" = None
    fence: "Fence" = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Taken[S]:
    """Another candidate is the holder. ``acquire`` must be called again within ``again`` seconds.

    That is when the key may be free, or when the session must be kept alive. With ``token``,
    the holder's, a follower can notice that tokens have gone back.
    """

    again: float
    session: S | None = None
    token: int | None = None


@dataclass(frozen=True, slots=True)
class Undecided[S](Taken[S]):
    """The candidate must wait as after ``Taken``, although no holder is known."""


@dataclass(frozen=True, slots=True)
class Delayed[S](Taken[S]):
    """Like ``Taken``, but nobody is the holder: the store waits for a term that it has lost."""


@dataclass(frozen=True, slots=True)
class Blocked[S](Taken[S]):
    """Like ``Taken``, but the candidate waits because a former leader's transaction is open."""

    cause: str = ""


@dataclass(frozen=True, slots=True)
class Unrenewed[S](Taken[S]):
    """Like ``Taken``, but nobody renews the term, which ends only in ``seconds_left``."""

    seconds_left: float = 0.0


@dataclass(frozen=True, slots=True)
class Lost:
    """The candidate is not the holder any more."""

    why: Literal["key_gone", "other_holder"]


@dataclass(frozen=True, slots=True)
class Holder:
    """The holder as the store names it. ``candidate`` is the text that it gave for itself."""

    candidate: str
    token: int | None


class Row(NamedTuple):
    """A key and its time to live. ``candidate`` is empty while the store waits for a lost term."""

    candidate: str
    token: int
    seconds_left: float
