"""Running functions on other nodes: OTP's ``erpc``.

The function runs on the other node in a process of its own: on a thread, green (``green=True``),
or as a task if it is async. It must belong to a module that is loaded there. Arguments and the
value are encoded like messages. The caller's own node can be given, too, and accepts any function.
A node that is not connected yet is connected first. If the call fails, the caller gets a
``RemoteError``, whose ``reason`` says why.

A timeout is a number of seconds, None for no limit, or ``("abs", instant)`` with an instant of
``process.monotonic_time``. After a timeout the function goes on, but its outcome never arrives.

On a node of Erlang or Elixir (``otpy.beam``) a function is given by the name that it has in Elixir:
``erpc.call("ex@127.0.0.1", "Enum.sum", [1, 2])``, or ``":lists.sum"`` for one of Erlang.

Calls run in parallel, in no order. If the session ends first, the function may have run, not have
run, or still be running.
"""

from collections.abc import Callable, Coroutine
from typing import Any, Literal, NoReturn, TypeVar, overload

from otpy._behaviours._requests import (
    PendingResponse,
    RequestId,
    RequestIds,
    Within,
    await_answer,
    deadline_of,
    reqids_add,
    reqids_new,
    reqids_size,
    reqids_to_list,
)
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_function, checked_node, listed
from otpy._runtime.marks import expects_exit
from otpy._runtime.process_state import Process, SpawnRequest
from otpy._runtime.reports import reason_of
from otpy._runtime.spawning import spawn_request
from otpy.process import demonitor
from otpy.terms.atom import ExternalFun, function_name
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import (
    BadArgument,
    CallExit,
    ProcessExit,
    RemoteError,
    RemoteTimeout,
)
from otpy.terms.messages import Down, SpawnReply
from otpy.terms.pid import Ref
from otpy.terms.reasons import NOCONNECTION, Crash, is_word
from otpy.terms.texts import shown
from otpy.terms.values import ByName, in_seconds, is_tuple, same

# Running a function in a process of another node, and receiving its outcome.
#
# The process ends with the outcome as its exit reason, so the caller receives it from a monitor:
# in order, once, and never after the monitor is removed. ``token`` distinguishes an outcome from
# any other exit reason of the same shape.

KINDS = (Down, SpawnReply)
TIMEOUT = ("erpc", "timeout")
LOST = ("erpc", NOCONNECTION)
Outcome = tuple[str, Any]  # "ok" and a value, or "exit" or "error" and a reason
T = TypeVar("T")
Function = ByName[Callable[..., Any] | ExternalFun | str]  # a str names a function of a BEAM
Async = Callable[..., Coroutine[Any, Any, T]]
Labelled = tuple[Any, Any, RequestIds]


# On the other node.


@expects_exit
def run(token: Ref, fn: Callable[..., Any], args: tuple[Any, ...]) -> NoReturn:
    try:
        value: Any = fn(*args)
    except BaseException as error:  # noqa: BLE001 - the caller gets any exception
        _failed(token, error)
    raise ProcessExit((token, "ok", value))


async def run_later(token: Ref, fn: Callable[..., Any], args: tuple[Any, ...]) -> NoReturn:
    try:
        value: Any = await fn(*args)
    except BaseException as error:  # noqa: BLE001 - the caller gets any exception
        _failed(token, error)
    raise ProcessExit((token, "ok", value))


def _body_of(fn: Callable[..., Any]) -> Callable[..., Any]:
    return run_later if is_coroutine_function(fn) else run


def _failed(token: Ref, error: BaseException) -> NoReturn:
    """End the process with the exception of a function, whose own frame begins the traceback."""
    if isinstance(error, RemoteError):
        raise ProcessExit((token, "exit", ("exception", error.reason))) from None
    if isinstance(error, (ProcessExit, CallExit)):
        raise ProcessExit((token, "exit", ("exception", reason_of(error)))) from None
    trace = error.__traceback__
    error.__traceback__ = trace.tb_next if trace is not None else None
    raise ProcessExit((token, "error", Crash.of(error))) from None


# On the caller's node.


def _checked(what: str, fn: Function, args: tuple[Any, ...], node: str) -> Any:
    """Return a function, or that of a BEAM with this name. Raises ``BadArgument``.

    ``what`` is the function that the user called, as errors name it.
    """
    checked_node(node)
    if isinstance(fn, str):
        found = function_name(fn)
        if found is None:
            raise BadArgument(
                f"{what}({shown(fn)}): expected a function, or the name of one of a BEAM, such as "
                "'Enum.sum' or ':lists.sum'"
            )
        fn = ExternalFun(*found, len(args))
    if type(fn) is not ExternalFun:
        check_function(what, fn)
    elif node == current().node.name:
        raise BadArgument(f"{what}: {node} is this node, and {shown(fn)} a function of a BEAM")
    return fn


