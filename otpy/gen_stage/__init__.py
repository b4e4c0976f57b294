"""Pipelines of producers and consumers, in which the consumers set the pace.

Each step of a pipeline is a *stage*, a subclass of ``GenStage``. The guide to
[stages](../stages.md) introduces them.

The names and guarantees are the same as in Elixir's library GenStage.

## Several consumers

If one consumer cannot keep up, subscribe several to the same producer. The producer's *dispatcher*,
which you set with ``Producer(state, dispatcher=...)``, decides which consumer gets an event:

- With ``DemandDispatcher()``, the default, it goes to the consumer with the highest demand.
- With ``BroadcastDispatcher()``, it goes to all consumers, at the pace of the slowest.
- With ``PartitionDispatcher(partitions, hash)``, it goes to the consumer of its partition, so
  related events stay in order.

Consumers may run on other nodes. By default, a consumer ends when its producer does. To follow a
producer with a ``Global`` name to another node, subscribe with ``{"cancel": "resubscribe"}``.

## When a pipeline stalls

One stuck stage brings the whole pipeline to a halt. To find it, run ``otpy inspect`` on a stage.
The output shows the subscriptions, and names the stage that all others wait for:

```text
$ otpy inspect Doubler
b.5 shop.Doubler  green, waiting
stage        producer_consumer, 0 events buffered; all wait for b.9, which handles 5 events
producer     b.3: 0 open demand, 0 in flight, 10 buffered
consumer     b.9: 0 open demand, 10 in flight, 0 buffered
```

The words after "which" tell you why:

- "handles 5 events": its ``handle_events`` is slow or hangs.
- "was asked for 10 events": the producer emitted fewer events than it was asked for, and never the
  rest.
- "holds demand back": the producer is collecting demand until you call
  ``gen_stage.demand(stage, "forward")``.
- "asks for events itself": the subscription is manual, so the consumer gets events only when you
  call ``gen_stage.ask``.
- "has no consumer", "has no producer": the neighboring stage has ended, or has never subscribed.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Generic, NamedTuple, TypedDict, TypeVar, Unpack, overload

from otpy import gen_server, process
from otpy._behaviours._callback_module import ClassOptions
from otpy._behaviours._requests import waits_as
from otpy._behaviours.results import UNSET, Next, NoReply
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_flag
from otpy._runtime.limits import Overflow
from otpy._runtime.logger import LOG_THREAD
from otpy.gen_server import GenServer, cast, reply
from otpy.gen_stage._consuming import LOG
from otpy.gen_stage._items import GetDemand, Inform, SetDemand, SubscribeTo
from otpy.gen_stage._loop import StageLoop
from otpy.gen_stage._machine import (
    NO_LIMIT,
    BroadcastDispatcher,
    DemandDispatcher,
    Dispatcher,
    PartitionDispatcher,
)
from otpy.gen_stage._messages import Ask, Cancel, CancelPolicy, Options, Subscription
from otpy.gen_stage._options import checked_options, subscriptions
from otpy.gen_stage._results import (
    Consumer,
    DemandMode,
    Emit,
    Manual,
    Producer,
    ProducerConsumer,
    check_demand,
)
from otpy.gen_stage._stream import Stream
from otpy.process import Dest
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.plain import pid_text
from otpy.terms.texts import shown, text_of
from otpy.terms.values import ByName, Seconds, in_seconds, is_whole

S = TypeVar("S")
QUICK_READ = 0.001  # seconds of a read after which ``from_enumerable`` reads twice as many events
MAX_READ_EVENTS = 1000  # events that it reads before it emits them

call = waits_as("gen_stage", gen_server.call)
stop = waits_as("gen_stage", gen_server.stop)


class SubscriptionOptions(TypedDict, total=False):
    """The options of a subscription; ``sync_subscribe`` explains them."""

    max_demand: int
    min_demand: int | None
    cancel: CancelPolicy
    max_deliveries: float | None
    batch: tuple[int, Seconds] | None
    rate: tuple[int, Seconds] | None
    partition: Any
    selector: ByName[Any]
    extra: dict[str, Any]


class GenStage(GenServer[S], Generic[S]):
    """The base class of stages, the producers and consumers of a pipeline.

    A stage has the class options of ``GenServer``, and also ``drain``. Its ``init`` returns the
    stage's role, as ``Producer(state)``, ``Consumer(state)`` or ``ProducerConsumer(state)``.

    The other callbacks return the same results as in a ``GenServer``, or ``Emit(events, state)`` to
    send events to the consumers.

    **Stopping.** A stage that is stopped first *drains*: it finishes the events that are under way,
    for at most four fifths of its ``shutdown`` time. If that time is "infinity", as for a
    ``ConsumerSupervisor``, the stage drains until nothing has happened for two seconds. When the
    whole program stops, its deadline replaces the default ``shutdown``. A class with
    ``drain=False`` does not drain, and stops like any ``GenServer``.

    If events are still left when the time is over, a warning gives their number. They reach neither
    ``handle_failed`` nor ``handle_done``, so a producer that commits its offset in ``handle_done``
    reads them again at its next start.

    If you stop only a consumer, it handles the events that it has received, and its producer keeps
    the rest.

    **Events that a node cannot read.** During a deploy, a producer with new code may send an old
    consumer an event of a class that the consumer cannot read. otpy sets this event aside and tries
    it again every second. The other events go on meanwhile, so the event is handled out of order.
    The node reports this as the problem ``stage_events_unreadable``.

    The event waits in the producer until any consumer can read it. Only the event of a broadcast
    waits in the consumer. If that subscription ends first, the event is lost, and the log says so.
    Once 10,000 such events are waiting, the consumer gets no further events in their place.
    """

    _otpy_loop = StageLoop
    _otpy_results = (*GenServer._otpy_results, Emit)
    _otpy_drains = True
    _otpy_needs_reserve = True
    _otpy_own_options = (*GenServer._otpy_own_options, "drain")

    def __init_subclass__(
        cls,
        *,
        drain: bool | None = None,
        every: Seconds | None = UNSET,
        **options: Unpack[ClassOptions],
    ) -> None:
        super().__init_subclass__(every=every, **options)
        if drain is not None:
            check_flag(f"class {cls.__name__}: drain", drain)
            cls._otpy_drains = drain

    @classmethod
    def _otpy_is_cast(cls, item: Any) -> bool:
        own = (SubscribeTo, SetDemand, Inform)
        return super()._otpy_is_cast(item) and not issubclass(type(item.request), own)

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        return (
            *super()._otpy_callbacks(),
            "handle_demand",
            "handle_events",
            "handle_subscribe",
            "handle_cancel",
            "handle_failed",
            "handle_done",
        )

    @classmethod
    def _otpy_saves_failed(cls) -> bool:
        return cls.handle_failed is not GenStage[Any].handle_failed

    def init(self, arg: Any, /) -> Any:
        """Return the stage's role: ``Producer``, ``Consumer`` or ``ProducerConsumer``."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    def handle_demand(self, demand: int, state: S, /) -> Next[S]:
        """Return ``Emit`` with up to ``demand`` events. Every producer defines this method.

        otpy does not ask for the same events again. If you have fewer events now, remember in your
        state how many you owe, and emit them later from any callback.
        """
        raise RuntimeError(f"{type(self).__name__} is a producer without handle_demand")

    def handle_events(self, events: list[Any], from_: Subscription, state: S, /) -> Next[S]:
        """Handle events of a producer, in order. Consumers and producer-consumers implement this.

        The consumer asks for more events after this has returned.
        """
        raise RuntimeError(f"{type(self).__name__} is a consumer without handle_events")

    def handle_subscribe(
        self, kind: str, options: Options, from_: Subscription, state: S, /
    ) -> Next[S]:
        """Handle a new subscription. ``kind`` is the role of the other stage in it.

        Called in the consumer with "producer", and in the producer with "consumer". A consumer that
        returns ``Manual(state)`` gets only the events that it requests with ``ask``.
        """
        return None

    def handle_cancel(self, why: tuple[str, Any], from_: Subscription, state: S, /) -> Next[S]:
        """Handle a subscription's end: ``("cancel", reason)``, or ``("down", reason)``.

        A consumer may end afterwards, depending on the subscription's option ``cancel``.
        """
        return None

    def handle_failed(self, events: list[Any], reason: Any, state: S, /) -> Next[S]:
        """Save events that no consumer will get; by default their number is logged.

        ``reason`` is one of these:

        - "consumer_ended": a consumer ended while it was handling the events, so it may have
          handled some of them.
        - "max_deliveries": the event has crashed that many consumers.
        - "buffer_full": the buffer has overflowed. Defining this method limits a producer's buffer,
          as ``Producer`` explains.
        - "no_partition": the ``hash`` of a ``PartitionDispatcher`` gave no known partition.
        """
        stage = f"{type(self).__qualname__} {pid_text(process.self_pid())}"
        LOG.error("%s gives up %d events: %s", stage, len(events), reason)
        LOG_THREAD.wait()
        return None

    def handle_done(self, events: list[Any], state: S, /) -> Next[S]:
        """Handle events that have gone through the pipeline, for example to commit an offset.

        Define this method in a producer with ``track_done=True``. You get each event once, in the
        order of emission, so all earlier events are done too. That includes events that went to
        ``handle_failed``. The events of one ``Emit`` are reported together.

        Every subscription of the pipeline needs ``max_deliveries``, and the producer refuses a
        subscription without that option. The producer cannot have a ``BroadcastDispatcher``.
        """
        raise RuntimeError(f"{type(self).__name__} has track_done=True, but no handle_done")


