"""The events of a state machine, and the results and actions that its callbacks return.

``actions`` is one action or a list of them. Data that is left out is unchanged. Times are in
seconds; None means never, and cancels the timeout. With ``abs=True``, the time is an instant of
the node's clock, as returned by ``process.monotonic_time()``. An instant that has passed is due at
once, but after the messages that are in the mailbox.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from otpy.terms.messages import TypedEvent
from otpy.terms.reasons import NORMAL
from otpy.terms.signals import From
from otpy.terms.values import UNSET, Seconds, in_seconds

S = TypeVar("S")
D = TypeVar("D")
S_co = TypeVar("S_co", covariant=True)
D_co = TypeVar("D_co", covariant=True)


# Events.


@dataclass(frozen=True, slots=True)
class Call:
    """A call, whose caller waits: answer with ``Reply(from_, value)``, now or later."""

    from_: From


@dataclass(frozen=True, slots=True)
class Cast:
    """A request without an answer."""


@dataclass(frozen=True, slots=True)
class Info:
    """Any other message of the mailbox."""


@dataclass(frozen=True, slots=True)
class Internal:
    """An event that the machine itself inserted by ``NextEvent``."""


@dataclass(frozen=True, slots=True)
class StateTimeout:
    """The time of ``SetStateTimeout`` is over. A change of state cancels this timeout."""


@dataclass(frozen=True, slots=True)
class EventTimeout:
    """No event came within the time of ``SetEventTimeout``. Any event cancels this timeout."""


@dataclass(frozen=True, slots=True)
class NamedTimeout:
    """The time of ``SetTimeout(name, ...)`` is over: OTP's generic timeout. Only actions with
    the same name cancel it."""

    name: Hashable


@dataclass(frozen=True, slots=True)
class Enter:
    """The machine entered the state from ``old_state``. At the start, and when a state is
    repeated, ``old_state`` is the state itself."""

    old_state: Any


TimeoutType = StateTimeout | EventTimeout | NamedTimeout
EventType = Call | Cast | Info | Internal | StateTimeout | EventTimeout | NamedTimeout | Enter
EVENT_TYPES = (Call, Cast, Info, Internal, StateTimeout, EventTimeout, NamedTimeout)
STATE_TIMEOUT = StateTimeout()
EVENT_TIMEOUT = EventTimeout()


@dataclass(frozen=True, slots=True)
class Event(TypedEvent):
    """An event that waits, is being handled or is postponed."""

    type: EventType
    content: Any


# Actions.


@dataclass(slots=True)
class Reply:
    """Answer a call. The reply is sent even if a later action of the list is invalid."""

    from_: From
    value: Any


@dataclass(slots=True)
class Postpone:
    """Handle this event again after the next change of state, before newer ones."""

    on: bool = True


@dataclass(slots=True)
class NextEvent:
    """Insert an event, to be handled before all waiting events, in the order of the actions."""

    type: EventType
    content: Any = None


@dataclass(slots=True)
class Hibernate:
    """Do nothing; OTP would collect garbage here."""

    on: bool = True


@dataclass(slots=True)
class SetStateTimeout:
    """Deliver ``StateTimeout()`` with ``content`` after ``seconds``, unless the state changes.

    A timeout of 0 comes before the messages in the mailbox. With ``abs``, ``seconds`` is an
    instant.
    """

    seconds: Seconds | None
    content: Any = None
    abs: bool = False

    def __post_init__(self) -> None:
        self.seconds = in_seconds(self.seconds)


@dataclass(slots=True)
class SetEventTimeout:
    """Deliver ``EventTimeout()`` with ``content`` if no event comes within ``seconds``.

    With ``abs``, ``seconds`` is an instant.
    """

    seconds: Seconds | None
    content: Any = None
    abs: bool = False

    def __post_init__(self) -> None:
        self.seconds = in_seconds(self.seconds)


@dataclass(slots=True)
class SetTimeout:
    """Deliver ``NamedTimeout(name)`` with ``content`` after ``seconds``, in any state.

    With ``abs``, ``seconds`` is an instant.
    """

    name: Hashable
    seconds: Seconds | None
    content: Any = None
    abs: bool = False

    def __post_init__(self) -> None:
        self.seconds = in_seconds(self.seconds)


@dataclass(slots=True)
class CancelStateTimeout:
    """Cancel the state timeout."""


@dataclass(slots=True)
class CancelEventTimeout:
    """Cancel the event timeout."""


@dataclass(slots=True)
class CancelTimeout:
    """Cancel the named timeout."""

    name: Hashable


@dataclass(slots=True)
class UpdateStateTimeout:
    """Change the content of the running state timeout; if none runs, set one of 0 seconds."""

    content: Any = None


@dataclass(slots=True)
class UpdateEventTimeout:
    """Change the content of the running event timeout; if none runs, set one of 0 seconds."""

    content: Any = None


@dataclass(slots=True)
class UpdateTimeout:
    """Change the content of the running named timeout; if none runs, set one of 0 seconds."""

    name: Hashable
    content: Any = None


@dataclass(slots=True)
class ChangeCallbackModule:
    """Use the callbacks of ``module``, another state machine class, from the next event on."""

    module: Any


@dataclass(slots=True)
class PushCallbackModule:
    """Do the same as ``ChangeCallbackModule``; ``PopCallbackModule`` returns to this class."""

    module: Any


@dataclass(slots=True)
class PopCallbackModule:
    """Return to the class before the last ``PushCallbackModule``; invalid if there was none."""


TimeoutAction = (
    SetStateTimeout
    | SetEventTimeout
    | SetTimeout
    | CancelStateTimeout
    | CancelEventTimeout
    | CancelTimeout
    | UpdateStateTimeout
    | UpdateEventTimeout
    | UpdateTimeout
)
ModuleAction = ChangeCallbackModule | PushCallbackModule | PopCallbackModule
Action = Reply | Postpone | NextEvent | Hibernate | TimeoutAction | ModuleAction
Actions = Action | Sequence[Action]


# Results.


@dataclass(slots=True)
class Ok(Generic[S_co, D_co]):
    """``init`` succeeded: the first state and data, and actions as after an event."""

    state: S_co
    data: D_co
    actions: Actions = ()


@dataclass(slots=True)
class NextState(Generic[S_co, D_co]):
    """Go to ``state``. If the state changes, postponed events are handled again, the state
    timeout is cancelled, and with ``state_enter`` the enter callback runs."""

    state: S_co
    data: D_co = UNSET
    actions: Actions = ()


@dataclass(slots=True)
class KeepState(Generic[D_co]):
    """Stay in the state, with new data."""

    data: D_co
    actions: Actions = ()


@dataclass(slots=True)
class KeepStateAndData:
    """Stay in the state, with the same data."""

    actions: Actions = ()


@dataclass(slots=True)
class RepeatState(Generic[D_co]):
    """Do the same as ``KeepState``, and with ``state_enter`` enter the state again."""

    data: D_co
    actions: Actions = ()


@dataclass(slots=True)
class RepeatStateAndData:
    """Do the same as ``KeepStateAndData``, and with ``state_enter`` enter the state again."""

    actions: Actions = ()


@dataclass(slots=True)
class Stop(Generic[D_co]):
    """Call ``terminate`` and end with ``reason``; callers without an answer get the reason.

    Returned by ``init``, start no process.
    """

    reason: Any = NORMAL
    data: D_co = UNSET


@dataclass(slots=True)
class StopAndReply(Generic[D_co]):
    """Send the replies, then do the same as ``Stop``. A GenServer replies after ``terminate``."""

    reason: Any
    replies: Reply | Sequence[Reply]
    data: D_co = UNSET


Result = (
    NextState[S, D]
    | KeepState[D]
    | KeepStateAndData
    | RepeatState[D]
    | RepeatStateAndData
    | Stop[D]
    | StopAndReply[D]
)
