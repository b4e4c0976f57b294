"""The parts of ``process`` that other modules of otpy use to wait and to receive."""

from collections.abc import Callable, Collection, Container, Iterable
from functools import partial
from itertools import islice
from typing import Any

from otpy._runtime._answer_index import (
    Cursor,
    Key,
    give_back,
    is_answer,
    message_of,
    remove_at,
    updated_index,
    version_of,
)
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_timeout
from otpy._runtime.mailbox import end_position
from otpy._runtime.marks import expects_exit
from otpy._runtime.process_state import RECEIVE, REPLY, Monitor, Process, Timed
from otpy._runtime.threads import HAS_GIL
from otpy.terms.errors import BadArgument, ReceiveTimeout
from otpy.terms.pid import Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_a, is_instant, type_of

READ_SINGLY = 64  # the first messages of a mailbox, read one at a time; later ones in batches
MAX_UNINDEXED = 8  # messages of a mailbox that a search for an answer reads without an index


def check_instant(value: object) -> None:
    if not is_instant(value):
        raise BadArgument(f"abs: {shown(value)}; expected an instant of process.monotonic_time()")


def sleep_until(me: Process, now: Callable[[], float], deadline: float, mode: int = REPLY) -> None:
    """Park ``me`` until ``now()`` reaches ``deadline``; yield once if it already has."""
    waited = False
    while now() < deadline:
        me.park(mode, None if deadline == float("inf") else deadline)
        waited = True
    if not waited:
        me.yield_now()


def pause_before_retry(seconds: float) -> None:
    """Sleep between two attempts to get an answer; a shutdown lets a callback go on."""
    me = current()
    now = me.node.clock.now
    sleep_until(me, now, now() + seconds)


class Awaiting:
    """Marks a ``receive`` as the wait for an answer, in which a shutdown ends no callback.

    ``refs`` are the monitors or requests of which one is to be answered.
    """

    __slots__ = ("_me", "_outer", "_refs")

    def __init__(self, me: Process, refs: Container[Ref]) -> None:
        self._me, self._refs, self._outer = me, refs, me.awaited

    def __enter__(self) -> None:
        self._me.awaited = self._refs

    def __exit__(self, *_: object) -> None:
        self._me.awaited = self._outer


@expects_exit
def _matches(item: Any, types: tuple[type, ...], where: Callable[[Any], bool] | None) -> bool:
    return (not types or is_a(item, types)) and (where is None or where(item))


@expects_exit
def scan(
    proc: Process, seen: int, types: tuple[type, ...], where: Callable[[Any], bool] | None
) -> tuple[bool, Any, int]:
    """Take the first match from position ``seen`` on: return (found, message, where to go on)."""
    if proc.limit is not None or proc.undo is not None:
        return _scan_guarded(proc, seen, types, where)
    mailbox = proc.mailbox
    taken = proc.taken
    if mailbox and not seen and where is None and (HAS_GIL or proc.sched is not None):
        kind = type_of(mailbox[0])  # the usual case, without the lock: see ``next_item``
        if (not types or kind is types[0]) and kind is not Timed and proc.taken == taken:
            proc.taken += 1
            return True, mailbox.popleft(), 0
    while seen < len(mailbox):
        if seen < READ_SINGLY:
            some: Iterable[Any] = (mailbox[seen],)
        else:
            # Access to the middle of a deque takes linear time. Batches that double in size keep
            # the whole scan linear in the number of messages passed over.
            with proc.owned:
                some = list(islice(mailbox, seen, 2 * seen))
        for item in some:
            message = item.message if type(item) is Timed else item
            matches = _matches(message, types, where)
            if proc.taken != taken:  # ``where`` or a signal handler took a message
                return scan(proc, 0, types, where)
            if matches:
                if _remove(proc, item, seen):
                    return True, message, seen
                return scan(proc, 0, types, where)
            seen += 1
    return False, None, seen


@expects_exit
def _scan_guarded(
    proc: Process, seen: int, types: tuple[type, ...], where: Callable[[Any], bool] | None
) -> tuple[bool, Any, int]:
    """Do as ``scan`` if a limit may drop messages meanwhile, or the receive may be undone."""
    while True:
        with proc.owned:
            taken, seen = proc.taken, max(seen, proc.dropped)
            start = seen - proc.dropped
            some = list(islice(proc.mailbox, start, 2 * start + 1))
        if not some:
            return False, None, seen
        for item in some:
            message = item.message if type(item) is Timed else item
            matches = _matches(message, types, where)
            if proc.taken != taken:  # ``where`` or a signal handler took a message
                seen = 0
                break
            if matches and _take(proc, item, seen):
                return True, message, seen
            seen += 1


