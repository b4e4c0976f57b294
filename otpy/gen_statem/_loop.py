"""The loop of a state machine: it performs what the engine, ``_machines/engine.py``, decides.

Rules:

- Every item of the mailbox except a system message is one event for the engine.
- Timeouts are timers of the node; their messages enter the mailbox like any others.
- A system message is handled between two events, when the engine has nothing left to handle.
"""

import inspect
from functools import partial
from types import CoroutineType
from typing import Any, assert_never

import msgspec

from otpy import gen_server
from otpy._behaviours import _sys_protocol
from otpy._behaviours._callback_module import CallbackModule, instance_of
from otpy._behaviours._loop import NOW, BehaviourLoop
from otpy._behaviours.results import Ignore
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
from otpy._runtime.traces import handled
from otpy.gen_statem._machines import types as types
from otpy.gen_statem._machines.engine import (
    Answer,
    CancelTimer,
    Effect,
    Invoke,
    StartTimer,
    Statem,
    Terminate,
)
from otpy.gen_statem._machines.types import Event
from otpy.terms.errors import BadArgument
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NORMAL
from otpy.terms.texts import is_bad_result, shown
from otpy.terms.values import type_of

CAST, INFO = types.Cast(), types.Info()


class TimeIsUp(msgspec.Struct, frozen=True):
    """The message that the timer of a timeout puts into the mailbox."""

    type: types.TimeoutType
    number: int


def _accepts(is_task: bool, module: Any) -> bool:
    """Return whether a class may become the callback module; an async class needs a task."""
    if not (isinstance(module, type) and issubclass(module, CallbackModule)):
        return False
    mode = getattr(module, "callback_mode", None)
    return mode is not None and not callable(mode) and (is_task or not module._otpy_is_async)


