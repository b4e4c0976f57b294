"""Waits until the servers of a node have handled their casts, without stopping any of them.

The servers are only observed, so a cast costs nothing more for it. They keep running meanwhile, and
a cast may move to a server that was already checked. So one check that finds nothing is not enough.
"""

import time
from collections.abc import Callable, Iterator
from typing import Any

from otpy._behaviours._loop import BehaviourLoop
from otpy._runtime._current import current_or_none, running_loop
from otpy._runtime.mailbox import count_casts, count_casts_of_others, queued
from otpy._runtime.node import Node
from otpy._runtime.process_state import Cast, Process, is_task
from otpy._runtime.reports import called
from otpy._runtime.waiting import sleep_until
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

SHORTEST_PAUSE, LONGEST_PAUSE = 0.001, 0.02  # seconds between two checks
CLEAN_CHECKS = 4  # checks in a row that must find no cast while servers do other work
# Seconds after which a server that still casts to itself counts as running an endless loop.
OWN_CASTS_TIME = 1.0


class Casts:
    """The unfinished casts of the servers that ``is_wanted`` selects."""

    def __init__(self, node: Node, is_wanted: Callable[[BehaviourLoop], bool]) -> None:
        self.node = node
        self.is_wanted = is_wanted
        # For each server, the last cast to itself that was seen, and when the first was seen.
        self._own: dict[Process, tuple[Any, float]] = {}
        self._endless: set[Process] = set()

    def wait(self, until: Callable[[], float], has_more: Callable[[], bool] = bool) -> bool:
        """Wait for the casts, and while ``has_more()``. Return False if ``until()`` passes."""
        now = self.node.clock.now
        began, clean, before = now(), 0, None
        while self.node.state == "running":
            checked_at = now()
            procs = list(self.node.procs.values())
            handled = sum(proc.handled for proc in procs)
            active = self._active(procs)
            is_unfinished = has_more() | any(self._is_unfinished(loop) for loop in active)
            if is_unfinished or self.node.user.inbound:  # inbound messages may be casts too
                if checked_at >= until():
                    return False
                clean, before = 0, None
            else:
                clean += 1
                if clean == CLEAN_CHECKS or (not active and handled == before):
                    break
                before = None if active else handled
            # Leave the servers at least as much time as the check has taken.
            backoff = min(LONGEST_PAUSE, (now() - began) / 10)
            _pause(SHORTEST_PAUSE if clean else max(SHORTEST_PAUSE, backoff, now() - checked_at))
        return True

    def unfinished(self) -> Iterator[str]:
        for loop in self._active(list(self.node.procs.values())):
            if loop.proc not in self._endless and _is_handling_cast(loop):
                yield f"a cast that {title(loop)} has not finished"
            if count := _waiting_casts(loop):
                yield casts_to(loop, count)

    def are_all_own(self) -> bool:
        """Return whether only those casts are unfinished that servers have sent to themselves."""
        for loop in self._active(list(self.node.procs.values())):
            if count_casts_of_others(loop.proc) or _held_casts(loop):
                return False
            is_looping = loop.proc in self._endless or any(map(loop.is_cast, queued(loop.proc)))
            if _is_handling_cast(loop) and not is_looping:
                return False
        return True

    def _active(self, procs: list[Process]) -> list[BehaviourLoop]:
        loops = [x.server for x in procs if x.is_busy or x.mailbox or x.held or x.deferred]
        return [x for x in loops if isinstance(x, BehaviourLoop) and self._counts(x)]

    def _counts(self, loop: BehaviourLoop) -> bool:
        is_handled = not loop.is_internal or loop.module._otpy_forwards_casts
        return is_handled and may_finish(loop) and self.is_wanted(loop)

    def _is_unfinished(self, loop: BehaviourLoop) -> bool:
        proc = loop.proc
        if loop.suspended or not can_run(proc):
            return False
        # The oldest items usually suffice, and counting a long backlog is slow.
        if sum(map(loop.is_cast, queued(proc, 2))) == 2 or _waiting_casts(loop):
            return True
        if self._is_endless(proc):
            return False
        return any(map(loop.is_cast, queued(proc))) or _is_handling_cast(loop)

    def _is_endless(self, proc: Process) -> bool:
        if (own := proc.own_cast) is not None and proc not in self._endless:
            now = self.node.clock.now()
            last, since = self._own.get(proc, (own, now))
            self._own[proc] = own, since
            if own is not last and now - since >= OWN_CASTS_TIME:
                self._endless.add(proc)
        return proc in self._endless


def may_finish(loop: BehaviourLoop) -> bool:
    """Return whether a server is at work, and neither its class nor its child spec opts out."""
    kind: Any = type_of(loop.module)
    is_killed = loop.as_child is not None and loop.as_child.spec.shutdown_timeout == 0.0
    is_at_work = loop.proc.alive and loop.starter is None and loop.standby is None
    return is_at_work and kind._otpy_terminate_on_shutdown is not False and not is_killed


def can_run(proc: Process) -> bool:
    """Return False for a process that cannot go on while its node is being stopped."""
    caller = proc.node.stopping.caller
    if not is_task(proc) or proc.node.simulated:
        return proc is not caller
    is_blocked = caller is not None and is_task(caller) and caller.loop is proc.loop
    return proc.loop.is_running() and proc.loop is not running_loop() and not is_blocked


def _pause(seconds: float) -> None:
    """Sleep, also on a green process, and on a thread that is no process."""
    me = current_or_none()
    if me is None or me.sched is None:
        time.sleep(seconds)
    else:
        sleep_until(me, me.node.clock.now, me.node.clock.now() + seconds)


def title(loop: BehaviourLoop) -> str:
    return f"{class_name(loop.module._otpy_callback_class())} {called(loop.proc)}"


def casts_to(loop: BehaviourLoop, count: int) -> str:
    return f"{count} cast{'' if count == 1 else 's'} to {title(loop)}"


def _waiting_casts(loop: BehaviourLoop) -> int:
    return _held_casts(loop) + count_casts(loop.proc, has_crashed=False)


def _held_casts(loop: BehaviourLoop) -> int:
    held: int = loop.module._otpy_held_casts() if loop.supervises else 0
    return held


def _is_handling_cast(loop: BehaviourLoop) -> bool:
    return loop.proc.is_busy and issubclass(loop.last_kind, Cast)
