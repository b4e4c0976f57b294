"""The thread executor: a process is a ``pykka.ThreadingActor`` with otpy's mailbox and loop."""

import contextvars
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

import pykka

from otpy._runtime._current import TASK_PROCESS, THREAD, has_gil
from otpy._runtime._ending.origins import ORIGIN, Origin
from otpy._runtime._ending.phases import LingeringWork
from otpy._runtime._wakeups import LOCKS_SPIN, WakeupLock, finish_wakeup, wakes_after_unlocking
from otpy._runtime.framework import JOINED, closing, on_thread
from otpy._runtime.marks import begins_process
from otpy._runtime.process_state import (
    ANY,
    RUNNING,
    Call,
    Internal,
    LoopInterface,
    Process,
    System,
    TracedCall,
    Undo,
)
from otpy._runtime.reports import class_of, code_name, outcome
from otpy._runtime.scheduler import TIMED_OUT
from otpy._runtime.thread_starter import NO_THREAD_RETRY, hand_to_starter
from otpy._system.clocks import own_cpu_clock
from otpy._system.futexes import grow_futex_table
from otpy._system.thread_locks import RLock, recover_from_thread_start
from otpy.terms.values import type_of

if TYPE_CHECKING:
    import asyncio

    from otpy._runtime.node import Node

# Relies on internals of CPython: the private methods of ``RLock`` (``_is_owned``, ``_release_save``
# and ``_acquire_restore``). If these change, sends and waits raise AttributeError. Check with
# tests/runtime/test_destructors.py and tests/distribution/test_mesh.py.
#
# Relies on internals of Pykka: the private methods of an actor's loop. If these change, processes
# on threads or supervised actors do not run. Check with tests/pykka_/test_pykka_child.py and
# tests/pykka_/test_actor_ref.py.


# Processes whose body has a thread or a task of its own. Locks protect their records.
#
# There are two locks. ``lock`` guards the record. It is a leaf: no other lock is taken under it.
# The process holds ``send_lock`` while it sends. Whoever kills it takes ``send_lock`` before
# announcing the death, so no send of the dead process is under way then, and nothing arrives after
# its ``Down``. ``put_from`` gives the same guarantee using only the receiver's ``lock``.
#
# A signal handler or a destructor may interrupt a thread that holds one of these locks, and wait
# for an answer that needs the lock. So the thread releases the locks while it sleeps
# (``LocksReleased``). ``THREAD.at`` is the other process whose record the thread locked last.

NOTHING = object()  # not None, which is a message like any other
HAS_GIL = has_gil()
PASSED = float("-inf")  # a deadline that has expired


