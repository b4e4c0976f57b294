"""The limit of a mailbox: ``max_queue`` and ``overflow``.

A sender takes one of the ``size`` places before it delivers, and the process frees the place when
it takes the message. So the sender's thread decides, even if the receiver is a green process whose
scheduler is busy. A freed place goes to the sender that has waited longest. With "drop_oldest"
nothing is decided in advance: the message enters, and the oldest one leaves.

``lock`` guards the places and the waiters. The queues of counted messages belong to the owner of
the process record. Waiters are woken, and callers answered, when no lock is held.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Literal, NamedTuple, get_args

from otpy._runtime._answer_index import remove_at
from otpy._runtime._current import THREAD, may_wait, shares_thread
from otpy._runtime._wakeups import wakes_after_unlocking
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import BYPASSING, commonest, newest
from otpy._runtime.offload import wait_until
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import (
    Call,
    Cast,
    Overflowed,
    Process,
    behaviour_of,
    failed_call,
)
from otpy._runtime.reports import called, class_of, first_function, name_of, note_crash
from otpy._runtime.threads import NOTHING, LockedProcess
from otpy._system.thread_locks import RLock
from otpy.terms._overflow import admission
from otpy.terms.errors import BadArgument, Busy
from otpy.terms.handover import unhandled
from otpy.terms.plain import class_name, name_text
from otpy.terms.reasons import MAILBOX_FULL, NOPROC
from otpy.terms.signals import ReplySignal, Signal
from otpy.terms.texts import shown
from otpy.terms.values import is_whole, type_of

LOG = logger("otpy.process")
Overflow = Literal["wait", "refuse", "drop_oldest", "exit"]
REPORT_INTERVAL = 5.0  # seconds without a lost message after which the problem has ended
AWAITED_SEND = "await aio.sending(gen_server.cast, server, request), or the same with process.send"
UNBOUNDED = 1 << 62
Waiter = Callable[[int], None]  # gets the number of places that it may use


class LimitOptions(NamedTuple):
    max_queue: int
    overflow: Overflow


def limit_options(
    max_queue: Any, overflow: Any, default: LimitOptions | None = None
) -> LimitOptions | None:
    """Check the options of a start or a class, which override ``default``; None for no limit."""
    if max_queue is None and overflow is None:
        return default
    if default is not None:
        max_queue = default.max_queue if max_queue is None else max_queue
        overflow = default.overflow if overflow is None else overflow
    if overflow is not None and not (type(overflow) is str and overflow in get_args(Overflow)):
        raise BadArgument(
            f"overflow={shown(overflow)}; expected 'wait', 'refuse', 'drop_oldest' or 'exit'"
        )
    if max_queue is None:
        raise BadArgument(f"overflow={overflow!r} needs a limit; add max_queue=")
    if not is_whole(max_queue, 1):
        raise BadArgument(f"max_queue={shown(max_queue)}; expected a number of messages, 1 or more")
    chosen: Any = overflow or "wait"
    return LimitOptions(max_queue, chosen)


def limit_of(proc: Process) -> "Limit":
    with proc.owned:
        if proc.limit is None:
            proc.node.delivery.limited = True
            proc.limit = Limit(proc)
        return proc.limit


def detach_limit(dead: Process) -> None:
    """Break the reference cycle between a process that has ended and its limit, if it has one.

    A sender on another thread may have just seen that there is a limit, so None cannot take its
    place. The limit of a dead stand-in does, which fails each call as the old one would.
    """
    if dead.limit is not None:
        stand_in = LockedProcess(dead.node, dead.pid, None, ())
        stand_in.alive = False
        dead.limit = Limit(stand_in)


def limit_own(me: Process, options: LimitOptions) -> None:
    me.node.delivery.remote_limits.announce(me, options)
    limit_of(me).set(options)


def bypasses(item: Any) -> bool:
    return issubclass(type_of(item), BYPASSING)


def must_wait(me: Process) -> bool:
    """Return whether a sender waits for room. otpy's own servers do not: others wait for them."""
    own = me.pooled or (me.sched is not None and me.sched is not me.node.user)
    return not own and THREAD.pending_signals is None


def check_can_wait(receiver: str, remedy: str = AWAITED_SEND) -> None:
    if not may_wait():
        raise Busy(
            f"the mailbox of {receiver} is full, and a coroutine cannot wait here; use {remedy}"
        )


