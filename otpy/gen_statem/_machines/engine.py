"""The state machine behind ``gen_statem``: the order of events, and the results of callbacks.

Rules. The machine has no side effects: each method returns effects, which the caller carries out
in order. ``Invoke`` and ``Terminate`` come last; without either, the machine waits for the next
message. The caller passes the time, and timeouts are data. ``state`` and ``data`` keep their old
values until all actions of a callback's result have been checked. An invalid action ends the
process, whose ``terminate`` then gets the new values.

| waiting events, in the order of their turn   | where                          |
|----------------------------------------------|--------------------------------|
| events of ``NextEvent``, in their order      | front of ``queue``             |
| postponed events, after a change of state    | ``queue``, behind those        |
| events inserted earlier, not yet handled     | ``queue``, behind those        |
| timeouts of 0 seconds, in the order of start | ``due``                        |
| messages and expired timeouts                | the process's mailbox          |

Setting a running timeout restarts it. If a list has several actions on one timeout, only the last
counts. A timeout that is cancelled or restarted never fires, even if its time has passed. The
timers of one list are started from its end, as in OTP: of two that expire at the same time, the one
later in the list comes first. Timeouts of 0 seconds come in the order of the list.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol, cast

from otpy.gen_statem._machines.types import (
    EVENT_TIMEOUT,
    EVENT_TYPES,
    STATE_TIMEOUT,
    CancelEventTimeout,
    CancelStateTimeout,
    CancelTimeout,
    ChangeCallbackModule,
    Enter,
    Event,
    Hibernate,
    Internal,
    KeepState,
    KeepStateAndData,
    NamedTimeout,
    NextEvent,
    NextState,
    PopCallbackModule,
    Postpone,
    PushCallbackModule,
    RepeatState,
    RepeatStateAndData,
    Reply,
    SetEventTimeout,
    SetStateTimeout,
    SetTimeout,
    Stop,
    StopAndReply,
    TimeoutType,
    UpdateEventTimeout,
    UpdateStateTimeout,
    UpdateTimeout,
)
from otpy.terms.signals import From
from otpy.terms.values import UNSET, is_hashable, is_instant, is_seconds, same

NEVER = float("inf")
SETS = (SetStateTimeout, SetEventTimeout, SetTimeout)
CANCELS = (CancelStateTimeout, CancelEventTimeout, CancelTimeout)
UPDATES = (UpdateStateTimeout, UpdateEventTimeout, UpdateTimeout)
TIMEOUTS = (*SETS, *CANCELS, *UPDATES)
MODULES = (ChangeCallbackModule, PushCallbackModule, PopCallbackModule)
ABOUT_STATE = (SetStateTimeout, CancelStateTimeout, UpdateStateTimeout)
ABOUT_EVENTS = (SetEventTimeout, CancelEventTimeout, UpdateEventTimeout)
REPEATS = (RepeatState, RepeatStateAndData)
ENDS = (Stop, StopAndReply)
RESULTS = (NextState, KeepState, KeepStateAndData, *REPEATS)


class CallbackModule(Protocol):
    """The part of a callback class that the machine uses."""

    state_enter: ClassVar[bool]


# Effects.


@dataclass(slots=True)
class Invoke:
    """Call the callback with this event, in ``next_state`` and with ``next_data``."""

    event: Event


@dataclass(slots=True)
class Answer:
    reply: Reply


@dataclass(slots=True)
class StartTimer:
    """Call ``fired(type, number)`` at the time ``at``, as if the timer were a message.

    If that time has passed, the timer comes after the messages that are in the mailbox now. Timers
    for the same time come in the order in which they were started.
    """

    type: TimeoutType
    number: int
    at: float


@dataclass(slots=True)
class CancelTimer:
    """Cancel a timer. If it fires nevertheless, the machine ignores it."""

    number: int


@dataclass(slots=True)
class Terminate:
    reason: Any


Effect = Invoke | Answer | StartTimer | CancelTimer | Terminate


@dataclass(slots=True)
class Timer:
    """A timeout that is set; ``at`` is None if it is in ``due``."""

    number: int
    content: Any
    at: float | None


class Bad(Exception):
    """A callback returned an invalid result or action; ``reason`` is the exit reason."""

    def __init__(self, kind: str, what: Any) -> None:
        super().__init__(kind, what)
        self.reason = (kind, what)


class Statem:
    """``accepts`` returns whether a class may become the callback module."""

    def __init__(
        self,
        state: Any,
        data: Any,
        module: type[CallbackModule],
        accepts: Callable[[Any], bool] = lambda module: isinstance(module, type),
    ) -> None:
        self.state: Any = state
        self.next_state: Any = state
        self.data: Any = data
        self.next_data: Any = data
        self.modules: list[type[CallbackModule]] = [module]
        self.accepts = accepts
        self.current: Event | None = None
        self.queue: deque[Event] = deque()
        self.postponed: list[Event] = []
        self.timers: dict[TimeoutType, Timer] = {}
        self.due: list[TimeoutType] = []
        self.number = 0
        self._entering = False
        self._inserted: list[Event] = []
        self._postpone = False
        self._set: dict[TimeoutType, Any] = {}

    # Events.

    def start(self, actions: Any, now: float) -> list[Effect]:
        self.current = Event(Internal(), "init_state")
        self._begin()
        return self._take(KeepStateAndData(actions), now, starting=True)

    def event(self, event: Event) -> list[Effect]:
        self.current = event
        self._begin()
        return [Invoke(event)]

    def fired(self, type_: TimeoutType, number: int) -> Event | None:
        timer = self.timers.get(type_)
        if timer is None or timer.number != number:
            return None
        del self.timers[type_]
        return Event(type_, timer.content)

    def returned(self, result: Any, now: float) -> list[Effect]:
        return self._take(result, now, starting=False)

    def timeouts(self) -> list[tuple[TimeoutType, Any]]:
        return [(type_, timer.content) for type_, timer in self.timers.items()]

    def replace(self, state: Any, data: Any) -> None:
        """Replace state and data, without an event."""
        self.state = self.next_state = state
        self.data = self.next_data = data

    def change_module(self, module: type[CallbackModule]) -> None:
        """Replace the current callback class, without an event."""
        self.modules[-1] = module

    # A result.

    def _begin(self) -> None:
        self.next_state, self.next_data = self.state, self.data
        self._entering = self._postpone = False
        self._inserted = []
        self._set = {}

    def _take(self, result: Any, now: float, *, starting: bool) -> list[Effect]:
        effects: list[Effect] = []
        try:
            if isinstance(result, ENDS):
                self._stop(result, effects)
                return effects
            enters = self._change(result) or starting
            for action in _listed(result.actions):
                self._act(action, effects)
        except Bad as bad:
            self.state, self.data = self.next_state, self.next_data
            return [*effects, Terminate(bad.reason)]
        if starting:
            self._postpone = False  # there is no event yet
        if enters and self.modules[-1].state_enter:
            self._entering = True
            effects.append(Invoke(Event(Enter(self.state), self.state)))
            return effects
        self._transition(now, effects)
        return effects

    def _change(self, result: Any) -> bool:
        going: Any = result  # some type checkers narrow ``result`` too far after an isinstance
        if not isinstance(result, RESULTS):
            raise Bad("bad_return_from_state_function", result)
        enters = isinstance(result, REPEATS)
        if isinstance(result, NextState):
            enters = not same(going.state, self.next_state)
            if enters and self._entering:
                raise Bad("bad_state_enter_return_from_state_function", result)
            self.next_state = going.state
        has_data = not isinstance(result, (KeepStateAndData, RepeatStateAndData))
        if has_data and going.data is not UNSET:
            self.next_data = going.data
        return enters

    def _stop(self, result: Any, effects: list[Effect]) -> None:
        # If the enter callback stops, the state has already changed: OTP reports the new one.
        self.state = self.next_state
        self.data = self.next_data if result.data is UNSET else result.data
        self.next_data = self.data
        if isinstance(result, StopAndReply):
            for reply in _listed(result.replies):
                if not _is_reply(reply):
                    raise Bad("bad_reply_action_from_state_function", reply)
                effects.append(Answer(reply))
        effects.append(Terminate(result.reason))

    # The actions.

    def _act(self, action: Any, effects: list[Effect]) -> None:
        if isinstance(action, TIMEOUTS):
            self._note(action)
        elif _is_reply(action):
            effects.append(Answer(action))
        elif isinstance(action, Postpone) and isinstance(action.on, bool):
            if action.on and self._entering:
                raise Bad("bad_state_enter_action_from_state_function", action)
            self._postpone = action.on
        elif isinstance(action, NextEvent):
            if self._entering:
                raise Bad("bad_state_enter_action_from_state_function", action)
            if not isinstance(action.type, EVENT_TYPES):
                raise Bad("bad_action_from_state_function", action)
            self._inserted.append(Event(action.type, action.content))
        elif isinstance(action, MODULES):
            self._use(action)
        elif not (isinstance(action, Hibernate) and isinstance(action.on, bool)):
            raise Bad("bad_action_from_state_function", action)

    def _use(self, action: Any) -> None:
        if isinstance(action, PopCallbackModule):
            if len(self.modules) == 1:
                raise Bad("bad_action_from_state_function", action)
        elif not self.accepts(action.module):
            raise Bad("bad_action_from_state_function", action)
        if self._entering:
            raise Bad("bad_state_enter_action_from_state_function", action)
        if not isinstance(action, PushCallbackModule):
            self.modules.pop()
        if not isinstance(action, PopCallbackModule):
            self.modules.append(action.module)

    def _note(self, action: Any) -> None:
        type_ = _type_of(action)
        if type_ is None or (isinstance(action, SETS) and not _is_time(action)):
            raise Bad("bad_action_from_state_function", action)
        self._set.pop(type_, None)  # the last action on a timeout counts, in its own turn
        self._set[type_] = action

    # The transition.

    def _transition(self, now: float, effects: list[Effect]) -> None:
        if self._postpone and self.current is not None:
            self.postponed.append(self.current)
        if not same(self.next_state, self.state):
            self.queue.extendleft(reversed(self.postponed))
            self.postponed = []
            self._cancel(STATE_TIMEOUT, effects)
        self._cancel(EVENT_TIMEOUT, effects)
        started: list[TimeoutType] = []
        for type_, action in reversed(self._set.items()):
            self._set_timer(type_, action, now, started, effects)
        self.due.extend(reversed(started))
        self.queue.extendleft(reversed(self._inserted))
        self.state, self.data = self.next_state, self.next_data
        self.current = self._next()
        self._begin()
        if self.current is not None:
            effects.append(Invoke(self.current))

    def _next(self) -> Event | None:
        if self.queue:
            return self.queue.popleft()
        if self.due:
            type_ = self.due.pop(0)
            return Event(type_, self.timers.pop(type_).content)
        return None

    def _cancel(self, type_: TimeoutType, effects: list[Effect]) -> None:
        timer = self.timers.pop(type_, None)
        if timer is None:
            return
        if timer.at is None:
            self.due.remove(type_)
        else:
            effects.append(CancelTimer(timer.number))

    def _set_timer(
        self,
        type_: TimeoutType,
        action: Any,
        now: float,
        started: list[TimeoutType],
        effects: list[Effect],
    ) -> None:
        if isinstance(action, UPDATES) and type_ in self.timers:
            self.timers[type_].content = action.content
            return
        self._cancel(type_, effects)
        seconds = 0 if isinstance(action, UPDATES) else getattr(action, "seconds", None)
        if seconds is None or seconds == NEVER:
            return
        self.number += 1
        self.timers[type_] = timer = Timer(self.number, action.content, None)
        absolute = isinstance(action, SETS) and action.abs
        if seconds == 0 and not absolute:
            started.append(type_)
        else:
            timer.at = at = seconds if absolute else now + seconds
            effects.append(StartTimer(type_, timer.number, at))


def _listed(actions: Any) -> Sequence[Any]:
    """Return the actions as a sequence; as in OTP, a single action may stand without a list."""
    return cast("Sequence[Any]", actions) if isinstance(actions, (list, tuple)) else (actions,)


def _is_reply(action: Any) -> bool:
    return isinstance(action, Reply) and isinstance(action.from_, From)


def _is_time(action: SetStateTimeout | SetEventTimeout | SetTimeout) -> bool:
    if not isinstance(action.abs, bool):
        return False
    return action.seconds is None or (is_instant if action.abs else is_seconds)(action.seconds)


def _type_of(action: Any) -> TimeoutType | None:
    if isinstance(action, ABOUT_STATE):
        return STATE_TIMEOUT
    if isinstance(action, ABOUT_EVENTS):
        return EVENT_TIMEOUT
    return NamedTimeout(action.name) if is_hashable(action.name) else None
