"""The message loop of a GenServer. ``_loop.py`` has its rules, which all behaviours share."""

from collections.abc import Callable, Mapping
from functools import partial
from types import CoroutineType
from typing import Any

from otpy._behaviours import _sys_protocol
from otpy._behaviours._callback_module import CallbackModule
from otpy._behaviours._loop import NOW, BehaviourLoop, Continued
from otpy._behaviours._methods import MethodCall, Methods, call_method, cast_method
from otpy._behaviours._singleton.holders import allowance_of
from otpy._behaviours._singleton.lost_lease import LostLease
from otpy._behaviours._singleton.ticks import lease_for
from otpy._behaviours._ticker import Ticker, stall_time
from otpy._behaviours.results import (
    UNSET,
    CallResult,
    Ignore,
    InitResult,
    Next,
    NoReply,
    Ok,
    Reply,
    Stop,
)
from otpy._runtime._ending.term import may_work
from otpy._runtime._watch.stalls import STALL_TIME, Allowance
from otpy._runtime.delivery import answer, answer_call
from otpy._runtime.mailbox import hold
from otpy._runtime.marks import handles_message
from otpy._runtime.process_state import (
    Call,
    Cast,
    From,
    System,
    Timed,
    TracedCall,
    TracedCast,
)
from otpy._runtime.scheduler import TimedOut
from otpy._runtime.traces import handled
from otpy.terms.awaitables import is_awaitable
from otpy.terms.messages import Exit, Timeout
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL
from otpy.terms.values import in_seconds, is_seconds, type_of

TIMEOUT = Timeout()


def _has_valid_timeout(result: "Ok[Any] | Reply[Any] | NoReply[Any]") -> bool:
    return result.timeout is None or is_seconds(in_seconds(result.timeout))


# Functions that may wrap the callbacks of a server when it starts or changes its class. A subject
# adds one for classes that are written with it, as ``otpy.beam`` does for typed requests.
ADAPTERS: list[Callable[["Loop", Any], None]] = []