class LockedProcess(Process):
    """A process whose state any thread may touch while it holds the lock."""

    __slots__ = ("began_with", "body_over", "lock", "owned", "send_lock", "sending")
    direct = True  # True if an answer may bypass ``submit``

    def __init__(self, node: "Node", pid: Any, fn: Callable[..., Any] | None, args: Any) -> None:
        super().__init__(node, pid, fn, args)
        self.lock: Any = RLock()  # a signal handler may run while it is held
        self.body_over = False  # pyright: ignore[reportIncompatibleVariableOverride]
        self.send_lock: Any = RLock()
        # Code that handles every kind of process uses the two locks under these names.
        self.owned, self.sending = self.lock, self.send_lock
        self.began_with: str | None = None  # its function or class, once it has ended in a term

    def forget_body(self) -> None:
        if self.term is not None:
            self.began_with = code_name(class_of(self))  # for the warning of ``leftovers.py``
        super().forget_body()

    def abandon(self) -> None:
        if self.waiting:
            self.wake()

    @wakes_after_unlocking
    def submit(self, signal: Internal) -> None:
        THREAD.at = self
        with self.lock:
            was_alive = self.alive
            effects = self.apply(signal)
            died = was_alive and not self.alive
        if LOCKS_SPIN:
            finish_wakeup()  # now, because sending the effects may wait for this process
        if died:
            self.node.delivery.emit_after_sends(self, effects)
        elif effects:
            self.node.delivery.emit(effects)

    @wakes_after_unlocking
    def submit_reply(self, tag: int, ok: bool, value: Any) -> None:
        """Do what ``submit`` does with a ``ReplySignal``."""
        THREAD.at = self
        with self.lock:
            self.take_reply(tag, ok, value)

    def send_lock_is_free(self) -> bool:
        free: bool = self.send_lock.acquire(blocking=False)
        if free:
            self.send_lock.release()
        return free

    def wait_for_sends(self) -> None:
        with self.send_lock:
            pass

    @wakes_after_unlocking
    def put(self, item: Any) -> None:
        THREAD.at = self
        with self.lock:
            if self.alive:
                self.append(item)

    @wakes_after_unlocking
    def put_many(self, items: list[Any]) -> None:
        THREAD.at = self
        with self.lock:
            self.extend(items)

    def put_directly(self, target: "LockedProcess", item: System) -> bool:
        return target.os_process is None and put_from(self, target, item)

    def next_item(self) -> Any:
        """Remove and return the oldest item of the mailbox; ``NOTHING`` if it is empty.

        A request becomes ``handling`` atomically, so it is answered whenever the process dies. Any
        other item is taken without the lock. Else the sender and this thread would soon wait for
        the lock in turn, and each item would cost two changes of threads. Without the GIL, or with
        a limit, all items need the lock, because other threads read the mailbox or remove from it.
        """
        mailbox, limit = self.mailbox, self.limit
        if not mailbox:
            return NOTHING
        if HAS_GIL and limit is None:
            item = mailbox[0]
            kind = type_of(item)  # a message's type may have no hash, so it is only compared
            request = kind is Call or kind is System or kind is TracedCall
            if not request and mailbox and mailbox[0] is item:  # no destructor has received it
                return mailbox.popleft()
        with self.lock:
            if not self.mailbox:
                return NOTHING
            item = self.mailbox.popleft()
            kind = type_of(item)
            if kind is Call or kind is System or kind is TracedCall:
                self.handling = item.from_
            if limit is not None:
                limit.uncount_first(item)
        if limit is not None:
            limit.settle()
        return item

    def has_unseen(self, seen: int) -> bool:
        return len(self.mailbox) > max(0, seen - self.dropped)

    def end(self, reason: Any) -> None:
        self.body_over = True
        with self.lock:
            effects = self.die(self.ending.exit_reason(reason))
        self.node.delivery.emit(effects)
        for at_work in (self.ending.work, self.part_of):
            if at_work is not None:
                at_work.over(self.pid)


@wakes_after_unlocking
def put_from(me: LockedProcess, target: LockedProcess, item: Any) -> bool:
    """Put an item from the current process into a mailbox; return False if the target is dead.

    This is the fast path between two processes of one node that have threads or tasks of their own.
    It needs no ``send_lock``, because it checks that the sender is alive while holding the target's
    lock. If the sender is killed after that check, the ``Down`` and any message that results from
    it need the same lock, and so arrive after the item.
    """
    THREAD.at = target
    with target.lock:
        if me.may_send and target.alive:
            target.append(item)
            return True
    if not me.may_send:
        me.raise_dead()
    return False


def was_interrupted(me: LockedProcess) -> bool:
    """Return whether this code interrupted its thread in work that other threads wait for."""
    if THREAD.pending_signals is not None or THREAD.waking is not None or me.lock._is_owned():
        return True
    if LOCKS_SPIN and (THREAD.defers_wakeup or THREAD.deferred_wakeup is not None):
        return True
    at = THREAD.at
    return at is not None and bool(at.lock._is_owned())


class LocksReleased:
    """Releases, while the thread sleeps, the locks that it held when it was interrupted.

    First it completes the wakeup and the sends that were interrupted. ``threading.Condition``
    releases an ``RLock`` by the same methods.
    """

    __slots__ = ("_held", "_me")

    def __init__(self, me: LockedProcess) -> None:
        self._me = me

    def __enter__(self) -> None:
        finish_wakeup()
        sched, THREAD.waking = THREAD.waking, None
        if sched is not None:
            sched.poller.wake()
        pending = THREAD.pending_signals
        if pending is not None:
            self._me.node.delivery.send_pending(pending)
        locks = [self._me.lock, self._me.send_lock]
        if THREAD.at is not None and THREAD.at is not self._me:
            locks.append(THREAD.at.lock)
        self._held = [(lock, lock._release_save()) for lock in locks if lock._is_owned()]

    def __exit__(self, *_: object) -> None:
        for lock, state in self._held:
            lock._acquire_restore(state)


