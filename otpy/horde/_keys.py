"""A process for each key: ``horde.call``, ``cast``, ``stop`` and ``delete``."""

from contextlib import suppress
from typing import Any, TypeVar, overload

from otpy import gen_server
from otpy.behaviours._requests import Request, Untyped
from otpy.behaviours._singleton.handover import call_once, call_waiting
from otpy.distribution.codec import PLAIN, encode
from otpy.horde._children.member import Name
from otpy.horde._hosting.copies import copy_of_request
from otpy.horde._hosting.durable_loop import DurableLoop
from otpy.horde._hosting.horde import Hordes, find
from otpy.horde._hosting.loop import KeyLoop
from otpy.horde._key_values import DELETED, KeyedChild, has_callbacks, identity, plain_child
from otpy.horde._routing._machines.routes import Key
from otpy.horde._routing.request import ONCE, KeyCrashed, KeyRequest
from otpy.horde._routing.router import router
from otpy.horde._routing.table_questions import ask_table
from otpy.horde._routing.targets import Targets
from otpy.horde._rows.row import ClassRows, check_rows_of
from otpy.horde._storage.turns import LENDABLE_TURN, lending
from otpy.horde._tasks.request_ids import Id, call_with_id
from otpy.runtime._current import THREAD, current, current_for_blocking, current_or_none
from otpy.runtime.arguments import check_timeout
from otpy.runtime.process_state import Process
from otpy.terms.errors import (
    BadArgument,
    CallExit,
    ChildError,
    NotHandled,
    StartError,
    maybe_handled,
    with_request,
)
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL
from otpy.terms.values import Seconds, in_seconds

R = TypeVar("R")
TIMEOUT = 30.0  # seconds; longer than the takeover of a node's children, also with a quorum
DELETE_ATTEMPTS = 2  # processes that may crash before a row is removed without one
Timeout = Seconds | None


@overload
def call(
    horde: Name,
    child: KeyedChild,
    request: Request[R],
    timeout: Timeout = TIMEOUT,
    *,
    request_id: Id | None = None,
) -> R: ...
@overload
def call(
    horde: Name,
    child: KeyedChild,
    request: Untyped,
    timeout: Timeout = TIMEOUT,
    *,
    request_id: Id | None = None,
) -> Any: ...
def call(
    horde: Name,
    child: KeyedChild,
    request: Any,
    timeout: Any = TIMEOUT,
    *,
    request_id: Id | None = None,
) -> Any:
    """Send a request to the process of a key, and return the reply.

    ``child`` is ``(class, key)``: a ``GenServer`` class, and a str, an int, bytes, a UUID, None or
    a tuple of these. If the key has no process, one starts on a node of the horde, with the key as
    the argument of ``init``. If its process is moving or out of reach, the call waits. This node
    need not run the horde itself.

    As in a dict, equal values are the same key. ``init`` gets the plain value of a string or
    integer enum, one of Django's choices or a named tuple, and 1 for ``True`` or ``1.0``.

    A stored key handles a request with a ``request_id`` once. For at least 24 hours, a repeat gets
    the first reply or declared exception, even if the key was deleted. Another request with that id
    raises ``RequestIdReused``; the order of a dict's items counts. Within ``timeout``, otpy itself
    repeats the call after a graceful move or a superseded save. After the loss of a node it does so
    only once, because the request itself may have killed that node. If the first reply was never
    given, is not sendable or exceeds 2 MiB, a repeat raises ``MaybeHandled``.

    Raises ``MaybeHandled`` if the process crashed, lost its connection or did not reply within
    ``timeout`` after it may have taken the request. All other errors mean that the request was not
    handled: ``NotHandled`` (also a ``CallTimeout`` if no process was found in time),
    ``StartError``, ``ChildError("max_children")``, ``BadArgument``, ``NotSendable``,
    ``NotRegistered`` on a node without a cluster, and in a coroutine ``WouldBlockLoop``.
    """
    me = THREAD.proc
    if me is None or me.sched is None:
        me = current_for_blocking("horde.call")
    if request_id is not None:
        return call_with_id(call, horde, child, request, check_timeout(timeout), request_id)
    if (turn := LENDABLE_TURN.get()) is not None:
        with turn.lent():
            return call(horde, child, request, timeout)
    if timeout is not TIMEOUT:
        timeout = in_seconds(timeout)
    began = me.node.clock.now()
    failure = None
    if (pid := known_process(me, horde, child)) is not None:
        try:
            if pid.node == me.pid.node:  # only another node can depart
                return gen_server.call(pid, as_sent(me, pid, request), timeout, ONCE)
            return call_once(me, gen_server.call, pid, request, timeout, ONCE)
        except CallExit as error:
            failure = error
    return find_and_call(me, horde, child, request, timeout, began, failure)


