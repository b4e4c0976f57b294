"""Simulated threads, each with an identity and thread locals of its own, and simulated locks.

A thread process has a simulated thread, and so has a job of ``blocking``. Processes that share a
thread on a real node share one here, too: the green processes of a node, and its coroutines. Calls
from otpy itself get the real threads.
"""

import _threading_local
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

from otpy._runtime._current import THREAD, current_or_none, running_loop
from otpy._runtime.offload import start_offload
from otpy._runtime.process_state import REPLY, Interrupted, Process
from otpy._runtime.scheduler import GreenProcess, SimulatedThreadProcess
from otpy._simulation.sandbox import Sandbox, here, refuse

# Relies on internals of CPython: the sandbox replaces functions of the standard library, including
# private functions of threading, random and queue. If these change, a simulation fails to start, or
# uses real time, randomness or threads. Check with tests/simulation/test_sandbox.py and
# tests/simulation/test_sandbox_threads.py.

# Locks of a simulation. A process that waits for a lock is parked, so that the others run.
#
# Each contains a real lock, so it also works on real threads if it outlives its simulation. An
# example is the lock of a module that was first imported in a simulation.

_allocate = threading.Lock
FOREVER = float("inf")
Wake = Callable[[Callable[[], None]], None]
FEW_THREADS = 64  # threads before the first removal of those that have ended
Ask = Callable[[], Any]
_current_thread = threading.current_thread
_get_ident = threading.get_ident


def waiting_process(what: str) -> Process:
    """Return the current process, which has to wait.

    Raises ``NotSimulated`` in a coroutine and outside of processes, because nothing can wait there.
    """
    me = current_or_none()
    if not isinstance(me, GreenProcess):
        refuse(f"{what}, which would have to wait where nothing can,")
    return me


class SimulatedLock:
    """A ``threading.Lock()`` that was made in a simulation."""

    def __init__(self) -> None:
        self._lock = _allocate()
        self._waiting: dict[object, Wake] = {}

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Acquire the lock, as a real one does, with ``timeout`` in virtual seconds."""
        if not blocking and timeout != -1:
            raise ValueError("can't specify a timeout for a non-blocking call")
        if timeout < 0 and timeout != -1:
            raise ValueError("timeout value must be a non-negative number")
        if self._lock.acquire(False):
            return True
        if not blocking:
            return False
        sandbox = here()
        if sandbox is None:
            return self._lock.acquire(True, timeout)
        until = FOREVER if timeout == -1 else sandbox.now() + timeout
        me = waiting_process("a lock that is taken")
        while not self._lock.acquire(False):
            if sandbox.now() >= until:
                return False
            self._wait(me, sandbox, until)
        return True

    def _wait(self, me: Process, sandbox: Sandbox, until: float) -> None:
        ticket = object()
        try:
            with Interrupted(me):  # a destructor may want the lock in the midst of a call
                start_offload(me, partial(self._waiting.__setitem__, ticket))
                while me.reply is None and sandbox.now() < until:
                    me.park(REPLY, None if until == FOREVER else until)
        finally:
            self._waiting.pop(ticket, None)

    def release(self) -> None:
        self._lock.release()
        # Wake every waiting process. If only one were woken and then ended, the others would hang.
        for wake in list(self._waiting.values()):
            wake(lambda: None)

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    def locked(self) -> bool:
        return self._lock.locked()

    def _at_fork_reinit(self) -> None:
        """Release the lock in a forked child. Imported modules register this method with ``os``."""
        self._lock = _allocate()
        self._waiting.clear()


class SimulatedRLock:
    """A ``threading.RLock()`` that was made in a simulation; a process or else a thread owns it."""

    def __init__(self) -> None:
        self._block = SimulatedLock()
        self._owner: Any = None
        self._count = 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self._is_owned():
            self._count += 1
            return True
        if not self._block.acquire(blocking, timeout):
            return False
        self._owner, self._count = _me(), 1
        return True

    def release(self) -> None:
        if not self._is_owned():
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._owner = None
            self._block.release()

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    # Methods that ``threading.Condition`` calls.

    def locked(self) -> bool:
        return self._block.locked()

    def _is_owned(self) -> bool:
        return self._owner is not None and self._owner == _me()

    def _release_save(self) -> tuple[int, Any]:
        saved = (self._count, self._owner)
        self._count, self._owner = 0, None
        self._block.release()
        return saved

    def _acquire_restore(self, saved: tuple[int, Any]) -> None:
        self._block.acquire()
        self._count, self._owner = saved

    def _at_fork_reinit(self) -> None:
        """Release the lock in a forked child. ``logging`` calls this for a handler's lock."""
        self._block = SimulatedLock()
        self._owner, self._count = None, 0


def _me() -> Any:
    me = current_or_none() if here() is not None else None
    return me.pid if me is not None else threading.get_ident()


