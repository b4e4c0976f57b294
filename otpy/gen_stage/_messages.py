"""The messages between stages, and the subscriptions that they belong to.

A consumer sends ``Subscribe``, ``Ask``, ``Progress`` and ``Leave``, and a producer sends
``Events``, ``Flush`` and ``Closed``. Either may send ``Drain``.
"""

from typing import Any, ClassVar, Literal

import msgspec

from otpy.gen_stage._machine import Intake
from otpy.terms.messages import Notice
from otpy.terms.pid import Pid, Ref

CancelPolicy = Literal["permanent", "transient", "temporary", "resubscribe"]


class Subscription(msgspec.Struct, frozen=True):
    """A subscription, as callbacks get it: ``pid`` is the stage at its other end."""

    pid: Any  # a Pid; an At for a producer that was given as one; None if the name is free
    ref: Ref


class Options(msgspec.Struct, frozen=True):
    """The checked options of a subscription; ``gen_stage.sync_subscribe`` explains them."""

    max_demand: int = 1000
    min_demand: int = 500
    cancel: CancelPolicy = "permanent"
    max_deliveries: float | None = None
    batch: tuple[int, float] | None = None
    rate: tuple[int, float] | None = None
    partition: Any = None
    selector: Any = None
    extra: dict[str, Any] = {}  # the options that are the user's own
    __released_fields__: ClassVar[int] = 8

    def __hash__(self) -> int:
        return hash(msgspec.structs.astuple(self)[: self.__released_fields__])

    def intake(self) -> Intake:
        return Intake(
            self.max_demand,
            self.min_demand,
            confirms=self.max_deliveries is not None,
            batch=self.batch,
            rate=self.rate,
        )


class Subscribe(msgspec.Struct, Notice, frozen=True):
    """A new subscription of the process ``consumer``, still without demand.

    With ``alias`` the reference is an alias of the consumer, to which events are sent. So none can
    arrive after the subscription has ended.
    """

    ref: Ref
    consumer: Pid
    options: Options
    alias: bool = False


class Ask(msgspec.Struct, Notice, frozen=True, gc=False):
    """Demand for more events, which also confirms those that were handled.

    ``held`` ones were handled, too, but are confirmed when all that was made of them is.
    """

    ref: Ref
    demand: int
    handled: int = 0
    held: int = 0


class Progress(msgspec.Struct, Notice, frozen=True):
    """The consumer has handled so many more events.

    ``running`` has the positions of the events that children of the consumer still handle, and
    ``crashed`` those whose children have crashed since the last report. ``last`` comes from a
    consumer that has ended: how many events it has finished and begun in all.
    """

    ref: Ref
    handled: int = 0
    running: tuple[int, ...] = ()
    crashed: tuple[int, ...] = ()
    last: tuple[int, int] | None = None


class Events(msgspec.Struct, Notice, frozen=True):
    """Events of a subscription. With ``alone`` each is to be handled in a list of its own."""

    ref: Ref
    events: list[Any]
    alone: bool = False


class Cancel(msgspec.Struct, Notice, frozen=True):
    """A request to a producer to end a subscription. Any process may send it."""

    ref: Ref
    reason: Any


class Closed(msgspec.Struct, Notice, frozen=True):
    """The producer has ended a subscription, or refused it."""

    ref: Ref
    reason: Any


class Leave(msgspec.Struct, Notice, frozen=True):
    """The consumer has ended a subscription, after it has handled so many more events."""

    ref: Ref
    reason: Any
    handled: int = 0


class Drain(msgspec.Struct, Notice, frozen=True):
    """The sender is being shut down.

    A producer answers with ``Closed``: at once, or with ``more`` after its last event if it stops,
    too. A consumer handles its incomplete batch.
    """

    ref: Ref
    more: bool = True


class Flush(msgspec.Struct, Notice, frozen=True):
    """An earlier stage is ending, and waits for the events that were sent so far.

    The consumer handles its incomplete batch, and collects later events as usual. From now on it
    confirms each list at once.
    """

    ref: Ref
