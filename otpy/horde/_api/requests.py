"""A process for each key: ``horde.call``, ``cast``, ``stop`` and ``delete``."""

from contextlib import suppress
from typing import Any, overload

from otpy import gen_server
from otpy._behaviours._requests import Request, Untyped
from otpy._behaviours._singleton.handover import call_once, call_waiting
from otpy._distribution.codec import encode
from otpy._distribution.codec.format import PLAIN
from otpy._runtime._current import THREAD, current, current_for_blocking, current_or_none
from otpy._runtime.arguments import check_timeout
from otpy._runtime.process_state import Process
from otpy.horde._children.member import Name
from otpy.horde._key.copies import copy_of_request
from otpy.horde._key.durable_loop import DurableLoop
from otpy.horde._key.horde import Hordes, find
from otpy.horde._key.loop import KeyLoop
from otpy.horde._routing._machines.routes import Key
from otpy.horde._routing.key_values import (
    DELETED,
    KEY_TYPES,
    KeyedChild,
    has_callbacks,
    identity,
    plain_child,
)
from otpy.horde._routing.request import ONCE, KeyCrashed, KeyRequest
from otpy.horde._routing.router import router
from otpy.horde._routing.table_questions import ask_table
from otpy.horde._routing.targets import Targets
from otpy.horde._rows.row import ClassRows, check_rows_of
from otpy.horde._storage.turns import LENDABLE_TURN, lending
from otpy.horde._tasks.request_ids import Id, call_with_id
from otpy.terms._nesting import check_depth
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

TIMEOUT = 30.0  # seconds; longer than the takeover of a node's children, also with a quorum
DELETE_ATTEMPTS = 2  # processes that may crash before a row is removed without one
Timeout = Seconds | None


