"""The pause of a child with ``backoff=``: its timer, and the problem of a child that keeps failing.

``_machines/supervision.py`` decides on the pauses.
"""

from typing import Any

from otpy import process
from otpy.behaviours._children import LOG, about_child
from otpy.behaviours._machines.supervision import Child, Pause
from otpy.runtime._current import current
from otpy.runtime.problems import Problem

PROBLEM_FAILURES = 3  # in a row, from which on a child is a problem of its node
RECOVERY_TIME = 5.0  # seconds without a failure after which that problem ends, at most


def draw_for(child: Child) -> float:
    """Return the random number for the jitter of a child's next pause."""
    return 0.0 if child.backoff is None else current().node.entropy.random()


def begin_pause(pause: Pause, key: Any) -> None:
    """Have the supervisor get ``("$resume", key)`` when the pause is over."""
    me, child = current(), pause.child
    node = me.node
    process.send_after(me.pid, ("$resume", key), pause.until, abs=True)
    seconds = max(0.0, pause.until - node.clock.now())
    name, failures = _name(child), child.failures
    LOG.info("Child %s starts again in %.1f s", name, seconds)
    if failures < PROBLEM_FAILURES or child.backoff is None:
        return
    problem = _problem(child)
    cause = child.start_failure or (child.ends[-1][1] if child.ends else "unknown")
    problem.report(
        f"Child {name} has failed {failures} times in a row, and is tried again after growing "
        f"pauses: {cause}"
    )

    def check() -> None:
        if child.failures == failures:
            problem.clear(f"Child {name} has stopped failing")

    recovered = pause.until + min(child.backoff.reset_after, RECOVERY_TIME)
    node.timers.arm(recovered, node.new_ref(), None, action=check)


def forget_failures(child: Child) -> None:
    """End the problem of a child that a user has stopped."""
    if child.failures >= PROBLEM_FAILURES:
        _problem(child).clear(f"Child {_name(child)} was stopped")
    child.failures = 0


def _name(child: Child) -> str:
    about = about_child(current(), child)
    return f"{about['child']} of {about['supervisor']}"


def _problem(child: Child) -> Problem:
    return Problem(current().node, LOG, "child_failing", _name(child))