class SimulatedThread(threading.Thread):
    """The result of ``threading.current_thread()`` in a process of a simulation."""

    def __init__(self, number: int, name: str, alive: Callable[[], bool]) -> None:
        super().__init__(name=name, daemon=True)
        self._number = number
        self._alive = alive

    def __repr__(self) -> str:
        return f"<SimulatedThread({self.name}, {self._number})>"

    @property
    def ident(self) -> int:
        return self._number

    @property
    def native_id(self) -> int:
        return self._number

    def is_alive(self) -> bool:
        """Return whether the thread's process is alive; if it is shared, whether its node runs."""
        return self._alive()

    def start(self) -> None:
        raise RuntimeError(f"{self!r} runs: it stands for a process")

    def join(self, timeout: float | None = None) -> None:
        raise RuntimeError(f"cannot join {self!r}: it stands for a process; monitor that")


def _stands_for() -> tuple[Any, str, Callable[[], bool]] | None:
    """Return the thread that the calling code would have on a real node.

    The result is its key, its name and a function that returns whether it is alive. It is None if
    the caller is neither a process nor in the event loop of a node.
    """
    me = current_or_none()
    if isinstance(me, SimulatedThreadProcess):
        return me.pid, repr(me.pid), lambda: me.alive
    if isinstance(me, GreenProcess):
        node, shared = me.node, "green"
    elif THREAD.node is not None and running_loop() is not None:
        node, shared = THREAD.node, "loop"
    else:
        return None
    return (node, shared), f"otpy-{shared}-{node.name}", lambda: node.state == "running"


def _thread(sandbox: Sandbox) -> threading.Thread:
    stands = _stands_for()
    if stands is None:
        return _current_thread()
    key, name, alive = stands
    threads = sandbox.threads
    found: threading.Thread | None = threads.get(key)
    if found is None:
        if len(threads) >= sandbox.many_threads:
            for old in [old for old, thread in threads.items() if not thread.is_alive()]:
                del threads[old]
            sandbox.many_threads = max(FEW_THREADS, 2 * len(threads))
        found = threads[key] = SimulatedThread(next(sandbox.thread_numbers), name, alive)
    return found


def _identity(sandbox: Sandbox) -> int:
    thread = _thread(sandbox)
    return thread.ident if isinstance(thread, SimulatedThread) else _get_ident()


def is_own(caller: FrameType) -> bool:
    return str(caller.f_globals.get("__name__")).startswith("otpy.")


def _asked(real: Ask, simulated: Callable[[Sandbox], Any], besides: str = "") -> Ask:
    """Return a function that calls ``simulated(sandbox)`` in a simulation, and else ``real()``.

    It also calls ``real()`` for otpy itself and for the module ``besides``.
    """

    def either() -> Any:
        sandbox = here()
        if sandbox is None:
            return real()
        caller = sys._getframe(1)
        if is_own(caller) or caller.f_globals.get("__name__") == besides:
            return real()
        return simulated(sandbox)

    return either


class _Local:
    """The replacement of ``threading.local`` while a simulation runs, also as a base class.

    In a simulation it is the version in pure Python, which keeps a dict for each
    ``current_thread()``, simulated or real.
    """

    def __init__(self, real: Any) -> None:
        self._real = real

    def _kind(self, caller: FrameType) -> Any:
        return self._real if here() is None or is_own(caller) else _threading_local.local

    def __call__(self, *args: Any, **options: Any) -> Any:
        return self._kind(sys._getframe(1))(*args, **options)

    def __mro_entries__(self, bases: tuple[Any, ...]) -> tuple[Any, ...]:
        return (self._kind(sys._getframe(1)),)

    def __instancecheck__(self, value: Any) -> bool:
        return isinstance(value, (self._real, _threading_local.local))

    def __subclasscheck__(self, kind: type) -> bool:
        return issubclass(kind, (self._real, _threading_local.local))

    def __or__(self, other: Any) -> Any:
        return self._real | other

    def __ror__(self, other: Any) -> Any:
        return other | self._real


def threads() -> Iterator[tuple[Any, str, Any]]:
    """Yield the names to replace, each as (owner, name, new value)."""
    current = _asked(_current_thread, _thread)
    yield threading, "current_thread", current
    yield _threading_local, "current_thread", current
    # ``threading`` itself uses the identity as the key of a real thread.
    yield threading, "get_ident", _asked(_get_ident, _identity, "threading")
    yield threading, "get_native_id", _asked(threading.get_native_id, _identity, "threading")
    yield threading, "local", _Local(threading.local)
    real: Any = getattr(time, "pthread_getcpuclockid", None)
    if real is not None:  # an id that is not a real thread's crashes the program

        def clock(ident: int) -> int:
            if here() is not None:
                refuse("time.pthread_getcpuclockid")
            return int(real(ident))

        yield time, "pthread_getcpuclockid", clock
