"""Timeouts that wait while a thread of the program is at the prompt of ``pdb``.

Only a timeout that has fallen due looks for the prompt, so other calls pay nothing. Such a timeout
then polls, and begins again when the prompt has closed. Leases and a stop's deadline do not wait.
"""

import sys
import threading
from math import inf
from typing import TYPE_CHECKING

from otpy.runtime._watch.interrupt import callers_of, top_frames

if TYPE_CHECKING:
    from otpy.runtime.node import Node
    from otpy.runtime.process_state import Process

# Relies on internals of CPython: pdb waits for commands inside a function named ``interaction``. If
# that changes, calls time out at a breakpoint. Check with tests/runtime/test_debugger.py.

POLL_INTERVAL = 0.05  # seconds between two looks at the stacks of all threads


class Prompts:
    """What one node has seen of the debugger."""

    def __init__(self) -> None:
        self.threads: set[int] = set()  # those that were at a prompt at the latest look
        self.looked_at = -inf
        self.seen_at = -inf


def is_prompt_open(node: "Node") -> bool:
    """Return whether another thread waits in ``pdb``. The caller may be code at the prompt."""
    if node.simulated or "pdb" not in sys.modules:
        return False
    prompts, now = node.own(Prompts), node.clock.now()
    if now - prompts.looked_at >= POLL_INTERVAL:
        prompts.threads = _threads_at_prompt()
        prompts.looked_at = now
    if prompts.threads <= {threading.get_ident()}:
        return False
    prompts.seen_at = now
    return True


def _threads_at_prompt() -> set[int]:
    return {
        thread
        for thread, top in top_frames().items()
        for frame in callers_of(top)
        if frame.f_code.co_name == "interaction" and frame.f_globals.get("__name__") == "pdb"
    }


def was_paused_within(node: "Node", seconds: float) -> bool:
    """Return whether a prompt is open, or one that was seen has closed within so many seconds."""
    return is_prompt_open(node) or node.clock.now() < node.own(Prompts).seen_at + seconds


def postponed(me: "Process", timeout: float | None) -> float | None:
    """Return a later deadline for a local call whose time is over; None if it must time out."""
    node = me.node
    is_own = me.pooled or (me.sched is not None and me.sched is not node.user)
    if not timeout or is_own or node.deadline.applies_to(me.pid):
        return None
    if not was_paused_within(node, timeout):
        return None
    return node.clock.now() + min(timeout, POLL_INTERVAL)


def seconds_left(node: "Node", began: float, timeout: float) -> float:
    """Return the time that is left for the next step of a call, whose last step may have waited."""
    now = node.clock.now()
    if now >= began + timeout:
        began = max(began, node.own(Prompts).seen_at)
    return max(0.0, began + timeout - now)
