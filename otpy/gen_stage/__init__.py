"""GenStage: producers and consumers of events, where consumers say how many they can take.

Names and guarantees are those of Elixir's ``GenStage``. Only the results of ``init`` and the
events that callbacks emit are classes here: ``Producer``, ``Consumer``, ``ProducerConsumer`` and
``Emit``.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Generic, NamedTuple, TypedDict, TypeVar, Unpack, overload

from otpy import gen_server, process
from otpy.behaviours._callback_module import ClassOptions
from otpy.behaviours._requests import waits_as
from otpy.behaviours.results import UNSET, Next, NoReply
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
from otpy.runtime._current import current, current_for_blocking
from otpy.runtime.arguments import check_flag
from otpy.runtime.limits import Overflow
from otpy.runtime.logger import LOG_THREAD
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.plain import pid_text
from otpy.terms.texts import shown, text_of
from otpy.terms.values import ByName, Seconds, in_seconds, is_whole

S = TypeVar("S")
T = TypeVar("T")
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
    """Base class of stages; its class options are those of ``GenServer``, and ``drain``.

    ``init`` returns ``Producer(state)``, ``Consumer(state)`` or ``ProducerConsumer(state)``, or
    ``IGNORE`` or ``Stop(reason)``. The other callbacks return what those of a ``GenServer`` do, or
    ``Emit(events, state)`` if the stage produces events. ``handle_call`` may add ``reply=value``.
    ``Emit(events, last=True)`` ends the stage with "normal" when its consumers have all events.

    When a stage is stopped, it drains for at most four fifths of its ``shutdown`` time. If that is
    "infinity", as for a ``ConsumerSupervisor``, it drains until nothing has happened for two
    seconds. A consumer that is stopped alone handles what it has received, and its producer keeps
    the rest. A producer that drains refuses calls with ``wait=True``, so these go to its successor.
    When the program stops, its deadline limits the drain, and replaces the default ``shutdown``.
    A class with ``drain=False`` does not drain, and stops as a ``GenServer`` does.

    An event that a consumer's node cannot read is not confirmed, and does not count as a delivery.
    If the producer keeps it, that reports ``stage_events_wait``. When 10,000 such events wait, the
    consumer gets no more in their place. A producer that cannot read the ``selector`` or
    ``partition`` of a subscription ends it with ``("unreadable", why)``.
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

    def init(self, arg: Any, /) -> Any:
        """Return the stage's role with its state: ``Producer``, ``Consumer`` or both."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    def handle_demand(self, demand: int, state: S, /) -> Next[S]:
        """Emit up to ``demand`` events; remember the rest, and emit them later from any callback.

        Producers implement this. It is called once for each request.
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

        ``reason`` is "buffer_full", "no_partition", or "max_deliveries" for an event that has
        crashed that many consumers.
        """
        LOG.error(
            "%s %s gives up %d events: %s",
            type(self).__qualname__,
            pid_text(process.self_pid()),
            len(events),
            reason,
        )
        LOG_THREAD.wait()
        return None

    def handle_done(self, events: list[Any], state: S, /) -> Next[S]:
        """Handle events that have gone through the pipeline, as have all earlier ones.

        A producer with ``track_done=True`` implements this, to commit an offset. It gets each event
        once and in the order of emission, also after ``handle_failed`` has seen it. Every
        subscription of the pipeline needs ``max_deliveries``; this stage refuses others, and
        cannot have a ``BroadcastDispatcher``. The events of one ``Emit`` are reported together.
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
    return gen_server.start_link(
        _checked_module(module),
        arg,
        name=name,
        timeout=timeout,
        max_queue=max_queue,
        overflow=overflow,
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
    return gen_server.start(
        _checked_module(module),
        arg,
        name=name,
        timeout=timeout,
        max_queue=max_queue,
        overflow=overflow,
    )


def _checked_module(module: type[GenStage[Any]]) -> type[GenStage[Any]]:
    given: object = module
    if not (isinstance(given, type) and issubclass(given, GenStage)):
        raise BadArgument(f"{shown(module)} is not a GenStage class")
    return module


# Subscriptions.


def sync_subscribe(
    stage: Dest, to: Dest, timeout: Seconds | None = 5.0, **options: Unpack[SubscriptionOptions]
) -> Subscription:
    """Subscribe the consumer ``stage`` to the producer ``to``; return the subscription.

    ``max_demand`` (1000) limits the events in flight. The consumer asks for more when its open
    demand has fallen to ``min_demand`` (half of that).

    ``cancel`` decides what happens to the consumer when the subscription ends: "permanent" ends it
    with the same reason, "transient" only if the reason is abnormal, "temporary" never. With
    "resubscribe" the consumer waits for a named producer, and subscribes to its successor. In every
    case the consumer first handles the events that it has received.

    With ``max_deliveries`` the producer keeps events until the consumer has handled them. If the
    consumer dies, the next one gets them, and the list that was being handled comes one event at a
    time. An event that ends that many consumers goes to the producer's ``handle_failed``. A
    shutdown of the consumer or its node counts against no event. A producer-consumer confirms an
    event when everything that it emitted for it is confirmed. Requests for more events carry the
    confirmations, so there are no extra messages.

    ``batch=(100, 1.0)`` lets the consumer handle lists of 100 events, or whatever has arrived when
    a second has passed. ``rate=(100, 1.0)`` gives it at most 100 events in any second.

    ``partition`` is for a ``PartitionDispatcher``; ``selector``, a function of an event, is for a
    ``BroadcastDispatcher``. ``handle_subscribe`` finds any other option in ``options.extra``. A
    name that looks like a misspelt option is refused; pass it in ``extra={...}``.

    Raises ``BadArgument`` and ``CallExit``.
    """
    timeout = in_seconds(timeout)
    current_for_blocking("gen_stage.sync_subscribe")
    subscription: Subscription = _ask(stage, SubscribeTo(to, checked_options(options)), timeout)
    return subscription


def async_subscribe(stage: Dest, to: Dest, **options: Unpack[SubscriptionOptions]) -> None:
    """Subscribe like ``sync_subscribe``, without waiting. Raises ``BadArgument``."""
    cast(stage, SubscribeTo(to, checked_options(options)))


def _ask(stage: Dest, request: Any, timeout: float | None = 5.0) -> Any:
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
    """Hold back the demand for events of a producer ("accumulate"), or pass it on ("forward").

    Without ``mode`` it asks the stage for its mode, and raises ``BadArgument`` for a consumer.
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


# Iterables as producers.


class _Reading(Generic[T]):
    """The state of a producer made of an iterable."""

    def __init__(self, source: Iterator[T]) -> None:
        self.source = source
        self.owed = 0  # events that consumers wait for
        self.most = 1  # events to read before they are emitted
        self.reads = False  # True while a message to itself lets it read on
        self.error: BaseException | None = None


class _Start(NamedTuple):
    """The argument of a producer made of an iterable."""

    events: Iterable[Any]
    options: dict[str, Any]


class _FromEnumerable(GenStage[_Reading[Any]]):
    """A producer that emits the items of an iterable, and ends with the last one."""

    def init(self, arg: _Start, /) -> Any:
        return Producer(_Reading(iter(arg.events)), **arg.options)

    def handle_demand(self, demand: int, state: _Reading[Any], /) -> Any:
        state.owed += demand
        return NoReply() if state.reads else self._read(state)

    def handle_info(self, message: Any, state: _Reading[Any], /) -> Any:
        if message is not state:
            return super().handle_info(message, state)
        state.reads = False
        return self._read(state)

    def _read(self, state: _Reading[Any]) -> Any:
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

    It reads an item when a consumer has asked for it, and ends with "normal" when its consumers
    have the last one. It has a thread of its own, because the iterable may block; ``green=True`` is
    for one that never does.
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


# Streams: a thread, a process or a coroutine as the consumer.


def stream(producers: Dest | list[Any], **options: Unpack[SubscriptionOptions]) -> Stream[Any]:
    """Return the events of a producer, or of a list of them, as a lazy sequence.

    Use it with ``for``, and in a coroutine with ``async for``. The options are those of
    ``sync_subscribe``; in a list, ``(producer, options)`` gives a producer its own. By default
    events in flight are kept until they are taken, so leaving the loop loses none. If a producer
    ends abnormally, the loop raises ``CallExit(reason)``, with ``cancel="temporary"`` it ends.
    """
    given = checked_options({"max_deliveries": NO_LIMIT, **options})
    if not isinstance(producers, list):
        return Stream([(producers, given)])
    found = [
        (one, given) if own == Options() else (one, own) for one, own in subscriptions(producers)
    ]
    return Stream(found)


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
