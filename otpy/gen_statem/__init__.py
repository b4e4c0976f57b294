"""GenStatem: a process that is a state machine. Erlang's ``gen_statem``.

Some processes treat the same request differently in each phase of their life. In a ``GenStatem``,
you write one method for each phase.

The phase is called the machine's *state*, and everything else that the machine remembers is its
*data*. This order has the states ``"unpaid"`` and ``"closed"``, and its data is the amount that is
still due. It expires unless it is paid within 15 minutes::

    from otpy import GenStatem, gen_statem
    from otpy.gen_statem import Call, KeepState, NextState, Ok, Reply, SetStateTimeout, StateTimeout

    class Order(GenStatem, callback_mode="state_functions"):
        def init(self, price):
            return Ok("unpaid", price, SetStateTimeout(900, "expire"))

        def unpaid(self, event, content, due):
            match event, content:
                case Call(from_), ("pay", amount) if amount < due:
                    return KeepState(due - amount, Reply(from_, "partly paid"))
                case Call(from_), ("pay", amount):
                    return NextState("closed", 0, Reply(from_, "paid"))
                case StateTimeout(), "expire":
                    return NextState("closed", due)

        def closed(self, event, content, due):
            match event:
                case Call(from_):
                    return KeepState(due, Reply(from_, "refused"))

    order = gen_statem.start(Order, 30)
    print(gen_statem.call(order, ("pay", 10)))  # partly paid
    print(gen_statem.call(order, ("pay", 20)))  # paid
    print(gen_statem.call(order, ("pay", 5)))  # refused

``init`` returns the first state and the data. From then on, otpy passes each *event*, such as a
call or a timeout, to the method that is named after the current state. The method gets the kind of
event, its content and the data. It returns ``NextState`` to move to another state, or ``KeepState``
to stay. Handle every event that can occur, because an event that no ``case`` matches crashes the
machine.

The last argument of a result is an *action* for otpy to carry out, or a list of actions:

- ``Reply(from_, value)`` answers a call.
- ``SetStateTimeout(900, "expire")`` delivers a ``StateTimeout`` event after 900 seconds, unless the
  state has changed by then.
- ``Postpone()`` puts the event aside until the state changes.

This module has all results and actions. Import ``Ok`` and ``Reply`` from here too, because the
classes of the same names in ``otpy`` are for a ``GenServer``. Annotate callbacks with
``EventType``, ``Result[State, Data]`` and ``InitResult[State, Data]``.

You supervise a state machine like any server, but it cannot be a durable server.

## The order of events

Events that a callback inserts with ``NextEvent`` come first. After a change of state, the postponed
events follow, the oldest first. Then come timeouts of 0 seconds, and last the mailbox.

- The state changes when a ``NextState`` holds a state that is not equal to the present one. This
  cancels the state timeout and brings the postponed events back. ``RepeatState`` does neither.
- Every event cancels the event timeout. A timeout that is cancelled or set anew never arrives, even
  if it had expired.
- Replies are sent at once, in order. All other actions take effect only if the whole list is valid.
- If a callback raises, the machine ends with the state and data from before the event.
- With ``abs=True`` a timeout is an instant of ``process.monotonic_time``.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, ClassVar, Generic, Literal, NoReturn, TypeVar, Unpack, get_args, overload

from otpy import gen_server
from otpy._behaviours._callback_module import (
    CallbackModule,
    ClassOptions,
    CodeChangeRefused,
    successor,
)
from otpy._behaviours._calls import system
from otpy._behaviours._rebinding import judged
from otpy._behaviours._requests import Untyped, check_response, send_request, waits_as
from otpy._behaviours._start import check_not_async, entered, start_and_wait
from otpy._behaviours.results import IGNORE, Ignore
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import check_flag
from otpy._runtime.limits import Overflow, limit_options
from otpy.gen_server import (
    Request,
    RequestId,
    RequestIds,
    cast,
    reqids_add,
    reqids_new,
    reqids_size,
    reqids_to_list,
    whereis,
)
from otpy.gen_statem._loop import StatemLoop
from otpy.gen_statem._machines.types import (
    Action,
    Actions,
    Call,
    CancelEventTimeout,
    CancelStateTimeout,
    CancelTimeout,
    Cast,
    ChangeCallbackModule,
    Enter,
    EventTimeout,
    EventType,
    Hibernate,
    Info,
    Internal,
    KeepState,
    KeepStateAndData,
    NamedTimeout,
    NextEvent,
    NextState,
    Ok,
    PopCallbackModule,
    Postpone,
    PushCallbackModule,
    RepeatState,
    RepeatStateAndData,
    Reply,
    Result,
    SetEventTimeout,
    SetStateTimeout,
    SetTimeout,
    StateTimeout,
    Stop,
    StopAndReply,
    TimeoutType,
    UpdateEventTimeout,
    UpdateStateTimeout,
    UpdateTimeout,
)
from otpy.process import Dest
from otpy.terms.errors import BadArgument, CallExit, with_request
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NORMAL
from otpy.terms.signals import From
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

S = TypeVar("S")
D = TypeVar("D")
Mode = Literal["handle_event_function", "state_functions"]
MODES: tuple[str, ...] = get_args(Mode)
InitResult = Ok[S, D] | Ignore | Stop[Any]
StateFunction = Callable[[EventType, Any, Any], Any]
receive_response = waits_as("gen_statem", gen_server.receive_response)
wait_response = waits_as("gen_statem", gen_server.wait_response)


class GenStatem(CallbackModule, Generic[S, D]):
    """The base class of state machines.

    To have the types of state and data checked, write ``GenStatem[str, int]``. The class options
    are these:

    - ``callback_mode`` is required. With "handle_event_function", ``handle_event`` gets all events.
      With "state_functions", each state is a str that names its method, as in
      ``def open(self, event_type, content, data)``.
    - ``state_enter=True`` adds a call with ``Enter(old_state)`` at the start, when the state
      changes and when it is repeated.
    - ``name``, ``green``, ``interrupt``, ``terminate_on_shutdown`` and the options of a child, such
      as ``restart``, are as for a ``GenServer``.

    A class with an ``async def`` callback runs as a task on the node's event loop.
    """

    callback_mode: ClassVar[str | None] = None
    state_enter: ClassVar[bool] = False
    _otpy_own_options = ("callback_mode", "state_enter", *CallbackModule._otpy_own_options)

    def __init_subclass__(
        cls,
        *,
        callback_mode: Mode | None = None,
        state_enter: bool | None = None,
        **options: Unpack[ClassOptions],
    ) -> None:
        if callback_mode is not None:
            if callback_mode not in MODES:
                raise BadArgument(
                    f"class {cls.__name__}: callback_mode={shown(callback_mode)}; expected "
                    "'handle_event_function' or 'state_functions'"
                )
            cls.callback_mode = callback_mode
        if state_enter is not None:
            check_flag(f"class {cls.__name__}: state_enter", state_enter)
            cls.state_enter = state_enter
        super().__init_subclass__(**options)
        if callable(cls.callback_mode):
            cls._otpy_flaw = (
                f"class {cls.__qualname__} defines callback_mode as a method, which otpy never "
                f"calls; write class {cls.__name__}(GenStatem, "
                "callback_mode='handle_event_function'), or 'state_functions'"
            )

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        if cls.callback_mode != "state_functions":
            return ("init", "handle_event")
        return ["init", *(name for name in dir(cls) if _may_be_state(name))]

    def init(self, arg: Any, /) -> InitResult[S, D] | Awaitable[InitResult[S, D]]:
        """Return the first state: ``Ok(state, data, actions)``, ``IGNORE`` or ``Stop(reason)``.

        The actions are performed like those of an event, but ``Postpone`` has no effect.
        """
        raise NotImplementedError(f"{type(self).__name__} has no init")

    def handle_event(
        self, event_type: EventType, content: Any, state: S, data: D, /
    ) -> Result[S, D] | Awaitable[Result[S, D]]:
        """Handle one event and return a ``Result``:

        - ``NextState(state, data, actions)``: change to that state. Omitted data is unchanged.
        - ``KeepState(data, actions)``, ``KeepStateAndData(actions)``: stay.
        - ``RepeatState(data, actions)``, ``RepeatStateAndData(actions)``: stay, and enter the
          state again.
        - ``Stop(reason, data)``, ``StopAndReply(reason, replies, data)``: end.

        Anything else ends the process with ``("bad_return_from_state_function", result)``.
        On ``Enter`` a change of the state or the callback module, ``Postpone`` and ``NextEvent``
        are not allowed.
        """
        raise NotImplementedError(f"{type(self).__name__} has no handle_event")

    def terminate(self, reason: Any, state: S, data: D, /) -> Awaitable[None] | None:
        """Clean up after ``Stop`` or an exception, or when the supervisor stops the machine.

        The rules of ``GenServer.terminate`` apply.

        It may be an ``async def`` if another callback is one.
        """

    def format_status(self, why: str, status: dict[str, Any], /) -> dict[str, Any]:
        """Change what ``sys.get_status`` ("normal") and crash reports ("terminate") show.

        ``status`` has the keys state, data, queue, postponed, timeouts and log; after a crash also
        message and reason. Keys that are left out stay as they are.
        """
        return status

    def code_change(self, old_vsn: Any, state: S, data: D, extra: Any, /) -> Any:
        """Convert state and data of the previous class for this one: ``Ok(state, data)``.

        ``sys.change_code`` calls it. The class's callback mode applies from then on. The change is
        no change of state. Any other result, an ``Ok`` with actions or an exception refuses the
        change.
        """
        return Ok(state, data)

    def _otpy_succeeded_by(self, module: type[Any]) -> "GenStatem[Any, Any]":
        new: GenStatem[Any, Any] = successor(self, module, GenStatem)
        if new.callback_mode is None:
            why = f"class {module.__qualname__} has no callback_mode"
            raise CodeChangeRefused(("bad_module", why))
        return new

    def _otpy_changed_to(
        self, module: type[Any], old_vsn: Any, state: tuple[S, D], extra: Any
    ) -> "tuple[GenStatem[Any, Any], tuple[Any, Any]]":
        new = self._otpy_succeeded_by(module)
        result: Any = new.code_change(old_vsn, *state, extra)
        accepted: Any = result
        if isinstance(result, Ok) and accepted.actions == ():
            return new, (accepted.state, accepted.data)
        if isinstance(result, Stop):
            raise CodeChangeRefused(accepted.reason)
        raise CodeChangeRefused(("bad_return_value", result))

    def _otpy_state_function(self, state: Any) -> StateFunction:
        found = getattr(self, state, None) if isinstance(state, str) else None
        if found is None or not _may_be_state(state):
            raise BadArgument(
                f"{type(self).__qualname__} has no state function for {shown(state)}; expected "
                "a str that names a method (event_type, content, data)"
            )
        if state in self._otpy_doubts:
            return judged(self, state, self._otpy_doubts[state])
        function: StateFunction = found
        return function

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the machine, linked to the caller."""
        return start_link(cls, arg)


