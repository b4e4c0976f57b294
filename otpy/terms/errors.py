"""The exceptions that otpy raises. Their messages show only the beginning of large values."""

from typing import Any

from otpy.terms.pid import Pid
from otpy.terms.reasons import Crash, is_word, start_failure
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown, shown_result, text_of, unwound
from otpy.terms.values import is_tuple, type_of


def _why(reason: Any) -> str:
    """Return the text of an exit reason; for a supervisor's failed start, begin with the cause."""
    children: list[str] = []
    while (found := _child_of(reason)) is not None:
        child, reason = found
        children.insert(0, f"child {shown(child)}")
    if not children:
        return text_of(reason)
    return f"{start_failure(reason) or text_of(reason)}, in the start of {' of '.join(children)}"


def _child_of(reason: Any) -> tuple[Any, Any] | None:
    """Return the child that prevented its supervisor's start, and the child's own exit reason."""
    try:
        match reason:
            case ("shutdown", ("failed_to_start_child", child, ("EXIT", cause))):
                return child, cause
            case ("shutdown", ("failed_to_start_child", child, cause)):
                return child, cause
            case _:
                return None
    except BaseException:  # noqa: BLE001 - user code may compare
        return None


class ProcessExit(BaseException):
    """Ends the current process with the exit reason ``reason``, like Erlang's ``exit(Reason)``.

    You can raise it to end your own process. otpy raises it in the code of a process that an exit
    signal is ending. It derives from ``BaseException``, so ``except Exception`` does not catch it.
    """

    def __init__(self, reason: Any = "normal") -> None:
        # Skip ``super().__init__`` for speed, because most processes end with this exception.
        self.args = (reason,)
        self.reason = reason

    def __str__(self) -> str:
        return _why(self.reason)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({shown(self.reason)})"


class Interruption(ProcessExit):
    """The ``ProcessExit`` that otpy raises in code which computes for too long.

    A green process is still alive at that moment, so the class tells it from an exit that the code
    has raised itself.
    """