def start_link(
    module: type[GenStage[Any]],
    arg: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start a stage linked to the caller, as ``gen_server.start_link`` starts a server."""
    timeout = in_seconds(timeout)
    current_for_blocking("gen_stage.start_link")
    _check_module(module)
    return gen_server.start_link(
        module, arg, name=name, timeout=timeout, max_queue=max_queue, overflow=overflow
    )


def start(
    module: type[GenStage[Any]],
    arg: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start a stage as ``start_link`` does, without a link."""
    timeout = in_seconds(timeout)
    current_for_blocking("gen_stage.start")
    _check_module(module)
    return gen_server.start(
        module, arg, name=name, timeout=timeout, max_queue=max_queue, overflow=overflow
    )


def _check_module(module: object) -> None:
    if not (isinstance(module, type) and issubclass(module, GenStage)):
        raise BadArgument(f"{shown(module)} is not a GenStage class")


# Subscriptions.


def sync_subscribe(
    stage: Dest, to: Dest, timeout: Seconds | None = 5.0, **options: Unpack[SubscriptionOptions]
) -> Subscription:
    """Subscribe the consumer ``stage`` to the producer ``to``, and return the subscription.

    You can use the same options in the ``subscribe_to`` of a ``Consumer``.

    **The pace.** ``max_demand`` limits the events in flight, by default to 1,000. The consumer asks
    for more events when only ``min_demand`` are outstanding, by default half as many. With
    ``batch=(100, 1.0)``, the consumer gets lists of 100 events, or whatever has arrived after a
    second. With ``rate=(100, 1.0)``, it gets at most 100 events in any second.

    **When the subscription ends**, for example because the producer has ended, the consumer first
    handles the events that it has received. Then ``cancel`` decides what happens:

    - "permanent", the default: the consumer ends with the same reason.
    - "transient": the consumer ends only if the reason is abnormal.
    - "temporary": the consumer keeps running.
    - "resubscribe": the consumer waits until a process has the producer's name, and subscribes
      again.

    **Crashes.** By default, [no event is delivered twice](../stages.md#what-can-be-lost). So all
    unfinished events go to ``handle_failed`` in a broadcast, because the other consumers have had
    them already, and when the consumer's node is lost, because that consumer may still be running.

    With ``max_deliveries``, the next consumer gets all unfinished events. An event that has crashed
    ``max_deliveries`` consumers goes to the producer's ``handle_failed``. A shutdown of the
    consumer or its node does not count as a crash.

    A stage in the middle is a producer too, so its crash loses the events in its buffer. With
    ``max_deliveries``, it gets their inputs again, unless all their outputs have been handled.

    **Other options.** ``partition`` names the consumer's partition in a ``PartitionDispatcher``.
    With a ``BroadcastDispatcher``, ``selector`` is a function that says whether the consumer wants
    an event. You can add options of your own, which ``handle_subscribe`` finds in
    ``options.extra``.

    Raises ``BadArgument`` for an invalid option, and ``CallExit`` if the call to the consumer
    fails.
    """
    current_for_blocking("gen_stage.sync_subscribe")
    subscription: Subscription = _ask(stage, SubscribeTo(to, checked_options(options)), timeout)
    return subscription


def async_subscribe(stage: Dest, to: Dest, **options: Unpack[SubscriptionOptions]) -> None:
    """Subscribe like ``sync_subscribe``, without waiting. Raises ``BadArgument``."""
    cast(stage, SubscribeTo(to, checked_options(options)))


def _ask(stage: Dest, request: Any, timeout: Seconds | None = 5.0) -> Any:
    ok, value = call(stage, request, timeout)
    if not ok:
        raise BadArgument(f"{shown(stage)}: {value}")
    return value


def ask(subscription: Subscription, demand: int) -> None:
    """Request events of a subscription whose ``handle_subscribe`` returned ``Manual``."""
    if not is_whole(demand, 0):
        raise BadArgument(f"ask: demand={shown(demand)}; expected an int of at least 0")
    _check_subscription(subscription)
    if demand:
        process.send(subscription.pid, Ask(subscription.ref, demand))


def cancel(subscription: Subscription, reason: Any) -> None:
    """End a subscription; the consumer first handles the events that it has received.

    ``handle_cancel`` is called in both stages with ``("cancel", reason)``.
    """
    _check_subscription(subscription)
    process.send(subscription.pid, Cancel(subscription.ref, reason))


def _check_subscription(subscription: object) -> None:
    if not isinstance(subscription, Subscription):
        raise BadArgument(f"{shown(subscription)}; expected a Subscription, such as from_")


@overload
def demand(stage: Dest) -> DemandMode: ...
@overload
def demand(stage: Dest, mode: DemandMode) -> None: ...
def demand(stage: Dest, mode: DemandMode = UNSET) -> DemandMode | None:
    """Pause or resume a producer, or return its current mode.

    In the mode "accumulate", the producer only collects the demand of its consumers. In the mode
    "forward", the demand reaches ``handle_demand``. If you give no ``mode``, the function returns
    the current mode, and raises ``BadArgument`` if the stage is a consumer.
    """
    if mode is UNSET:
        current_for_blocking("gen_stage.demand")
        present: DemandMode = _ask(stage, GetDemand())
        return present
    check_demand(mode)
    cast(stage, SetDemand(mode))
    return None


def async_info(stage: Dest, message: Any) -> None:
    """Send a message to the ``handle_info`` of a stage, after all events that it has buffered."""
    cast(stage, Inform(message))


class _Reading:
    def __init__(self, source: Iterator[Any]) -> None:
        self.source = source
        self.owed = 0  # events that consumers wait for
        self.most = 1  # events to read before they are emitted
        self.reads = False  # True while a message to itself lets it read on
        self.error: BaseException | None = None


class _Start(NamedTuple):
    events: Iterable[Any]
    options: dict[str, Any]


class _FromEnumerable(GenStage[_Reading]):
    """A producer that emits the items of an iterable, and ends with the last one."""

    def init(self, arg: _Start, /) -> Any:
        return Producer(_Reading(iter(arg.events)), **arg.options)

    def handle_demand(self, demand: int, state: _Reading, /) -> Any:
        state.owed += demand
        return NoReply() if state.reads else self._read(state)

    def handle_info(self, message: Any, state: _Reading, /) -> Any:
        if message is not state:
            return super().handle_info(message, state)
        state.reads = False
        return self._read(state)

    def _read(self, state: _Reading) -> Any:
        """Emit the next items; a slow iterable gives one at a time, so that none has to wait."""
        if state.error is not None:
            raise state.error
        now = current().node.clock.now
        began = now()
        events: list[Any] = []
        most = min(state.owed, state.most)
        last = False
        try:
            for event in islice(state.source, most):
                events.append(event)
            last = len(events) < most
        except Exception as error:  # noqa: BLE001 - raised again when the events are sent
            state.error = error
        state.most = min(2 * state.most, MAX_READ_EVENTS) if now() - began < QUICK_READ else 1
        state.owed -= len(events)
        if not last and (state.owed or state.error is not None):
            state.reads = True
            process.send(process.self_pid(), state)
        return Emit(events, last=last)


class _GreenFromEnumerable(_FromEnumerable, green=True):
    """The same on the user scheduler, for iterables that never block."""


def from_enumerable(
    events: ByName[Iterable[Any]],
    *,
    name: Any = None,
    green: bool = False,
    dispatcher: Dispatcher | None = None,
    demand: DemandMode = "forward",
) -> Pid:
    """Start a producer, linked to the caller, that emits the items of an iterable.

    The producer reads an item only when a consumer has asked for it. Once the consumers have
    handled the last item, the producer ends with "normal". It runs on a thread of its own, unless
    you pass ``green=True`` for an iterable that never blocks.
    """
    current_for_blocking("gen_stage.from_enumerable")
    check_flag("green", green)
    try:
        iter(events)
    except TypeError as error:
        raise BadArgument(f"from_enumerable: {text_of(error)}; expected an iterable") from None
    module = _GreenFromEnumerable if green else _FromEnumerable
    options = {"dispatcher": dispatcher, "demand": demand}
    return gen_server.start_link(module, _Start(events, options), name=name)


def stream(producers: Dest | list[Any], **options: Unpack[SubscriptionOptions]) -> Stream[Any]:
    """Return an iterable over the events of a producer, or of a list of producers.

    Use the result with ``for``, or in a coroutine with ``async for``. The options are the same as
    for ``gen_stage.sync_subscribe``. To give one producer in a list its own options, write
    ``(producer, options)``.

    By default, the producer keeps each event until your loop has taken it, so you lose no event by
    leaving the loop early. If a producer ends abnormally, the loop raises ``CallExit(reason)``.
    With ``cancel="temporary"``, the loop simply ends instead.
    """
    given = checked_options({"max_deliveries": NO_LIMIT, **options})
    if not isinstance(producers, list):
        return Stream([(producers, given)])
    found = subscriptions(producers)
    return Stream([(one, given if own == Options() else own) for one, own in found])


__all__ = [
    "BroadcastDispatcher",
    "Consumer",
    "DemandDispatcher",
    "Emit",
    "GenStage",
    "Manual",
    "Next",
    "PartitionDispatcher",
    "Producer",
    "ProducerConsumer",
    "Stream",
    "Subscription",
    "ask",
    "async_info",
    "async_subscribe",
    "call",
    "cancel",
    "cast",
    "demand",
    "from_enumerable",
    "reply",
    "start",
    "start_link",
    "stop",
    "stream",
    "sync_subscribe",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
