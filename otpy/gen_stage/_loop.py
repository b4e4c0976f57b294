"""The process of a stage: a GenServer's loop that also passes events.

A producer runs a dispatcher of ``gen_stage/_machine.py``, a consumer an ``Intake`` for each
subscription, and a producer-consumer both. ``_stage_messages.py`` has the messages between them.

Each side monitors the other. The reference of the consumer's monitor names the subscription.

A callback runs at most once for each item of the mailbox. What remains to be done then, such as the
next list of events or a request to the producer's own code, is one more item (``MORE``), so other
messages have their turn, and an async callback needs no second path.
"""

# pyright: reportPrivateUsage=false
# The table at the end of the file refers to private methods of ``StageLoop``.

import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Generic, Literal, TypeVar, get_args, overload

import msgspec

from otpy import process
from otpy.behaviours._loop import NOW, OwnItem
from otpy.behaviours._server_loop import Loop
from otpy.behaviours.results import UNSET, NoReply, Ok, Reply
from otpy.gen_stage._machine import BUFFER_SIZE, NO_LIMIT, DemandDispatcher, Dispatcher, Keep, Send
from otpy.gen_stage._messages import (
    Ask,
    Cancel,
    CancelPolicy,
    Closed,
    Events,
    Leave,
    Options,
    Subscribe,
    Subscription,
)
from otpy.gen_stage._unreadable import (
    GiveBack,
    Keeps,
    OfferAgain,
    ReadAgain,
    UnreadableEvents,
    read_message,
)
from otpy.runtime.delivery import answer
from otpy.runtime.logger import logger
from otpy.runtime.marks import handles_message
from otpy.runtime.names import where
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import ANY, RUNNING, Call, Cast, From, Process
from otpy.runtime.unreadable import READS_GAPS, RETRY_INTERVAL, UnreadMessage, accept_unread
from otpy.terms.errors import BadArgument
from otpy.terms.gaps import gap_in, readable_reason
from otpy.terms.messages import Down
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import pid_text
from otpy.terms.reasons import NORMAL, is_shutdown
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_seconds, is_tuple, is_whole, type_of

S = TypeVar("S")
LOG = logger("otpy.gen_stage")
DemandMode = Literal["forward", "accumulate"]
Role = Literal["producer", "consumer", "producer_consumer"]
FIRST_PAUSE, LAST_PAUSE = 0.01, 1.0  # seconds between tries to subscribe to a producer again


# Requests to a stage.


class SubscribeTo(msgspec.Struct, frozen=True):
    """A request to a consumer to subscribe to a producer."""

    producer: Any
    options: Options


class SetDemand(msgspec.Struct, frozen=True):
    """A request to a producer: "accumulate" demand or "forward" it."""

    mode: str


class Inform(msgspec.Struct, frozen=True):
    """A message for ``handle_info``, after all events that are buffered now."""

    message: Any


# Results of callbacks.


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
            timeout: float | None = ...,
            continue_: Any = ...,
        ) -> None: ...
        @overload
        def __init__(
            self,
            events: list[Any],
            state: S,
            reply: Any = ...,
            last: bool = ...,
            timeout: float | None = ...,
            continue_: Any = ...,
        ) -> None: ...
        def __init__(self, *_: Any, **__: Any) -> None: ...

else:  # the fields of a subclass would come after ``state``

    class Emit(msgspec.Struct, Generic[S], gc=False):
        """Emit ``events``; every callback except ``init`` and ``terminate`` may return it.

        It is ``{:noreply, events, state}``, and with ``reply`` ``{:reply, reply, events, state}``.
        With ``last`` the stage ends with "normal" as soon as its consumers have all events.
        """

        events: list[Any]
        state: S = UNSET
        reply: Any = UNSET
        last: bool = False
        timeout: float | None = None
        continue_: Any = UNSET


class Manual(NoReply[S], Generic[S]):
    """The result of ``handle_subscribe`` in a consumer that calls ``gen_stage.ask`` itself."""