class Loop(BehaviourLoop):
    __slots__ = ("continuations", "fitted", "handle_call", "handle_cast", "state", "ticker")

    # These take the place of ``handle_call`` and ``handle_cast`` for a decorated method's request.
    call_method = call_method
    cast_method = cast_method

    def __init__(
        self, module: CallbackModule, arg: Any, parent: Pid | None, starter: From | None, name: Any
    ) -> None:
        BehaviourLoop.__init__(self, module, arg, parent, starter, name)  # faster than ``super()``
        self.state: Any = None
        self.ticker: Ticker | None = None
        self.continuations: list[Any] | None = None  # while ``go_on`` runs: the next argument

    def run(self, module: CallbackModule) -> None:
        own: Any = module
        self.module = own
        self.handle_call, self.handle_cast = own.handle_call, own.handle_cast
        self.fitted: Callable[[Any], Any] | None = None
        for adapt in ADAPTERS:
            adapt(self, own)

    @property
    def checks_read_only(self) -> bool:
        """True if a method with ``read_only=True`` fails when it changes the state."""
        return self.proc.node.checks_read_only

    def proxied_methods(self, callback: str) -> Mapping[str, Any]:
        methods: Methods = self.module._otpy_proxied_methods(callback)
        return methods

    def get_state(self) -> Any:
        return self.state

    def replace_state(self, state: Any) -> None:
        self.state = state
        if self.module._otpy_every is None:  # ``sys.change_code`` may have changed the class
            self.ticker = None
        elif self.standby is None:
            self.begin_ticks()

    def run_terminate(self, reason: Any) -> Any:
        if self.ticker is not None:
            self.ticker.leave_term()
        return self.completed(self.module.terminate(reason, self.state))

    def init_done(self, result: InitResult[Any]) -> Any:
        if isinstance(result, Ok) and _has_valid_timeout(result):
            self.state = result.state
            if self.module._otpy_doubts and self.module._otpy_isolation is None:
                try:
                    self.module._otpy_check_first_state(result)
                except TypeError as error:
                    self._init_failed(error)
            self.begin_ticks()
            self.answer_starter(True, self.proc.pid)
            return self._after(result)
        if isinstance(result, Ignore):
            self.quit(NORMAL, result)
        if isinstance(result, Stop):
            self.quit(result.reason, result.reason)
        reason = ("bad_return_value", self.unless_hidden(result))
        self.quit(reason, reason)

    def allowance(self) -> Allowance:
        every, ticker = self.module._otpy_every, self.ticker
        if every is None:
            return super().allowance()
        return allowance_of(self, stall_time(every) if ticker and ticker.is_running else STALL_TIME)

    def begin_ticks(self) -> None:
        if self.module._otpy_every is not None and self.ticker is None:
            self.ticker = Ticker(self.proc, lease_for(self))

    def tick(self, ticker: Ticker) -> Any:
        """Call ``handle_tick``, unless a term has expired; set the timer when it has returned."""
        if not may_work(self.proc):
            return self.next_tick(ticker)
        if not ticker.begin(self.module._otpy_every):
            return None
        rest = self._run(lambda _, state: self.module.handle_tick(state), None, ticker)
        return self.next_tick(ticker) if rest is None else self._ticked(rest, ticker)

    async def _ticked(self, rest: Any, ticker: Ticker) -> None:
        await rest
        self.next_tick(ticker)

    def next_tick(self, ticker: Ticker) -> None:
        ticker.arm(self.module._otpy_every)

    @handles_message
    def handle(self, item: Any) -> Any:
        self.last_kind = kind = type_of(item)
        if self.special and (later := self.divert(item, kind)) is not NOW:
            return later
        if kind is Cast:
            request = item.request
            try:
                if type(request) is MethodCall:  # a call in place needs no bound method
                    result: Next[Any] = self.cast_method(request, self.state)
                else:
                    result = self.handle_cast(request, self.state)
            except BaseException as error:  # noqa: BLE001 - ends this process, with a report
                self.crash(error, item)
            if result is None:
                self.idle_timeout = None
                return None
            # The usual result, in less time than ``_returned`` needs.
            if type(result) is NoReply and result.continue_ is UNSET and result.timeout is None:
                if result.state is not UNSET:
                    self.state = result.state
                self.idle_timeout = None
                return None
            return self._returned(result, item)
        if kind is Call:
            return self._call(item)
        if kind is System:
            _sys_protocol.handle(self, item)
            self.mark()
            return None
        if kind is TimedOut:
            self.idle_timeout = None
            return self._run(self.module.handle_info, TIMEOUT, item)
        if kind is TracedCall or kind is TracedCast or kind is Timed:
            return self._traced(item)
        if kind is Exit and self.of_parent(item):
            self.stop(item.reason, item)
        if kind is Ticker:
            return self.tick(self.ticker) if self.ticker and item is self.ticker else None
        if kind is Continued:
            return self.go_on(item[1])
        message = item if self.fitted is None else self.fitted(item)
        return self._run(self.module.handle_info, message, item)

    def _traced(self, item: TracedCall | TracedCast | Timed) -> Any:
        if isinstance(item, TracedCall):
            work = partial(self._call, item)
        elif isinstance(item, TracedCast):
            callback = self.cast_method if type(item.request) is MethodCall else self.handle_cast
            work = partial(self._run, callback, item.request, item)
        else:
            message = item.message if self.fitted is None else self.fitted(item.message)
            work = partial(self._run, self.module.handle_info, message, item.message)
        assert item.trace is not None  # a leader has unwrapped any other ``Timed``
        return handled(self.proc, item, item.trace, work)

    def _call(self, item: Call) -> Any:
        proc = self.proc
        from_ = item.from_
        proc.handling = from_
        request = item.request
        callback = self.call_method if type(request) is MethodCall else self.handle_call
        try:
            result: CallResult[Any] = callback(request, from_, self.state)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, item)
        if type(result) is Reply and result.timeout is None:  # as ``_call_done``, in less time
            if result.state is not UNSET:
                self.state = result.state
            self.idle_timeout = None
            if self.debug is not None:
                self.debug.answered(from_, result.reply)
            answer(proc, from_, True, result.reply)
            proc.handling = None
            if result.continue_ is not UNSET:
                return self.go_on(result.continue_)
            del result  # it may hold an error, whose traceback leads to this frame
            return None
        if self.is_async and is_awaitable(result):
            return self._awaited(result, item, self._call_done)
        if type(result) is CoroutineType:
            result = self.completed_or_crash(result, item)
        return self._call_done(result, item)

    def _call_done(self, result: CallResult[Any], item: Call) -> Any:
        proc = self.proc
        from_ = item.from_
        if not isinstance(result, Stop) and not (
            isinstance(result, (Reply, NoReply)) and _has_valid_timeout(result)
        ):
            self.bad_return(result, item)
        if isinstance(result, Reply):
            self._send_reply(from_, result.reply)
        elif isinstance(result, NoReply):
            if proc.handling is from_:  # else the callback itself called ``reply``
                proc.defer_call(from_)
        else:
            if result.state is not UNSET:
                self.state = result.state
            if result.reply is not UNSET:
                self.stop(result.reason, item, lambda: self._send_reply(from_, result.reply))
            self.stop(result.reason, item)
        return self._after(result)

    def refuse_request(self, from_: From, reason: Any) -> None:
        """Fail a call whose request does not fit the annotation of ``handle_call``."""
        answer_call(self.proc, from_, False, reason)

    def _send_reply(self, from_: From, value: Any) -> None:
        if self.debug is not None:
            self.debug.answered(from_, value)
        answer_call(self.proc, from_, True, value)

    def _run(self, callback: Callable[[Any, Any], Any], message: Any, item: Any) -> Any:
        self.proc.timing = None  # restart the stall timer; faster than calling ``begin_callback``
        try:
            result = callback(message, self.state)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, item)
        return self._returned(result, item)

    def _returned(self, result: Any, item: Any) -> Any:
        if self.is_async and is_awaitable(result):
            return self._awaited(result, item, self._done)
        if type(result) is CoroutineType:
            result = self.completed_or_crash(result, item)
        return self._done(result, item)

    async def _awaited(self, result: Any, item: Any, done: Callable[[Any, Any], Any]) -> None:
        try:
            result = await result
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, item)
        again = done(result, item)
        if again is not None:
            await again

    def _done(self, result: Next[Any], item: Any) -> Any:
        if result is None:
            self.idle_timeout = None
            return None
        if isinstance(result, NoReply) and _has_valid_timeout(result):
            return self._after(result)
        if isinstance(result, Stop) and result.reply is UNSET:
            if result.state is not UNSET:
                self.state = result.state
            self.stop(result.reason, item)
        self.bad_return(result, item)

    def _after(self, result: Any) -> Any:
        if result.state is not UNSET:
            self.state = result.state
        self.idle_timeout = None if result.timeout is None else in_seconds(result.timeout)
        if result.continue_ is not UNSET:
            return self.go_on(result.continue_)
        return None

    def go_on(self, arg: Any) -> Any:
        """Call ``handle_continue(arg)``, and again for as long as it returns ``continue_=``.

        No message is handled meanwhile, but other processes get their turns. The chain may have no
        end, so a shutdown treats the moment between two callbacks like a ``sleep``.
        """
        if self.continuations is not None:
            self.continuations.append(arg)
            return None
        self.continuations = pending = [arg]
        if self.is_async:
            return self._go_on_async(pending)
        proc = self.proc
        while pending:
            if proc.turn_is_over():
                proc.yield_now()
            self.between_callbacks()
            arg = pending.pop()
            if self.lost_lease is not None and self._holds_chain(self.lost_lease, arg):
                break
            self._run(self.module.handle_continue, arg, Continued(("continue", arg)))
        self.continuations = None
        return None

    def _holds_chain(self, lost: LostLease, arg: Any) -> bool:
        """Hold back the rest of a chain that began before a lease was lost."""
        if not lost.is_noticed:
            lost.holds_continue = True
            hold(self.proc, Continued(("continue", arg)))
        return not lost.is_noticed

    async def _go_on_async(self, pending: list[Any]) -> None:
        proc = self.proc
        while pending:
            if proc.turn_is_over():
                await proc.yield_async()
            self.between_callbacks()
            arg = pending.pop()
            if self.lost_lease is not None and self._holds_chain(self.lost_lease, arg):
                break
            rest = self._run(self.module.handle_continue, arg, Continued(("continue", arg)))
            if rest is not None:
                await rest
        self.continuations = None


class ForwardingLoop(Loop):
    """The loop of a server that passes all requests on, also those of decorated methods."""

    __slots__ = ()

    def call_method(self, request: MethodCall, from_: Any, state: Any, /) -> Any:
        return self.module.handle_call(request, from_, state)

    def cast_method(self, request: MethodCall, state: Any, /) -> Any:
        return self.module.handle_cast(request, state)