class StatemLoop(BehaviourLoop):
    __slots__ = ("engine", "instances", "timers")
    title = "State machine"
    secret = "data"
    label = "gen_statem_terminate"

    def __init__(
        self, module: CallbackModule, arg: Any, parent: Pid | None, starter: From | None, name: Any
    ) -> None:
        self.engine: Statem | None = None
        self.timers: dict[int, Ref] = {}
        self.instances: dict[Any, Any] = {}
        super().__init__(module, arg, parent, starter, name)

    def run(self, module: CallbackModule) -> None:
        """Use the callbacks of ``module``; ``PopCallbackModule`` never restores the old ones."""
        engine = self.engine
        if engine is not None:
            before = engine.modules[-1]
            engine.change_module(type_of(module))
            if before not in engine.modules:
                del self.instances[before]
            kept = self.instances.get(type_of(module))  # the class's object, if it is on the stack
            vars(module).update({**vars(kept), **vars(module)} if kept is not None else {})
        super().run(module)
        self.instances[type_of(module)] = module

    # For ``sys`` and reports.

    def get_state(self) -> Any:
        engine = self.engine
        return (None, None) if engine is None else (engine.state, engine.data)

    def replace_state(self, state: Any) -> None:
        if not (isinstance(state, tuple) and len(state) == 2):  # pyright: ignore[reportUnknownArgumentType]
            raise BadArgument(f"{shown(state)}; expected (state, data)")
        if self.engine is not None:
            new, data = state  # pyright: ignore[reportUnknownVariableType]
            self.engine.replace(new, data)

    def shown(self) -> dict[str, Any]:
        engine = self.engine
        state, data = self.get_state()
        return {
            "state": state,
            "data": data,
            "queue": [(event.type, event.content) for event in engine.queue] if engine else [],
            "postponed": [(e.type, e.content) for e in engine.postponed] if engine else [],
            "timeouts": engine.timeouts() if engine else [],
        }

    # Start.

    def init_done(self, result: Any) -> Any:
        if isinstance(result, types.Ok):
            return self.enter(result)  # pyright: ignore[reportUnknownArgumentType]
        if isinstance(result, Ignore):
            self.quit(NORMAL, result)
        if isinstance(result, types.Stop):
            self.quit(result.reason, result.reason)
        reason = ("bad_return_from_init", self.unless_hidden(result))
        self.quit(reason, reason)

    def enter(self, ok: types.Ok[Any, Any]) -> Any:
        accepts = partial(_accepts, self.is_async)  # a method would form a cycle with the engine
        self.engine = Statem(ok.state, ok.data, type_of(self.module), accepts)
        self.answer_starter(True, self.proc.pid)
        return self._perform(self.engine.start(ok.actions, self._now()))

    # One item.

    @handles_message
    def handle(self, item: Any) -> Any:
        self.last_kind = kind = type_of(item)
        if self.special and (later := self.divert(item, kind)) is not NOW:
            return later
        engine = self.engine
        if kind is Call or kind is TracedCall:
            self.proc.defer_call(item.from_)
            event = Event(types.Call(item.from_), item.request)
        elif kind is Cast or kind is TracedCast:
            event = Event(CAST, item.request)
        elif kind is TimeIsUp:
            self.timers.pop(item.number, None)
            if engine is None or (fired := engine.fired(item.type, item.number)) is None:
                return None
            event = fired
        elif kind is System:
            _sys_protocol.handle(self, item)
            self.mark()
            return None
        elif kind is Exit and self.of_parent(item):
            self.stop(item.reason, item)
        elif kind is Timed:
            event = Event(INFO, item.message)
        else:
            event = Event(INFO, item)
        assert engine is not None
        if kind is TracedCall or kind is TracedCast or kind is Timed:
            return handled(self.proc, item, item.trace, partial(self._enter_event, engine, event))
        return self._perform(engine.event(event))

    def _enter_event(self, engine: Statem, event: Event) -> Any:
        return self._perform(engine.event(event))

    # Effects of the engine.

    def _perform(self, effects: list[Effect]) -> Any:
        """Perform effects and call callbacks until the engine waits for the next message."""
        event: Event | None = None
        while effects:
            cause, event = event, self._do(effects, event)
            if event is None:
                return None
            if cause is not None and self.proc.turn_is_over():
                if self.is_async:
                    return self._perform_after_yield(event)
                self.proc.yield_now()
                self.between_callbacks()
            result = self._call(event)
            if self.is_async and inspect.isawaitable(result):
                return self._perform_async(result, event)
            if type(result) is CoroutineType:
                result = self.completed_or_crash(result, event)
            effects = self._returned(result)
        return None

    async def _perform_after_yield(self, event: Event) -> None:
        await self.proc.yield_async()
        await self._perform_async(self._call(event), event)

    async def _perform_async(self, result: Any, event: Event) -> None:
        while True:
            try:
                if inspect.isawaitable(result):
                    result = await result
            except BaseException as error:  # noqa: BLE001 - ends this process, with a report
                self.crash(error, event)
            next_event = self._do(self._returned(result), event)
            if next_event is None:
                return
            event = next_event
            if self.proc.turn_is_over():
                await self.proc.yield_async()
                self.between_callbacks()
            result = self._call(event)

    def _returned(self, result: Any) -> list[Effect]:
        assert self.engine is not None
        effects = self.engine.returned(result, self._now())
        module = self.engine.modules[-1]
        if module is not type_of(self.module):
            if module not in self.instances:
                self.instances[module] = instance_of(module)
            self.module = self.instances[module]
        return effects

    def _do(self, effects: list[Effect], cause: Event | None) -> Event | None:
        """Perform the effects that ``cause`` had; return the event for the next callback."""
        now: float | None = None  # one reading for all timers, or a later one could overtake
        for effect in effects:
            if isinstance(effect, Invoke):
                return effect.event
            if isinstance(effect, Answer):
                if self.debug is not None:
                    self.debug.answered(effect.reply.from_, effect.reply.value)
                gen_server.reply(effect.reply.from_, effect.reply.value)
            elif isinstance(effect, StartTimer):
                now = self._now() if now is None else now
                self._start_timer(effect, now)
            elif isinstance(effect, CancelTimer):
                ref = self.timers.pop(effect.number, None)
                if ref is not None:
                    self.proc.node.timers.cancel(ref, self._now())
            elif isinstance(effect, Terminate):
                assert self.engine is not None
                reason = effect.reason
                if is_bad_result(reason):  # the result may hold hidden data
                    reason = (reason[0], self.unless_hidden(reason[1]))
                self.stop(reason, self.engine.current)
            else:
                assert_never(effect)
        return None

    def _call(self, event: Event) -> Any:
        engine = self.engine
        assert engine is not None
        state, data = engine.next_state, engine.next_data
        self.proc.begin_callback()
        try:
            if self.module.callback_mode == "handle_event_function":
                return self.module.handle_event(event.type, event.content, state, data)
            return self.module._otpy_state_function(state)(event.type, event.content, data)
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, event)

    def _start_timer(self, timer: StartTimer, now: float) -> None:
        node, pid = self.proc.node, self.proc.pid
        message = TimeIsUp(timer.type, timer.number)
        self.proc.note_own_item(message)
        if timer.at <= now:  # without a timer, so that later messages come after it
            self.proc.put(message)
            return
        self.timers[timer.number] = ref = node.new_ref(pid.number)
        node.timers.arm(timer.at, ref, pid, message)

    def _now(self) -> float:
        return self.proc.node.clock.now()

    # The end.

    def run_terminate(self, reason: Any) -> Any:
        state, data = self.get_state()
        return self.completed(self.module.terminate(reason, state, data))