def known_process(me: Process, horde: Name, child: KeyedChild) -> Pid | None:
    """Return the process that a key had when this node last looked for it."""
    try:
        return me.node.own(Targets).known.get((horde, child))
    except TypeError:  # it is no key, which ``find_and_call`` explains
        return None


def as_sent(me: Process, pid: Pid, request: Any) -> Any:
    """Return a request, or its copy if the process is a stored key of this node."""
    proc = None if type(request) in PLAIN else me.node.procs.get(pid)
    if proc is not None and type(proc.server) is DurableLoop:
        return copy_of_request(proc.server.child[0], request)
    return request


def find_and_call(
    me: Process,
    horde: Name,
    child: KeyedChild,
    request: Any,
    timeout: float | None,
    began: float,
    failure: CallExit | None,
) -> Any:
    """Go on with a call whose process is not known, or whose first attempt has failed."""
    pending = new_request(me, "call", horde, child, (request,), timeout, began)
    if failure is not None:
        with_request(failure, pending.called)
        if not isinstance(failure, NotHandled):
            raise maybe_handled(failure) from failure.__cause__
        if failure.final:
            raise failure from None
        pending.attempts = 1

    def attempt(pid: Pid, request: Any, timeout: float | None, proof: Any) -> Any:
        return gen_server.call(pid, as_sent(me, pid, request), timeout, proof)

    return call_waiting(attempt, pending.find, request, timeout, pending.called, began=began)


def cast(horde: Name, child: KeyedChild, request: Any) -> None:
    """Send a request without a reply to the process of a key, which starts if there is none.

    The node keeps the request until a process has taken it, so a move neither loses it nor changes
    the order of a sender's casts and calls. A cast that is given up is logged.

    If the process has a ``max_queue``, each node keeps at most that many casts for it, also while
    it starts or moves. ``overflow`` says what happens to one more, as in ``process.limit_mailbox``:

    - "wait": the sender waits. In a coroutine, write ``await aio.sending(horde.cast, ...)``.
    - "refuse": the cast is dropped, and this node's calls to the key raise ``NotHandled``.
    - "drop_oldest": the oldest cast that has not left the node is dropped. A tenth of
      ``max_queue``, rounded up, is sent ahead.
    - "exit": as "refuse", and the process ends unless it is moving. The node then drops its casts.

    A limit that is not an option of the class applies once the process has answered this node.

    Raises ``BadArgument``, ``NotSendable``, ``NotRegistered`` on a node without a cluster, and
    ``Busy`` where a coroutine would have to wait.
    """
    me = current()
    key = checked_key(me, horde, child)
    child = plain_child(child)
    body = encode(request)
    router(me.node)
    targets = me.node.own(Targets)
    if not targets.cast(me, key, child, body, is_process_of(me, key)):
        with lending():
            targets.cast_when_room(me, key, child, body)


