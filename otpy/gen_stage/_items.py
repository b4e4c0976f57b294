"""The items of a stage's mailbox that do not come from another stage."""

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
    """A request to a consumer to subscribe to a producer."""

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


class Handling(OwnItem):
    """A list of events that ``handle_events`` handles."""

    __slots__ = ("count", "events", "upstream")
    callback = "handle_events"

    def __init__(self, upstream: "Upstream", events: list[Any], count: int) -> None:
        self.upstream = upstream
        self.events = events
        self.count = count

    def __repr__(self) -> str:
        return f"events {shown(self.events)}"


class Asking(OwnItem):
    """A request for events, which ``handle_demand`` handles."""

    __slots__ = ("demand",)
    callback = "handle_demand"

    def __init__(self, demand: int) -> None:
        self.demand = demand

    def __repr__(self) -> str:
        return f"demand for {self.demand} events"


class Ending(OwnItem):
    """The end of a subscription, which ``handle_cancel`` handles."""

    __slots__ = ("upstream", "why")
    callback = "handle_cancel"

    def __init__(self, why: tuple[str, Any], upstream: "Upstream | None") -> None:
        self.why = why
        self.upstream = upstream  # in the consumer

    def __repr__(self) -> str:
        return f"end of a subscription: {shown(self.why)}"


class Subscribing(OwnItem):
    """A new subscription, which ``handle_subscribe`` handles."""

    __slots__ = ("upstream",)
    callback = "handle_subscribe"

    def __init__(self, upstream: "Upstream | None") -> None:
        self.upstream = upstream  # in the consumer

    def __repr__(self) -> str:
        return "a new subscription"


class Failing(OwnItem):
    """Events that are given up, which ``handle_failed`` handles."""

    __slots__ = ("events", "reason")
    callback = "handle_failed"

    def __init__(self, events: list[Any], reason: Any) -> None:
        self.events = events
        self.reason = reason

    def __repr__(self) -> str:
        return f"{len(self.events)} events that failed: {shown(self.reason)}"


class Done(OwnItem):
    """Events that have gone through the pipeline, which ``handle_done`` handles."""

    __slots__ = ("events",)
    callback = "handle_done"

    def __init__(self, events: list[Any]) -> None:
        self.events = events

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
        """Return the message for the next try."""
        return Again(self.request, PAUSES.after(self.pause))
