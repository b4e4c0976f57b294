"""Calls that do not wait: ``gen_server.send_request`` and the functions that take the answers."""

from collections.abc import Callable
from enum import Enum
from functools import partial, wraps
from typing import Any, Generic, Literal, TypeVar, cast, overload

from otpy._behaviours.results import UNSET
from otpy._runtime._answer_index import Cursor
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_seconds
from otpy._runtime.names import where
from otpy._runtime.process_state import CallRequest, Process
from otpy._runtime.traces import TRACING
from otpy._runtime.waiting import Awaiting, check_instant, take_answer, wait_for
from otpy.process import Dest
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.handover import Failure
from otpy.terms.messages import Response
from otpy.terms.names import At, Global, Via, local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import is_word
from otpy.terms.signals import CallSignal, CancelCallSignal
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_tuple, plain_number

R = TypeVar("R")
# Requests that have no declared type of answer. A message of any other class must derive from
# Request, so that a type checker reports a call with a message that is meant for casts.
Untyped = (
    str | bytes | float | tuple[Any, ...] | list[Any] | dict[Any, Any] | set[Any] | frozenset[Any]
    | Enum | Pid | Ref | type | Callable[..., Any] | None
)  # fmt: skip
Within = Seconds | tuple[str, float] | None  # seconds, ("abs", instant), None forever
Failed = tuple[Literal["error"], tuple[Any, Any]]
Answer = tuple[Literal["reply"], R] | Failed
KINDS = (Response,)


class Request(Generic[R]):
    """The type of a request, with the type of its reply, as in ``Request[int]``.

    ``gen_server.request`` builds such values for you. If you write ``handle_call`` instead, derive
    your own classes from this one. For example, with ``class Get(Request[int])``, type checkers
    know that ``gen_server.call(pid, Get())`` returns an int. A class with fields must be a
    dataclass or a msgspec ``Struct`` to reach other nodes.
    """

    __slots__ = ()


class RequestId(DataClass, Generic[R], frozen=True):
    """A request that was sent to ``to``: OTP's ``request_id()``.

    Only the process that sent it can receive the answer.
    """

    ref: Ref
    to: Any
    token: Ref | None = None


class RequestIds:
    """A collection of requests with labels: OTP's ``request_id_collection()``.

    Functions that change the collection return the same object, whereas OTP returns a new one.
    """

    __slots__ = ("by_ref", "cursor")

    def __init__(self) -> None:
        self.by_ref: dict[Ref, tuple[RequestId[Any], Any]] = {}
        self.cursor: Cursor | None = None  # made by the first search for an answer

    def __setstate__(self, state: tuple[None, dict[str, Any]]) -> None:
        self.by_ref, self.cursor = state[1]["by_ref"], None  # a cursor suits only one mailbox

    def add(self, request: RequestId[Any], label: Any) -> None:
        if request.ref in self.by_ref:
            raise BadArgument(f"reqids_add({shown(request)}): it is in the collection already")
        self.by_ref[request.ref] = (request, label)
        self.cursor = None

    def __repr__(self) -> str:
        return f"<RequestIds: {len(self.by_ref)}>"


def reqids_new() -> RequestIds:
    """Return an empty collection: ``gen_server:reqids_new/0``."""
    return RequestIds()


def reqids_add(request: RequestId[Any], label: Any, reqids: RequestIds) -> RequestIds:
    """Add a request to a collection and return the collection: ``gen_server:reqids_add/3``.

    Raises ``BadArgument`` if the request is in the collection already.
    """
    if not isinstance(request, RequestId):
        raise BadArgument(f"reqids_add({shown(request)}): expected what send_request gave")
    checked(reqids).add(request, label)
    return reqids


def reqids_size(reqids: RequestIds) -> int:
    """Return the number of requests: ``gen_server:reqids_size/1``."""
    return len(checked(reqids).by_ref)