class OtpyError(Exception):
    """The base class of otpy's ordinary exceptions. All of them can be copied and pickled."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restored, (type(self), self.args, vars(self))


def _redacted(args: tuple[object, ...]) -> list[object]:
    return [redacted(arg) if isinstance(arg, str) else arg for arg in args]


def _restored(kind: type[OtpyError], args: tuple[Any, ...], state: dict[str, Any]) -> OtpyError:
    """Return a copy without calling ``__init__``, whose arguments may differ from ``args``."""
    error = kind.__new__(kind)
    error.args = args
    vars(error).update(state)
    return error


class StartError(OtpyError):
    """A process could not be started, for example because its ``init`` raised an exception.

    The message names the cause, and ``reason`` has it as a value: the reason that ``init`` gave to
    ``Stop``, a ``Crash`` for an exception, or "timeout", among others. It corresponds to the reason
    in OTP's ``{error, Reason}``.

    If ``init`` has raised an exception in the caller's node and OS process, that exception is the
    ``__cause__``. This also holds for the child of a supervisor and the worker of a pool, unless
    printing the exception would show a secret. The cause is then a substitute of the nearest
    built-in class, without the secret.

    ``horde.call`` raises this error too, if it cannot start the server of the key. The request was
    then not handled, so it is safe to send it again.
    """

    def __init__(self, reason: Any, message: str | None = None) -> None:
        why = start_failure(reason) or _why(reason)
        super().__init__(message or f"the process did not start: {why}")
        self.reason = reason


class StartExit(StartError, ProcessExit):
    """A failed ``start_link`` in a thread or task that otpy did not start, which goes on.

    Any other caller that does not trap exits is ended by the link, and gets a ``ProcessExit``.
    """

    def __str__(self) -> str:
        return Exception.__str__(self)


class AlreadyStarted(StartError):
    """A process was not started because another process, whose pid is ``pid``, has its name.

    In OTP, this is ``{error, {already_started, Pid}}``.
    """

    def __init__(self, pid: Pid) -> None:
        super().__init__(("already_started", pid), f"already started as {pid!r}")
        self.pid = pid


class Ignored(StartError):
    """No server was started, because its ``init`` returned ``IGNORE``.

    The process in which ``init`` ran has ended with the reason "normal".
    """

    def __init__(self) -> None:
        super().__init__("ignore", "init returned IGNORE: there is no process")


ONE_CLUSTER = (
    'Programs that share a store must form one cluster: give web workers node="web", and nodes on '
    "several machines OTPY_CLUSTER or --discovery (in a web worker, "
    "node=asgi.worker_node(name, discovery=...))"
)


def _explained(reason: Any) -> str:
    """Return a sentence about an exit reason that points to a mistake in the program."""
    if not (is_tuple(reason) and len(reason) == 2):
        return ""
    if is_word(reason[0], "shutdown") and is_word(reason[1], "superseded"):
        return f": another program has saved the key at the same time. {ONE_CLUSTER}"
    if is_word(reason[0], "bad_return_from_state_function"):
        slip = ", so no case matches the event or a return is missing" if reason[1] is None else ""
        return (
            f": a callback of the state machine returned {shown_result(reason[1])}{slip}; "
            "expected NextState, KeepState, KeepStateAndData, RepeatState or Stop"
        )
    if not is_word(reason[0], "bad_return_value"):
        return ""
    if reason[1] is None:
        return ": handle_call returned None, so no case matches the request or a return is missing"
    return (
        f": a callback of the server returned {shown_result(reason[1])}, but handle_call must "
        "return Reply(reply, state), NoReply or Stop, and the others NoReply(state), Stop or None"
    )


class CallExit(OtpyError):
    """A call ended without a reply, for example because the server crashed or does not exist.

    ``reason`` says why, and ``gen_server.call`` lists the usual reasons. ``request`` describes the
    call as ``(module, function, args)``. If a process does not catch the exception, the process
    exits with ``exit_reason``, as with Erlang's ``exit({Reason, {Module, call, Args}})``.
    """

    _hint = ""  # appended to the error message if the cause or a likely mistake is known

    def __init__(self, reason: Any, request: tuple[Any, ...] = ()) -> None:
        super().__init__(reason, request)
        self.reason = reason
        self.request = request

    @property
    def exit_reason(self) -> Any:
        """The exit reason of the process if this exception is not caught."""
        return (self.reason, self.request)

    def __str__(self) -> str:
        cause, calls = unwound(self.reason)
        why = f"{text_of(cause)}{calls}"
        if not self.request:
            return why
        module, function, args = self.request
        text = f"{why} in {module}.{function}({', '.join(shown(arg) for arg in args)})"
        if type_of(self.reason) is Crash:
            text += "".join(getattr(type_of(arg), "_otpy_crash_hint", "") for arg in args)
        return text + _explained(cause) + self._hint

    def __repr__(self) -> str:
        return f"{type(self).__name__}({shown(self.reason)}, {shown(self.request)})"


class CallTimeout(CallExit, TimeoutError):
    """No reply came within the timeout.

    The server is not interrupted, so it may still handle the request. A late reply is dropped.
    """


class NotHandled(CallExit):
    """A call has failed, and it is certain that no server has handled the request.

    It is therefore safe to send the request again. For example, no node may have been running the
    server for as long as the call waited. If the call's timeout has passed, the exception is also a
    ``CallTimeout``.

    Calls that wait through restarts and takeovers, such as ``horde.call`` and
    ``gen_server.call(..., wait=True)``, distinguish this case from ``MaybeHandled``. Any call
    raises ``NotHandled`` if the server's code lacks the request method.
    """

    final = False  # True if it was refused on purpose, so that no successor is tried

    def __str__(self) -> str:
        return f"{super().__str__()}; the request was not handled"


class MaybeHandled(CallExit):
    """A call has failed, and otpy cannot tell whether the server has handled the request.

    Suppose that you send ``Order.pay()``, and the server's node is killed before the reply arrives.
    The node may have died just before the payment or just after it. The same doubt arises if the
    server crashes, or if the reply takes too long. In the last case, the exception is also a
    ``CallTimeout``.

    Send the request again only if handling it twice does no harm. Otherwise, first ask the server
    what has happened. For a durable server, you can instead give ``horde.call`` a ``request_id``,
    which makes a repeat safe. Without such an id, otpy never repeats a request that may have been
    handled.

    Calls that wait through restarts and takeovers, such as ``horde.call`` and
    ``gen_server.call(..., wait=True)``, distinguish this case from ``NotHandled``.
    """

    def __str__(self) -> str:
        return f"{super().__str__()}; the request may have been handled"


class NotHandledTimeout(NotHandled, CallTimeout):
    """No process has taken the request within the timeout."""


class MaybeHandledTimeout(MaybeHandled, CallTimeout):
    """The request was sent, and no reply has come within the timeout."""


def maybe_handled(error: CallExit) -> MaybeHandled:
    """Return the error for a failed call that has no proof that it was not handled."""
    kind = MaybeHandledTimeout if isinstance(error, CallTimeout) else MaybeHandled
    doubt = kind(error.reason, error.request)
    doubt._hint = error._hint
    return doubt


def with_request(error: CallExit, request: tuple[Any, ...]) -> CallExit:
    """Return the error, changed to show the call that the user has made."""
    error.args, error.request = (error.reason, request), request
    return error


class ReceiveTimeout(OtpyError, TimeoutError):
    """``process.receive`` got no matching message within its timeout."""


class ClusterNotReady(OtpyError, TimeoutError):
    """``cluster_ready`` did not find ``min_nodes`` nodes within ``timeout`` seconds.

    ``nodes`` are the nodes that are ready, including this one. ``unsettled`` are nodes that are
    connected, but whose registered names are not known yet.
    """

    def __init__(
        self, min_nodes: int, timeout: float, nodes: list[str], connected: list[str]
    ) -> None:
        self.min_nodes = min_nodes
        self.timeout = timeout
        self.nodes = nodes
        self.unsettled = [node for node in connected if node not in nodes]
        slow = f"; {', '.join(self.unsettled)}: connected, and no answer yet"
        super().__init__(
            f"{len(nodes)} of {min_nodes} nodes are there after {timeout:g} s: "
            + ", ".join(nodes)
            + (slow if self.unsettled else "")
        )


class NoProcess(OtpyError, LookupError):
    """The operation needs a process that is no longer alive. In OTP, this is ``noproc``."""


class NotRegistered(OtpyError, LookupError):
    """Nothing is registered under the name that you gave.

    Check the spelling, and that the process, registry or horde has been started. In OTP, sending to
    such a name or unregistering it fails with ``badarg``.
    """


class NameTaken(OtpyError, ValueError):
    """A name cannot be registered, because it is in use or the process already has a name.

    In OTP, this is ``badarg``.
    """


class AlreadyRegistered(NameTaken):
    """The key ``key`` of a registry is already taken, by the process ``pid``.

    In OTP, this is ``{error, {already_registered, Pid}}``.
    """

    def __init__(self, key: Any, pid: Pid) -> None:
        super().__init__(f"the key {shown(key)} is registered already, by {pid!r}")
        self.key = key
        self.pid = pid


class QuorumError(OtpyError):
    """The members of a quorum cannot be changed now. ``reason`` says why:

    - "not_holder": the holder of the name has lost its lease meanwhile.
    - "no_members": the quorum is a number, and not a list of nodes.
    - "no_token": too few of the members have a ``state_dir``.
    - "busy": another change is under way.
    """

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class LeaseLost(OtpyError):
    """The fence has refused a transaction, because a leader's term or a cron job's claim is over.

    Let this error end your process. The supervisor restarts it, and the next leader does the work.
    Trying again in the same term fails in the same way.

    The transaction is not committed. The one exception is a connection that breaks during the
    commit: the commit may then have succeeded, but only before the next leader began.

    Expect this error after a freeze or an outage. If it keeps coming, your job may be starving the
    renewals of its own lease, and then it never commits. If one long call holds the GIL, give the
    election a ``ttl`` that is well above the time of that call. If the job takes all connections of
    a pooler, give the election the database's own URL as ``url``. Passing that URL as ``direct``
    does not help, because renewals do not use it.
    """


class StoreError(OtpyError):
    """A database or another store, such as Redis or etcd, gave no usable answer.

    For example, the connection may have broken. The operation may or may not have taken effect.
    """

    def __init__(self, *args: object) -> None:
        super().__init__(*_redacted(args))


class StoreRefused(StoreError):
    """A database or another store refused a request, and trying again will not help.

    For example, the password may be wrong, or the user may lack a permission. You can also raise
    this error in ``save_state``, for a state that can never be saved.
    """


class NotAName(OtpyError, ValueError):
    """The value cannot be used as the name of a process. The message says which values can."""


class BadArgument(OtpyError, ValueError):
    """An argument is not valid, or a function was called where it cannot work.

    The message shows the value, and says what was expected. In OTP, this is ``badarg``.
    """

    def __init__(self, *args: object) -> None:
        super().__init__(*_redacted(args))


class RequestIdReused(BadArgument):
    """The durable server has already handled a different request with this ``request_id``.

    The new request was not handled. A retry must have the same method and the same arguments as the
    first call, and any other request needs an id of its own.
    """


class KeyDeleted(OtpyError):
    """The durable server that ``horde.watch`` was watching has been deleted.

    The watch ends, and does not create the server again.
    """


class TooManyTasks(OtpyError):
    """A durable server has no room for another saved task, timer or request from ``horde.tell``.

    A server can have 1,000 of these pending, with 1 MiB of arguments in all. Spread the work over
    more servers, or pass smaller arguments.
    """


class TaskFailed(OtpyError):
    """The error that ``on_error`` gets if otpy has no exception of the task's own to pass on.

    For example, the task's process was killed, its ``retry`` policy rejected the last result, or
    its saved exception cannot be read. The message has the cause. ``on_error`` also gets this error
    when otpy gives up a request from ``horde.tell``.
    """


class NoTable(BadArgument, LookupError):
    """The ``ets`` table does not exist, or no longer does. In OTP, this is ``badarg``."""


class BadChildSpec(BadArgument):
    """A child that you gave to a supervisor is not valid. The message says what is wrong.

    ``reason`` has the cause as OTP would report it, such as "missing_id".
    """

    def __init__(self, reason: Any, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class BadFlags(BadArgument):
    """An option of a supervisor, such as ``strategy`` or ``max_restarts``, is not valid.

    ``reason`` has the cause in the form of OTP's ``{supervisor_data, ...}``.
    """

    def __init__(self, reason: Any, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class ChildError(OtpyError):
    """A supervisor refused to start, stop, restart or delete a child.

    ``reason`` says why, as in OTP's ``{error, Reason}``. The usual reasons are:

    - "not_found": the supervisor has no such child.
    - "running" or "restarting": the child would have to be stopped first.
    - "already_present": a child with this id exists, but is not running.
    - ``("already_started", pid)``: the child is already running.
    - "max_children": the supervisor is full.
    """

    def __init__(self, reason: Any, message: str | None = None) -> None:
        super().__init__(message or text_of(reason))
        self.reason = reason


class ApplicationError(OtpyError):
    """An application could not be loaded, started or stopped: OTP's ``{error, Reason}``.

    ``reason`` is ``("not_started", name)``, ``("already_started", name)``,
    ``("not_loaded", name)``, ``("running", name)`` and the like, or the cause of a failed start.
    """

    def __init__(self, reason: Any, message: str | None = None) -> None:
        super().__init__(message or text_of(reason))
        self.reason = reason


class NotSendable(OtpyError, TypeError):
    """The message cannot be sent to another node; ``path`` leads to the value that prevents it.

    Nothing has been sent. Replace that value with plain data, or teach otpy its type with
    ``register_type``. The following details concern values that can be sent:

    - A message does not preserve the identity of objects. For example, ``[item, item]`` arrives as
      two separate items, and a list that contains itself cannot be sent.
    - An instance arrives with all its attributes, even those that its class does not declare as
      fields. otpy does not run ``__init__`` or validators again, and it ignores ``__getstate__``.
      Only a ``msgspec.Struct`` runs its ``__post_init__`` again, which must therefore not change
      the values of its fields in place.
    - Keys and Raft's comparison of states use only the fields of an instance.
    - An exception, an exit reason, a horde's hand-off and Raft leave an unsendable attribute
      behind, and log that. Raft and a hand-off also keep shared objects and cycles as they are.
    - A ``ZoneInfo`` is sent by its key, so the receiver needs that zone's data. Another zone can be
      sent only if its offset never changes.
    - The receiver of an array must have imported NumPy. You may change an array as soon as the send
      has returned.
    - While a green process encodes a large value, other green processes run and must not change it.

    An exit reason or reply that cannot be sent becomes the reason ``("not_sendable", why)``. If it
    was a reply, the call fails and the server carries on.
    """

    def __init__(self, path: str, message: str) -> None:
        super().__init__(f"{path}: {message}")
        self.path = path


class WouldBlockLoop(OtpyError, RuntimeError):
    """A coroutine has called a function that waits, which would block the event loop.

    Put ``await aio.`` in front of the call, as in ``await aio.horde.call(...)``.
    """


class NotSimulated(OtpyError, RuntimeError):
    """The operation does not work in a simulation, which has no sockets, signals or threads."""


class Busy(OtpyError):
    """A message was not sent, because the sender would have to wait for room and may not wait.

    Either the connection to the other node is busy, or the receiver's mailbox is full. For example,
    a coroutine may not wait in a plain cast, because that would block the event loop. Use
    ``aio.sending`` there.
    """


class NodeError(OtpyError):
    """The node cannot do what you asked. This is also the base class of errors about the node."""


class NodeForked(NodeError):
    """A forked OS process has tried to use its parent's node. Start a new node after the fork."""


