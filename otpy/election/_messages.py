"""The messages that the machine of an elector handles, and the effects that it returns.

| message                               | sent by                                  |
|---------------------------------------|------------------------------------------|
| ``Answer``                            | the requester                            |
| ``CheckHolder``                       | the watcher, or a store in this node     |
| ``Surrendered``, ``Resign``, ``Here`` | the candidate's process                  |
| ``EndTerm``                           | the candidate, when its term is over     |
| ``Stalled``                           | the node, when ``stall_limit`` is over   |
"""

from typing import Any, Literal

from msgspec import Struct

from otpy.election._answers import Holder, Taken
from otpy.terms.errors import StoreRefused

Request = Literal["acquire", "renew", "release", "holder", "withdraw"]
Why = Literal["resigned", "expired", "key_gone", "other_holder", "stopped", "stalled"]


class TermRecord(Struct, eq=False):
    """A term of a leader. Other threads read ``until`` to learn whether it still lasts."""

    token: int | None
    until: float
    why: Why | None = None  # why the term has ended, or None while it lasts


# Messages.


class Answer(Struct, frozen=True):
    """The result of the request with that number, or the error that it raised."""

    number: int
    result: Any = None


class CheckHolder(Struct, frozen=True):
    """The holder may have changed."""


class Surrendered(Struct, frozen=True):
    """The candidate's ``surrendered`` has returned, and the processes of its term have ended."""


class Resign(Struct, frozen=True):
    """The candidate does not want to lead any more."""


class EndTerm(Struct, frozen=True):
    """Tells the elector to stop renewing a term, because the candidate is surrendering."""

    term: TermRecord
    why: Why


class Stalled(Struct, frozen=True):
    """A callback of the candidate has exceeded ``stall_limit``."""


class Here(Struct, frozen=True):
    """The candidate handles messages."""


# Effects.


class Send(Struct, frozen=True):
    """Pass a request to the requester. Its answer may take ``timeout`` seconds."""

    number: int
    what: Request
    session: Any
    timeout: float


class GiveUp(Struct, frozen=True):
    """End the requester, because its request hangs. That request may still reach the store."""


class Probe(Struct, frozen=True):
    """Ask the candidate's process to answer ``Here``."""


class Started(Struct, frozen=True):
    """Let the candidate's start function return, or fail if the store has refused it."""

    refusal: StoreRefused | None = None


class Answered(Struct, frozen=True):
    """The store has answered a request in time."""

    result: Any


class Failed(Struct, frozen=True):
    """A request had no usable answer. That is a problem only if the candidate goes on."""

    error: Exception
    is_problem: bool


class RenewalFailed(Struct, frozen=True):
    """A term could not be extended, so it still ends at ``until``."""

    token: int | None
    until: float
    error: Exception


class Denied(Struct, frozen=True):
    """The store has not given the key to this candidate."""

    answer: Taken[Any]


class Observed(Struct, frozen=True):
    """An observer has looked up who leads."""

    holder: Holder | None


class Elected(Struct, frozen=True):
    """The candidate leads from now on. ``lease`` and ``fence`` come from ``Acquired``."""

    term: TermRecord
    lease: Any = None
    fence: Any = None


class Ended(Struct, frozen=True):
    """The term is over; its process must be notified."""

    term: TermRecord
    why: Why


class Stopped(Struct, frozen=True):
    """The term is over, because its process has ended."""

    term: TermRecord


Effect = (
    Send
    | GiveUp
    | Probe
    | Started
    | Answered
    | Failed
    | RenewalFailed
    | Denied
    | Observed
    | Elected
    | Ended
    | Stopped
)