class Producer(Ok[S], Generic[S]):
    """The result of ``init`` of a producer.

    ``dispatcher`` is a new ``DemandDispatcher()``, ``BroadcastDispatcher()`` or
    ``PartitionDispatcher(...)``. Up to ``buffer_size`` events without demand are buffered; then the
    oldest fail, or with ``buffer_keep="first"`` the newest. ``demand="accumulate"`` holds demand
    back until ``gen_stage.demand(stage, "forward")``. Raises ``BadArgument``.
    """

    dispatcher: Dispatcher | None = None
    buffer_size: float = BUFFER_SIZE
    buffer_keep: Keep = "last"
    demand: DemandMode = "forward"

    def __post_init__(self) -> None:
        check_demand(self.demand)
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
    buffer_size: float = NO_LIMIT
    buffer_keep: Keep = "last"

    def __post_init__(self) -> None:
        self.subscribe_to = subscriptions(self.subscribe_to)
        self.dispatcher = _dispatcher(self.dispatcher, self.buffer_size, self.buffer_keep)


def check_demand(mode: object) -> None:
    """Raise ``BadArgument`` unless ``mode`` is "forward" or "accumulate"."""
    if mode not in ("forward", "accumulate"):
        raise BadArgument(f"demand={shown(mode)}; expected 'forward' or 'accumulate'")


def _dispatcher(given: Any, size: object, keep: Any) -> Dispatcher:
    """Return the dispatcher of a new stage, with the limit of its buffer."""
    dispatcher: Any = DemandDispatcher() if given is None else given
    if not isinstance(dispatcher, Dispatcher) or dispatcher.used:
        raise BadArgument(
            f"dispatcher={shown(given)}; expected a new DemandDispatcher(), BroadcastDispatcher() "
            "or PartitionDispatcher(...)"
        )
    limit: Any = size
    if not (is_whole(size, 0) or size == NO_LIMIT):
        raise BadArgument(f"buffer_size={shown(size)}; expected an int of at least 0, or infinity")
    if keep not in ("first", "last"):
        raise BadArgument(f"buffer_keep={shown(keep)}; expected 'first' or 'last'")
    dispatcher.used = True
    dispatcher.limit = limit
    dispatcher.keep = keep
    return dispatcher


def subscriptions(given: object) -> list[tuple[Any, Options]]:
    """Return producers with their checked options. Raises ``BadArgument``."""
    if not (is_list(given) or is_tuple(given)):
        raise BadArgument(f"subscribe_to={shown(given)}; expected a list of producers")
    found: list[tuple[Any, Options]] = []
    for item in given:
        if is_tuple(item) and len(item) == 2 and isinstance(item[1], (Mapping, Options)):
            found.append((item[0], checked_options(item[1])))
        else:
            found.append((item, Options()))
    return found


def checked_options(given: Any) -> Options:
    """Return the checked options of a subscription. Raises ``BadArgument``."""
    if isinstance(given, Options):
        return given
    unknown = [key for key in given if key not in Options.__struct_fields__]
    if unknown:
        raise BadArgument(
            f"unknown option {shown(unknown[0])}; expected one of "
            f"{', '.join(Options.__struct_fields__)}"
        )
    options = dict(given)
    most = options.setdefault("max_demand", 1000)
    if not is_whole(most, 1):
        raise BadArgument(f"max_demand={shown(most)}; expected an int of at least 1")
    if options.get("min_demand") is None:
        options["min_demand"] = most // 2
    if not is_whole(options["min_demand"], 0) or options["min_demand"] >= most:
        raise BadArgument(
            f"min_demand={shown(options['min_demand'])}; expected an int from 0 to {most - 1}, "
            "less than max_demand"
        )
    if options.get("cancel", "permanent") not in get_args(CancelPolicy):
        raise BadArgument(
            f"cancel={shown(options['cancel'])}; expected one of "
            f"{', '.join(get_args(CancelPolicy))}"
        )
    deliveries = options.get("max_deliveries")
    if not (deliveries is None or is_whole(deliveries, 1) or deliveries == NO_LIMIT):
        raise BadArgument(
            f"max_deliveries={shown(deliveries)}; expected an int of at least 1, infinity or None"
        )
    for name in ("batch", "rate"):
        _check_pair(name, options.get(name))
    batch, rate = options.get("batch"), options.get("rate")
    if batch is not None and (batch[0] > most or (rate is not None and batch[0] > rate[0])):
        raise BadArgument(f"batch={batch}; more events than max_demand or the rate allow")
    if not (options.get("selector") is None or callable(options["selector"])):
        raise BadArgument(f"selector={shown(options['selector'])}; expected a function, or None")
    return Options(**options)


def _check_pair(name: str, pair: Any) -> None:
    if pair is None:
        return
    if not (
        is_tuple(pair)
        and len(pair) == 2
        and is_whole(pair[0], 1)
        and is_seconds(pair[1])
        and pair[1] > 0
    ):
        raise BadArgument(f"{name}={shown(pair)}; expected (events, seconds), both above 0")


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


