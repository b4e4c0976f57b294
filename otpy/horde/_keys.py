"""A process for each key: ``horde.call``, ``cast``, ``stop``, ``delete`` and ``stored_keys``."""

from contextlib import suppress
from math import inf
from typing import Any, TypeVar, overload

from otpy import gen_server
from otpy.behaviours._children import start_error
from otpy.behaviours._requests import Request, Untyped
from otpy.distribution.codec import decode, encode
from otpy.horde._key_locator import LOCATOR, possible_hosts
from otpy.horde._key_router import cause, router
from otpy.horde._key_targets import Targets, is_of
from otpy.horde._key_values import DELETED, KeyedChild, described, identity
from otpy.horde._machines.routes import Key, Target
from otpy.horde._saved_key_loop import SavedKeyLoop
from otpy.horde._supervisor_server import Name, find
from otpy.runtime._current import THREAD, current, current_for_blocking
from otpy.runtime.arguments import check_timeout
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Process
from otpy.terms.errors import (
    AlreadyStarted,
    BadArgument,
    CallExit,
    CallTimeout,
    ChildError,
    NotHandled,
    NotHandledTimeout,
    StartError,
    StoreError,
    maybe_handled,
    with_request,
)
from otpy.terms.handover import Proof
from otpy.terms.names import At, local_key
from otpy.terms.pid import Pid
from otpy.terms.reasons import MAILBOX_FULL, NOPROC, NORMAL, is_shutdown, is_word
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_tuple, is_whole

R = TypeVar("R")
TIMEOUT = 30.0  # seconds; longer than the takeover of a node's children, also with a quorum
HOST_PAUSE = 0.2  # seconds between two searches for a node that has the store
Timeout = Seconds | None
ONCE: Any = Proof.ANY


@overload
def call(horde: Name, child: KeyedChild, request: Request[R], timeout: Timeout = TIMEOUT) -> R: ...
@overload
def call(horde: Name, child: KeyedChild, request: Untyped, timeout: Timeout = TIMEOUT) -> Any: ...
def call(horde: Name, child: KeyedChild, request: Any, timeout: Any = TIMEOUT) -> Any:
    """Send a request to the process of a key, and return the reply.

    ``child`` is ``(class, key)``: a ``GenServer`` class, and a str, an int, bytes, a UUID, None or
    a tuple of these. If the key has no process, one starts on a node of the horde, with the key as
    the argument of ``init``. If its process is moving or out of reach, the call waits. This node
    need not run the horde itself.

    Raises ``MaybeHandled`` if the process crashed, lost its connection or did not reply within
    ``timeout`` after it may have taken the request. All other errors mean that the request was not
    handled: ``NotHandled`` (also a ``CallTimeout`` if no process was found in time),
    ``StartError``, ``ChildError("max_children")``, ``BadArgument``, ``NotSendable``,
    ``NotRegistered`` on a node without a cluster, and in a coroutine ``WouldBlockLoop``.
    """
    me = THREAD.proc
    if me is None or me.sched is None:
        me = current_for_blocking("horde.call")
    if timeout is not TIMEOUT:
        timeout = in_seconds(timeout)
    node = me.node
    began, attempt = node.clock.now(), None
    try:
        target = node.own(Targets).known[horde, child]
    except (KeyError, TypeError):
        pass
    else:
        try:
            return gen_server.call(target.pid, request, timeout, ONCE)
        except CallExit as error:
            attempt = target, error
    return call_through_router(me, horde, child, request, timeout, began, attempt)


def call_through_router(
    me: Process,
    horde: Name,
    child: KeyedChild,
    request: Any,
    timeout: float | None,
    began: float,
    attempt: tuple[Target, CallExit] | None,
) -> Any:
    """Go on with a call whose process is not known, or whose first ``attempt`` has failed."""
    return _Request(me, "call", horde, child, (request,), timeout, began).send(attempt)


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
    key, body = _key(me, horde, child), encode(request)
    router(me.node)
    me.node.own(Targets).cast(me, key, child, body)


