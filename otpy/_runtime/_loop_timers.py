"""otpy's timers on an event loop, which also fire while a test has frozen the loop's clock."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Protocol

from otpy._runtime._wakeups import call_from_thread
from otpy._system import clocks
from otpy._system.frozen_time import may_be_frozen

if TYPE_CHECKING:
    from otpy._runtime.node import Node

MAX_DIFFERENCE = 1.0  # seconds by which a loop's clock may differ from the real one


class LoopTimer(Protocol):
    """A timer whose callback runs on an event loop."""

    def cancel(self) -> None: ...


def call_later(
    node: "Node", loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[[], None]
) -> LoopTimer:
    """Do as ``loop.call_later``, but in real seconds. The timer may be lost if the node stops."""
    now = loop.time()
    if may_be_frozen() and is_frozen_time(node, now):
        return _NodeTimer(node, seconds, partial(call_from_thread, loop, callback))
    return loop.call_at(now + seconds, callback)


def is_frozen_time(node: "Node", loop_time: float) -> bool:
    """Return whether a loop's timer for this time would be wrong, so that the node must keep it."""
    has_timers = not node.simulated and node.state != "new"
    return has_timers and abs(loop_time - clocks.monotonic()) > MAX_DIFFERENCE


class _NodeTimer:
    def __init__(self, node: "Node", seconds: float, fire: Callable[[], None]) -> None:
        self._timers = node.timers
        self._ref = node.new_ref()
        self._timers.arm(node.clock.now() + seconds, self._ref, None, action=fire)

    def cancel(self) -> None:
        """Disarm the timer. A callback that is already on its way to the loop still runs."""
        self._timers.cancel(self._ref, 0.0)
