"""OTP's ``rpc``: as ``erpc``, but a failed call returns ``BadRpc(reason)``.

New code should use ``erpc``, where a failure cannot be mistaken for a value.
"""

import contextlib
from collections.abc import Callable
from typing import Any, Literal

from otpy import erpc, gen_server
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours._requests import PendingResponse, RequestId, Within, await_answer, deadline_of
from otpy._behaviours.results import Reply
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_function, listed
from otpy._runtime.marks import expects_exit
from otpy._runtime.reports import reason_of
from otpy.erpc import KINDS, Function, Outcome, _ask, _outcome, _wait_call, _wait_multicall
from otpy.process import await_coroutine
from otpy.terms.awaitables import is_coroutine
from otpy.terms.data_class import DataClass
from otpy.terms.errors import AlreadyStarted
from otpy.terms.reasons import Crash
from otpy.terms.values import ByName, in_seconds, is_tuple


class BadRpc(DataClass, frozen=True):
    """The result of a failed ``rpc`` call: OTP's ``{badrpc, Reason}``.

    ``reason`` is "timeout", "nodedown", or ("EXIT", exit reason of the function). That exit reason
    is a ``Crash`` if the function raised.
    """

    reason: Any


def _as_rpc(result: Outcome) -> Any:
    match result:
        case ("ok", value):
            return value
        case (_, (str("erpc"), str("timeout"))):
            return BadRpc("timeout")
        case (_, (str("erpc"), _)):
            return BadRpc("nodedown")
        case ("exit", (_, reason)) | (_, reason):
            return BadRpc(("EXIT", reason))


# The process of a node that runs the functions of ``rpc.block_call``, one after the other.

NAME = "rex"  # as in OTP


class Rex(InternalServer[None], green=False):
    title = "rex"

    @expects_exit
    def handle_call(self, request: Any, from_: Any, state: None, /) -> Any:
        match request:
            case (fn, args) if callable(fn) and is_tuple(args):
                return Reply(_outcome_of(fn, args))
            case _:
                return super().handle_call(request, from_, state)


@expects_exit
def _outcome_of(fn: Callable[..., Any], args: tuple[Any, ...]) -> Outcome:
    try:
        value = fn(*args)
        return "ok", await_coroutine(value) if is_coroutine(value) else value
    except BaseException as error:  # noqa: BLE001 - the caller gets any exception
        current()  # raises if the server itself was ended
        reason = reason_of(error)
        return ("error", reason) if isinstance(reason, Crash) else ("exit", ("exception", reason))


def in_turn(fn: Callable[..., Any], args: tuple[Any, ...]) -> Any:
    """Run a function in the node's ``rex`` process and return its outcome."""
    with contextlib.suppress(AlreadyStarted):
        gen_server.start(Rex, None, name=NAME)
    return gen_server.call(NAME, (fn, args), timeout=None)


def call(node: str, fn: Function, *args: Any, timeout: Within = None, green: bool = False) -> Any:
    """Run ``fn(*args)`` on a node; return its value or a ``BadRpc``: ``rpc:call/4,5``.

    Raises ``BadArgument``, ``NotSendable``, and in a coroutine ``WouldBlockLoop``.
    """
    return _as_rpc(_wait_call("rpc.call", node, fn, args, timeout, green))


def block_call(
    node: str, fn: ByName[Callable[..., Any]], *args: Any, timeout: Within = None
) -> Any:
    """Run ``fn(*args)`` on a node, one ``block_call`` at a time: ``rpc:block_call/4,5``.

    Returns and raises as ``call``.
    """
    what = "rpc.block_call"
    check_function(what, fn)
    result = _wait_call(what, node, in_turn, (fn, args), timeout, green=True)
    return _as_rpc(result[1] if result[0] == "ok" else result)


def cast(node: str, fn: Function, *args: Any, green: bool = False) -> Literal[True]:
    """Run ``fn(*args)`` on a node and ignore the outcome: ``rpc:cast/4``."""
    erpc.cast(node, fn, *args, green=green)
    return True


def eval_everywhere(nodes: list[str], fn: Function, *args: Any, green: bool = False) -> None:
    """``cast`` to each node: ``rpc:eval_everywhere/4``."""
    erpc.multicast(nodes, fn, *args, green=green)


def multicall(
    nodes: list[str],
    fn: Function,
    *args: Any,
    timeout: Within = None,
    green: bool = False,
) -> tuple[list[Any], list[str]]:
    """``call`` on each node at once: ``rpc:multicall/5``.

    Returns ``(values, bad_nodes)``, both in the nodes' order. ``bad_nodes`` are those that could
    not be reached or did not answer in time. The value of a failed function is a ``BadRpc``.
    """
    what = "rpc.multicall"
    names = listed(what, nodes)
    values: list[Any] = []
    bad_nodes: list[str] = []
    results = _wait_multicall(what, names, fn, args, timeout, green)
    for name, result in zip(names, results, strict=True):
        value = _as_rpc(result)
        if result[0] != "ok" and value.reason in ("timeout", "nodedown"):
            bad_nodes.append(name)
        else:
            values.append(value)
    return values, bad_nodes


def async_call(node: str, fn: Function, *args: Any, green: bool = False) -> RequestId[Any]:
    """``call`` without waiting: ``rpc:async_call/4``. Returns the key for ``yield_``."""
    return _ask("rpc.async_call", current(), node, fn, args, green)


def yield_(key: RequestId[Any]) -> Any:
    """Wait for the value, or a ``BadRpc``, of an ``async_call``: ``rpc:yield/1``.

    Raises ``BadArgument`` on a second call, and in a process that did not make the ``async_call``.
    """
    me = current_for_blocking("rpc.yield_")
    asked = PendingResponse("yield_", key, KINDS, delete=True)
    return _as_rpc(_outcome(key, await_answer(me, asked, None)))


def nb_yield(
    key: RequestId[Any], timeout: Within = 0.0
) -> tuple[Literal["value"], Any] | Literal["timeout"]:
    """Wait for the value of an ``async_call`` for a limited time: ``rpc:nb_yield/1,2``.

    Returns ``("value", value)`` with the value that ``yield_`` returns. After the timeout it
    returns "timeout", and the caller can ask again.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("rpc.nb_yield")
    asked = PendingResponse("nb_yield", key, KINDS, delete=True)
    message = await_answer(me, asked, deadline_of(me, timeout))
    return "timeout" if message is None else ("value", _as_rpc(_outcome(key, message)))


__all__ = [
    "BadRpc",
    "async_call",
    "block_call",
    "call",
    "cast",
    "eval_everywhere",
    "multicall",
    "nb_yield",
    "yield_",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