def stop(horde: Name, child: KeyedChild, timeout: Timeout = TIMEOUT) -> None:
    """Stop the process of a key, if it has one, after the caller's earlier requests.

    The state is saved if the key has a store, and is discarded otherwise. The next request, or the
    alarm, starts a new process. Raises as ``call``, and ``CallExit`` if the state could not be
    saved; a new process then keeps trying.
    """
    me = current_for_blocking("horde.stop")
    request = _Request(me, "stop", horde, child, (), in_seconds(timeout), me.node.clock.now())
    request.stop(NORMAL, starts=False)


def delete(horde: Name, child: KeyedChild, timeout: Timeout = TIMEOUT) -> None:
    """Remove a key with its stored state and its alarm, after the caller's earlier requests.

    Its process does that, and ends with ``("shutdown", "deleted")``; it starts first if necessary.
    The row of a key that cannot start is removed, too. The next request begins with a new state. A
    callback may delete its own key, which takes effect when the callback returns.

    Raises as ``stop``, ``StoreError``, and ``BadArgument`` for a class with ``save_state``.
    """
    me = current_for_blocking("horde.delete")
    request = _Request(me, "delete", horde, child, (), in_seconds(timeout), me.node.clock.now())
    _check_stored("delete", child[0])
    if isinstance(me.server, SavedKeyLoop) and is_of(me, request.key):
        if me.server.is_ending:
            raise BadArgument("horde.delete comes too late in terminate: the last save is over")
        me.server.deletes = True
        return
    try:
        request.stop(DELETED, starts=True)
    except (StartError, ChildError):
        _ask_table(me, horde, request.left(), "remove", request.key[1])


def stored_keys(
    horde: Name,
    cls: type[gen_server.GenServer[Any]],
    *,
    after: KeyedChild | None = None,
    limit: int = 100,
    timeout: Timeout = TIMEOUT,
) -> list[KeyedChild]:
    """Return up to ``limit`` keys of a class that the horde's ``store`` has, as ``(class, key)``.

    For the next page, pass the last one as ``after``. An empty list is the end. The order is
    stable, but not that of the keys. No process starts, and this node need not run the horde.

    Raises ``StoreError``, ``BadArgument`` and ``NotRegistered``.
    """
    me = current_for_blocking("horde.stored_keys")
    timeout = check_timeout(timeout)
    _key(me, horde, (cls, None))
    _check_stored("stored_keys", cls)
    if not is_whole(limit, 1):
        raise BadArgument(f"limit={shown(limit)}; expected an int above 0")
    last = None if after is None else identity(after)
    return [*map(decode, _ask_table(me, horde, timeout, "keys", cls, last, limit))]


def process_of(horde: str, child: KeyedChild) -> Pid:
    """Wait for the process of a key, which starts if there is none. Raises as ``call``."""
    me = current()
    target = _Request(me, "call", horde, child, (), None, me.node.clock.now()).find(None, True)
    assert target is not None
    return target.pid


def _check_stored(function: str, cls: type) -> None:
    if hasattr(cls, "save_state"):
        raise BadArgument(
            f"horde.{function}: {cls.__qualname__} has save_state, so otpy does not know its table"
        )


def _ask_table(me: Process, horde: Name, timeout: float | None, *query: Any) -> Any:
    """Return the result of a method of the table, from the first node that has the store."""
    name, now = local_key(horde), me.node.clock.now
    until, why = now() + (inf if timeout is None else timeout), "no connected node runs it"
    while now() < until:
        words: list[str] = []
        for node in (me.node.name, *possible_hosts(me.node, "all")):
            try:
                left = max(0.0, until - now())
                word, value = gen_server.call(At(LOCATOR, node), ("table", name, *query), left)
            except CallExit as error:
                why = why if is_word(error.reason, NOPROC) else str(error)
                continue
            if word == "done":
                return value
            if word == "failed":
                raise StoreError(value)
            words.append(word)
        if "no_store" in words:
            raise BadArgument(f"the horde {name} has no store=")
        wait_until(me, lambda _: None, min(until, now() + HOST_PAUSE))
    raise StoreError(f"the store of the horde {name} was not reached: {why}")


