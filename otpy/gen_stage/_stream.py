"""Streams: a thread, a process or a coroutine as the consumer of stages."""

import asyncio
import contextlib
from collections.abc import Iterator
from operator import length_hint
from typing import Any, Generic, Self, TypeVar

from otpy import process
from otpy._behaviours._closing import ClosingIterator
from otpy._runtime import waiting
from otpy._runtime._current import (
    TASK_PROCESS,
    current,
    current_for_blocking,
    current_or_none,
    running_loop,
)
from otpy._runtime._default import surrounding_node
from otpy._runtime.process_state import Process
from otpy._runtime.tasks import become_process, run_sync
from otpy._runtime.unreadable import UnreadMessage, accept_unread
from otpy.gen_stage._items import Again, SubscribeTo
from otpy.gen_stage._messages import (
    Ask,
    Closed,
    Drain,
    Events,
    Flush,
    Leave,
    Options,
    Subscribe,
    Subscription,
)
from otpy.gen_stage._subscriptions import Upstream, located, subscribe
from otpy.gen_stage._unreadable import Keeps, read_message
from otpy.terms.errors import BadArgument, CallExit, ReceiveTimeout, WouldBlockLoop
from otpy.terms.messages import Down
from otpy.terms.pid import Ref
from otpy.terms.reasons import NORMAL, is_shutdown

T = TypeVar("T")
STREAMED = (Events, Closed, Drain, Flush, Keeps, UnreadMessage)  # what a stream's producer sends


def _ref(message: Any) -> Ref:
    ref: Ref = message.dest if type(message) is UnreadMessage else message.ref
    return ref


