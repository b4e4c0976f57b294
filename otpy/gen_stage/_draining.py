"""The graceful end of a stage: it finishes the events under way before it stops.

A supervisor stops a pipeline from its end, so the last consumer begins. It sends ``Drain`` to its
producers, and ends when each has answered ``Closed`` and all events are handled.

- A producer that goes on running closes the subscription at once, and keeps its buffer.
- A producer whose tree or node is stopping *flushes*: it asks for no new events, sends ``Drain`` to
  its own producers, and closes the subscription after the last event.

A producer that is shut down flushes, too, and ends when its consumers have confirmed all events. A
stage in the middle that goes on running sends ``Flush`` after these events, so that they wait in no
batch. A stage gives up shortly before its supervisor would kill it, and logs the number of events
left.
"""

from logging import WARNING
from typing import Any, NoReturn

from msgspec.structs import replace

from otpy import process
from otpy._behaviours._internal_server import own_server
from otpy._behaviours._sys_protocol import LEAVE
from otpy._runtime import process_state
from otpy._runtime._ending.deadline import WORK
from otpy._runtime.process_state import Effects, From, Process, System, behaviour_of
from otpy.gen_stage._consuming import LOG
from otpy.gen_stage._items import DrainCheck
from otpy.gen_stage._machine import NO_LIMIT
from otpy.gen_stage._messages import Cancel, Drain, Flush
from otpy.gen_stage._producing import ProducingLoop
from otpy.gen_stage._subscriptions import Upstream
from otpy.terms.errors import ProcessExit
from otpy.terms.plain import pid_text
from otpy.terms.reasons import is_shutdown
from otpy.terms.signals import Message

DRAIN_SHARE = 0.8  # the share of a child's shutdown time
STOP_TIMEOUT = 5.0  # seconds for which ``gen_stage.stop`` lets a consumer drain
STALL_TIMEOUT = 2.0  # seconds without progress that end a drain which no supervisor limits