class Parking(LockedProcess):
    """A process whose thread blocks on its wakeup lock until another thread releases that."""

    __slots__ = ()
    _wakeup_lock: WakeupLock  # held, except from a wakeup until the thread runs
    errands: tuple[Callable[[], None], ...] = ()  # see ``ThreadProcess.give_errand``

    def wake(self) -> None:
        if self.waiting:  # else a signal handler has just woken it
            self.waiting = RUNNING
            may_defer = LOCKS_SPIN and THREAD.defers_wakeup and THREAD.at is self
            if may_defer and THREAD.deferred_wakeup is None:
                THREAD.deferred_wakeup = self._wakeup_lock
            else:
                self._wakeup_lock.release()

    def runs_elsewhere(self) -> bool:
        if self.waiting != RUNNING or self.body_over or THREAD.proc is self:
            return False
        return self.node.stopping.caller is not self  # the caller waits until its node has stopped

    def interrupt_wait(self) -> None:
        """Wake a plain function that waits on a socket it owns; a callback may finish."""
        if self.server is None:
            self.node.resources.shut_down_sockets(self)

    def park(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        if self.errands and self.run_errands():
            return
        if self.ending.reason is not None:
            self.leave(mode)
        self.deadline = deadline
        with self.lock:
            # A signal handler may wait while another wait of this thread is interrupted. The outer
            # wait is woken afterwards, because a wakeup for it may have been consumed here.
            nested = self.waiting != RUNNING or self._wakeup_lock.acquire(False)
            self.waiting = mode  # set before the check, so that an item added after it wakes it
            leaves = self.ending.reason is not None and self.may_leave_in(mode)
            ready = leaves or not self.alive or self.reply is not None or self.errands
            if ready or (mode >= ANY and self.mailbox and self.has_unseen(seen)):
                deadline = PASSED
        if not was_interrupted(self):
            self._sleep(deadline)
        else:
            with LocksReleased(self):
                self._sleep(deadline)
        # If nobody has woken this wait, it has consumed a deferred wakeup of the outer one.
        if nested or (LOCKS_SPIN and self.waiting):
            with self.lock:
                self.waiting = RUNNING
                self._wakeup_lock.release()
        if not self.alive:
            self.raise_dead()

    def run_errands(self) -> bool:
        """Run the errands; return whether they have shifted the positions in the mailbox."""
        raise NotImplementedError

    def _sleep(self, deadline: float | None) -> None:
        if deadline is None:
            self._wakeup_lock.acquire()
            return
        left = 0.0 if deadline == PASSED else deadline - self.node.clock.now()
        if left > 0 and self._wakeup_lock.acquire(True, min(left, threading.TIMEOUT_MAX)):
            return
        with self.lock:
            if self.waiting:
                self.waiting = RUNNING
                return
        self._wakeup_lock.acquire()  # another thread woke it at the same instant: consume that

    def end(self, reason: Any) -> None:
        self.body_over = True
        resources = self.node.resources
        try:
            if self.pid in resources.table:
                resources.body_over(self)
        finally:
            LockedProcess.end(self, reason)
            if self.pid in resources.table:
                resources.body_over(self)  # for things that it was given at the last moment


class OsProcess(Protocol):
    """A child OS process that runs the code of a process, and ends with it."""

    os_pid: int
    stop_signal: int | None  # the signal with which it is asked to stop
    command: str | None  # the program that it runs for a ``Command``, without secrets
    command_pid: int | None

    @property
    def time_to_leave(self) -> float:
        """The seconds until an OS process that leaves has surely ended; 0 if it does not leave."""
        ...

    def notice(self, signal: object) -> None:
        """Kill the OS process or limit its time, if a signal to its otpy process requires that."""

    def leave(self) -> None:
        """Ask the OS process to end gracefully, and kill it if it takes too long."""

    def is_killable(self) -> bool:
        """Return False if it has a descendant that may not be signalled, as behind sudo."""
        ...

    def hold_up(self, work: LingeringWork) -> None:
        """Make ``work`` wait until this OS process has ended."""

    def abort(self, kind: str, message: str) -> None:
        """Ask the OS process to write its traceback and end with a ``Crash`` of these fields."""
        ...

    def poll_stack(self) -> list[str]:
        """Request the OS process's stack without waiting; return the previous request's result."""
        ...

    def usage(self) -> tuple[int, float] | None:
        """Return its resident bytes and its processor time in seconds; None if it has ended."""
        ...


class ThreadProcess(Parking):
    """A process with an OS thread of its own; an implicit one borrows an existing thread."""

    __slots__ = (
        "_wakeup_lock",
        "actor",
        "cpu_clock",
        "errands",
        "is_dispensable",
        "on_loop",
        "os_process",
        "thread",
        "undo",
    )
    kind = "thread"
    turn = 0  # constant, because the thread runs only this process (see ``interrupt.Target``)

    def __init__(self, node: "Node", pid: Any, fn: Callable[..., Any] | None, args: Any) -> None:
        super().__init__(node, pid, fn, args)
        self._wakeup_lock = WakeupLock()
        self._wakeup_lock.acquire()
        self.actor: ThreadActor | None = None
        self.thread: threading.Thread | None = None
        self.cpu_clock: int | None = None
        self.is_dispensable = False  # True if the work will be retried, so a stop need not wait
        self.os_process: OsProcess | None = None
        self.on_loop: asyncio.AbstractEventLoop | None = None  # ran when the thread became this
        self.errands = ()
        self.undo: Undo | None = None

    def give_errand(self, errand: Callable[[], None]) -> None:
        """Have the process call a function in its present or next wait; from any thread.

        Like a signal handler, the function may use otpy, and may end the wait with an exception.
        """
        with self.lock:
            if self.alive and errand not in self.errands:
                self.errands += (errand,)
                self.wake()

    def run_errands(self) -> bool:
        taken = self.taken
        while self.errands:
            with self.lock:
                errand, self.errands = self.errands[0], self.errands[1:]
            errand()
        return self.taken != taken

    @property
    def has_body(self) -> bool:
        return self.actor is not None

    def join_body(self, seconds: float) -> None:
        """Wait until no thread runs the code of this dead process, for ``seconds`` at most."""
        if self.thread is not None and self.thread is not threading.current_thread():
            self.thread.join(seconds)

    def give_up(self, reason: Any) -> None:
        """End the process as if its body were over, although its thread still sleeps in it."""
        LockedProcess.end(self, reason)
        self.node.orphans.drop(self.pid)

    def start(self) -> None:
        self.actor = ThreadActor(self)
        if hand_to_starter(self._start_unless_dead):
            return
        try:
            self.actor.begin()
            grow_futex_table()
        except BaseException as error:
            recover_from_thread_start(error)
            raise

    def _start_unless_dead(self) -> None:
        if self.alive:
            self.start()
            return
        self.actor = None
        self.end(self.reason)
        self.forget_body()
        self.node.orphans.drop(self.pid)

    @begins_process
    def run(self) -> None:
        THREAD.proc = self
        if self.node.has_elections:
            ORIGIN.set(Origin(self))
        error: BaseException | None = None
        try:
            if not self.alive:
                self.raise_dead()
            if self.server is not None:
                self.server.begin()
                self.serve(self.server)
            elif self.fn is not None:
                self.fn(*self.args)
        except BaseException as raised:  # noqa: BLE001 - any exception ends only this process
            error = raised
        if JOINED.framework is not None:
            JOINED.framework.close()
        reason = outcome(self, error)
        error = None  # its traceback refers to this frame, and so to everything the process had
        THREAD.proc = None
        if self.node.has_elections:
            # Drop the context's reference to this process, because the ``Thread`` object keeps the
            # context alive.
            ORIGIN.set(None)
        self.end(reason)
        self.forget_body()
        self.node.orphans.drop(self.pid)

    def serve(self, server: LoopInterface) -> None:
        if JOINED.framework is not None:
            server = on_thread(JOINED.framework, server)
        while self.alive:
            # ``leave`` makes the same check, but checking here saves a call for each message.
            if self.ending.reason is not None:
                self.leave()
            if self.mailbox and (item := self.next_item()) is not NOTHING:
                self.handled += 1
                self.timing = None
                server.handle(item)
            else:
                item = None  # let the last message be freed while the thread waits
                self.wait_idle(server)

    def wait_idle(self, server: LoopInterface) -> None:
        """Wait for an item; if the behaviour's idle timeout expires first, let it handle that."""
        clock = self.node.clock
        idle = server.idle_timeout
        deadline = None if idle is None else clock.now() + idle
        if idle is None or idle > 0:
            self.is_busy = False
            self.park(ANY, deadline)
            while self.errands and not self.mailbox:  # an errand does not restart the timeout
                self.park(ANY, deadline)
            self.timing, self.is_busy = None, True
        if deadline is not None and not self.mailbox and clock.now() >= deadline:
            server.handle(TIMED_OUT)


class ThreadActor(pykka.ThreadingActor):
    use_daemon_thread = True

    def __init__(self, proc: ThreadProcess) -> None:  # pyright: ignore[reportMissingSuperCall]
        self.proc: ThreadProcess | None = proc  # None once its body is over

    def __getattr__(self, name: str) -> Any:
        # Pykka's attributes take a fifth of a process's start, and otpy does not read them.
        if not name.startswith(("actor_", "_actor_")) or "actor_urn" in vars(self):
            raise AttributeError(name)
        super().__init__()
        if self.proc is None:
            self.actor_stopped.set()
        return getattr(self, name)

    def begin(self) -> None:
        """Start the thread; the actor does not enter ``pykka.ActorRegistry``."""
        self._start_actor_loop()

    def _actor_loop(self) -> None:
        proc = self.proc
        assert proc is not None
        proc.thread = threading.current_thread()
        # The thread asks for itself, because asking for a thread that ends may crash the program.
        proc.cpu_clock = own_cpu_clock()
        proc.run()
        self.proc = None  # the cycle would keep the thread's stack until a garbage collection
        if "actor_stopped" in vars(self):
            self.actor_stopped.set()


# The pooled executor: a behaviour borrows a thread of the pool while it has items to handle.
#
# Supervisors run this way. Their start functions are user code and may take any time, but each
# delays only its own supervisor. An idle supervisor holds no thread, so a node may have thousands.
#
# A lock guards the record, as for a process with a thread of its own. ``thread`` is the thread that
# works for the process now, None while it is idle. A wakeup of an idle process submits ``_work`` to
# the pool. Under the lock, finding the mailbox empty and giving up the thread is one atomic step.


class PooledProcess(ThreadProcess):
    """A process that runs on threads of the node's pool, one at a time."""

    __slots__ = ("_body_over", "_context", "_due", "_started")
    pooled = True

    def __init__(self, node: "Node", pid: Any, fn: Callable[..., Any] | None, args: Any) -> None:
        super().__init__(node, pid, fn, args)
        self._started = False
        self._context = contextvars.Context()
        self._due: list[contextvars.Context] = []  # has the context until a thread takes the work
        self._body_over: threading.Event | None = None

    @property
    def has_body(self) -> bool:
        return self.thread is not None

    def start(self) -> None:
        self._context = contextvars.copy_context()
        self._context.run(TASK_PROCESS.set, None)  # it does not run in the task that starts it
        self._due.append(self._context)
        self._submit_work()

    def runs_elsewhere(self) -> bool:
        return self.thread is not None and super().runs_elsewhere()

    def wake(self) -> None:
        if self.thread is not None:
            super().wake()
        elif self.waiting:
            self.waiting = RUNNING
            try:
                self._due.append(self._context)
                self._submit_work()
            except BaseException:  # Ctrl-C, maybe before the pool got the job
                self._submit_work()
                raise

    def abandon(self) -> None:
        if self.thread is not None:
            self._body_over = threading.Event()
        super().abandon()

    def join_body(self, seconds: float) -> None:
        if self._body_over is not None and self.thread is not threading.current_thread():
            self._body_over.wait(seconds)

    def _submit_work(self) -> None:
        try:
            self.node.pool.submit(self._take_work)
        except RuntimeError:
            if not self._started:
                raise  # the process that starts it gets the error
            if self.node.state == "running":
                self.node.timers.call_later(NO_THREAD_RETRY, self._submit_work)

    def _take_work(self) -> None:
        try:
            context = self._due.pop()
        except IndexError:
            return  # an interrupted wakeup has submitted two jobs, and the other came first
        context.run(self._work)

    @begins_process
    def _work(self) -> None:
        """Handle items until the mailbox is empty or the process has ended."""
        self.thread, self.cpu_clock = threading.current_thread(), own_cpu_clock()
        THREAD.proc = self
        error: BaseException | None = None
        try:
            if closing(self.node, self._serve_pending):
                THREAD.proc = None
                return
        except BaseException as raised:  # noqa: BLE001 - any exception ends only this process
            error = raised
        reason = outcome(self, error)
        error = None  # its traceback refers to this frame, and so to everything the process had
        THREAD.proc = None
        self.end(reason)
        self.forget_body()
        self.thread = None
        self.node.orphans.drop(self.pid)
        if self._body_over is not None:
            self._body_over.set()

    def _serve_pending(self) -> bool:
        """Handle the pending items; return True if the process is alive and idle afterwards."""
        server = self.server
        if server is None or not self.alive:
            return False
        if not self._started:
            self._started = True
            server.begin()
        while self.alive:
            self.leave()
            with self.lock:
                stays = self.alive and self.ending.reason is None
                if stays and not self.mailbox and server.idle_timeout is None:
                    self.waiting = ANY
                    self.is_busy = False
                    self.thread = None
                    # A copy, because the next thread may enter it before this one has left its own.
                    self._context = contextvars.copy_context()
                    return True
            item = self.next_item()
            if item is not NOTHING:
                self.handled += 1
                self.timing, self.is_busy = None, True
                server.handle(item)
            else:
                self.wait_idle(server)
        return False
