"""One attempt to send the saved requests of ``horde.tell`` to their receiver.

The requests of an attempt are sent without waiting for each other. The receiver answers each
request with the reply that its receipt holds. Each request names the one before it, so the receiver
handles none out of order. To give a request up, the sender asks the receiver to save an error as
its reply. That is how the sender learns for certain whether the request was handled.
"""

from collections.abc import Iterator
from typing import Any

from otpy import gen_server
from otpy._behaviours._methods import MethodCall, request_name
from otpy._behaviours._requests import RequestId
from otpy._behaviours._singleton.handover import call_waiting, is_connected
from otpy._distribution.codec import DecodeError, decode_exact, encode_stored
from otpy._runtime._current import current
from otpy.horde._routing.key_values import KeyedChild, identity
from otpy.horde._routing.repeats import (
    DELETING,
    OUT_OF_ORDER,
    TOLD,
    Once,
    is_node_lost,
    is_refused_kind,
    repeating,
    word_of,
)
from otpy.horde._routing.request import KeyRequest
from otpy.horde._routing.targets import Targets
from otpy.horde._storage._machines.books import Sender, Task
from otpy.horde._tasks._machines.schedule import (
    MAX_UNFINISHED,
    Blocked,
    Ended,
    Failed,
    Outcome,
    ReceiverLost,
)
from otpy.horde._tasks.attempts import MAX_ERROR, error_text, stored_or_empty
from otpy.horde._tasks.options import options_of
from otpy.horde._tasks.traces import span_of
from otpy.terms.errors import (
    CallExit,
    CallTimeout,
    ChildError,
    MaybeHandled,
    NotHandled,
    OtpyError,
    StartError,
    TaskFailed,
)
from otpy.terms.handover import Failure
from otpy.terms.pid import Pid
from otpy.terms.plain import sendable
from otpy.terms.reasons import is_word
from otpy.terms.secrets import redacted
from otpy.terms.texts import text_of

TIMEOUT = 30.0  # seconds to wait for the receiver's answer to one request
# The reasons which prove that the receiver has not handled a request.
REFUSALS = ("unknown_request", DELETING, OUT_OF_ORDER)
NODE_LOST = "the node of its receiver was lost before the answer"
NO_IDS = "its receiver needs a horde with store= and without save_interval"