@overload
def call[R](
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
    """Send a request to the server of a key, and return the reply::

        horde.call("shop", (Order, "A-1"), Order.place("ann", 500))

    ``horde`` is the name that you gave to ``child_spec``, and ``child`` is a ``GenServer`` class
    and a key. If that server is not running, it starts on a node of the horde, with the key as the
    argument of ``init``. If it is moving or out of reach, the call waits. The calls and casts of
    one sender arrive in order, and none is handled twice.

    The calling node need not run the horde itself, but a hidden node must first connect to one that
    does. In a coroutine, write ``await aio.horde.call(...)``. From one durable server to another,
    prefer ``tell``, because two servers that call each other can deadlock.

    **Keys.** A key is a str, an int, bytes, a UUID, None, or a tuple of these. ``7`` and ``"7"``
    are different keys, and so are a UUID and its string, but a horde with ``store=`` refuses to
    start one if the other has a saved state. The class's module and name are part of a server's
    identity, so rename or move the class only with ``formerly``.

    **Repeating a call.** A durable server handles a request with a ``request_id`` only once. This
    needs a horde with ``store=``, without a ``save_interval`` or ``save_state``.

    - Each server has its own ids. For at least 24 hours, a repeat gets the first reply or declared
      exception, even if the server has been deleted.
    - A different request with the same id raises ``RequestIdReused``.
    - A repeat raises ``MaybeHandled`` if the first reply was never given, is not sendable or
      exceeds 2 MiB.
    - Within ``timeout``, otpy repeats the call for you if the server moves, its node is lost or its
      save is refused. Only one run is saved, but effects outside the state are repeated, so use
      ``start_task`` for those.
    - An id takes about 700 bytes in the database.

    **Copies.** The reply is copied even within one node, and so is the request to a durable server.
    A durable server also gets its own copy of the state from ``init``, and of a constant that a
    method puts into the state, as in ``cart.items = NO_ITEMS``. That happens when the method has
    returned, so do not change the constant in the same method.

    **Errors.** The call raises ``MaybeHandled`` if the process may have taken the request, and then
    crashed, lost its connection or did not reply within ``timeout``. After all other errors of
    otpy, the request was not handled, and you can send it again:

    - ``NotHandled``, which is also a ``CallTimeout`` if no process was found in time.
    - ``StartError``, if ``init`` has failed or the saved state cannot be read.
    - ``ChildError("max_children")``, ``BadArgument`` and ``NotSendable``.
    - ``NotRegistered``, if the node has no cluster and does not run the horde.
    - ``WouldBlockLoop``, in a coroutine.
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
    if (pid := known_process(me, horde, child)) is not None:
        try:
            if pid.node == me.pid.node:  # a local call need not watch for a node that leaves
                return gen_server.call(pid, as_sent(me, pid, request), timeout, ONCE)
            return call_once(me, gen_server.call, pid, request, timeout, ONCE)
        except CallExit as error:
            if not may_repeat(error):
                raise final_error(error, horde, child, request, timeout) from error.__cause__
    return find_and_call(me, horde, child, request, timeout, began, pid is not None)


def may_repeat(failure: CallExit) -> bool:
    """Return whether a call whose first attempt has failed goes on to the key's next process."""
    return isinstance(failure, NotHandled) and not failure.final


def final_error(failure: CallExit, *arguments: Any) -> CallExit:
    """Return the error of ``call(*arguments)``, whose first attempt must not be repeated.

    Raise it within the ``except`` block. A variable that outlives the block would form a cycle with
    the traceback, and keep a crashed server in memory.
    """
    with_request(failure, ("horde", "call", arguments))
    return failure if isinstance(failure, NotHandled) else maybe_handled(failure)


def known_process(me: Process, horde: Name, child: KeyedChild) -> Pid | None:
    """Return the process that a key had when this node last looked for it."""
    try:
        if type(horde) is not str or type(child[1]) not in KEY_TYPES:
            check_depth(horde, "name")
            check_depth(child[1])
        return me.node.own(Targets).known.get((horde, child))
    except TypeError, LookupError:  # this is no key; ``find_and_call`` raises a clearer error
        return None


def as_sent(me: Process, pid: Pid, request: Any) -> Any:
    """Return the request to send, which is a copy for a durable server on this node."""
    proc = None if type(request) in PLAIN else me.node.procs.get(pid)
    loop = None if proc is None else proc.server
    if type(loop) is DurableLoop and loop.has_table:
        return copy_of_request(loop.child[0], request)
    return request


def find_and_call(
    me: Process,
    horde: Name,
    child: KeyedChild,
    request: Any,
    timeout: float | None,
    began: float,
    has_tried: bool,
) -> Any:
    """Go on with a call whose process is not known, or whose first attempt has failed."""
    pending = new_request(me, "call", horde, child, (request,), timeout, began)
    if has_tried:
        pending.attempts = 1

    def attempt(pid: Pid, request: Any, timeout: float | None, proof: Any) -> Any:
        return gen_server.call(pid, as_sent(me, pid, request), timeout, proof)

    return call_waiting(attempt, pending.find, request, timeout, pending.called, began=began)


def cast(horde: Name, child: KeyedChild, request: Any) -> None:
    """Send a request to the server of a key, without waiting for a reply.

    The arguments are those of ``call``, and the server starts if it is not running. Your node keeps
    the request until a process has taken it, so a move does not lose it. A cast is dropped and
    logged in three cases: its receiver was lost and may have handled it, no receiver has started
    within five minutes, or your node has stopped first.

    If the class has a ``max_queue``, each node keeps at most that many casts for a server. Its
    ``overflow`` says what happens to one more, as in ``process.limit_mailbox``. With "wait", write
    ``await aio.sending(horde.cast, ...)`` in a coroutine.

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
    """Stop the server of a key, if it is running, once it has handled your earlier requests.

    A durable server keeps its saved state, and any other server loses its state. The next request,
    or the alarm, starts a new process.

    Raises the errors of ``call``, and ``CallExit`` if the state could not be saved. In that case a
    new process keeps trying to save it.
    """
    me = current_for_blocking("horde.stop")
    request = new_request(me, "stop", horde, child, (), in_seconds(timeout), me.node.clock.now())
    with lending():
        request.stop(NORMAL, start=False)


def delete(horde: Name, child: KeyedChild, timeout: Timeout = TIMEOUT) -> None:
    """Remove a server with its saved state and alarm, once it has handled your earlier requests.

    The server's process removes the row, runs ``terminate``, and ends with ``("shutdown",
    "deleted")``. A saved server that is not running starts for this purpose. If your code raises
    meanwhile, the row is removed all the same. Saved tasks are dropped and logged. The next request
    with that key begins with a new state.

    A callback may delete its own server. That takes effect when the callback has returned, and the
    saved tasks that are due have ended. A deleted server cannot act on a refusal, so after
    ``tell``, delete it only in the ``then`` method.

    If you delete a server during a network split, the other side may start it again.

    Raises the errors of ``stop``, ``StoreError``, and ``BadArgument`` for a class with
    ``save_state``.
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
        # A new process may have loaded the row before its removal, or may be about to restart.
        _has_deleted(request)


def _has_deleted(request: KeyRequest) -> bool:
    """Ask a server to delete itself; return False if its process crashes first."""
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
    """Return the horde's name and the encoded class and key, by which requests are routed.

    Raises ``BadArgument`` and ``NotRegistered``.
    """
    key = local_key(horde), identity(child)
    if me.node.router is None:
        find(me.node, horde)  # without a cluster, this node must run the horde itself
    if rows := me.node.own(ClassRows)[child[0]]:
        hosted = me.node.own(Hordes).by_name.get(key[0])
        lacks_store = hosted and hosted.pid in me.node.procs and hosted.storage.queue is None
        check_rows_of(child[0], rows, key[0] if lacks_store else None)
    return key


def is_process_of(me: Process, key: Key) -> bool:
    loop: object = me.server
    return isinstance(loop, KeyLoop) and (loop.horde.name, loop.local.identity) == key


def check_stored(function: str, cls: type) -> None:
    if has_callbacks(cls):
        raise BadArgument(
            f"horde.{function}: {cls.__qualname__} has save_state, so otpy does not know its table"
        )
