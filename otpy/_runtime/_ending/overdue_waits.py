"""Ends the waits of stopping children whose time is over, so that no child has to be killed.

| a callback that waits in | is ended |
|---|---|
| a call or ``receive`` without a timeout | at the limit of saved tasks, or at its own limit |
| ``sleep``, or another ``receive`` | at its own limit; a sleep that would outlast it ends at once |

The rows about ``sleep`` and ``receive`` apply to a server that has casts or a ``terminate``. Any
other server has already ended in such a wait.

The server runs its ``terminate`` afterwards. "Workers that wait for a job" in ``docs/deploy.md``
says why a wait without a timeout gets time, and what the user sees.
"""

from collections.abc import Iterable
from logging import INFO, WARNING
from math import inf
from typing import TYPE_CHECKING

from otpy._runtime._ending.deadline import CALL_TIME, LEAST_CALL_TIME, ChildTime
from otpy._runtime._ending.term import has_lost_term
from otpy._runtime.limits import described
from otpy._runtime.logger import logger
from otpy._runtime.process_state import (
    RECEIVE,
    REPLY,
    SLEEP,
    CutShort,
    Process,
    behaviour_of,
)
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.supervisor")
CALL_IS_CUT = (
    "%s is stopped in a wait without a timeout, which has had no answer for %.1f s of the stop. "
    "If it waits there for its next job, let the queue answer None after a second, and ask again "
    "in a new callback. If the wait must finish, give it a timeout, and the child a longer "
    "shutdown="
)
WAIT_IS_CUT = (
    "%s is stopped in the middle of a callback, which sleeps or waits for a message beyond the "
    "time that the stop can give it. If the callback must finish, give the child a longer shutdown="
)


class OverdueWaits:
    """The waits of a node's stopping children. Only the kernel scheduler's thread uses this."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        # For each call without a timeout, by caller and tag: when this stop first saw the call.
        self._first_seen: dict[tuple[Pid, int], float] = {}

    def forget(self) -> None:
        self._first_seen = {}

    def end(self, children: Iterable[tuple[Process, ChildTime]]) -> float:
        """End the waits that are overdue; return when the next of the others will be."""
        now = self._node.clock.now()
        callers: list[tuple[Process, ChildTime]] = []
        next_due = inf
        for proc, time in children:
            due = _end_of_pause(proc)
            if due is not None and due <= now:
                LOG.log(WARNING if time.drains else INFO, WAIT_IS_CUT, described(proc))
                proc.submit(CutShort(proc.pid))
            elif _waits_forever(proc) and (due is not None or _is_in_stoppable_call(proc)):
                callers.append((proc, time))
            elif due is not None:
                next_due = min(next_due, due)
        return min(next_due, self._end_calls(callers, now)) if callers else next_due

    def _end_calls(self, callers: list[tuple[Process, ChildTime]], now: float) -> float:
        deadline = self._node.deadline
        procs = list(self._node.procs.values())
        calls = [(proc.pid, proc.call_tag) for proc in procs if _waits_forever(proc)]
        self._first_seen = {call: self._first_seen.get(call, now) for call in calls}
        cleanup_time = deadline.cleanup_time(besides={proc for proc, _ in callers})
        next_due = inf
        for proc, time in callers:
            if (seen := self._first_seen.get((proc.pid, proc.call_tag))) is None:
                continue  # the answer has just come
            if deadline.waits_for_tasks and not has_lost_term(proc):
                due = time.end_of_call(seen, behaviour_of(proc).has_terminate, cleanup_time)
            else:
                due = min(seen + LEAST_CALL_TIME, time.end_by)
            if due == inf and not _finishes_any_callback(proc):
                due = seen + CALL_TIME  # an idle worker would hold the stop up for ever
            if due > now:
                next_due = min(next_due, due)
            else:
                level = WARNING if deadline.waits_for_tasks else INFO
                LOG.log(level, CALL_IS_CUT, described(proc), now - seen)
                proc.submit(CutShort(proc.pid))
        return next_due


def _waits_forever(proc: Process) -> bool:
    return proc.server is not None and proc.waiting in (REPLY, RECEIVE) and proc.deadline is None


def _finishes_any_callback(proc: Process) -> bool:
    """Return whether a server has asked to get its shutdown as a message."""
    loop = behaviour_of(proc)
    return proc.trap_exit or (loop.parent is not None and loop.ends_in_order(loop.parent))


def _is_in_stoppable_call(proc: Process) -> bool:
    is_in_call = proc.waiting == REPLY and proc.call_tag not in (0, proc.offload_tag)
    if not is_in_call or proc.ending.phase == "overdue" or not proc.alive:
        return False
    return proc.ending.reason is not None or behaviour_of(proc).is_draining


def _end_of_pause(proc: Process) -> float | None:
    """Return when the ``sleep`` or ``receive`` of a callback must end; None if it need not."""
    mode, wakes_at = proc.waiting, proc.deadline
    if mode not in (SLEEP, RECEIVE) or proc.is_for_answer(mode) or proc.ending.phase != "asked":
        return None
    if (cutoff := behaviour_of(proc).end_of_pauses()) is None:
        return None
    is_hopeless = mode == SLEEP and (wakes_at is None or wakes_at >= cutoff)
    return -inf if is_hopeless else cutoff