class Limit:
    def __init__(self, proc: Process) -> None:
        self.proc = proc
        self.size = UNBOUNDED
        self.overflow: Overflow = "refuse"
        self.on_lost: Callable[[Any], None] | None = None  # gets each refused or dropped message
        self.seal: Callable[[Any], Any] | None = None  # copies an item in its sender; may raise
        # This gets each message with its sender, if that is a process of this node.
        self.on_arrival: Callable[[Any, Process | None], None] | None = None
        self.own_items: list[Any] | None = None  # collects what the process sends to itself
        self.lock: Any = proc.lock if isinstance(proc, LockedProcess) else RLock()
        self.is_holding = False  # True if the process calls ``settle_held`` after each item
        self.used = 0  # places of the messages that are counted or on their way
        self.waiters: OrderedDict[Any, tuple[Waiter, bool]] = OrderedDict()  # True: keep its place
        self.remote: dict[Any, int] = {}  # see ``remote_limits.py``
        self._counted: deque[Any] = deque()  # the messages of the mailbox that have a place
        self._held: deque[Any] = deque()  # the same of ``Process.held``
        self._in_hand: Any = NOTHING  # taken by a behaviour that may hold it
        self._freed = 0  # places that ``settle`` has yet to pass on
        self._posted: tuple[Callable[[], None], deque[Any]] | None = None  # to the scheduler, last
        self._ending = self._ended = False  # because of "exit"
        self._lost = 0  # messages since the problem began

    def set(self, options: LimitOptions) -> None:
        """Change the limit. Messages that arrived before there was one take no place."""
        with self.lock:
            self.size, self.overflow = options
        self._release(0)

    @property
    def is_full(self) -> bool:
        return self.overflow in ("wait", "refuse") and self.used >= self.size

    @property
    def only_seals(self) -> bool:
        """True if a call needs no place, so that it may bypass ``send`` once it is ``sealed``."""
        return self.seal is not None and self.size == UNBOUNDED and self.on_arrival is None

    # The sender's side.

    def sealed(self, me: Process, request: Any) -> Any:
        """Return a request in the form in which it enters the mailbox. Raises ``NotSendable``."""
        if self.seal is None or not must_wait(me):  # otpy's own servers get no error
            return request
        return self.seal(Cast(request)).request

    def send(self, me: Process, item: Any, deadline: float | None = None) -> None:
        """Deliver an item of the current process; drop it if ``deadline`` passes in the wait."""
        counts = not bypasses(item)
        if self.seal is not None and counts and must_wait(me):  # otpy's own servers get no error
            item = self.seal(item)
        if me is self.proc:
            me.note_own_item(item)
        if counts and not self._reserve():
            if self.overflow != "wait":
                self._refuse(item)
                if not me.may_send:
                    me.raise_dead()
                if issubclass(type_of(item), Call) and me.turn_is_over():
                    me.yield_now()  # or a caller that retries would starve the server
                return
            if me is self.proc or not must_wait(me):
                self._reserve(anyway=True)
            elif not self._wait(me, deadline):
                return
        with me.sending:
            if not me.may_send:
                lost = None
            elif counts:
                lost = self._enter(item, me)
            else:
                self.proc.put(item)
                return
        if lost is None:
            self._release(counts)
            me.raise_dead()
        self._discard(lost)

    def offer(self, item: Any) -> None:
        """Deliver an item whose sender cannot wait. With "wait" it may exceed the limit."""
        if bypasses(item):
            self.proc.put(item)
        elif self._reserve(anyway=self.overflow == "wait"):
            self._discard(self._enter(item))
        else:
            self._refuse(item)

    def offer_timed(self, item: Any, periodic: bool) -> None:
        """Deliver a timer's message. With "wait" it comes late, and an interval skips a turn."""
        if self.overflow != "wait" or bypasses(item):
            self.offer(item)
        elif not periodic:
            self.when_free(object(), lambda _: self._discard(self._enter(item)))
        elif self._reserve():
            self._discard(self._enter(item))

    def when_free(self, key: Any, waiter: Waiter, keep: bool = True) -> None:
        """Call ``waiter`` when it is its turn for a place, which stays taken if ``keep`` is set."""
        with self.lock:
            self.waiters[key] = (waiter, keep)
        self._release(0)

    def _reserve(self, anyway: bool = False) -> bool:
        """Take a place if there is one. A dead process refuses nothing: its callers get noproc."""
        with self.lock:
            full = admission(self.used, self.size, self.overflow) in ("wait", "refuse")
            if (full or self._ending) and not anyway and self.proc.alive:
                self._ending = self._ending or self.overflow == "exit"
                return False
            self.used += 1
            return True

    def _wait(self, me: Process, deadline: float | None) -> bool:
        """Wait for a place; return False if ``deadline`` has passed first."""
        check_can_wait(called(self.proc))
        key, asked = object(), False

        def ask(done: Callable[[], None]) -> None:
            nonlocal asked
            asked = True
            self.when_free(key, lambda _: done())

        try:
            wait_until(me, ask, deadline)
        except BaseException:  # the sender was ended or cancelled
            if asked and self._has_place(key):
                self._release(1)
            raise
        return self._has_place(key)

    def _has_place(self, key: Any) -> bool:
        with self.lock:
            return self.waiters.pop(key, None) is None

    def _enter(self, item: Any, sender: Process | None = None) -> list[Any]:
        """Deliver an item that has a place, from any thread; return the items that are lost."""
        if self.on_arrival is not None:
            self.on_arrival(item, sender)
        proc = self.proc
        sched = proc.sched
        if isinstance(proc, LockedProcess):
            THREAD.at = proc
        if sched is None or sched is THREAD.sched:
            return self._append((item,))
        with self.lock:
            # Items join the last batch only while no signal was posted after it, to keep the order.
            if self._posted is None or not sched.was_posted_last(self._posted[0]):
                batch = deque((item,))
                self._posted = (partial(self._arrive, batch), batch)
                sched.post(None, self._posted[0])
                return []
            batch = self._posted[1]
            batch.append(item)
            if self.overflow != "drop_oldest" or len(batch) <= self.size:
                return []
            self.used -= 1
            return [batch.popleft()]

    def _arrive(self, batch: deque[Any]) -> None:
        """Deliver the items of other threads, on the scheduler's thread."""
        with self.lock:
            if self._posted is not None and self._posted[1] is batch:
                self._posted = None
        self._discard(self._append(batch))

    @wakes_after_unlocking
    def _append(self, items: Iterable[Any]) -> list[Any]:
        proc = self.proc
        with proc.owned:
            if not proc.alive:
                return list(items)
            for item in items:
                self._counted.append(item)
                proc.append(item)
            return self._trim()

    def _trim(self) -> list[Any]:
        """Drop the oldest items beyond the limit, and return them. Called by the owner."""
        proc = self.proc
        lost: list[Any] = []
        if self.overflow != "drop_oldest" or self._in_hand is not NOTHING:
            return lost
        while len(self._held) + len(self._counted) > self.size:
            if self._held and proc.held:
                lost.append(self._held.popleft())
                _remove(proc.held, lost[-1])
            else:
                lost.append(self._counted.popleft())
                if (index := _index_of(proc.mailbox, lost[-1])) is not None:
                    remove_at(proc, index, lost[-1])
                proc.dropped += 1
        with self.lock:
            self.used -= len(lost)
        return lost

    # Messages that are lost.

    def _refuse(self, item: Any) -> None:
        if not self._ending:
            self._discard([item])
            return
        self.end(item)
        self._fail([item], (MAILBOX_FULL, self.size))

    def end(self, *arriving: Any) -> None:
        """End the process because its mailbox is full, from any thread."""
        proc, reason = self.proc, (MAILBOX_FULL, self.size)
        with self.lock:
            first, self._ended = not self._ended, True
        if first:
            # Nothing arrives if the messages wait elsewhere, as the casts to a key do.
            kind = f"; the commonest is {commonest(proc, *arriving)}" if arriving else ""
            text = "Process %s ends, because its mailbox is full (max_queue=%d)%s"
            LOG.error(text, described(proc), self.size, kind)
            note_crash(proc, reason, None, None)
            proc.submit(Overflowed(proc.pid, reason))

    def _discard(self, items: list[Any]) -> None:
        """Fail the calls among items that the process will never get, and report the loss."""
        if not items:
            return
        if not self.proc.alive:
            self._fail(items, NOPROC)
            return
        with self.lock:
            first, self._lost = not self._lost, self._lost + len(items)
        if first:
            self.proc.node.timers.call_later(0.0, partial(self._report, 0))
        self._fail(items, (MAILBOX_FULL, self.size))

    def _fail(self, items: list[Any], reason: Any) -> None:
        proc = self.proc
        failed: list[Signal] = []
        for item in items:
            if issubclass(type_of(item), Call):
                from_ = item.from_
                if reason is NOPROC:
                    failed.append(failed_call(from_, unhandled(from_.tag, reason), proc.pid))
                else:
                    why = unhandled(from_.tag, reason, final=True)
                    failed.append(ReplySignal(from_.pid, from_.ref, False, why))
            elif self.on_lost is not None:
                self.on_lost(item)
        proc.node.delivery.emit(failed)
        if shares_thread():
            proc.node.disposal.free(items)

    def _report(self, before: int) -> None:
        """Report the messages lost so far, or end the problem if there were as many ``before``."""
        proc = self.proc
        with self.lock:
            lost = self._lost
            if lost == before:
                self._lost = 0
        subject = name_text(name_of(proc)) or first_function(proc) or "a process"
        if proc.name is None and behaviour_of(proc).instance_name is not None:
            # Report under the class's name, because there are too many instances for a metric.
            subject = class_name(class_of(proc))
        problem = Problem(proc.node, LOG, MAILBOX_FULL, subject, outlives=True)
        verb = "dropped" if self.overflow == "drop_oldest" else "refused"
        mailbox = f"The mailbox of {described(proc)}"
        loss = f"has {verb} {lost} message{'' if lost == 1 else 's'}"
        if lost == before:
            problem.clear(f"{mailbox} {loss} in all")
            return
        problem.report(
            f"{mailbox} is full (max_queue={self.size}) and {loss} so far. Send less, handle "
            "messages faster, or use overflow='wait'"
        )
        proc.node.timers.call_later(REPORT_INTERVAL, partial(self._report, lost))

    # The receiver's side. It uncounts or keeps an item under the lock, then passes free places on.

    def take(self, item: Any, position: int) -> bool:
        """Remove an item that was seen at a position; return False if it has been dropped since."""
        proc = self.proc
        with proc.owned:
            mailbox = proc.mailbox
            indices = range(max(0, position - proc.dropped), len(mailbox))
            index = next((index for index in indices if mailbox[index] is item), None)
            if index is None or not remove_at(proc, index, item):
                return False
            proc.taken += 1
            self.uncount(item, len(mailbox) - index)
        self.settle()
        return True

    def uncount(self, item: Any, behind: int) -> None:
        """Note that the process has taken an item that had at most ``behind`` newer ones."""
        if not bypasses(item) and _remove(self._counted, item, len(self._counted) - behind - 1):
            self._freed += 1

    def uncount_first(self, item: Any) -> None:
        self._freed += self._in_hand is not NOTHING
        self._in_hand = NOTHING
        if self._counted and self._counted[0] is item:
            self._counted.popleft()
            if self.is_holding:
                self._in_hand = item
            else:
                self._freed += 1

    def keep(self, item: Any) -> None:
        """Let the item that was just taken keep its place, because the process holds it."""
        if self._in_hand is item:
            self._in_hand = NOTHING
            self._held.append(item)

    def put_back(self) -> None:
        self._counted.extendleft(reversed(self._held))
        self._held.clear()

    def settle(self) -> None:
        """Pass on the places that the process has freed. Called by the process, without a lock."""
        freed, self._freed = self._freed, 0
        if freed:
            self._release(freed)

    def settle_held(self) -> None:
        """Do as ``settle`` when a behaviour that holds its messages has dealt with one."""
        with self.proc.owned:
            self._freed += self._in_hand is not NOTHING
            self._in_hand = NOTHING
            lost = self._trim()
        self._discard(lost)
        self.settle()

    def _release(self, places: int) -> None:
        """Free places, and give them to the waiters in their order."""
        woken: list[tuple[Waiter, int]] = []
        with self.lock:
            self.used -= places
            waiters = self.waiters
            while waiters and (
                self.used < self.size or self.overflow != "wait" or not self.proc.alive
            ):
                share = max(1, (self.size - self.used) // len(waiters))
                waiter, keep = waiters.popitem(last=False)[1]
                self.used += keep
                woken.append((waiter, share))
        for waiter, share in woken:
            waiter(share)

    def close(self) -> None:
        """Let the waiting senders go on, because the process has died. Called by the owner."""
        self._counted, self._held = deque(), deque()
        self.proc.node.kernel.post(None, self._closed)

    def _closed(self) -> None:
        self._release(0)
        self.proc.node.delivery.remote_limits.closed(self)


def _index_of(items: deque[Any], item: Any, earliest: int = 0) -> int | None:
    """Return the first index of an object, which is not before ``earliest``, comparing none."""
    start = earliest if earliest > len(items) // 2 else 0  # a deque is quick only at its ends
    for index, one in enumerate(newest(items, len(items) - start) if start else items, start):
        if one is item:
            return index
    return None


def _remove(items: deque[Any], item: Any, earliest: int = 0) -> bool:
    index = _index_of(items, item, earliest)
    if index is not None:
        del items[index]
    return index is not None


def described(proc: Process) -> str:
    """Return a process with its code, because a pid alone does not say what is overloaded."""
    return f"{called(proc)} ({first_function(proc) or proc.kind})"
