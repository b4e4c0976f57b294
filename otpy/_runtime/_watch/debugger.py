"""Postpones timeouts while ``pdb`` or debugpy has paused the program.

otpy checks for a prompt only when a timeout expires, so other calls are not slowed down. It then
polls until the prompt has closed, and restarts the timeout. Leases and the deadline of a stop are
never postponed.

debugpy, the debugger of VS Code, may stop all threads at a breakpoint, so that none is left to see
the pause. But its engine, pydevd, numbers the pauses. If the number has changed since the last
check, otpy assumes that a pause has lasted until now. The node also checks once a second, so that a
pause that ended long ago does not prolong a timeout.
"""

import sys
import threading
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from otpy._runtime._watch.interrupt import stacks_from, top_frames

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process

# Relies on internals of CPython: pdb waits for commands inside a function named ``interaction``. If
# that changes, calls time out at a breakpoint. Check with tests/runtime/test_debugger.py.
#
# Relies on internals of pydevd: the debugger's ``_threads_suspended_single_notification``, which
# has the suspended threads and the number of the last pause. If that changes, calls time out at a
# breakpoint of debugpy. Check with tests/runtime/test_debugpy.py.

POLL_INTERVAL = 0.05  # seconds between two scans of all threads for a debugger prompt


class Pauses(NamedTuple):
    """The state of debugpy. The defaults are its state before the first pause."""

    last_ended: int = -1  # the number of the last pause that has ended
    threads: frozenset[int | None] = frozenset()  # the ids of the threads that are suspended now


NO_PAUSES = Pauses()


class Prompts:
    def __init__(self) -> None:
        self.threads: set[int] = set()  # the ids of the threads at a prompt in the latest scan
        self.scanned_at = -inf
        self.seen_at = -inf
        # The state of debugpy, and when a pause was last noticed. They are assigned together,
        # because debugpy may suspend a thread between any two lines.
        self.debugpy = (NO_PAUSES, -inf)


def is_prompt_open(node: "Node") -> bool:
    """Return whether another thread is at a ``pdb`` prompt.

    The current thread does not count, because the caller may be code that was typed at the prompt.
    """
    if node.simulated or "pdb" not in sys.modules:
        return False
    prompts, now = node.own(Prompts), node.clock.now()
    if now - prompts.scanned_at >= POLL_INTERVAL:
        prompts.threads = _threads_at_prompt()
        prompts.scanned_at = now
    if prompts.threads <= {threading.get_ident()}:
        return False
    prompts.seen_at = now
    return True


def _threads_at_prompt() -> set[int]:
    tops = top_frames()
    return {
        thread
        for thread, stack in zip(tops, stacks_from(tops.values()), strict=True)
        for frame in stack
        if frame.f_code.co_name == "interaction" and frame.f_globals.get("__name__") == "pdb"
    }


def check_debugpy(node: "Node") -> float:
    """Record any new pause of debugpy, and return when the latest one was noticed.

    A suspended thread gets ``-inf``, because it runs code that was typed into the debug console.
    The server that this code calls may be suspended too, so only the timeout can end the call.
    """
    if node.simulated or "pydevd" not in sys.modules:
        return -inf
    prompts = node.own(Prompts)
    before, noticed_at = prompts.debugpy
    pauses = _pauses()
    if pauses.threads or pauses != before:
        noticed_at = node.clock.now()
        prompts.debugpy = (pauses, noticed_at)
    return -inf if threading.get_ident() in pauses.threads else noticed_at


def _pauses() -> Pauses:
    try:
        state = sys.modules["pydevd"].get_global_debugger()._threads_suspended_single_notification
        threads = state._suspended_thread_id_to_thread.copy().values()
        return Pauses(state._last_resume_notification_time, frozenset(one.ident for one in threads))
    except AttributeError, TypeError:  # no debugger is running, or pydevd has changed
        return NO_PAUSES


def _last_paused_at(node: "Node") -> float:
    return max(node.own(Prompts).seen_at, check_debugpy(node))


def was_paused_within(node: "Node", seconds: float) -> bool:
    """Return whether a debugger has paused the program now, or within the last ``seconds``."""
    now = node.clock.now()  # read first, because debugpy may suspend this thread after the check
    return is_prompt_open(node) or now < _last_paused_at(node) + seconds


def postponed(me: "Process", timeout: float | None) -> float | None:
    """Return a later deadline if a debugger may have delayed a local call, or else None."""
    node = me.node
    is_own = me.pooled or (me.sched is not None and me.sched is not node.user)
    if not timeout or is_own or node.deadline.applies_to(me.pid):
        return None
    if not was_paused_within(node, timeout):
        return None
    return node.clock.now() + min(timeout, POLL_INTERVAL)


def seconds_left(node: "Node", began: float, timeout: float) -> float:
    """Return the seconds that remain of a call's timeout, for the call's next attempt.

    If the timeout has expired, it is counted anew from the last pause in a debugger.
    """
    now = node.clock.now()
    if now >= began + timeout:
        began = max(began, _last_paused_at(node))
    return max(0.0, began + timeout - now)
