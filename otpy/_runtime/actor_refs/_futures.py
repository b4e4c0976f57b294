"""Pykka futures that a coroutine can await without blocking its event loop."""

import threading
from collections.abc import Callable, Generator
from functools import partial
from typing import TYPE_CHECKING, Any

import pykka

from otpy._runtime._current import THREAD, running_loop, sync_code
from otpy._runtime._wakeups import Wakeup, finish_from_thread
from otpy._runtime.actor_refs._sending import sender
from otpy._runtime.offload import wait_until
from otpy._system.thread_locks import RLock
from otpy.terms.errors import CallExit, WouldBlockLoop
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    import asyncio


class AwaitableFuture(pykka.ThreadingFuture[Any]):
    """Pykka's own future, except that ``await`` lets the event loop go on.

    A future that Pykka derives, as in ``map``, is never set. It computes its value in ``get``, so
    ``await`` first waits for the futures that it is derived from.
    """

    def __init__(self) -> None:
        super().__init__()
        self._guard = RLock()
        self._is_settled = self._has_failed = False
        self._waiters: list[Callable[[], None]] = []
        self._sources: tuple[pykka.Future[Any], ...] | None = None  # None unless it is derived

    def set(self, value: Any | None = None) -> None:
        super().set(value)
        self._notify_waiters()

    def set_exception(self, exc_info: Any = None) -> None:
        super().set_exception(exc_info)
        self._has_failed = True
        self._notify_waiters()

    def set_get_hook(self, func: Any) -> None:
        super().set_get_hook(func)
        self._sources = ()

    def filter(self, func: Any) -> Any:
        return derived(super().filter(func), self)

    def join(self, *futures: "pykka.Future[Any]") -> Any:
        return derived(super().join(*futures), self, *futures)

    def map(self, func: Any) -> Any:
        return derived(super().map(func), self)

    def reduce(self, func: Any, *args: Any) -> Any:
        return derived(super().reduce(func, *args), self)

    def _notify_waiters(self) -> None:
        with self._guard:
            self._is_settled = True
            waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            waiter()

    def _when_settled(self, waiter: Callable[[], None]) -> None:
        with self._guard:
            if not self._is_settled:
                self._waiters.append(waiter)
                return
        waiter()

    def _forget(self, waiter: Callable[[], None]) -> None:
        """Remove a waiter that has given up, so that code which polls does not pile them up."""
        with self._guard:
            if not self._is_settled:
                self._waiters.remove(waiter)

    def wait(self, timeout: float | None) -> bool:
        """Block this thread until the future is set. Return False if the timeout passes first."""
        settled = Wakeup()
        self._when_settled(settled.wake)
        settled.wait(-1 if timeout is None else max(0.0, timeout))
        self._forget(settled.wake)
        return self._is_settled

    def _wait_on(self, loop: "asyncio.AbstractEventLoop") -> Generator[Any, None, bool]:
        """Wait until ``get`` will not block. Return False if it is known to raise."""
        if self._sources is not None:
            for source in self._sources:
                awaitable = source if isinstance(source, AwaitableFuture) else _followed(source)
                if not (yield from awaitable._wait_on(loop)):
                    return False
            return True
        settled = loop.create_future()
        wake = partial(finish_from_thread, settled)
        self._when_settled(wake)
        try:
            yield from settled
        finally:
            self._forget(wake)
        return not self._has_failed

    def __await__(self) -> Generator[Any, None, Any]:
        if (loop := running_loop()) is None:
            yield
        else:
            yield from self._wait_on(loop)
        return self.get()

    __iter__ = __await__


def derived(future: Any, *sources: "pykka.Future[Any]") -> Any:
    """Tell a future which others its hook reads, and in what order. Return the future."""
    future._sources = sources
    return future


def _followed(future: "pykka.Future[Any]") -> AwaitableFuture:
    """Return an awaitable copy of one of Pykka's own futures, which only a thread can wait for."""
    copy = AwaitableFuture()

    def follow() -> None:
        try:
            copy.set(future.get())
        except BaseException:  # noqa: BLE001 - the ``get`` of the awaiting code raises it again
            copy.set_exception()

    threading.Thread(target=follow, name="otpy-future", daemon=True).start()
    return copy


class Answer(AwaitableFuture):
    """A future whose ``get`` parks the waiting process instead of blocking its scheduler."""

    of: Pid | None = None  # the process that answers

    def get(self, *, timeout: float | None = None) -> Any:
        if self._sources is not None or self._is_settled:
            return super().get(timeout=timeout)
        check_may_block()
        me = sender()
        if me is None:
            self.wait(timeout)
        elif me.pid == self.of:
            raise CallExit("calling_self", ("pykka", "get", (self.of,)))
        else:
            deadline = None if timeout is None else me.node.clock.now() + timeout
            wait_until(me, self._when_settled, deadline)
        if not self._is_settled:
            raise pykka.Timeout(f"{timeout} seconds")
        return super().get(timeout=timeout)


def check_may_block() -> None:
    me = THREAD.proc
    on_loop = (me is None or me.sched is None) and running_loop() is not None
    if on_loop and sync_code() is None:
        raise WouldBlockLoop(
            "waiting for a pykka.Future would block the event loop of this thread; "
            "use ask(..., block=False) and await the future"
        )


def fail(future: "pykka.Future[Any]", error: Exception) -> None:
    future.set_exception((type(error), error, None))
