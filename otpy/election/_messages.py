"""The messages that the machine of an elector handles, and the effects that it returns.

| message                               | sent by                                  |
|---------------------------------------|------------------------------------------|
| ``Answer``                            | the requester                            |
| ``CheckHolder``                       | the watcher, or a store in this node     |
| ``Surrendered``, ``Resign``, ``Here`` | the candidate's process                  |
| ``EndTerm``                           | the candidate, when its term is over     |
| ``Stalled``                           | the node, when ``stall_limit`` is over   |
"""

from dataclasses import dataclass
from typing import Any, Literal

from otpy.election._answers import Holder, Taken
from otpy.terms.errors import StoreRefused

Request = Literal["acquire", "renew", "release", "holder", "withdraw"]
Why = Literal["resigned", "expired", "key_gone", "other_holder", "stopped", "stalled"]


@dataclass(eq=False, slots=True)
class TermRecord:
    """A term of a leader. Other threads read ``until`` to learn whether it still lasts."""

    token: int | None
    until: float
    why: Why | None = None  # why the term has ended, or None while it lasts


# Messages.


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of the request with that number, or the error that it raised."""

    number: int
    result: Any = None


@dataclass(frozen=True, slots=True)
class CheckHolder:
    """The holder may have changed."""


@dataclass(frozen=True, slots=True)
class Surrendered:
    """The candidate's ``surrendered`` has returned, and the processes of its term have ended."""


@dataclass(frozen=True, slots=True)
class Resign:
    """The candidate does not want to lead any more."""


@dataclass(frozen=True, slots=True)
class EndTerm:
    """Tells the elector to stop renewing a term, because the candidate is surrendering."""

    term: TermRecord
    why: Why


@dataclass(frozen=True, slots=True)
class Stalled:
    """A callback of the candidate has exceeded ``stall_limit``."""


@dataclass(frozen=True, slots=True)
class Here:
    """The candidate handles messages."""


# Effects.


@dataclass(frozen=True, slots=True)
class Send:
    """Pass a request to the requester. Its answer may take ``timeout`` seconds."""

    number: int
    what: Request
    session: Any
    timeout: float


@dataclass(frozen=True, slots=True)
class GiveUp:
    """End the requester, because its request hangs. That request may still reach the store."""


@dataclass(frozen=True, slots=True)
class Probe:
    """Ask the candidate's process to answer ``Here``."""


@dataclass(frozen=True, slots=True)
class Started:
    """Let the candidate's start function return, or fail if the store has refused it."""

    refusal: StoreRefused | None = None


@dataclass(frozen=True, slots=True)
class Answered:
    """The store has answered a request in time."""

    result: Any


@dataclass(frozen=True, slots=True)
class Failed:
    """A request had no usable answer. That is a problem only if the candidate goes on."""

    error: Exception
    is_problem: bool


@dataclass(frozen=True, slots=True)
class RenewalFailed:
    """A term could not be extended, so it still ends at ``until``."""

    token: int | None
    until: float
    error: Exception


@dataclass(frozen=True, slots=True)
class Denied:
    """The store has not given the key to this candidate."""

    answer: Taken[Any]


@dataclass(frozen=True, slots=True)
class Observed:
    """An observer has looked up who leads."""

    holder: Holder | None


@dataclass(frozen=True, slots=True)
class Elected:
    """The candidate leads from now on. ``lease`` and ``fence`` come from ``Acquired``."""

    term: TermRecord
    lease: Any = None
    fence: Any = None


@dataclass(frozen=True, slots=True)
class Ended:
    """The term is over; its process must be notified."""

    term: TermRecord
    why: Why


@dataclass(frozen=True, slots=True)
class Stopped:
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