def _may_be_state(name: str) -> bool:
    return not name.startswith("_") and not hasattr(GenStatem, name)


# Starting.


def start_link(
    module: type[GenStatem[Any, Any]],
    arg: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start a machine linked to the caller; return its pid after ``init``.

    Names, ``timeout`` and errors are those of ``gen_server.start_link``.
    """
    return _start("start_link", module, arg, name, timeout, max_queue, overflow)[0]


def start(
    module: type[GenStatem[Any, Any]],
    arg: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start a machine as ``start_link`` does, without a link."""
    return _start("start", module, arg, name, timeout, max_queue, overflow)[0]


def start_monitor(
    module: type[GenStatem[Any, Any]],
    arg: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> tuple[Pid, Ref]:
    """Start and monitor a machine; return its pid and the monitor's reference."""
    pid, ref = _start("start_monitor", module, arg, name, timeout, max_queue, overflow)
    assert ref is not None
    return pid, ref


def _start(
    how: str,
    module: type[GenStatem[Any, Any]],
    arg: Any,
    name: Any,
    timeout: Seconds | None,
    max_queue: int | None,
    overflow: Overflow | None,
) -> tuple[Pid, Ref | None]:
    timeout = in_seconds(timeout)
    me = current_for_blocking(f"gen_statem.{how}")
    _check_module(module)
    limit = limit_options(max_queue, overflow, module._otpy_limit)
    return start_and_wait(me, how, StatemLoop, module, arg, name, timeout, limit)


def enter_loop[S, D](
    module: type[GenStatem[S, D]], state: S, data: D, *, name: Any = None, actions: Actions = ()
) -> NoReturn:
    """Turn the current process into a machine of that class: ``gen_statem:enter_loop/4-6``.

    ``init`` is not called. The actions are performed and the state is entered as after ``init``.
    The process must already have the ``name``. Exits and raises as ``gen_server.enter_loop``.
    """
    me = current_for_blocking("gen_statem.enter_loop")
    _check_module(module)
    check_not_async(module, "aio.gen_statem.enter_loop")
    loop = entered(me, StatemLoop, module, name)
    loop.enter(Ok(state, data, actions))
    me.serve(loop)
    me.raise_dead()


def _check_module(module: object) -> None:
    given: Any = module
    if not (isinstance(module, type) and issubclass(module, GenStatem)):
        raise BadArgument(f"{shown(module)} is not a GenStatem class")
    if given.callback_mode is None:
        raise BadArgument(
            f"class {given.__qualname__} has no callback_mode; expected "
            f"class {given.__name__}(GenStatem, callback_mode='handle_event_function') or "
            "'state_functions'"
        )


# Events.


@overload
def call[R](
    server: Dest, request: Request[R], timeout: Seconds | None = None, wait: bool = False
) -> R: ...
@overload
def call(
    server: Dest, request: Untyped, timeout: Seconds | None = None, wait: bool = False
) -> Any: ...
def call(server: Dest, request: Any, timeout: Seconds | None = None, wait: bool = False) -> Any:
    """Send ``request`` as an event ``Call(from_)`` and return the reply.

    ``timeout`` is in seconds; None waits forever and is the default, as in OTP. ``wait`` and the
    errors are those of ``gen_server.call``.
    """
    timeout = in_seconds(timeout)
    current_for_blocking("gen_statem.call")
    try:
        return gen_server.call(server, request, timeout, wait)
    except CallExit as ended:
        raise with_request(ended, ("gen_statem", "call", (server, request, timeout))) from None


def reply(answer: From | Reply | Sequence[Reply], value: Any = None) -> None:
    """Answer calls: ``reply(from_, value)``, or ``reply`` with ``Reply`` actions.

    Any process may do it, once for each call.
    """
    if isinstance(answer, From):
        gen_server.reply(answer, value)
        return
    for each in answer if isinstance(answer, (list, tuple)) else [answer]:
        if not isinstance(each, Reply):
            raise BadArgument(f"reply({shown(each)}): expected Reply(from_, value) or a from_")
        gen_server.reply(each.from_, each.value)


def stop(server: Dest, reason: Any = NORMAL, timeout: Seconds | None = None) -> None:
    """End a machine with ``reason``, through its ``terminate``; return when it has ended.

    Raises as ``gen_server.stop``.
    """
    timeout = in_seconds(timeout)
    system(server, "terminate", reason, timeout, ("gen_statem", "stop", (server, reason, timeout)))


__all__ = [
    "IGNORE",
    "Action",
    "Actions",
    "Call",
    "CancelEventTimeout",
    "CancelStateTimeout",
    "CancelTimeout",
    "Cast",
    "ChangeCallbackModule",
    "Enter",
    "EventTimeout",
    "EventType",
    "From",
    "GenStatem",
    "Hibernate",
    "Info",
    "InitResult",
    "Internal",
    "KeepState",
    "KeepStateAndData",
    "NamedTimeout",
    "NextEvent",
    "NextState",
    "Ok",
    "PopCallbackModule",
    "Postpone",
    "PushCallbackModule",
    "RepeatState",
    "RepeatStateAndData",
    "Reply",
    "Request",
    "RequestId",
    "RequestIds",
    "Result",
    "SetEventTimeout",
    "SetStateTimeout",
    "SetTimeout",
    "StateTimeout",
    "Stop",
    "StopAndReply",
    "TimeoutType",
    "UpdateEventTimeout",
    "UpdateStateTimeout",
    "UpdateTimeout",
    "call",
    "cast",
    "check_response",
    "enter_loop",
    "receive_response",
    "reply",
    "reqids_add",
    "reqids_new",
    "reqids_size",
    "reqids_to_list",
    "send_request",
    "start",
    "start_link",
    "start_monitor",
    "stop",
    "wait_response",
    "whereis",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