class More(OwnItem):
    """Work that remains: events to handle, or to ask for."""

    __slots__ = ()
    callback = "handle_demand"


MORE: Final = More()


class Due(msgspec.Struct, frozen=True):
    """The message of a timer: a batch is complete, or a rate allows more events."""


class Again(msgspec.Struct, frozen=True):
    """The message of a timer after ``pause`` seconds: subscribe if the producer is there."""

    request: SubscribeTo
    pause: float = FIRST_PAUSE

    def later(self) -> "Again":
        """Return the message for the next try."""
        return Again(self.request, min(2 * self.pause, LAST_PAUSE))


def located(me: Process, producer: Any) -> Pid | At | None:
    """Return where to send to a producer; None if no process has its name."""
    return producer if isinstance(producer, At) else where(me, producer)


class Upstream:
    """The consumer's record of a subscription to a producer."""

    __slots__ = (
        "__weakref__",
        "end",
        "intake",
        "options",
        "request",
        "since",
        "subscription",
        "timer",
        "unreadable",
    )

    def __init__(self, subscription: Subscription, request: SubscribeTo, since: float) -> None:
        self.subscription = subscription
        self.request = request
        self.since = since
        self.options = request.options
        self.intake = request.options.intake()
        self.end: tuple[str, Any] | None = None  # why it ends, once its events are handled
        self.timer: Ref | None = None
        self.unreadable = UnreadableEvents(subscription, self.intake)

    def again(self, now: float) -> Again | None:
        """Return when to subscribe again after the end; None if that is not wanted or possible."""
        assert self.end is not None
        if (
            self.options.cancel != "resubscribe"
            or self.end[0] != "down"
            or isinstance(self.request.producer, Pid)
        ):
            return None
        brief = now - self.since < LAST_PAUSE  # as if the producer crashed at each subscription
        return Again(self.request, LAST_PAUSE if brief else FIRST_PAUSE)


class Downstream:
    """The producer's record of a subscription by a consumer."""

    __slots__ = ("address", "monitor", "options", "subscription")

    def __init__(
        self, subscription: Subscription, monitor: Ref, options: Options, address: Pid | Ref
    ) -> None:
        self.address = address  # to which events are sent
        self.subscription = subscription
        self.monitor = monitor
        self.options = options


