"""The results of a stage's callbacks, beside those of a GenServer."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Literal, TypeVar, overload

import msgspec

from otpy._behaviours.results import UNSET, NoReply, Ok
from otpy._runtime.arguments import check_flag
from otpy.gen_stage._machine import (
    NO_LIMIT,
    BroadcastDispatcher,
    DemandDispatcher,
    Dispatcher,
    Keep,
)
from otpy.gen_stage._options import subscriptions
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_whole

S = TypeVar("S")
DemandMode = Literal["forward", "accumulate"]

if TYPE_CHECKING:

    class Emit(NoReply[S], Generic[S]):
        """A ``NoReply`` for type checkers, so that callbacks may return it wherever that fits."""

        events: list[Any] = UNSET
        reply: Any = UNSET
        last: bool = False

        @overload
        def __init__(
            self: "Emit[Any]",
            events: list[Any],
            *,
            reply: Any = ...,
            last: bool = ...,
            timeout: Seconds | None = ...,
            continue_: Any = ...,
        ) -> None: ...
        @overload
        def __init__(
            self,
            events: list[Any],
            state: S,
            reply: Any = ...,
            last: bool = ...,
            timeout: Seconds | None = ...,
            continue_: Any = ...,
        ) -> None: ...
        def __init__(self, *_: Any, **__: Any) -> None: ...

else:  # the fields of a subclass would come after ``state``

    class Emit(msgspec.Struct, Generic[S]):
        """The result with which a callback sends ``events`` to the stage's consumers.

        Every callback except ``init`` and ``terminate`` may return it. ``state`` is the stage's
        next state, and ``reply`` answers a call. With ``last=True``, the stage ends with "normal"
        as soon as its consumers have handled all events.

        In Elixir, this is ``{:noreply, events, state}`` or ``{:reply, reply, events, state}``.
        """

        events: list[Any]
        state: S = UNSET
        reply: Any = UNSET
        last: bool = False
        timeout: Seconds | None = None
        continue_: Any = UNSET


class Manual(NoReply[S], Generic[S]):
    """The result of ``handle_subscribe`` in a consumer that calls ``gen_stage.ask`` itself."""


class Producer(Ok[S], Generic[S]):
    """The result of ``init`` that makes a stage a producer.

    - ``dispatcher`` decides which consumer gets an event. Pass a new ``DemandDispatcher()``, which
      is the default, ``BroadcastDispatcher()`` or ``PartitionDispatcher(...)``.
    - ``buffer_size`` limits the events that wait because no consumer has asked for them. When the
      buffer overflows, the oldest events go to ``handle_failed``, and the node emits the telemetry
      event ``stage_buffer_full``.
    - ``buffer_keep="first"`` gives up the newest events instead, and "last" the oldest.
    - ``demand="accumulate"`` holds the demand back until you call
      ``gen_stage.demand(stage, "forward")``. For example, you can let all consumers subscribe
      before a broadcast begins.
    - ``track_done=True`` passes the events that have gone through the whole pipeline to the stage's
      ``handle_done``.

    By default the buffer drops nothing. Once 10,000 events wait, the node reports the problem
    ``stage_backlog``, until half of them are gone. However, if you pass ``buffer_keep`` or define
    ``handle_failed``, ``buffer_size`` is 10,000 by default. Pass ``math.inf`` to lift that limit.

    Raises ``BadArgument`` for an invalid option.
    """

    dispatcher: Dispatcher | None = None
    buffer_size: float | None = None
    buffer_keep: Keep | None = None
    demand: DemandMode = "forward"
    track_done: bool = False
    __released_fields__: ClassVar[int] = 8

    def __post_init__(self) -> None:
        check_demand(self.demand)
        check_flag("track_done", self.track_done)
        if self.track_done and isinstance(self.dispatcher, BroadcastDispatcher):
            raise BadArgument(
                "track_done=True needs the confirmations of consumers, and a broadcast has none; "
                "use another dispatcher"
            )
        self.dispatcher = _dispatcher(self.dispatcher, self.buffer_size, self.buffer_keep)


class Consumer(Ok[S], Generic[S]):
    """The result of ``init`` of a consumer.

    ``subscribe_to`` lists producers, each alone or as ``(producer, options)`` with the options of
    ``gen_stage.sync_subscribe``. Raises ``BadArgument``.
    """

    subscribe_to: Sequence[Any] = ()

    def __post_init__(self) -> None:
        self.subscribe_to = subscriptions(self.subscribe_to)


class ProducerConsumer(Ok[S], Generic[S]):
    """The result of ``init`` of a stage in the middle; its buffer has no limit by default.

    The fields are those of ``Producer`` and ``Consumer``. Raises ``BadArgument``.
    """

    subscribe_to: Sequence[Any] = ()
    dispatcher: Dispatcher | None = None
    buffer_size: float | None = None
    buffer_keep: Keep | None = None

    def __post_init__(self) -> None:
        self.subscribe_to = subscriptions(self.subscribe_to)
        self.dispatcher = _dispatcher(self.dispatcher, self.buffer_size, self.buffer_keep)


def check_demand(mode: object) -> None:
    if mode not in ("forward", "accumulate"):
        raise BadArgument(f"demand={shown(mode)}; expected 'forward' or 'accumulate'")


def _dispatcher(given: Any, size: object, keep: Any) -> Dispatcher:
    """Return the dispatcher of a new stage, and check the options of its buffer."""
    dispatcher: Any = DemandDispatcher() if given is None else given
    if not isinstance(dispatcher, Dispatcher) or dispatcher.used:
        raise BadArgument(
            f"dispatcher={shown(given)}; expected a new DemandDispatcher(), BroadcastDispatcher() "
            "or PartitionDispatcher(...)"
        )
    if not (size is None or is_whole(size, 0) or size == NO_LIMIT):
        raise BadArgument(f"buffer_size={shown(size)}; expected an int of at least 0, or infinity")
    if keep not in (None, "first", "last"):
        raise BadArgument(f"buffer_keep={shown(keep)}; expected 'first' or 'last'")
    dispatcher.used = True
    return dispatcher
