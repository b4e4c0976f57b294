"""The items of a stage's mailbox that do not come from another stage."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from otpy._behaviours._loop import OwnItem
from otpy.gen_stage._messages import Options
from otpy.terms._doubling import Doubling
from otpy.terms.messages import Notice
from otpy.terms.pid import Ref
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy.gen_stage._subscriptions import Upstream

PAUSES = Doubling(0.01, 1.0)  # seconds between tries to subscribe to a producer again

# Requests to a stage.


class SubscribeTo(msgspec.Struct, frozen=True):
    producer: Any
    options: Options


class SetDemand(msgspec.Struct, frozen=True):
    """A request to a producer: "accumulate" demand or "forward" it."""

    mode: str


class GetDemand(msgspec.Struct, frozen=True):
    """A request to a producer for its mode of demand."""


class Inform(msgspec.Struct, frozen=True):
    """A message for ``handle_info``, after all events that are buffered now."""

    message: Any


# Items of a stage's own mailbox, and the callbacks that handle them.


@dataclass(slots=True, eq=False)
class Handling(OwnItem):
    upstream: "Upstream"
    events: list[Any]
    count: int
    callback = "handle_events"

    def __repr__(self) -> str:
        return f"events {shown(self.events)}"


@dataclass(slots=True, eq=False)
class Asking(OwnItem):
    demand: int
    callback = "handle_demand"

    def __repr__(self) -> str:
        return f"demand for {self.demand} events"


@dataclass(slots=True, eq=False)
class Ending(OwnItem):
    why: tuple[str, Any]
    upstream: "Upstream | None"  # None in the producer
    callback = "handle_cancel"

    def __repr__(self) -> str:
        return f"end of a subscription: {shown(self.why)}"


@dataclass(slots=True, eq=False)
class Subscribing(OwnItem):
    upstream: "Upstream | None"  # None in the producer
    callback = "handle_subscribe"

    def __repr__(self) -> str:
        return "a new subscription"


@dataclass(slots=True, eq=False)
class Failing(OwnItem):
    events: list[Any]
    reason: Any
    callback = "handle_failed"

    def __repr__(self) -> str:
        return f"{len(self.events)} events that failed: {shown(self.reason)}"


@dataclass(slots=True, eq=False)
class Done(OwnItem):
    events: list[Any]
    callback = "handle_done"

    def __repr__(self) -> str:
        return f"{len(self.events)} events that are done"


class More(OwnItem):
    """Work that remains: events to handle, or to ask for."""

    __slots__ = ()
    callback = "handle_demand"


MORE: Final = More()


class Due(msgspec.Struct, Notice, frozen=True):
    """The message of a timer: a batch is complete, or a rate allows more events."""


class Confirm(msgspec.Struct, Notice, frozen=True):
    """The message of a timer: confirm the events that no request for more has confirmed."""

    ref: Ref


class DrainCheck(msgspec.Struct, Notice, frozen=True):
    """The message of a timer: end the drain unless it has gone on since ``progress``."""

    progress: int


class Again(msgspec.Struct, Notice, frozen=True):
    """The message of a timer after ``pause`` seconds: subscribe if the producer is there."""

    request: SubscribeTo
    pause: float = PAUSES.first

    def later(self) -> "Again":
        return Again(self.request, PAUSES.after(self.pause))