class Telling:
    """One attempt to send one saved request. The constructor may raise ``DecodeError``."""

    def __init__(self, task: Task, sender: Sender, sent_at: float, previous: Task | None) -> None:
        self.task = task
        self.horde: str
        self.child: KeyedChild
        self.horde, self.child, request = decode_exact(task.work)
        self.once = Once(
            request,
            task.request_id,
            sender=sender,
            sent_at=sent_at,
            previous=None if previous is None else previous.request_id,
            wants_reply=task.then is not None,
        )
        self.sent: RequestId[Any] | None = None
        # The number of times that this request was sent and may have been handled.
        self.doubts = 0

    def _known(self) -> Pid | None:
        return current().node.own(Targets).known.get((self.horde, self.child))

    def send_ahead(self) -> None:
        """Send the request without waiting, if its receiver is known and has no ``max_queue``."""
        pid = self._known()
        # Send only to a connected node, or an earlier loss of the node would be blamed on this
        # request.
        if self.child[0]._otpy_limit is None and pid is not None and is_connected(current(), pid):
            self.doubts += 1
            with span_of(request_name(self.once.request), self.task.trace):
                self.sent = gen_server.send_request(pid, self.once.sent())

    def response(self, timeout: float) -> Any:
        """Wait for the response to ``send_ahead``; return None if that has sent nothing."""
        sent, self.sent = self.sent, None
        response: Any = None if sent is None else gen_server.receive_response(sent, timeout)
        if response is not None and response[0] == "error":
            self.doubts -= is_word(word_of(response[1][0]), *REFUSALS)
        return response

    def outcome(self) -> Outcome:
        """Wait for the receiver's answer, and return the outcome of the attempt.

        If ``send_ahead`` got no reply, make an ordinary call, whose error says whether the request
        may have been handled.
        """
        try:
            match self.response(TIMEOUT):
                case ("reply", answer):
                    return self._answered(answer)
                case ("error", (reason, _)) if is_node_lost(reason):
                    return ReceiverLost(NODE_LOST)
                case _:
                    with span_of(request_name(self.once.request), self.task.trace):
                        return self._call_or_give_up()
        except OtpyError as error:
            if isinstance(error, MaybeHandled) and is_node_lost(error.reason):
                return ReceiverLost(NODE_LOST)
            is_unfit = isinstance(error, NotHandled) and is_refused_kind(error)
            return Blocked(NO_IDS if is_unfit else _text(error))

    def _call_or_give_up(self) -> Outcome:
        if self.task.unfinished > MAX_UNFINISHED:
            cause = TaskFailed(f"{MAX_UNFINISHED} attempts in a row have ended with a lost node")
            return self._call(encode_stored(Failure(cause)))
        try:
            return self._call(None)
        except CallExit as error:
            has_crashed = isinstance(error, MaybeHandled) and not isinstance(error, CallTimeout)
            if is_node_lost(error.reason) or not (has_crashed or is_word(error.reason, DELETING)):
                raise
            cause = TaskFailed(_text(error))
        request = self.once.request
        name = request.name if type(request) is MethodCall else ""
        method = self.child[0]._otpy_methods.get(name)
        pause = options_of(method and method.function).pause(self.task, None, cause)
        if pause is not None:
            return Failed(error_text(cause), pause)
        return self._call(encode_stored(Failure(cause)))

    def _call(self, given_up: bytes | None) -> Outcome:
        node = current().node
        key = self.horde, identity(self.child)
        called = "horde", "tell", (self.horde, self.child)

        def call(left: float | None) -> Any:
            # Decode a fresh copy, because a receiver on this node may have changed the arguments in
            # an earlier attempt.
            request = decode_exact(self.task.work)[2]
            once = self.once._replace(request=request, previous=None, given_up=given_up)
            search = KeyRequest(node, key, self.child, called, node.clock.now(), left or 0.0)

            def find() -> Pid | None:
                if search.attempts == 0 and (pid := self._known()) is not None:
                    search.attempts = 1
                    return pid
                return search.find()

            return call_waiting(gen_server.call, find, once.sent(), left, called)

        self.doubts += 1
        try:
            answer = repeating(call, TIMEOUT, nodes=0)
        except NotHandled, StartError, ChildError:
            self.doubts -= 1
            raise
        return self._answered(answer)

    def _answered(self, answer: Any) -> Outcome:
        match answer:
            case (str() as word, bytes() | None as data) if word == TOLD:
                pass
            case _:
                return Blocked("a process on another node has replied, so the reply was not saved")
        if not data and self.task.then is not None:
            return Failed("its receiver has handled it, but has saved no reply", None)
        reply = decode_exact(data) if data else None
        if isinstance(reply, Failure):
            error = reply.reason
            return Ended(False, error, stored_or_empty(error), error_text(error))
        return Ended(True, reply, data or b"")


def _text(error: Exception) -> str:
    if not isinstance(error, CallExit):
        return error_text(error)
    notes = "".join(f"; {note}" for note in getattr(error, "__notes__", ()))
    text = f"the call has failed with {text_of(error.reason)}{notes}"
    return sendable(redacted(text))[:MAX_ERROR]


def tell(
    tasks: list[Task], sender: Sender, sent_at: float, unhandled: set[str]
) -> Iterator[Outcome]:
    """Send requests to one key; yield their outcomes up to the first one that is not final.

    ``unhandled`` gets the ids of the requests that were certainly not handled in this attempt.
    """
    tellings: list[Telling] = []
    try:
        for previous, task in zip([None, *tasks], tasks, strict=False):
            tellings.append(Telling(task, sender, sent_at, previous))
    except DecodeError as error:
        if not tellings:
            yield Blocked(str(error))
    if len(tellings) > 1:
        for telling in tellings:
            telling.send_ahead()
    for telling in tellings:
        outcome = telling.outcome()
        yield outcome
        if not isinstance(outcome, Ended):
            break
    for telling in tellings:
        telling.response(0.0)
    unhandled |= {task.id for task in tasks} - {one.task.id for one in tellings if one.doubts}