class StageLoop(Loop):
    """The loop of a stage."""

    __slots__ = (
        "__weakref__",
        "again",
        "demand_mode",
        "dispatcher",
        "downstreams",
        "ending",
        "inputs",
        "monitors",
        "number",
        "problem",
        "role",
        "upstreams",
    )
    title = "GenStage"
    results = "Emit, NoReply"

    def __init__(self, module: Any, *rest: Any) -> None:
        super().__init__(module, *rest)
        self.role: Role = "consumer"
        self.dispatcher: Dispatcher | None = None
        self.demand_mode: str = "forward"
        self.upstreams: dict[Ref, Upstream] = {}
        self.downstreams: dict[Ref, Downstream] = {}
        self.monitors: dict[Ref, Ref] = {}  # the subscription of each monitor on a consumer
        self.again = False  # True while ``MORE`` is in the mailbox
        self.ending: tuple[Any, Any] | None = None  # reason and item, while events are left
        self.number = 0  # of the list that is being handled, or was last
        self.inputs: deque[tuple[int, Upstream, int]] = deque()  # handled lists to confirm
        self.problem: Problem | None = None  # while events wait that were given back

    # Start and messages.

    def run_init(self) -> Any:
        """Run ``init``; consumers may subscribe meanwhile."""
        from otpy.gen_stage._details import stage  # which imports this module

        self.proc.node.details["stage"] = stage
        accept_unread(self.proc.node, self.proc.pid, self)
        return super().run_init()

    def init_done(self, result: Any) -> Any:
        """Handle the result of ``init``, which also gives the role of the stage."""
        kind = type_of(result)
        if issubclass(kind, Ok):
            if kind not in ROLES:
                bad = ("bad_return_value", result)
                self.quit(bad, bad)
            self.role = ROLES[kind]
            if kind is Producer:
                self.demand_mode = result.demand
            if kind is not Consumer:
                self.dispatcher = result.dispatcher
            if kind is not Producer:
                for producer, options in result.subscribe_to:
                    self.proc.put(Cast(SubscribeTo(producer, options)))
        return super().init_done(result)

    @handles_message
    def handle(self, item: Any) -> Any:
        """Handle one item of the mailbox."""
        kind = type_of(item)
        own = HANDLERS.get(kind)
        if own is not None and kind is not Down and not self.special:
            return own(self, item)
        if own is None:
            if not isinstance(item, (Call, Cast)) or type_of(item.request) not in REQUESTS:
                return super().handle(item)
            own = StageLoop._request
        elif kind is Down and not self._of_subscription(item):
            return super().handle(item)
        if self.special and (later := self.aside(item, kind)) is not NOW:
            return later
        return own(self, item)

    def _of_subscription(self, down: Down) -> bool:
        return down.ref in self.upstreams or down.ref in self.monitors

    def _request(self, item: Any) -> Any:
        """Handle a request of ``gen_stage``'s functions; the caller of a call gets an answer."""
        request = item.request
        from_: From | None = item.from_ if isinstance(item, Call) else None
        match request:
            case SubscribeTo():
                if self.role == "producer":
                    return self._refuse(from_, "a producer cannot subscribe")
                if from_ is None and request.options.cancel == "resubscribe":
                    return self._again(Again(request))
                upstream = self._subscribe(request)
                self._answer(from_, upstream.subscription)
                return self._subscribed("producer", upstream)
            case Inform(message) if self.dispatcher is None:
                self.proc.put(message)
                return None
            case _ if self.dispatcher is None:
                return self._refuse(from_, "a consumer has no demand to hold back")
            case SetDemand(mode):
                self.demand_mode = mode
                self._answer(from_, None)
                return self._go_on()
            case _:
                self.dispatcher.inform(request.message)
                self._dispatch()
                self._answer(from_, None)
                return None

    def _answer(self, from_: From | None, value: Any, ok: bool = True) -> None:
        if from_ is not None:
            answer(self.proc, from_, True, (ok, value))

    def _refuse(self, from_: From | None, why: str) -> None:
        if from_ is None:
            LOG.error("%s %s: %s", type(self.module).__qualname__, pid_text(self.proc.pid), why)
        self._answer(from_, why, ok=False)

    def _send(self, pid: Any, message: Any) -> None:
        """Send as ``process.send`` does, in less time to a process of the same scheduler."""
        me = self.proc
        node = me.node
        target = node.procs.get(pid)
        sched = me.sched
        if sched is not None and target is not None and target.sched is sched:
            target.mailbox.append(message)
            if target.waiting == ANY:
                target.waiting = RUNNING
                sched.ready.append(target)  # type: ignore[arg-type]  # it is green: it has a sched
        elif target is not None:
            node.delivery.put(me, target, message)
        else:
            process.send(pid, message)

    # The consumer's side.

    def _subscribe(self, request: SubscribeTo) -> Upstream:
        """Monitor a producer and send it a subscription."""
        producer = located(self.proc, request.producer)
        ref = process.monitor(request.producer if producer is None else producer)
        upstream = Upstream(Subscription(producer, ref), request, self._now())
        self.upstreams[ref] = upstream
        if producer is not None:
            self._send(producer, Subscribe(ref, self.proc.pid, request.options))
        return upstream

    def _subscribed(self, kind: str, upstream: Upstream) -> Any:
        def callback(_: Any, state: Any) -> Any:
            return self.module.handle_subscribe(
                kind, upstream.options, upstream.subscription, state
            )

        return self._run(callback, None, Subscribing(upstream))

    def _events(self, item: Events) -> Any:
        """Handle events that have arrived, or keep them until their turn has come."""
        upstream = self.upstreams.get(item.ref)
        if upstream is None:
            return None
        intake = upstream.intake
        events = item.events
        intake.open -= len(events)
        if (  # the usual case, without a detour through ``intake``
            intake.plain
            and not intake.size
            and len(events) <= intake.most
            and not item.alone
            and (self.dispatcher is None or self._may_handle())
        ):
            return self._handle_events(upstream, events)
        for part in [[event] for event in events] if item.alone else [events]:
            intake.put(part, item.alone, self._now())
        return self._take()

    def _unread(self, item: UnreadMessage) -> Any:
        """Handle a message of another node that cannot be read as a whole."""
        message = read_message(item)
        kind = type_of(message)
        if kind is Events:
            return self._events_with_gaps(message)
        if kind is Subscribe and (gap := gap_in(message.options)) is not None:
            self._send(message.consumer, Closed(message.ref, readable_reason(gap)))
        elif gap_in(message) is None:
            return self.handle(message)
        item.drop(self.proc.node)
        return None

    def _events_with_gaps(self, item: Events) -> Any:
        upstream = self.upstreams.get(item.ref)
        if upstream is None:
            return None
        unreadable = upstream.unreadable
        retries = unreadable.retry_at is not None
        upstream.intake.open -= len(item.events)
        unreadable.put_with_gaps(item, type(self.module).__qualname__, self._unconfirmed(upstream))
        if not retries:
            self._read_later(upstream)
        return self._take()

    def _read_again(self, item: ReadAgain) -> Any:
        upstream = self.upstreams.get(item.ref)
        if upstream is None:
            return None
        upstream.unreadable.read_again(self._unconfirmed(upstream))
        self._read_later(upstream)
        return self._take()

    def _read_later(self, upstream: Upstream) -> None:
        if upstream.unreadable.retry_at is not None:
            message = ReadAgain(upstream.subscription.ref)
            process.send_after(self.proc.pid, message, upstream.unreadable.retry_at, abs=True)

    def _unconfirmed(self, upstream: Upstream) -> int:
        """Return how many events of a subscription are handled and wait for the next stage."""
        return sum(count for _, one, count in self.inputs if one is upstream)

    def _keeps(self, item: Keeps) -> None:
        if item.ref in self.upstreams:
            self.upstreams[item.ref].unreadable.gives_back = True

    def _may_handle(self) -> bool:
        """Return whether the consumers of a producer-consumer want more events."""
        dispatcher = self.dispatcher
        return self.ending is None and (dispatcher is None or dispatcher.wanted() > 0)

    def _take(self) -> Any:
        """Handle the next list of events that has arrived, if there is one."""
        for upstream in self.upstreams.values():
            if upstream.end is not None and self._is_over(upstream):
                return self._left(upstream)
        if not self._may_handle():
            return None
        for ref, upstream in list(self.upstreams.items()):
            intake = upstream.intake
            if intake.size:
                events = intake.take(0.0 if intake.plain else self._now())
                if events:
                    if len(self.upstreams) > 1:  # the others have their turn first
                        self.upstreams[ref] = self.upstreams.pop(ref)
                    return self._handle_events(upstream, events)
                if intake.due is not None:
                    self._wait(upstream, intake.due)
        return None

    def _is_over(self, upstream: Upstream) -> bool:
        """Return whether all events of a subscription are handled, and confirmed if need be."""
        return not upstream.intake.size and not any(one is upstream for _, one, _ in self.inputs)

    def _wait(self, upstream: Upstream, until: float) -> None:
        if upstream.timer is not None:
            process.cancel_timer(upstream.timer)
        upstream.timer = process.send_after(self.proc.pid, Due(), until, abs=True)

    def _now(self) -> float:
        return self.proc.node.clock.now()

    def _handle_events(self, upstream: Upstream, events: list[Any]) -> Any:
        self.number += 1
        count = len(events)  # the callback may change the list
        try:
            result = self.module.handle_events(events, upstream.subscription, self.state)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, Handling(upstream, events, count))
        kind = type_of(result)
        if result is None:  # the usual results, in less time than ``_returned`` needs
            self.idle_timeout = None
        elif kind is NoReply and result.continue_ is UNSET and result.timeout is None:
            if result.state is not UNSET:
                self.state = result.state
            self.idle_timeout = None
        else:
            return self._returned(result, Handling(upstream, events, count))
        self._handled(upstream, count)
        return None

    def _handled(self, upstream: Upstream, count: int) -> None:
        """Ask for more events, and confirm those that were handled."""
        intake = upstream.intake
        demand = intake.handled(count)
        confirmed = held = 0
        if intake.confirms and self.dispatcher is not None:
            self.inputs.append((self.number, upstream, count))
            held = count
        elif intake.confirms:
            confirmed = intake.confirm(count)
        if demand or confirmed or held:
            intake.open += demand
            subscription = upstream.subscription
            self._send(subscription.pid, Ask(subscription.ref, demand, confirmed, held))
        if self.inputs:
            self._confirm()
        if intake.size or upstream.end is not None or len(self.upstreams) > 1:
            for other in self.upstreams.values():
                if other.intake.size or other.end is not None:
                    self._later()
                    break

    def _confirm(self) -> None:
        """Confirm the events of which nothing is left in this stage or on its way."""
        assert self.dispatcher is not None
        oldest = self.dispatcher.oldest()
        counts: dict[Ref, int] = {}
        while self.inputs and self.inputs[0][0] < oldest:
            _, upstream, count = self.inputs.popleft()
            ref = upstream.subscription.ref
            counts[ref] = counts.get(ref, 0) + count
        for ref, count in counts.items():
            source = self.upstreams.get(ref)
            if source is not None and (confirmed := source.intake.confirm(count)):
                self._send(source.subscription.pid, Ask(ref, 0, confirmed))

    def _closed(self, item: Closed) -> Any:
        return self._end(self.upstreams.get(item.ref), ("cancel", item.reason))

    def _end(self, upstream: Upstream | None, why: tuple[str, Any]) -> Any:
        """End a subscription as soon as its events are handled."""
        if upstream is None or upstream.end is not None:
            return None
        upstream.end = why
        upstream.intake.ended = True
        return self._take()

    def _left(self, upstream: Upstream) -> Any:
        """Forget a subscription whose events are handled, and call ``handle_cancel``."""
        subscription = upstream.subscription
        del self.upstreams[subscription.ref]
        upstream.unreadable.forget()
        why = upstream.end
        assert why is not None
        if why[0] == "cancel":
            process.demonitor(subscription.ref, flush=True)
            self._send(subscription.pid, Leave(subscription.ref, why[1]))
        return self._cancelled(subscription, Ending(why, upstream))

    def _cancelled(self, subscription: Subscription, item: Ending) -> Any:
        def callback(why: Any, state: Any) -> Any:
            return self.module.handle_cancel(why, subscription, state)

        return self._run(callback, item.why, item)

    def _ended(self, item: Ending, upstream: Upstream) -> None:
        """End with the producer, or subscribe again, if the subscription says so."""
        _, reason = item.why
        policy = upstream.options.cancel
        again = upstream.again(self._now())
        if again is not None:
            process.send_after(self.proc.pid, again, again.pause)
        elif policy in ("permanent", "resubscribe") or (
            policy == "transient" and not is_shutdown(reason)
        ):
            self.ending = self.ending or (reason, item)
            self.end_when_empty()

    def _again(self, item: Again) -> Any:
        """Subscribe to a producer if it is there; else try again after a longer pause."""
        if self.ending is not None:
            return None
        if located(self.proc, item.request.producer) is None:
            process.send_after(self.proc.pid, item.later(), item.pause)
            return None
        return self._subscribed("producer", self._subscribe(item.request))

    # The producer's side.

    def _subscribe_consumer(self, item: Subscribe) -> Any:
        dispatcher, options = self.dispatcher, item.options
        if dispatcher is None:
            self._send(item.consumer, Closed(item.ref, "not_a_producer"))
            return None
        self._forget_dead()
        place = options.selector if options.partition is None else options.partition
        intake = options.intake()
        refusal = dispatcher.subscribe(item.ref, intake.most, options.max_deliveries, place)
        if refusal is not None:
            self._send(item.consumer, Closed(item.ref, refusal))
            return None
        monitor = process.monitor(item.consumer)
        subscription = Subscription(item.consumer, item.ref)
        address = item.ref if item.alias else item.consumer
        self.downstreams[item.ref] = Downstream(subscription, monitor, options, address)
        self.monitors[monitor] = item.ref
        router = self.proc.node.router
        keeps = dispatcher.subscribers[item.ref].flight is not None
        if keeps and router is not None and router.understands(item.consumer.node, READS_GAPS):
            self._send(address, Keeps(item.ref))

        def callback(_: Any, state: Any) -> Any:
            return self.module.handle_subscribe("consumer", options, subscription, state)

        return self._run(callback, None, Subscribing(None))

    def _forget_dead(self) -> None:
        """Free the places of dead consumers whose ``Down`` is still on its way.

        The successor of a consumer may subscribe before that.
        """
        node = self.proc.node
        assert self.dispatcher is not None
        for ref, downstream in self.downstreams.items():
            pid = downstream.subscription.pid
            if node.is_here(pid) and pid not in node.procs and ref in self.dispatcher.subscribers:
                self.dispatcher.cancel(ref, crashed=True)

    def _asked(self, item: Ask) -> Any:
        dispatcher = self.dispatcher
        if dispatcher is None:
            return None
        if (
            self.role == "producer"
            and self.demand_mode == "forward"
            and not (self.ending or item.held)
        ):
            demand = dispatcher.ask_alone(item.ref, item.demand, item.handled)
            if demand >= 0:
                return self._request_events(demand) if demand else None
        if item.ref not in dispatcher.subscribers:
            return None
        dispatcher.ask(item.ref, item.demand, item.handled, item.held)
        return self._go_on()

    def _given_back(self, item: GiveBack) -> Any:
        if self.dispatcher is None or item.ref not in self.dispatcher.subscribers:
            return None
        self.dispatcher.give_back(item.ref, item.positions)
        name = type(self.module).__qualname__
        self.problem = Problem(self.proc.node, LOG, "stage_events_wait", name)
        text = f"{name} has events that wait for a consumer that can read them: {item.why}"
        self.problem.report(text, logging.ERROR, after=RETRY_INTERVAL)
        return self._go_on()

    def _offer_again(self, item: OfferAgain) -> Any:
        if self.dispatcher is None:
            return None
        self.dispatcher.offer_again(item.ref)
        return self._go_on()

    def _go_on(self) -> Any:
        """Send what can be sent, and call ``handle_demand`` if events are missing."""
        dispatcher = self.dispatcher
        if dispatcher is None:
            return self._take()
        self._dispatch()
        if self.inputs:
            self._confirm()
        if self.ending is not None:
            self.end_when_empty()
            return None
        if self.role != "producer":
            return self._take()
        if self.demand_mode != "forward":
            return None
        demand = dispatcher.request()
        return self._request_events(demand) if demand else None

    def _request_events(self, demand: int) -> Any:
        """Call ``handle_demand``."""
        try:
            result = self.module.handle_demand(demand, self.state)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, Asking(demand))
        # A single consumer gets the events without a detour through the queue.
        if type_of(result) is Emit and result.continue_ is UNSET and not result.last:
            events = result.events
            assert self.dispatcher is not None
            if type_of(events) is list and (key := self.dispatcher.emit_alone(events)) is not None:
                if result.state is not UNSET:
                    self.state = result.state
                self.idle_timeout = result.timeout
                if events:
                    self._send(self.downstreams[key].address, Events(key, events))
                return None
        return self._returned(result, Asking(demand))

    def _dispatch(self) -> None:
        """Send all events that consumers have asked for."""
        dispatcher = self.dispatcher
        assert dispatcher is not None
        sends: list[Send] = []
        if self.problem is not None:
            sends = dispatcher.step_aside()
            if not dispatcher.aside:
                self.problem.clear()
                self.problem = None
        sends += dispatcher.step()
        for key, events, alone in sends:
            self._send(self.downstreams[key].address, Events(key, events, alone))
        if dispatcher.notices or dispatcher.failed or dispatcher.broken or dispatcher.filled:
            self._report()

    def _report(self) -> None:
        """Hand on what the dispatcher has noted besides events to send."""
        dispatcher = self.dispatcher
        assert dispatcher is not None
        failing = [Failing(events, reason) for events, reason in dispatcher.failed]
        with self.proc.owned:  # in front, so that no message such as a stop comes between
            self.proc.put_first([*dispatcher.notices, *failing])
        for partition in dispatcher.filled:
            self.proc.node.events.emit(
                "stage_buffer_full",
                pid=pid_text(self.proc.pid),
                partition=None if partition is None else shown(partition),
                limit=int(dispatcher.limit),
            )
        for key, error in dispatcher.broken:
            LOG.error("the selector of %r raised %r", self.downstreams[key].address, error)
            self._send(self.downstreams[key].address, Closed(key, ("selector", str(error))))
        for noted in (dispatcher.notices, dispatcher.failed, dispatcher.filled, dispatcher.broken):
            noted.clear()

    def _cancel(self, item: Cancel) -> Any:
        if item.ref in self.upstreams:
            return self._end(self.upstreams[item.ref], ("cancel", item.reason))
        downstream = self.downstreams.get(item.ref)
        if downstream is not None and self.dispatcher is not None:
            self.dispatcher.close(item.ref)
            self._send(downstream.address, Closed(item.ref, item.reason))
        return None

    def _leave(self, item: Leave) -> Any:
        if item.ref not in self.downstreams:
            return None
        assert self.dispatcher is not None
        if item.handled and item.ref in self.dispatcher.subscribers:
            self.dispatcher.ask(item.ref, 0, item.handled)
        subscription = self._drop(item.ref, crashed=False)
        return self._cancelled(subscription, Ending(("cancel", item.reason), None))

    def _drop(self, ref: Ref, crashed: bool) -> Subscription:
        """Forget a consumer; the events that it has not confirmed are queued again."""
        downstream = self.downstreams.pop(ref)
        del self.monitors[downstream.monitor]
        process.demonitor(downstream.monitor, flush=True)
        assert self.dispatcher is not None
        if ref in self.dispatcher.subscribers:
            self.dispatcher.cancel(ref, crashed)
        return downstream.subscription

    def _down(self, item: Down) -> Any:
        if item.ref in self.upstreams:
            return self._end(self.upstreams[item.ref], ("down", item.reason))
        subscription = self._drop(self.monitors[item.ref], crashed=True)
        return self._cancelled(subscription, Ending(("down", item.reason), None))

    def is_empty(self) -> bool:
        """Return whether this stage has no events left that a consumer still needs."""
        return self.dispatcher is None or self.dispatcher.oldest() == NO_LIMIT

    def end_when_empty(self) -> None:
        """End if a subscription or a last event demands it, and no events are left."""
        if self.ending is not None and self.is_empty():
            reason, item = self.ending
            self.stop(reason, item)

    # Results of callbacks.

    def _call_done(self, result: Any, item: Call) -> Any:
        if type_of(result) is not Emit:
            return super()._call_done(result, item)
        self._emit(result, item)
        if result.reply is UNSET:
            plain: Any = NoReply(result.state, result.timeout, result.continue_)
        else:
            plain = Reply(result.reply, result.state, result.timeout, result.continue_)
        return super()._call_done(plain, item)

    def _done(self, result: Any, item: Any) -> Any:
        kind = type_of(result)
        if kind is Emit:
            if result.reply is not UNSET:
                self.bad_return(result, item)
            self._emit(result, item)
            again = self._after(result)
        elif kind is Manual and isinstance(item, Subscribing):
            if item.upstream is None:
                self.bad_return(result, item)
            item.upstream.intake.manual = True
            again = self._after(result)
        else:
            again = super()._done(result, item)
        if isinstance(item, OwnItem):
            self._finish(item)
        return again

    def _finish(self, item: OwnItem) -> None:
        """Do what follows a callback of a stage."""
        match item:
            case Handling():
                self._handled(item.upstream, item.count)
            case Ending():
                if item.upstream is not None:
                    self._ended(item, item.upstream)
                self._later()
            case Subscribing(upstream=Upstream() as upstream):
                if not upstream.intake.manual and upstream.subscription.pid is not None:
                    subscription = upstream.subscription
                    demand = upstream.options.max_demand
                    upstream.intake.open += demand
                    self._send(subscription.pid, Ask(subscription.ref, demand))
            case _:
                pass

    def _emit(self, result: Emit[Any], item: Any) -> None:
        """Send or queue the events of a result, and go on later if consumers want more."""
        dispatcher = self.dispatcher
        events: Any = result.events
        if dispatcher is None or not (is_tuple(events) or is_list(events)):
            self.bad_return(result, item)
        if events:
            dispatcher.emit(events if is_list(events) else [*events], self.number)
            self._dispatch()
        if result.last:
            self.ending = (NORMAL, item)
            self._later()
        elif self.role == "producer" and dispatcher.missing() > 0:
            self._later()

    def _later(self) -> None:
        """Go on after the messages that wait now."""
        if not self.again:
            self.again = True
            self.proc.put(MORE)

    def _more(self, _: More) -> Any:
        self.again = False
        return self._go_on() if self.dispatcher is not None else self._take()

    def _due(self, _: Due) -> Any:
        return self._take()

    def _failing(self, item: Failing) -> Any:
        def callback(events: Any, state: Any) -> Any:
            return self.module.handle_failed(events, item.reason, state)

        return self._run(callback, item.events, item)


HANDLERS: Final[dict[type, Callable[[Any, Any], Any]]] = {
    Events: StageLoop._events,
    Ask: StageLoop._asked,
    More: StageLoop._more,
    Due: StageLoop._due,
    Again: StageLoop._again,
    Subscribe: StageLoop._subscribe_consumer,
    Closed: StageLoop._closed,
    Cancel: StageLoop._cancel,
    Leave: StageLoop._leave,
    Down: StageLoop._down,
    Failing: StageLoop._failing,
    UnreadMessage: StageLoop._unread,
    ReadAgain: StageLoop._read_again,
    Keeps: StageLoop._keeps,
    GiveBack: StageLoop._given_back,
    OfferAgain: StageLoop._offer_again,
}
ROLES: Final[dict[type, Role]] = {
    Producer: "producer",
    Consumer: "consumer",
    ProducerConsumer: "producer_consumer",
}
REQUESTS: Final = frozenset((SubscribeTo, SetDemand, Inform))
