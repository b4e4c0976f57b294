"""The consumer's side of a stage: it subscribes, handles events, and asks for more.

Without ``max_deliveries``, confirmations cost almost no messages. They travel with the requests for
more events, or follow after ``CONFIRM_DELAY``. The producer needs exact numbers only when the
consumer ends, and gets them from ``last_signals``, even after a kill.
"""

from collections import deque
from functools import partial
from typing import Any, Literal

from msgspec.structs import replace

from otpy import process
from otpy._behaviours._server_loop import Loop
from otpy._behaviours.results import UNSET, NoReply
from otpy._runtime.delivery import send_from
from otpy._runtime.logger import logger
from otpy._runtime.unreadable import UnreadMessage
from otpy.gen_stage._items import (
    MORE,
    Again,
    Confirm,
    Due,
    Ending,
    Handling,
    SubscribeTo,
    Subscribing,
)
from otpy.gen_stage._machine import Dispatcher
from otpy.gen_stage._messages import Ask, Closed, Events, Leave, Progress, Subscribe, Subscription
from otpy.gen_stage._subscriptions import Upstream, located, subscribe
from otpy.gen_stage._unreadable import Keeps, ReadAgain, read_message
from otpy.terms.gaps import gap_in, readable_reason
from otpy.terms.pid import Ref
from otpy.terms.reasons import is_shutdown
from otpy.terms.signals import Message, Signal
from otpy.terms.values import type_of

LOG = logger("otpy.gen_stage")
CONFIRM_DELAY = 0.1  # seconds after which handled events are confirmed without a request for more
Role = Literal["producer", "consumer", "producer_consumer"]