def _ask(
    what: str, me: Process, node: str, fn: Function, args: tuple[Any, ...], green: bool
) -> RequestId[Any]:
    """Request the process. Raises ``BadArgument`` and ``NotSendable``, which leave no request."""
    function = _checked(what, fn, args, node)
    token = me.node.new_ref()
    ref = spawn_request(
        _body_of(function),
        token,
        function,
        args,
        node=node,
        monitor=True,
        green=green,
        reply="error_only",
    )
    return RequestId(ref, node, token)


def _outcome(request: RequestId[Any], message: Down | SpawnReply) -> Outcome:
    reason = message.what if isinstance(message, SpawnReply) else message.reason
    if is_tuple(reason) and len(reason) == 3 and same(reason[0], request.token):
        return reason[1], reason[2]
    if is_word(reason, NOCONNECTION):
        return "error", LOST
    if is_tuple(reason) and len(reason) == 2 and is_word(reason[0], "undef", "not_sendable"):
        return "error", reason
    return "exit", ("signal", reason)


def _value_of(result: Outcome, label: Any = None) -> Any:
    how, value = result
    if how == "ok":
        return value
    raise RemoteTimeout(value) if same(value, TIMEOUT) else RemoteError(value, label)


def forget(me: Process, request: RequestId[Any]) -> None:
    """Cancel the delivery of the outcome. The function goes on."""
    ref = request.ref
    with me.owned:
        asked = me.monitors is not None and type(me.monitors.get(ref)) is SpawnRequest
        if asked and me.monitors is not None:
            del me.monitors[ref]
    if not asked:
        demonitor(ref)


def _wait_call(
    what: str, node: str, fn: Function, args: Any, timeout: Within, green: bool
) -> Outcome:
    """Make a ``call`` and wait for its outcome. Raises ``WouldBlockLoop`` in a coroutine."""
    me = current_for_blocking(what)
    deadline = deadline_of(me, timeout)
    asked = PendingResponse(what, _ask(what, me, node, fn, args, green), KINDS, delete=True)
    try:
        message = await_answer(me, asked, deadline)
    except BaseException:  # such as CancelledError
        if me.alive:
            asked.give_up(me, forget)
        raise
    if message is None:
        message = asked.give_up(me, forget)
    return ("error", TIMEOUT) if message is None else _outcome(asked.of(message)[0], message)


def _wait_multicall(
    what: str, nodes: list[str], fn: Function, args: Any, timeout: Within, green: bool
) -> list[Outcome]:
    """Make a ``call`` on each node at once, and wait for all outcomes, as ``_wait_call``.

    If the request to one node raises, all are cancelled.
    """
    me = current_for_blocking(what)
    deadline = deadline_of(me, timeout)
    names = listed(what, nodes)
    for name in names:
        checked_node(name)
    requests: list[RequestId[Any]] = []
    outcomes: dict[Ref, Outcome] = {}
    pending = RequestIds()
    asked = PendingResponse(what, pending, KINDS, delete=True)
    try:
        for name in names:
            request = _ask(what, me, name, fn, args, green)
            requests.append(request)
            pending.add(request, None)
        while not asked.empty:
            message = await_answer(me, asked, deadline)
            if message is None:
                break
            request, _ = asked.of(message)
            outcomes[request.ref] = _outcome(request, message)
    finally:
        if me.alive and not asked.empty:
            asked.give_up(me, forget)
    return [outcomes.get(request.ref, ("error", TIMEOUT)) for request in requests]


def _value_in(asked: PendingResponse, message: Any) -> Any:
    """Do as ``_value_of`` for a message, with label and collection if ``asked`` has one."""
    request, label = asked.of(message)
    value = _value_of(_outcome(request, message), label)
    return value if asked.reqids is None else (value, label, asked.reqids)


@overload
def call[T](
    node: str, fn: Async[T], *args: Any, timeout: Within = None, green: bool = False
) -> T: ...
@overload
def call[T](
    node: str, fn: Callable[..., T], *args: Any, timeout: Within = None, green: bool = False
) -> T: ...
@overload
def call(
    node: str, fn: ExternalFun | str, *args: Any, timeout: Within = None, green: bool = False
) -> Any: ...
def call(node: str, fn: Function, *args: Any, timeout: Within = None, green: bool = False) -> Any:
    """Run ``fn(*args)`` on a node and return its value: ``erpc:call/2-5``.

    Raises ``RemoteError``, ``RemoteTimeout``, ``BadArgument``, ``NotSendable``, and in a
    coroutine ``WouldBlockLoop``.
    """
    return _value_of(_wait_call("erpc.call", node, fn, args, timeout, green))


def cast(node: str, fn: Function, *args: Any, green: bool = False) -> None:
    """Run ``fn(*args)`` on a node and ignore the outcome: ``erpc:cast/2,4``.

    Raises ``BadArgument`` and ``NotSendable``.
    """
    function = _checked("cast", fn, args, node)
    token = current().node.new_ref()
    spawn_request(_body_of(function), token, function, args, node=node, green=green, reply="no")