class Stream(ClosingIterator, Generic[T]):
    """The events of producers, for ``for`` or, in a coroutine, ``async for``.

    Leaving the loop ends the subscriptions and gives back the events that were not taken.
    """

    def __init__(self, producers: list[tuple[Any, Options]]) -> None:
        self._producers = [SubscribeTo(given, options) for given, options in producers]
        self._absent: list[tuple[float, Again]] = []  # producers, and when to look for them again
        self._upstreams: dict[Any, Upstream] = {}
        self._me: Process | None = None
        self._from: Upstream | None = None  # the source of the present events
        self._size = 0
        self._events: Iterator[T] = iter(())

    def __next__(self) -> T:
        """Return the next event; wait for it if need be."""
        for event in self._events:
            return event
        try:
            more = self._receive()
        except WouldBlockLoop:
            if running_loop() is None:
                raise
            raise WouldBlockLoop(
                "gen_stage.stream would block the event loop of this thread; use async for"
            ) from None
        if not more:
            raise StopIteration
        return next(self._events)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        """Return the next event; await it if need be."""
        for event in self._events:
            return event
        me = TASK_PROCESS.get()
        if me is None or me.task is not asyncio.current_task():
            become_process(surrounding_node())
        if not await run_sync(self._receive):
            raise StopAsyncIteration
        return next(self._events)

    def close(self) -> None:
        """End the subscriptions, and give back the events that were not taken."""
        me, upstreams = self._me, self._upstreams
        left = length_hint(self._events)
        self._events, self._upstreams, self._producers, self._absent = iter(()), {}, [], []
        if me is None or not me.alive:
            return  # a dead process has no subscriptions
        mine = current_or_none() is me
        for ref, upstream in upstreams.items():
            taken = self._size - left if upstream is self._from else 0
            upstream.unreadable.forget()
            producer, leave = upstream.subscription.pid, Leave(ref, NORMAL, taken)
            if mine:
                process.demonitor(ref, flush=True)
                process.send(producer, leave)
            else:  # the garbage collector may run on any thread
                me.node.delivery.put_message(producer, leave)
        if mine:
            with contextlib.suppress(ReceiveTimeout):
                while True:
                    waiting.receive_nowait(*STREAMED, where=lambda one: _ref(one) in upstreams)

    def __del__(self) -> None:
        if self._upstreams:
            with contextlib.suppress(Exception):
                self.close()

    def _receive(self) -> bool:
        """Wait for events; return False if no more will come."""
        me = current_for_blocking("gen_stage.stream")
        if self._me is None:
            self._me = me
            producers, self._producers = self._producers, []
            for request in producers:
                self._subscribe(me, Again(request))
        if me is not self._me:
            raise BadArgument("a stream belongs to the process that took its first event")
        self._ask()
        while self._upstreams or self._absent:
            due = self._retry_absent(me)
            for upstream in self._upstreams.values():
                unreadable = upstream.unreadable
                if unreadable.retry_at is not None and unreadable.retry_at <= me.node.clock.now():
                    unreadable.read_again()
                if unreadable.retry_at is not None:
                    due.append(unreadable.retry_at)
                events = upstream.intake.take(me.node.clock.now())
                if events:
                    self._events, self._size, self._from = iter(events), len(events), upstream
                    return True
                if upstream.intake.due is not None:
                    due.append(upstream.intake.due)
            for ref, upstream in list(self._upstreams.items()):
                if upstream.end is not None and not upstream.intake.size:
                    del self._upstreams[ref]
                    upstream.unreadable.forget()
                    self._ended(upstream)
            if self._upstreams or due:
                self._wait(max(0.0, min(due) - me.node.clock.now()) if due else None)
        return False

    def _subscribe(self, me: Process, again: Again) -> None:
        """Subscribe to a producer; if it is absent and may come, look for it later."""
        request, now = again.request, me.node.clock.now()
        given, options = request.producer, request.options
        producer = located(me, given)
        if producer is None and options.cancel == "resubscribe":
            self._absent.append((now + again.pause, again.later()))
            return
        ref = process.monitor(given if producer is None else producer, alias="demonitor")
        self._upstreams[ref] = Upstream(Subscription(producer, ref), request, now)
        accept_unread(me.node, ref, self._upstreams[ref])
        if producer is not None:
            subscribe(me.node, producer, Subscribe(ref, me.pid, options, alias=True))
            process.send(producer, Ask(ref, options.max_demand))

    def _retry_absent(self, me: Process) -> list[float]:
        """Subscribe to producers that have come; return when to look for the others again."""
        absent, self._absent = self._absent, []
        for when, again in absent:
            if when <= me.node.clock.now():
                self._subscribe(me, again)
            else:
                self._absent.append((when, again))
        return [when for when, _ in self._absent]

    def _ask(self) -> None:
        upstream, count = self._from, self._size
        self._from, self._size = None, 0
        if upstream is None:
            return
        demand = upstream.intake.handled(count)
        process.send(upstream.subscription.pid, Ask(upstream.subscription.ref, demand, count))

    def _wait(self, timeout: float | None) -> None:
        mine = self._upstreams
        try:
            message: Any = process.receive(
                *STREAMED, Down, where=lambda one: _ref(one) in mine, timeout=timeout
            )
        except ReceiveTimeout:
            return
        upstream = mine[_ref(message)]
        if type(message) is UnreadMessage:
            unread, message = message, read_message(message)
            if type(message) is Events:
                upstream.unreadable.put_with_gaps(message, "gen_stage.stream")
                return
            if type(message) is not Closed:
                unread.drop(current().node)
                return
        if type(message) is Keeps:
            upstream.unreadable.gives_back = True
        elif type(message) is Drain:
            upstream.intake.ended = True
        elif type(message) is Flush:
            upstream.intake.flush()
        elif type(message) is Events:
            upstream.intake.put(message.events, message.alone, current().node.clock.now())
        else:
            kind = "down" if type(message) is Down else "cancel"
            upstream.end = (kind, message.reason)
            upstream.intake.ended = True

    def _ended(self, upstream: Upstream) -> None:
        """Raise the reason why a producer has ended, unless the loop may simply end."""
        assert upstream.end is not None
        kind, reason = upstream.end
        subscription = upstream.subscription
        if kind == "cancel":
            process.demonitor(subscription.ref, flush=True)
            process.send(subscription.pid, Leave(subscription.ref, reason))
        now = current().node.clock.now()
        again = upstream.again(now)
        if again is not None:
            self._absent.append((now + again.pause, again))
            return
        if not is_shutdown(reason) and upstream.options.cancel != "temporary":
            self.close()
            raise CallExit(reason, ("gen_stage", "stream", (subscription.pid,)))
