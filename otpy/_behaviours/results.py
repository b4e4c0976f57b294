"""Results that the callbacks of a GenServer return."""

import enum
from collections.abc import Awaitable
from typing import Any, Final, Generic, TypeVar

import msgspec

from otpy.terms.values import UNSET as UNSET
from otpy.terms.values import Seconds

S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)
R_co = TypeVar("R_co", covariant=True, default=Any)


class Ok(msgspec.Struct, Generic[S_co]):
    """What ``init`` returns when the server can start: ``Ok(state)`` gives it its first state.

    With ``continue_=value``, the server calls ``handle_continue(value, state)`` before it handles
    any message. Use that for slow setup, which would hold up the supervisor if it ran in ``init``.

    With ``timeout``, in seconds or as a ``timedelta``, ``handle_info`` gets a ``Timeout`` message
    if no other message arrives within that time.

    ``hibernate`` has no effect. It is accepted for code from Elixir.
    """

    state: S_co
    timeout: Seconds | None = None
    continue_: Any = UNSET
    hibernate: bool = False


class Reply(msgspec.Struct, Generic[S_co, R_co]):
    """A result that answers the call with ``reply``, and replaces the state with ``state``.

    If you leave ``state`` out, the state stays as it is. The other options are those of ``Ok``. In
    an annotation, write ``Reply[State]`` or ``Reply[State, Answer]``.
    """

    reply: R_co
    state: S_co = UNSET
    timeout: Seconds | None = None
    continue_: Any = UNSET
    hibernate: bool = False


class NoReply(msgspec.Struct, Generic[S_co]):
    """A result that sends no reply, and replaces the server's state if you give a ``state``.

    A caller keeps waiting, and you can answer later with ``gen_server.reply``. The other options
    are those of ``Ok``.
    """

    state: S_co = UNSET
    timeout: Seconds | None = None
    continue_: Any = UNSET
    hibernate: bool = False


class Stop(msgspec.Struct, Generic[S_co, R_co]):
    """A result that ends the server with the exit reason ``reason``, such as "normal".

    The server first runs ``terminate``, with ``state`` if you give one. It then sends ``reply`` to
    the caller if you give one, and ends.
    """

    reason: Any
    state: S_co = UNSET
    reply: R_co = UNSET


class Ignore(enum.Enum):
    """The type of ``IGNORE``, which ``init`` returns to start no process."""

    IGNORE = "ignore"  # as a member of an enum it is the same object on every node

    def __repr__(self) -> str:
        return "IGNORE"

    __str__ = __repr__


IGNORE: Final = Ignore.IGNORE

# A callback may be a coroutine function. These types include awaitables, so that a callback
# annotated with one may return the result of ``super()``.
InitResult = Ok[S] | Ignore | Stop[Any] | Awaitable[Ok[S] | Ignore | Stop[Any] | Awaitable[Any]]
CallResult = (
    Reply[S] | NoReply[S] | Stop[S] | Awaitable[Reply[S] | NoReply[S] | Stop[S] | Awaitable[Any]]
)
Next = NoReply[S] | Stop[S] | Awaitable[NoReply[S] | Stop[S] | Awaitable[Any] | None] | None


class Done(msgspec.Struct, Generic[S], frozen=True):
    """The outcome of a task whose function has returned ``value``.

    You get it from functions such as ``task.async_stream``, ``task.yield_`` and ``task.shutdown``.
    In Elixir, this is ``{:ok, value}``.
    """

    value: S


class Exited(msgspec.Struct, frozen=True):
    """The outcome of a task that has ended without a result.

    ``reason`` is the task's exit reason, such as a ``Crash`` if its function raised an exception.
    In Elixir, this is ``{:exit, reason}``.
    """

    reason: Any