class NodeStopped(NodeError):
    """The node has been stopped."""


class NotDistributed(NodeError):
    """The node was started without networking, so it cannot reach other nodes."""


class AddressInUse(NodeError, OSError):
    """Another program listens on the node's port."""


class NodeNameTaken(NodeError):
    """Another running node on this machine, started by the same user, already has this name."""


class WeakCookie(NodeError, ValueError):
    """The cookie, the cluster's shared secret, is missing, or too short for the node's address."""


class RemoteError(OtpyError):
    """A function that ``erpc`` ran on another node returned no value.

    ``reason`` is one of the following. The parentheses give the corresponding error in OTP.

    - A ``Crash``: the function raised an exception (``error:{exception, Reason, Stack}``).
    - ``("exception", reason)``: the function exited, or made a call that failed, which may be
      another ``erpc`` call (``exit:{exception, Reason}``).
    - ``("signal", reason)``: an exit signal ended the function (``exit:{signal, Reason}``).
    - ``("erpc", "timeout")``: the time ran out, and the error is a ``RemoteTimeout``
      (``error:{erpc, timeout}``).
    - ``("erpc", "noconnection")``: the node cannot be reached (``error:{erpc, noconnection}``).
    - ``("undef", text)``: the node has not loaded the function
      (``error:{exception, undef, Stack}``).
    - ``("not_sendable", why)``: the value cannot be sent.

    ``label`` is the label of the request if it belongs to a collection.
    """

    def __init__(self, reason: Any, label: Any = None) -> None:
        super().__init__(text_of(reason))
        self.reason = reason
        self.label = label


class RemoteTimeout(RemoteError, TimeoutError):
    """A function that ``erpc`` ran on another node did not return within the timeout.

    The function keeps running, and its result is dropped.
    """