def reqids_to_list(reqids: RequestIds) -> list[tuple[RequestId[Any], Any]]:
    """Return ``(request, label)`` pairs in the order of adding: ``gen_server:reqids_to_list/1``."""
    return list(checked(reqids).by_ref.values())


def checked(reqids: object) -> RequestIds:
    if not isinstance(reqids, RequestIds):
        raise BadArgument(f"{shown(reqids)} is no collection of requests; expected reqids_new()")
    return reqids


class PendingResponse:
    """A wait for the answer to a request, or for the first answer to those of a collection.

    ``kinds`` are the types of messages that are answers; each has a ``ref``.
    """

    def __init__(self, what: str, source: Any, kinds: tuple[type, ...], delete: bool) -> None:
        self.what = what
        self.kinds = kinds
        self.delete = delete
        self.reqids = source if isinstance(source, RequestIds) else None
        self.entries: dict[Ref, tuple[RequestId[Any], Any]]
        if self.reqids is not None:
            self.entries = self.reqids.by_ref
        elif isinstance(source, RequestId):
            self.entries = {source.ref: (source, None)}
        else:
            raise BadArgument(
                f"{what}({shown(source)}): expected what send_request gave, or a collection of them"
            )

    @property
    def empty(self) -> bool:
        return not self.entries

    def is_answer(self, message: Any) -> bool:
        return isinstance(message, self.kinds) and message.ref in self.entries  # type: ignore[attr-defined]  # each kind has one

    def find(self, me: Process) -> Any:
        """Take an answer from the mailbox; return None if there is none yet.

        Raises ``BadArgument`` if none can come, because the requests were answered or given up
        before, or another process sent them.
        """
        message = self._take(me)
        if message is None:
            with me.owned:  # a request leaves the monitors just before its answer arrives
                if any(ref in (me.monitors or ()) for ref in reversed(self.entries)):
                    return None
            message = self._take(me)
        if message is None:
            if not me.alive:
                me.raise_dead()  # its death cancelled the requests
            listed = ", ".join(repr(request) for request, _ in list(self.entries.values())[:3])
            raise BadArgument(
                f"{self.what}: no answer can come to {listed}: it has been taken or given up, or "
                "another process sent the request"
            )
        if me.undo is not None:
            entry = self.entries[message.ref]
            me.undo.append(partial(self.entries.setdefault, message.ref, entry))
        return message

    def _take(self, me: Process) -> Any:
        if (reqids := self.reqids) is None:
            return take_answer(me, self.entries, self.kinds)
        reqids.cursor = reqids.cursor or Cursor()
        return take_answer(me, self.entries, self.kinds, reqids.cursor)

    def of(self, message: Any) -> tuple[RequestId[Any], Any]:
        request, label = self.entries[message.ref]
        if self.reqids is not None and self.delete:
            del self.reqids.by_ref[message.ref]
        return request, label

    def give_up(self, me: Process, forget: Callable[[Process, RequestId[Any]], None]) -> Any:
        """Give up the requests and drop answers that have just arrived.

        Such an answer to a single request is returned instead; otherwise the result is None.
        """
        for request, _ in self.entries.values():
            forget(me, request)
        if self.reqids is None:
            return self._take(me)
        while self._take(me) is not None:
            pass
        return None


# Waiting for answers that come as messages: those of ``send_request`` and of ``erpc``.
#
# An answer carries the reference of its request. This reference is a key of the process's
# ``monitors`` until the answer enters the mailbox.


def deadline_of(me: Process, timeout: Within) -> float | None:
    """Return the instant at which a wait ends, by the node's clock; None for never."""
    if timeout is None:
        return None
    if is_tuple(timeout):
        if len(timeout) != 2 or not is_word(timeout[0], "abs"):
            raise BadArgument(
                f"timeout={shown(timeout)}; expected seconds, None or ('abs', instant)"
            )
        instant: float = plain_number(timeout[1])
        check_instant(instant)
        return instant
    return check_seconds("timeout", timeout) + me.node.clock.now()