def _key(me: Process, horde: Name, child: KeyedChild) -> Key:
    key = local_key(horde), identity(child)
    if me.node.router is None:
        find(me.node, horde)  # no other node can run it
    return key


class _Request:
    """A request that needs the router, because the process of its key is unknown or has ended."""

    def __init__(
        self,
        me: Process,
        function: str,
        horde: Name,
        child: KeyedChild,
        arguments: tuple[Any, ...],
        timeout: float | None,
        began: float,
    ) -> None:
        check_timeout(timeout)
        self.node, self.child, self.arguments = me.node, child, arguments
        self.key = _key(me, horde, child)
        self.called = ("horde", function, (horde, child, *arguments, timeout))
        self.deadline = None if timeout is None else began + timeout

    def left(self) -> float | None:
        """Return the seconds until the timeout."""
        return None if self.deadline is None else max(0.0, self.deadline - self.node.clock.now())

    def send(self, attempt: tuple[Target, CallExit] | None) -> Any:
        """Call the process, again and again while it is certain that none has handled the call."""
        while True:
            failed = None if attempt is None else self._unhandled_by(*attempt)
            target = self.find(failed, starts=True)
            assert target is not None
            if attempt is not None and target is failed:  # it runs, and has refused the request
                raise with_request(attempt[1], self.called) from None
            try:
                return gen_server.call(target.pid, self.arguments[0], self.left(), ONCE)
            except CallExit as error:
                attempt = target, error

    def stop(self, reason: Any, starts: bool) -> None:
        """Stop the process, or its successor if it moves meanwhile."""
        target = self.find(None, starts)
        while target is not None:
            try:
                return gen_server.stop(target.pid, reason, self.left())
            except CallExit as error:
                has_moved = is_shutdown(error.reason) or is_word(error.reason, NOPROC)
                if not has_moved and not self.has_ended(target, error):
                    raise with_request(error, self.called) from None
                target = self.find(target, starts)
        return None

    def find(self, failed: Target | None, starts: bool) -> Target | None:
        """Wait for the process of the key; ``failed`` has not handled the request."""
        request = ("find", self.key, self.child, failed, starts)
        try:
            answer = gen_server.call(router(self.node), request, self.left())
        except CallTimeout:
            error = NotHandledTimeout("timeout", self.called)
            why = cause(self.node, self.key)
            error.add_note(f"{described(self.key[0], self.child)} was not reached: {why}")
            raise error from None
        if answer is None or isinstance(answer, Target):
            return answer
        if is_tuple(answer) and answer[0] == MAILBOX_FULL:
            refused = NotHandled(answer, self.called)
            refused.final = True
            raise refused
        raise self._start_error(answer[1]) if is_tuple(answer) else ChildError(answer)

    def _start_error(self, reason: Any) -> StartError:
        error = start_error(reason)
        if not isinstance(error, AlreadyStarted):
            return error
        return StartError(
            reason,
            f"{described(self.key[0], self.child)} did not start, because {error.pid!r} has its "
            "name; the process of a key needs no name, or one of its own: name=lambda key: ...",
        )

    def has_ended(self, target: Target, error: CallExit) -> bool:
        """Return whether a request failed because its node was lost after the process had ended.

        The process has then never had the request, because its end would have failed it first.
        """
        if not (is_tuple(error.reason) and error.reason[:1] == ("nodedown",)):
            return False
        with suppress(CallExit):
            gen_server.call(router(self.node), ("sync",))  # it has been notified before the caller
        return target.ended

    def _unhandled_by(self, target: Target, error: CallExit) -> Target:
        """Return the target of a failed attempt if another one may follow, or raise the error."""
        with_request(error, self.called)
        if isinstance(error, NotHandled):
            if error.final:
                raise error from None
        elif not self.has_ended(target, error):
            raise maybe_handled(error) from error.__cause__
        return target
