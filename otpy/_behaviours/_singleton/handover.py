"""Calls that keep waiting while a server is replaced: ``wait=True``, and calls built on it.

The calling process looks up the server and sends the request. It retries as long as each attempt
fails with proof that the request was not handled (``terms/handover.py``). A caller has only one
request in flight at a time, so its requests stay in order.
"""

from collections.abc import Callable
from typing import Any

from otpy._behaviours._methods import request_name
from otpy._behaviours._singleton.departure import Departures
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime._mistakes import name_hint
from otpy._runtime._watch.debugger import seconds_left
from otpy._runtime.arguments import check_flag, check_timeout
from otpy._runtime.delivery import answer_call
from otpy._runtime.mailbox import queue_length
from otpy._runtime.names import where
from otpy._runtime.process_state import From, Process
from otpy._runtime.reports import class_of
from otpy._runtime.waiting import sleep_until
from otpy.terms._doubling import Doubling
from otpy.terms.errors import (
    CallExit,
    MaybeHandled,
    NotHandled,
    NotHandledTimeout,
    maybe_handled,
    with_request,
)
from otpy.terms.handover import Proof, unhandled
from otpy.terms.names import At, Global
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text, pid_text, plain
from otpy.terms.reasons import NOPROC, is_word
from otpy.terms.values import INFINITE

PAUSES = Doubling(0.001, 0.05)  # seconds between two attempts
Attempt = Callable[[Any, Any, float | None, Any], Any]  # ``gen_server.call``
Find = Callable[[], Pid | At | None]


def decline(me: Process, from_: From, reason: Any) -> None:
    """Fail a call that no callback has seen, with a proof if the caller has asked for one."""
    answer_call(me, from_, False, unhandled(from_.tag, reason))


def call_name(attempt: Attempt, server: Any, request: Any, timeout: Any, wait: object) -> Any:
    check_flag("wait", wait)
    me = current_for_blocking("gen_server.call")
    called = ("gen_server", "call", (server, request, timeout))

    def find() -> Pid | At | None:
        return server if isinstance(server, At) else where(me, server)

    proof = Proof.HOLDER if isinstance(server, Global) else Proof.ANY
    return call_waiting(attempt, find, request, timeout, called, proof, not isinstance(server, Pid))


def call_waiting(
    attempt: Attempt,
    find: Find,
    request: Any,
    timeout: float | None,
    called: tuple[Any, ...],
    proof: Proof = Proof.ANY,
    has_successors: bool = True,
    began: float | None = None,
) -> Any:
    """Call the process that ``find`` returns, and its successors, until one has taken the request.

    Raises ``NotHandled`` or ``MaybeHandled``, which show ``called``. Either is also a
    ``CallTimeout`` if ``timeout`` has passed, since the call ``began``.
    """
    check_timeout(timeout)
    me = current()
    now = me.node.clock.now
    began = now() if began is None else began
    limit = INFINITE if timeout is None else timeout
    pause = PAUSES.first
    while True:
        try:
            dest = find()
            if dest is None:
                raise NotHandled(NOPROC)
            connected = is_connected(me, dest)
            if has_successors and not connected:
                raise NotHandled(("nodedown", dest.node))
            left = None if timeout is None else seconds_left(me.node, began, timeout)
            # A pid gets only one attempt, so make a plain call, which waits for the connection.
            return call_once(me, attempt, dest, request, left, proof if connected else 0)
        except NotHandled as error:
            if error.final or not has_successors:
                raise with_request(error, called) from None
            why = error.reason
        except MaybeHandled as error:
            raise with_request(error, called) from error.__cause__
        sleep_until(me, now, now() + min(pause, seconds_left(me.node, began, limit)))
        pause = PAUSES.after(pause)
        if not seconds_left(me.node, began, limit):
            raise _timed_out(me, called, timeout, why)


def is_connected(me: Process, dest: Pid | At) -> bool:
    """Return whether the node of ``dest`` is this one or connected; if not, begin to connect.

    Before the connection is up, it is not known whether that node gives proofs.
    """
    node = me.node
    if node.is_here(dest) or dest.node in node.connections.peers:
        return True
    if (router := node.router) is not None:
        router.reach(dest.node, lambda _: None)
    return False


def call_once(
    me: Process, attempt: Attempt, dest: Pid | At, request: Any, timeout: float | None, proof: int
) -> Any:
    """Make one attempt. Raises ``NotHandled`` or ``MaybeHandled``."""
    departures = me.node.own(Departures)
    ticket = departures.begin(me.node, dest)
    try:
        return attempt(dest, request, timeout, proof)
    except NotHandled:
        raise
    except CallExit as error:
        raise maybe_handled(error) from error.__cause__
    finally:
        departures.end(ticket)


def _timed_out(me: Process, called: tuple[Any, ...], timeout: float | None, why: Any) -> CallExit:
    error = NotHandledTimeout("timeout", called)
    error.add_note(f"No process took the request in {timeout} seconds; the last attempt: {why!r}")
    server, request, *_ = called[2]
    if called[0] == "gen_server" and is_word(why, NOPROC):
        error._hint = name_hint(me.node, server)
    note_timeout(me, None, server, request, timeout)
    return error


def note_timeout(me: Process, dest: Any, server: Any, request: Any, timeout: float | None) -> None:
    node = me.node
    target = node.procs.get(dest) if isinstance(dest, Pid) else None
    kind = None if target is None else class_of(target)
    node.counts.add("call_timeouts")
    node.events.emit(
        "call_timed_out",
        pid=pid_text(me.pid),
        server=pid_text(server) if type(server) is Pid else name_text(server),
        request=plain(request) if type(request) is str else request_name(request),
        seconds=timeout,
        queued=None if target is None else queue_length(target),
        **{"class": None if kind is None else class_name(kind)},
    )
