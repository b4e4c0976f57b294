"""Messages that use the memory of the sender's arrays instead of a copy.

The sender may change an array as soon as the send has returned. So it waits until the message has
left. If it may not wait, or the peer reads slowly, the message gets a copy after all.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from otpy._distribution.codec.format import Buffer
from otpy._distribution.fragments import copied
from otpy._runtime._current import THREAD, running_loop, shares_thread
from otpy._runtime._wakeups import Wakeup
from otpy._runtime.node import Node
from otpy._runtime.offload import wait_until


class Loan(list[Buffer]):
    """The buffers of a message, some of which are views of the sender's memory."""

    slowest_rate = 50e6  # bytes a second: the sender waits as long as the message takes at this
    sent = False
    _wake: Callable[[], Any] | None = None

    def done(self) -> None:
        """Note that the last piece has been copied for the socket, and wake the sender."""
        self.sent = True
        if self._wake is not None:
            self._wake()

    def _on_done(self, wake: Callable[[], Any]) -> None:
        self._wake = wake
        if self.sent:
            wake()

    def settle(self, node: Node, lock: AbstractContextManager[Any], queued: bool) -> None:
        """Return when the message no longer needs the sender's memory. ``lock`` is the outbox's."""
        try:
            if queued:
                self._wait(node, sum(map(len, self)) / self.slowest_rate)
        finally:
            if not self.sent:
                copies = [copied(one) if isinstance(one, memoryview) else one for one in self]
                with lock:  # a piece may be being read from a view
                    self[:] = copies

    def _wait(self, node: Node, seconds: float) -> None:
        me = THREAD.proc
        if node.simulated or THREAD.deferred_sends is not None:
            return
        if me is not None and me.sched is not None:
            if me.sched is node.user and THREAD.pending_signals is None:
                wait_until(me, self._on_done, node.clock.now() + seconds)
        elif running_loop() is None and not shares_thread():
            done = Wakeup()
            self._on_done(done.wake)
            done.wait(seconds)


def lent(buffers: list[Buffer]) -> list[Buffer]:
    """Return the buffers of a message, as a ``Loan`` if there are views among them."""
    return Loan(buffers) if memoryview in map(type, buffers) else buffers