def stop(horde: Name, child: KeyedChild, timeout: Timeout = TIMEOUT) -> None:
    """Stop the process of a key, if it has one, after the caller's earlier requests.

    The state is saved if the key has a store, and is discarded otherwise. The next request, or the
    alarm, starts a new process. Raises as ``call``, and ``CallExit`` if the state could not be
    saved; a new process then keeps trying.
    """
    me = current_for_blocking("horde.stop")
    request = new_request(me, "stop", horde, child, (), in_seconds(timeout), me.node.clock.now())
    with lending():
        request.stop(NORMAL, start=False)


def delete(horde: Name, child: KeyedChild, timeout: Timeout = TIMEOUT) -> None:
    """Remove a key with its stored state and its alarm, after the caller's earlier requests.

    Its process does that, runs ``terminate``, and ends with ``("shutdown", "deleted")``. A key that
    has a row starts for this, and an unknown one does not. If the key's code raises, the row is
    removed all the same. The next request begins with a new state. A callback may delete its own
    key, which takes effect when the callback returns and the saved tasks that are due have ended.
    Until then it handles only calls from the processes of those tasks, even if a task fails and is
    kept. Any other tasks that a deletion drops are logged.

    Raises as ``stop``, ``StoreError``, and ``BadArgument`` for a class with ``save_state``.
    """
    me = current_or_none() or current_for_blocking("horde.delete")
    request = new_request(me, "delete", horde, child, (), in_seconds(timeout), me.node.clock.now())
    check_stored("delete", child[0])
    if isinstance(me.server, DurableLoop) and is_process_of(me, request.key):
        if me.server.life.ending is not None:
            raise BadArgument("horde.delete comes too late in terminate: the last save is over")
        me.server.life.deletes_itself = True
        return
    current_for_blocking("horde.delete")
    with suppress(StartError, ChildError):
        for _ in range(DELETE_ATTEMPTS):
            if _has_deleted(request):
                return
    gen_server.call(router(me.node), ("discard", request.key), None)
    with suppress(BadArgument):  # the horde has no store, so the key has no row
        ask_table(me, horde, request.left(), "remove", request.key[1])
    with suppress(StartError, ChildError):
        _has_deleted(request)  # a process may have loaded the row, or wait for its restart


def _has_deleted(request: KeyRequest) -> bool:
    """Let the process of a key delete it; return False if that crashes first."""
    try:
        with lending():
            request.stop(DELETED, "deletion")
    except KeyCrashed:
        return False
    return True


def new_request(
    me: Process,
    function: str,
    horde: Name,
    child: KeyedChild,
    arguments: tuple[Any, ...],
    timeout: float | None,
    began: float,
) -> KeyRequest:
    """Check the arguments of a function that must look for the process of its key."""
    check_timeout(timeout)
    called = "horde", function, (horde, child, *arguments, timeout)
    key = checked_key(me, horde, child)
    return KeyRequest(me.node, key, plain_child(child), called, began, timeout)


def checked_key(me: Process, horde: Name, child: KeyedChild) -> Key:
    """Return a key as routers know it. Raises ``BadArgument`` and ``NotRegistered``."""
    key = local_key(horde), identity(child)
    if me.node.router is None:
        find(me.node, horde)  # no other node can run it
    if rows := me.node.own(ClassRows)[child[0]]:
        hosted = me.node.own(Hordes).table.get(key[0])
        lacks_store = hosted and hosted.pid in me.node.procs and hosted.storage.queue is None
        check_rows_of(child[0], rows, key[0] if lacks_store else None)
    return key


def is_process_of(me: Process, key: Key) -> bool:
    loop: object = me.server
    return isinstance(loop, KeyLoop) and (loop.horde.name, loop.local.identity) == key


def check_stored(function: str, cls: type) -> None:
    """Raise ``BadArgument`` for a class that does not use the horde's table."""
    if has_callbacks(cls):
        raise BadArgument(
            f"horde.{function}: {cls.__qualname__} has save_state, so otpy does not know its table"
        )