def _take(proc: Process, item: Any, position: int) -> bool:
    """Remove an item that was seen at a position; return False if it has been dropped since."""
    older: list[Any] = []
    if proc.undo is not None:
        with proc.owned:
            older += islice(proc.mailbox, max(0, position - proc.dropped))
    if proc.limit is None:
        if not _remove(proc, item, position - proc.dropped):
            return False
    elif not proc.limit.take(item, position):
        return False
    if proc.undo is not None:
        proc.undo.append(partial(proc.put_back, item, older))
    return True


def _remove(proc: Process, item: Any, index: int) -> bool:
    with proc.owned:
        is_removed = remove_at(proc, index, item)
        proc.taken += is_removed
    return is_removed


def take_answer(
    proc: Process, keys: Collection[Key], types: tuple[type, ...], cursor: Cursor | None = None
) -> Any:
    """Take the oldest answer with one of the keys and types, or return None, without yielding.

    The cost does not depend on the other messages: see ``_answer_index.py``.
    """
    if not proc.mailbox:
        return None
    if len(proc.mailbox) > MAX_UNINDEXED:
        is_valid, position, item = _look_up(proc, keys, types, cursor or Cursor())
        if is_valid and item is None:
            return None
        if is_valid and _take(proc, item, position):
            return message_of(item)
    return scan(proc, 0, types, lambda message: is_answer(message, keys, types))[1]


def _look_up(
    proc: Process, keys: Collection[Key], types: tuple[type, ...], cursor: Cursor
) -> tuple[bool, int, Any]:
    """Return whether the mailbox has stayed as it was, and the answer's position and item."""
    with proc.owned:
        version = version_of(proc)
        index = updated_index(proc)
        try:
            at = index.find(proc.mailbox, keys, types, cursor)
            position, item = (0, None) if at is None else (proc.dropped + at, proc.mailbox[at])
        except IndexError:  # a signal handler or a destructor has taken a message
            return False, 0, None
        return give_back(proc, index, version), position, item


def receive_answer(
    keys: Collection[Key],
    types: tuple[type, ...],
    timeout: float | None = None,
    cursor: Cursor | None = None,
) -> Any:
    """Wait as ``process.receive`` does for what ``take_answer`` takes; None after ``timeout``."""
    timeout = check_timeout(timeout)
    me = current() if timeout == 0 else current_for_blocking("process.receive")
    deadline = None if timeout is None else me.node.clock.now() + timeout
    return wait_for(me, partial(take_answer, me, keys, types, cursor), deadline)


@expects_exit
def wait_for(me: Process, take: Callable[[], Any], deadline: float | None) -> Any:
    """Call ``take`` whenever messages arrive, until it returns one; None at ``deadline``."""
    waited = False
    if me.mailbox and me.turn_is_over():
        me.yield_now()
    while True:
        taken, seen = me.taken, end_position(me)
        if (message := take()) is not None:
            return message
        if deadline is not None and me.node.clock.now() >= deadline:
            if not waited:
                me.yield_now()  # a polling process must yield, or the sender never runs
            return None
        if me.taken == taken:  # else a signal handler took a message, and ``seen`` is too large
            me.park(RECEIVE, deadline, seen)
            waited = True


def receive_nowait(*types: type, where: Callable[[Any], bool]) -> Any:
    """Receive with a timeout of 0 and without yielding to other processes; for otpy's own code."""
    found, item, _ = scan(current(), 0, types, where)
    if not found:
        raise no_message(types, 0)
    return item


def no_message(types: tuple[object, ...], timeout: float | None) -> ReceiveTimeout:
    names = [kind.__name__ if isinstance(kind, type) else str(kind) for kind in types]
    wanted = ", ".join(names) or "any message"
    return ReceiveTimeout(f"no matching message ({wanted}) within {timeout} seconds")


def active_monitor(me: Process, ref: Ref) -> Monitor | None:
    """Return a monitor; None if it is over, or still a call or spawn request without a reply."""
    held = me.monitors.get(ref) if me.monitors else None
    return held if type(held) is Monitor else None