def await_answer(me: Process, asked: PendingResponse, deadline: float | None) -> Any:
    with Awaiting(me, asked.entries):
        return wait_for(me, partial(asked.find, me), deadline)


Labelled = tuple[Answer[Any], Any, RequestIds]


@overload
def send_request[R](server: Dest, request: Request[R]) -> RequestId[R]: ...
@overload
def send_request(server: Dest, request: Untyped) -> RequestId[Any]: ...
@overload
def send_request(
    server: Dest, request: Request[Any] | Untyped, label: Any, reqids: RequestIds
) -> RequestIds: ...
def send_request(server: Dest, request: Any, label: Any = UNSET, reqids: Any = UNSET) -> Any:
    """Send a call without waiting, and return an id with which you can collect the answer later::

        asked = gen_server.send_request("cart", Cart.add("tea"))
        ...  # do something else meanwhile
        assert gen_server.receive_response(asked) == ("reply", 1)

    You can also pass the id to ``gen_server.wait_response`` or ``gen_server.check_response``. If
    the server is missing or ends, you learn that from the answer, and not from an exception here.

    To wait for several requests at once, pass a ``label`` of your choice and a collection from
    ``gen_server.reqids_new``. The function then adds the request to the collection, and returns the
    collection. In OTP, this is ``gen_server:send_request/2,4``.
    """
    me = current()
    if (label is UNSET) is not (reqids is UNSET):
        raise BadArgument("send_request: expected a label and a collection, or neither")
    if reqids is not UNSET:
        checked(reqids)
    sent = request_until(me, server, request, None)
    if reqids is UNSET:
        return sent
    reqids.add(sent, label)
    return reqids


def request_until(
    me: Process, server: Dest, request: Any, deadline: float | None, kind: str = "call"
) -> RequestId[Any]:
    """Do as ``send_request``; the request is not sent if it finds no room before ``deadline``.

    Another ``kind`` is that of a request of the ``sys`` protocol.
    """
    node, goal = me.node, _goal(me, server)
    ref = node.new_ref(me.pid.number)
    sent: RequestId[Any] = RequestId(ref, server)
    if goal is None:
        me.put(Response(ref, False, "noproc"))
    else:
        with me.owned:
            CallRequest(goal, None).enter(me, ref)
        try:
            tracer = TRACING.tracer
            sending = None if tracer is None else tracer.sending(me)
            trace = None if sending is None else sending.to(goal)
            signal = CallSignal(me.pid, goal, ref, kind, request, trace)
            node.delivery.send_signal(me, signal, deadline)
        except BaseException:
            with me.owned:
                (me.monitors or {}).pop(ref, None)
            raise
    return sent


def _goal(me: Process, server: Any) -> Pid | At | None:
    if isinstance(server, (Pid, At)):
        return server
    if isinstance(server, (Global, Via)):
        return where(me, server)
    return At(local_key(server), me.node.name)


# Receiving: a request gives an ``Answer``, a collection gives ``(answer, label, collection)``.


@overload
def receive_response[R](
    source: RequestId[R], timeout: Within = None
) -> Answer[R] | Literal["timeout"]: ...
@overload
def receive_response(
    source: RequestIds, timeout: Within = None, delete: bool = True
) -> Labelled | Literal["timeout", "no_request"]: ...
def receive_response(source: Any, timeout: Within = None, delete: bool = True) -> Any:
    """Wait for the answer to a request from ``gen_server.send_request``.

    If ``source`` is the id of one request, the answer is ``("reply", value)``. In the cases in
    which a call would raise an exception, the answer is ``("error", (reason, server))``.

    If ``source`` is a collection, the result is ``(answer, label, collection)`` for the request
    that is answered first. That request is removed from the collection unless you pass
    ``delete=False``. For an empty collection, the result is "no_request".

    ``timeout`` is in seconds, or a deadline in the form ``("abs", instant)``. When it passes, the
    function returns "timeout" and gives up the requests, so that no answer arrives later.

    Raises ``BadArgument`` if no answer can come any more, and ``WouldBlockLoop`` in a coroutine. In
    OTP, this is ``gen_server:receive_response/1,2,3``.
    """
    return _await_result("receive_response", source, timeout, delete, gives_up=True)