def multicall(
    nodes: list[str],
    fn: Function,
    *args: Any,
    timeout: Within = None,
    green: bool = False,
) -> list[Outcome]:
    """``call`` on each node at once, within one timeout: ``erpc:multicall/2-5``.

    Returns an item for each node, in order: ``("ok", value)``, or ``("error", reason)`` or
    ``("exit", reason)`` with the reason of a ``RemoteError``. It is "exit" for the reasons
    ``("exception", _)`` and ``("signal", _)``.
    Raises ``BadArgument`` and ``NotSendable``.
    """
    return _wait_multicall("erpc.multicall", nodes, fn, args, timeout, green)


def multicast(nodes: list[str], fn: Function, *args: Any, green: bool = False) -> None:
    """``cast`` to each node: ``erpc:multicast/2,4``."""
    names = listed("multicast", nodes)
    for node in names:
        checked_node(node)
    for node in names:
        cast(node, fn, *args, green=green)


# Requests.


@overload
def send_request[T](node: str, fn: Async[T], *args: Any, green: bool = False) -> RequestId[T]: ...
@overload
def send_request[T](
    node: str, fn: Callable[..., T], *args: Any, green: bool = False
) -> RequestId[T]: ...
@overload
def send_request(
    node: str, fn: ExternalFun | str, *args: Any, green: bool = False
) -> RequestId[Any]: ...
@overload
def send_request(
    node: str,
    fn: Function,
    *args: Any,
    label: Any,
    reqids: RequestIds,
    green: bool = False,
) -> RequestIds: ...
def send_request(
    node: str,
    fn: Function,
    *args: Any,
    label: Any = None,
    reqids: RequestIds | None = None,
    green: bool = False,
) -> Any:
    """``call`` without waiting: ``erpc:send_request/2,4,6``.

    Returns the request's id. With ``reqids`` it returns that collection with the request added
    under ``label``.
    Raises ``BadArgument`` and ``NotSendable``.
    """
    request = _ask("erpc.send_request", current(), node, fn, args, green)
    return request if reqids is None else reqids_add(request, label, reqids)


@overload
def receive_response[T](source: RequestId[T], timeout: Within = None) -> T: ...
@overload
def receive_response(
    source: RequestIds, timeout: Within = None, delete: bool = True
) -> Labelled | Literal["no_request"]: ...
def receive_response(source: Any, timeout: Within = None, delete: bool = True) -> Any:
    """Wait for the value of a request: ``erpc:receive_response/1,2,3``.

    For a collection it returns ``(value, label, collection)`` of the request that ended first,
    or "no_request" if the collection is empty. ``delete`` removes that request from it.

    Raises ``RemoteError``, with the ``label``; ``RemoteTimeout``, which cancels the requests;
    ``BadArgument`` if no value can arrive any more; in a coroutine ``WouldBlockLoop``.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("erpc.receive_response")
    asked = PendingResponse("receive_response", source, KINDS, delete)
    if asked.empty:
        return "no_request"
    message = await_answer(me, asked, deadline_of(me, timeout))
    if message is None:
        message = asked.give_up(me, forget)
    return _value_of(("error", TIMEOUT)) if message is None else _value_in(asked, message)


@overload
def wait_response[T](
    source: RequestId[T], timeout: Within = 0.0
) -> tuple[Literal["response"], T] | Literal["no_response"]: ...
@overload
def wait_response(
    source: RequestIds, timeout: Within = 0.0, delete: bool = True
) -> tuple[Literal["response"], Labelled] | Literal["no_response", "no_request"]: ...
def wait_response(source: Any, timeout: Within = 0.0, delete: bool = True) -> Any:
    """Wait for the value of a request: ``erpc:wait_response/1,2,3``.

    Returns ``("response", value)`` with the value that ``receive_response`` returns. After the
    timeout it returns "no_response", and the caller can wait again. Otherwise raises as
    ``receive_response``.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("erpc.wait_response")
    asked = PendingResponse("wait_response", source, KINDS, delete)
    if asked.empty:
        return "no_request"
    message = await_answer(me, asked, deadline_of(me, timeout))
    return "no_response" if message is None else ("response", _value_in(asked, message))


@overload
def check_response[T](
    message: Any, source: RequestId[T]
) -> tuple[Literal["response"], T] | Literal["no_response"]: ...
@overload
def check_response(
    message: Any, source: RequestIds, delete: bool = True
) -> tuple[Literal["response"], Labelled] | Literal["no_response", "no_request"]: ...
def check_response(message: Any, source: Any, delete: bool = True) -> Any:
    """Check whether a received message answers a request: ``erpc:check_response/2,3``.

    Returns and raises as ``wait_response``; "no_response" if it answers none of the requests.
    """
    asked = PendingResponse("check_response", source, KINDS, delete)
    if asked.empty:
        return "no_request"
    if not asked.is_answer(message):
        return "no_response"
    return "response", _value_in(asked, message)


__all__ = [
    "RequestId",
    "RequestIds",
    "call",
    "cast",
    "check_response",
    "multicall",
    "multicast",
    "receive_response",
    "reqids_add",
    "reqids_new",
    "reqids_size",
    "reqids_to_list",
    "send_request",
    "wait_response",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
