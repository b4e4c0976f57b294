"""The process of a stage: a GenServer's loop that also passes events.

Each side of a subscription monitors the other, and the consumer's monitor names the subscription.

A callback runs at most once for each item of the mailbox. What remains to be done then, such as the
next list of events or a request to the producer's own code, is one more item (``MORE``), so other
messages have their turn, and an async callback needs no second path.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from otpy import process
from otpy._behaviours._loop import NOW, OwnItem
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours.results import UNSET, NoReply, Ok, Reply, Stop
from otpy._inspection.answers import Subjects
from otpy._runtime.delivery import answer
from otpy._runtime.marks import handles_message
from otpy._runtime.process_state import Call, Cast, From, System
from otpy._runtime.unreadable import UnreadMessage, accept_unread
from otpy.gen_stage._consuming import LOG, Role
from otpy.gen_stage._details import stage
from otpy.gen_stage._draining import DrainingLoop
from otpy.gen_stage._items import (
    Again,
    Confirm,
    Done,
    DrainCheck,
    Due,
    Ending,
    Failing,
    GetDemand,
    Handling,
    Inform,
    More,
    SetDemand,
    SubscribeTo,
    Subscribing,
)
from otpy.gen_stage._messages import (
    Ask,
    Cancel,
    Closed,
    Drain,
    Events,
    Flush,
    Leave,
    Progress,
    Subscribe,
)
from otpy.gen_stage._results import Consumer, Emit, Manual, Producer, ProducerConsumer
from otpy.gen_stage._subscriptions import Upstream
from otpy.gen_stage._unreadable import GiveBack, Keeps, OfferAgain, ReadAgain
from otpy.terms.handover import proof_of
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.plain import pid_text
from otpy.terms.reasons import is_shutdown
from otpy.terms.values import type_of


class StageLoop(DrainingLoop):
    __slots__ = ("__weakref__",)
    title = "GenStage"
    results = "Emit, NoReply"

    # Start and messages.

    def run_init(self) -> Any:
        """Run ``init``; consumers may subscribe meanwhile."""
        self.proc.node.own(Subjects).details["stage"] = stage
        accept_unread(self.proc.node, self.proc.pid, self)
        return super().run_init()

    def init_done(self, result: Any) -> Any:
        kind = type_of(result)
        if issubclass(kind, Ok):
            if kind not in ROLES:
                bad = ("bad_return_value", self.unless_hidden(result))
                self.quit(bad, bad)
            self.role = ROLES[kind]
            if kind is Producer:
                self.demand_mode = result.demand
                self.emitted = deque() if result.track_done else None
            if kind is not Consumer:
                result.dispatcher.set_limit(
                    result.buffer_size,
                    result.buffer_keep,
                    is_source=kind is Producer,
                    saves_failed=self.module._otpy_saves_failed(),
                )
                self.dispatcher = result.dispatcher
            if kind is not Producer:
                for producer, options in result.subscribe_to:
                    self.proc.put(Cast(SubscribeTo(producer, options)))
        return super().init_done(result)

    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        own = HANDLERS.get(kind)
        if own is not None and kind is not Down and not (self.special or self.flushing):
            return own(self, item)
        if kind is System and self._drains_on(item):
            return self._begin_drain(item)
        if self.flushing:
            if issubclass(kind, Call) and proof_of(item.from_.tag):  # its events would be too late
                decline(self.proc, item.from_, "shutdown")
                return None
            if kind is not More:
                self.progress += kind is Ask or kind is Progress
                self._later()  # this checks whether the drain is over
        if own is None:
            if not isinstance(item, (Call, Cast)) or type_of(item.request) not in REQUESTS:
                return super().handle(item)
            own = StageLoop._request
        elif kind is Down and item.ref not in self.upstreams and item.ref not in self.monitors:
            return super().handle(item)
        if self.special and (later := self.divert(item, kind)) is not NOW:
            return later
        return own(self, item)

    def prepare_exit(self, sender: Pid) -> None:
        """Finish the queued events even after a lost lease, because no successor gets them."""

    def needs_lease(self) -> bool:
        return False  # for the same reason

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
                return self._subscribed(upstream)
            case Inform(message) if self.dispatcher is None:
                self.proc.put(message)
                return None
            case _ if self.dispatcher is None:
                return self._refuse(from_, "a consumer has no demand to hold back")
            case GetDemand():
                self._answer(from_, self.demand_mode)
                return None
            case SetDemand(mode):
                self._set_demand(mode)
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
            if kind is Stop and type(item) is Handling and is_shutdown(result.reason):
                item.upstream.intake.finished += item.count  # it ends after this list, not in it
            again = super()._done(result, item)
        if isinstance(item, OwnItem):
            self._finish(item)
        return again

    def _finish(self, item: OwnItem) -> None:
        match item:
            case Handling():
                self._handled(item.upstream, item.count)
            case Failing() | Done():
                self.reports -= 1
                if self.ending is not None:
                    self._later()
            case Ending():
                if item.upstream is not None:
                    self._ended(item, item.upstream)
                self._later()
            case Subscribing(upstream=Upstream() as upstream):
                if not upstream.intake.manual and upstream.subscription.pid is not None:
                    subscription = upstream.subscription
                    demand = upstream.options.max_demand
                    upstream.intake.open += demand
                    process.send(subscription.pid, Ask(subscription.ref, demand))
            case _:
                pass

    def _more(self, _: More) -> Any:
        self.again = False
        if self.flushing:
            self._check_flush()
        return self._go_on() if self.dispatcher is not None else self._take()

    def _due(self, _: Due) -> Any:
        return self._take()


HANDLERS: Final[dict[type, Callable[[Any, Any], Any]]] = {
    Events: StageLoop._events,
    Ask: StageLoop._asked,
    Progress: StageLoop._progressed,
    More: StageLoop._more,
    Due: StageLoop._due,
    Confirm: StageLoop._on_confirm,
    Again: StageLoop._again,
    Subscribe: StageLoop._subscribe_consumer,
    Closed: StageLoop._closed,
    Cancel: StageLoop._cancel,
    Leave: StageLoop._leave,
    Down: StageLoop._down,
    Failing: StageLoop._failing,
    Done: StageLoop._done_events,
    Drain: StageLoop._on_drain,
    Flush: StageLoop._on_flush,
    DrainCheck: StageLoop._check_drain,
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
REQUESTS: Final = frozenset((SubscribeTo, SetDemand, GetDemand, Inform))
