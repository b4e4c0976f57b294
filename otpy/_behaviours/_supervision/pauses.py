"""The timer of the pause before a restart, and the problem of a child that keeps failing."""

from logging import ERROR
from typing import Any

from otpy import process
from otpy._behaviours._machines.supervision import TAKEOVER_BACKOFF, Child, Pause
from otpy._behaviours._supervision.children import LOG, about_child
from otpy._runtime._current import current
from otpy._runtime.problems import Problem

PROBLEM_FAILURES = 3  # in a row, from which on a child is a problem of its node
RECOVERY_TIME = 5.0  # seconds without a failure after which that problem ends, at most


def draw_for(child: Child) -> float:
    """Return the random number for the jitter of a child's next pause."""
    pauses = child.backoff is not None or child.is_in_takeover
    return current().node.entropy.random() if pauses else 0.0


def begin_pause(pause: Pause, key: Any) -> None:
    """Have the supervisor get ``("$resume", key)`` when the pause is over."""
    me, child = current(), pause.child
    node = me.node
    process.send_after(me.pid, ("$resume", key), pause.until, abs=True)
    seconds = max(0.0, pause.until - node.clock.now())
    name, failures = _name(child), child.failures
    LOG.debug("Child %s starts again in %.1f s", name, seconds)
    problem = _problem(child)
    if failures < PROBLEM_FAILURES and not child.is_in_takeover:
        # Clear the old problem here, because a child may recover and fail again before ``check``
        # runs. Dynamic children of one class share a problem, so only a child that has reported the
        # problem may clear it.
        if child.has_problem:
            problem.clear(f"Child {name} has recovered between its failures")
            child.has_problem = False
        return
    child.has_problem = True
    cause = child.start_failure or (child.ends[-1][1] if child.ends else "unknown")
    outcome = f"and is tried again after growing pauses: {cause}"
    if child.is_in_takeover:
        problem.report(f"Child {name} has failed to start at a takeover, {outcome}", ERROR)
    else:
        problem.report(f"Child {name} has failed {failures} times in a row, {outcome}")
    recovery = min((child.backoff or TAKEOVER_BACKOFF).reset_after, RECOVERY_TIME)

    def check() -> None:
        if child.failures != failures:
            return
        if child.is_in_takeover and me.alive and (child.restarting or child.pid in node.procs):
            node.timers.call_later(recovery, check)
        else:
            problem.clear(f"Child {name} has stopped failing")

    node.timers.arm(pause.until + recovery, node.new_ref(), None, action=check)


def forget_failures(child: Child) -> None:
    """End the problem of a child that a user has stopped."""
    if child.failures >= PROBLEM_FAILURES or child.is_taking_over:
        _problem(child).clear(f"Child {_name(child)} was stopped")
    child.failures = 0
    child.is_taking_over = False


def _name(child: Child) -> str:
    about = about_child(current(), child)
    return f"{about['child']} of {about['supervisor']}"


def _problem(child: Child) -> Problem:
    return Problem(current().node, LOG, "child_failing", _name(child))