@overload
def wait_response[R](
    source: RequestId[R], timeout: Within = None
) -> Answer[R] | Literal["timeout"]: ...
@overload
def wait_response(
    source: RequestIds, timeout: Within = None, delete: bool = True
) -> Labelled | Literal["timeout", "no_request"]: ...
def wait_response(source: Any, timeout: Within = None, delete: bool = True) -> Any:
    """Wait for an answer as ``gen_server.receive_response`` does, without giving up at a timeout.

    After the result "timeout", you can wait for the same request again. In OTP, this is
    ``gen_server:wait_response/1,2,3``.
    """
    return _await_result("wait_response", source, timeout, delete, gives_up=False)


def _await_result(what: str, source: Any, timeout: Within, delete: bool, gives_up: bool) -> Any:
    timeout = in_seconds(timeout)
    me = current_for_blocking(f"gen_server.{what}")
    asked = PendingResponse(what, source, KINDS, delete)
    if asked.empty:
        return "no_request"
    response = await_answer(me, asked, deadline_of(me, timeout))
    if response is None and gives_up:
        response = asked.give_up(me, forget)
    return "timeout" if response is None else _result_of(asked, response)


@overload
def check_response[R](message: Any, source: RequestId[R]) -> Answer[R] | Literal["no_reply"]: ...
@overload
def check_response(
    message: Any, source: RequestIds, delete: bool = True
) -> Labelled | Literal["no_reply", "no_request"]: ...
def check_response(message: Any, source: Any, delete: bool = True) -> Any:
    """Check whether a message that you have received answers a ``gen_server.send_request``.

    Use this in ``handle_info``, for example, so that a server need not wait for the answer.
    ``source``, ``delete`` and the result are as in ``gen_server.receive_response``. If the message
    answers no request of ``source``, the result is "no_reply". In OTP, this is
    ``gen_server:check_response/2,3``.
    """
    asked = PendingResponse("check_response", source, KINDS, delete)
    if asked.empty:
        return "no_request"
    return _result_of(asked, message) if asked.is_answer(message) else "no_reply"


def waits_as[F: Callable[..., Any]](module: str, function: F) -> F:
    """Wrap a function for another module, so that ``WouldBlockLoop`` names that module."""
    what = f"{module}.{function.__name__}"

    @wraps(function)
    def named(*args: Any, **kwargs: Any) -> Any:
        current_for_blocking(what)
        return function(*args, **kwargs)

    # It has the name of ``function``, so it is sent to other nodes as that. The key tells it from
    # a user's wrapper, to which ``wraps`` copies the attribute.
    vars(named)["travels_as"] = {named: function}
    return cast("F", named)


def _result_of(asked: PendingResponse, response: Response) -> Any:
    request, label = asked.of(response)
    ok, value = response.ok, response.value
    if type(value) is Failure:
        ok, value = False, value.reason
    answer = ("reply", value) if ok else ("error", (value, request.to))
    return answer if asked.reqids is None else (answer, label, asked.reqids)


def forget(me: Process, request: RequestId[Any]) -> None:
    """Give up a request; the server forgets the caller."""
    with me.owned:
        held = me.monitors.get(request.ref) if me.monitors else None
    if held is not None:
        # First the signal: if the process is killed here, its death cancels the request.
        me.node.delivery.send_signal(me, CancelCallSignal(me.pid, held.target, request.ref))
        with me.owned:
            (me.monitors or {}).pop(request.ref, None)