class ConsumingLoop(Loop):
    __slots__ = (
        "again",
        "dispatcher",
        "ending",
        "flushing",
        "inputs",
        "number",
        "role",
        "stop_by",
        "upstreams",
        "urgent",
    )

    def __init__(self, module: Any, *rest: Any) -> None:
        super().__init__(module, *rest)
        self.role: Role = "consumer"
        self.dispatcher: Dispatcher | None = None
        self.upstreams: dict[Ref, Upstream] = {}
        self.again = False  # True while ``MORE`` is in the mailbox
        self.ending: tuple[Any, Any] | None = None  # reason and item, while events are left
        self.number: int = 0  # the number of the list that is being handled or emitted, or was last
        self.inputs: deque[tuple[int, Upstream, int]] = deque()  # handled lists to confirm
        self.flushing = False  # True once the stage is about to stop, and takes no new events
        self.stop_by: float | None = None  # from when on it handles no events, in a shutdown
        # For each subscription: how many unconfirmed events a stage that is stopping waits for.
        self.urgent: dict[Ref, float] = {}

    def end_when_empty(self) -> None:
        """End if the stage is to end, and no events are left."""
        raise NotImplementedError

    def last_signals(self) -> list[Signal]:
        """Notify each producer of how many of its events this stage has finished and begun."""
        return [
            Message(self.proc.pid, one.subscription.pid, self._last_progress(one))
            for one in list(self.upstreams.values())
            if self._may_report(one)
        ]

    def _may_report(self, upstream: Upstream) -> bool:
        """Return whether the producer may still listen. A report must not dial a lost node."""
        is_down = upstream.end is not None and upstream.end[0] == "down"
        return upstream.subscription.pid is not None and not is_down

    def _last_progress(self, upstream: Upstream) -> Progress:
        intake = upstream.intake
        progress = Progress(upstream.subscription.ref, last=(intake.finished, intake.begun))
        return self._with_children(progress, upstream)

    def _with_children(self, progress: Progress, upstream: Upstream) -> Progress:
        """Add to a report what has become of the events that were passed to children."""
        return progress

    def _later(self) -> None:
        """Go on after the messages that wait now."""
        if not self.again:
            self.again = True
            self.proc.put(MORE)

    def _subscribe(self, request: SubscribeTo) -> Upstream:
        producer = located(self.proc, request.producer)
        ref = process.monitor(request.producer if producer is None else producer)
        upstream = Upstream(Subscription(producer, ref), request, self._now())
        self.upstreams[ref] = upstream
        if producer is not None:
            subscribe(self.proc.node, producer, Subscribe(ref, self.proc.pid, request.options))
        return upstream

    def _subscribed(self, upstream: Upstream) -> Any:
        callback = partial(self.module.handle_subscribe, "producer", upstream.options)
        return self._run(callback, upstream.subscription, Subscribing(upstream))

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
            and ((self.dispatcher is None and self.stop_by is None) or self._may_handle())
        ):
            return self._handle_events(upstream, events)
        for part in [[event] for event in events] if item.alone else [events]:
            intake.put(part, item.alone, self._now())
        return self._take()

    def _unread(self, item: UnreadMessage) -> Any:
        message = read_message(item)
        kind = type_of(message)
        if kind is Events:
            return self._events_with_gaps(message)
        if kind is Subscribe and (gap := gap_in(message.options)) is not None:
            process.send(message.consumer, Closed(message.ref, readable_reason(gap)))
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
        upstream.unreadable.read_again()
        self._read_later(upstream)
        return self._take()

    def _read_later(self, upstream: Upstream) -> None:
        if upstream.unreadable.retry_at is not None:
            message = ReadAgain(upstream.subscription.ref)
            process.send_after(self.proc.pid, message, upstream.unreadable.retry_at, abs=True)

    def _unconfirmed(self, upstream: Upstream) -> int:
        """Return how many events of a subscription are handled, but not confirmed."""
        intake = upstream.intake
        if not intake.confirms:
            return intake.finished - intake.confirmed
        return sum(count for _, one, count in self.inputs if one is upstream)

    def _keeps(self, item: Keeps) -> None:
        if (upstream := self.upstreams.get(item.ref)) is not None:
            upstream.is_kept = True
            upstream.unreadable.gives_back = True

    def _may_handle(self) -> bool:
        """Return whether there is time for more events, and the stage's consumers want them."""
        if self.stop_by is not None and self._now() >= self.stop_by:
            return False
        dispatcher = self.dispatcher
        return self.ending is None and (dispatcher is None or dispatcher.wanted() > 0)

    def _take(self) -> Any:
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
        upstream.intake.begun += count
        if not self.proc.alive:  # after a kill on another thread, the next consumer may get them
            self.proc.raise_dead()
        self.proc.timing = None  # restart the stall timer; faster than calling ``begin_callback``
        try:
            result = self.module.handle_events(events, upstream.subscription, self.state)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, Handling(upstream, events, count))
        kind = type_of(result)
        if result is None:  # a fast path for the usual results, which skips ``_returned``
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
        intake = upstream.intake
        demand = intake.handled(count)
        intake.open += demand
        subscription = upstream.subscription
        if intake.confirms and self.dispatcher is not None:
            self.inputs.append((self.number, upstream, count))
            send_from(self.proc, subscription.pid, Ask(subscription.ref, demand, held=count))
        elif demand or intake.confirms:
            handled = intake.finished - intake.confirmed
            intake.confirmed = intake.finished
            send_from(self.proc, subscription.pid, Ask(subscription.ref, demand, handled))
        elif upstream.is_awaited or self._unconfirmed(upstream) >= upstream.options.max_demand:
            self._confirm_now(upstream)
        else:
            self._confirm_soon(upstream)
        if self.inputs:
            self._confirm()
        if self.flushing:
            self._later()
        elif intake.size or upstream.end is not None or len(self.upstreams) > 1:
            for other in self.upstreams.values():
                if other.intake.size or other.end is not None:
                    self._later()
                    break

    def _confirm_now(self, upstream: Upstream) -> None:
        """Confirm the handled events of a subscription without ``max_deliveries``."""
        subscription = upstream.subscription
        progress = Progress(subscription.ref, self._unconfirmed(upstream))
        upstream.intake.confirmed = upstream.intake.finished
        progress = self._with_children(progress, upstream)
        if self._may_report(upstream):
            send_from(self.proc, subscription.pid, progress)

    def _confirm_soon(self, upstream: Upstream) -> None:
        """Confirm the handled events soon, so that an idle producer does not hold on to them."""
        if self.idle_timeout is not None:  # the message of a timer would restart the timeout
            self._confirm_now(upstream)
        elif not upstream.confirms_soon:
            upstream.confirms_soon = True
            process.send_after(self.proc.pid, Confirm(upstream.subscription.ref), CONFIRM_DELAY)

    def _on_confirm(self, item: Confirm) -> None:
        if (upstream := self.upstreams.get(item.ref)) is not None:
            upstream.confirms_soon = False
            self._confirm_now(upstream)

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
            if (left := self.urgent.pop(ref, 0) - count) > 0:
                self.urgent[ref] = left
            source = self.upstreams.get(ref)
            if source is not None:
                process.send(source.subscription.pid, Ask(ref, 0, count))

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
        if self._may_report(upstream):  # children outlive the subscription, so none of them fails
            process.send(subscription.pid, replace(self._last_progress(upstream), running=()))
        del self.upstreams[subscription.ref]
        self.urgent.pop(subscription.ref, None)
        upstream.unreadable.forget()
        why = upstream.end
        assert why is not None
        if self.flushing:  # the producer learns of the end from its monitor
            process.demonitor(subscription.ref, flush=True)
            self._later()
            return None
        if why[0] == "cancel":
            process.demonitor(subscription.ref, flush=True)
            process.send(subscription.pid, Leave(subscription.ref, why[1]))
        return self._cancelled(subscription, Ending(why, upstream))

    def _cancelled(self, subscription: Subscription, item: Ending) -> Any:
        return self._run(partial(self.module.handle_cancel, item.why), subscription, item)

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
        if self.ending is not None or self.flushing:
            return None
        if located(self.proc, item.request.producer) is None:
            process.send_after(self.proc.pid, item.later(), item.pause)
            return None
        return self._subscribed(self._subscribe(item.request))