class DrainingLoop(ProducingLoop):
    __slots__ = ("draining", "progress")
    keeps_asking = False  # True if it goes on asking for the events of a manual subscription

    def __init__(self, module: Any, *rest: Any) -> None:
        super().__init__(module, *rest)
        self.draining: System | None = None  # the request to end, once it is being carried out
        self.progress: int = 0  # counts what shows that a drain goes on, beside ``number``

    def prepare_leave(self, signal: process_state.Leave) -> Effects:
        """Notify the producers at once, because a callback may run until the stage is killed."""
        proc = self.proc
        if not self._may_drain():
            return None
        if self.starter is not None or self.standby is not None or self.suspended:
            return None
        if proc.trap_exit and signal.sender != self.parent:
            return None
        if signal.seconds is not None and signal.seconds < NO_LIMIT and self.stop_by is None:
            own = self._now() + DRAIN_SHARE * signal.seconds
            self.stop_by = min(own, proc.node.deadline.end_of(WORK, proc.pid))
        if self._waits_for_its_source():
            return None  # it stops like a server, unless its callback still returns events
        notices: Effects = [
            Message(proc.pid, upstream.subscription.pid, self._drain_of(upstream))
            for upstream in list(self.upstreams.values())
            if upstream.subscription.pid is not None
        ]
        proc.append(self._drain_item(signal.reason))
        return notices

    def _emit(self, result: Any, item: Any) -> None:
        super()._emit(result, item)
        proc = self.proc
        if proc.ending.reason is not None and result.events and self._may_drain():
            # Replace the pending shutdown by a request to drain, so that the stage delivers these
            # events before it exits.
            with proc.owned:
                proc.put_first([self._drain_item(proc.ending.reason)])
                proc.ending = replace(proc.ending, reason=None)

    def _drain_item(self, reason: Any) -> System:
        """Return a system message that makes the stage drain, and then exit with ``reason``."""
        return System(From(self.proc.pid, 0, self.proc.pid), LEAVE, reason)

    def _may_drain(self) -> bool:
        """Return the class option ``drain``. After a change of code, the class may not have it."""
        return getattr(self.module, "_otpy_drains", True)

    def _waits_for_its_source(self) -> bool:
        """Return whether this is a producer without events that waits, maybe forever."""
        if self.role != "producer" or self.emitted is not None or not self.proc.waiting:
            return False
        try:
            return self.is_empty()
        except RuntimeError:  # it has woken, and changed its queue
            return False

    def _drain_of(self, upstream: Upstream) -> Drain:
        return Drain(upstream.subscription.ref, self.keeps_asking or not upstream.intake.manual)

    def _drains_on(self, item: System) -> bool:
        """Return whether the stage drains before it ends as a system message asks."""
        if not self._may_drain():
            return False
        if item.kind == LEAVE:
            return True
        stops = item.kind == "terminate" and is_shutdown(item.request)
        consumes = self.dispatcher is None and bool(self.upstreams)
        return stops and consumes and not self.suspended and self.draining is None

    def _begin_drain(self, item: System) -> Any:
        if item.kind == LEAVE:
            self.proc.release_call()
        else:
            # The caller gets the exit reason as its answer, once the stage has drained and ended.
            self.proc.defer_call(item.from_)
        if self.draining is not None:
            return None
        self.draining = item
        if self.suspended:
            self._end_drain()
        if self.stop_by is None:
            process.send_after(
                self.proc.pid, DrainCheck(self.number + self.progress), STALL_TIMEOUT
            )
            deadline = self.proc.node.deadline
            if deadline.applies_to(self.proc.pid):
                self.stop_by = deadline.end_of(WORK, self.proc.pid)
            elif item.kind != LEAVE:
                self.stop_by = self._now() + STOP_TIMEOUT
        if self.stop_by is not None:
            process.send_after(self.proc.pid, DrainCheck(-1), self.stop_by, abs=True)
        self._flush()
        for downstream in self.downstreams.values():
            process.send(downstream.address, Drain(downstream.subscription.ref))
        self._later()
        return None

    def _flush(self) -> None:
        """Take no new events from now on, and ask the producers for their last ones."""
        if self.flushing:
            return
        self.flushing = True
        if self.dispatcher is not None:
            self._set_demand("forward")
        for upstream in self.upstreams.values():
            producer = upstream.subscription.pid
            upstream.intake.ended = True  # no batch waits for more events
            if producer is not None:
                process.send(producer, self._drain_of(upstream))

    def _on_drain(self, item: Drain) -> Any:
        """Handle the notice that a producer or a consumer of this stage is being shut down."""
        if item.ref in self.upstreams:
            self.upstreams[item.ref].intake.ended = True
            return self._hurry(self.upstreams[item.ref], NO_LIMIT)
        downstream = self.downstreams.get(item.ref)
        if downstream is None or downstream.drain is not None:
            return None
        downstream.drain = item
        stops = self.flushing or self.stop_by is not None or self._is_about_to_stop()
        if item.more and stops and self._may_drain():
            self._flush()
            self._later()
            return None
        return self._cancel(Cancel(item.ref, "shutdown"))

    def _on_flush(self, item: Flush) -> Any:
        upstream = self.upstreams.get(item.ref)
        if upstream is None:
            return None
        upstream.intake.flush()
        upstream.is_awaited = True
        if not upstream.intake.confirms and self._unconfirmed(upstream):
            self._confirm_now(upstream)
        return self._hurry(upstream, upstream.intake.size + self._unconfirmed(upstream))

    def _hurry(self, upstream: Upstream, count: float) -> Any:
        """Let the next ``count`` events that this stage has to confirm wait in no later batch."""
        if count and upstream.intake.confirms and self.dispatcher is not None:
            ref = upstream.subscription.ref
            self.urgent[ref] = max(count, self.urgent.get(ref, 0))
            self._send_flush(list(self.downstreams))
        return self._take()

    def _is_about_to_stop(self) -> bool:
        node = self.proc.node
        proc: Process | None = self.proc
        while (parent := behaviour_of(proc).parent) is not None:
            proc = node.procs.get(parent)
            if (server := own_server(proc)) is not None and server.is_stopping:
                return True
        return node.readiness.phase == "stopping"

    def _check_flush(self) -> None:
        """Close the subscriptions that have had their last event, and end if the drain is over."""
        dispatcher = self.dispatcher
        if dispatcher is not None:
            self._dispatch()
        if dispatcher is not None and not any(
            one.end is None or one.intake.size for one in self.upstreams.values()
        ):
            for ref, subscriber in list(dispatcher.subscribers.items()):
                drains = self.downstreams[ref].drain is not None and not subscriber.closed
                if drains and not dispatcher.buffered_for(ref):
                    self._cancel(Cancel(ref, "shutdown"))
        if self.draining is not None and self._is_drained():
            self._end_drain()

    def _is_drained(self) -> bool:
        """Return whether nothing is left that this stage or its consumers could still finish."""
        dispatcher = self.dispatcher
        if dispatcher is None:
            return not self.upstreams and self.is_empty()
        if self.reports or dispatcher.failed or len(self.downstreams) > len(dispatcher.subscribers):
            return False
        return not dispatcher.subscribers or not (
            self.upstreams
            or dispatcher.unconfirmed()
            or any(map(dispatcher.buffered_for, dispatcher.subscribers))
        )

    def _check_drain(self, item: DrainCheck) -> None:
        progress = self.number + self.progress
        if self.draining is not None and item.progress in (-1, progress):
            self._end_drain()
        process.send_after(self.proc.pid, DrainCheck(progress), STALL_TIMEOUT)

    def _end_drain(self) -> NoReturn:
        item = self.draining
        assert item is not None
        ends_in_order = self.parent is not None and self.ends_in_order(self.parent)
        if item.kind != LEAVE or self.proc.trap_exit or ends_in_order or self.orderly_end:
            self.stop(item.request, None)
        self._warn_of_events_left()
        raise ProcessExit(item.request)

    def run_terminate(self, reason: Any) -> Any:
        self._warn_of_events_left()
        return super().run_terminate(reason)

    def events_left(self) -> int:
        """Return how many events end with this stage, because no producer keeps them."""
        upstreams = self.upstreams.values()
        left = sum(one.intake.size for one in upstreams if not (one.intake.confirms or one.is_kept))
        if self.dispatcher is not None and not self.inputs:
            left += self.dispatcher.buffered() + self.dispatcher.unconfirmed()
            left += sum(len(events) for events, _ in self.dispatcher.failed)
        return left

    def _warn_of_events_left(self) -> None:
        if left := self.events_left():
            stage = f"{type(self.module).__qualname__} {pid_text(self.proc.pid)}"
            text = f"{stage} stops with {left} events that no consumer is known to have finished"
            self.proc.node.deadline.report_loss(LOG, text, WARNING)
