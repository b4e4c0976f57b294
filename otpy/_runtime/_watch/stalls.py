"""Callbacks that run far too long: the problem ``callback_stalled``, and ``stall_limit``.

If neither applies to a process, a slow ``init`` causes just one warning, because it may be slow for
good reasons.

The executors read no clock for this. They set ``Process.is_busy`` while a behaviour works, and
clear ``Process.timing`` before each callback. The node checks its processes every second, and gives
each busy process a ``Timing``. If the ``Timing`` is still there at a later check, the same callback
is still running. Only then does the node ask the behaviour how long the callback may take
(``_behaviours/_singleton/holders.py``).

Each check adds at most two check intervals to a callback's time, so that a node that was frozen
does not end callbacks when it wakes up. A simulated node has no timer. Instead, the simulator calls
``fire`` as simulated time passes.
"""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from otpy._runtime._watch.debugger import check_debugpy, is_prompt_open, was_paused_within
from otpy._runtime._watch.frames import frames_now, user_places
from otpy._runtime._watch.interrupt import callback_of
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Process, behaviour_of, is_task
from otpy._runtime.reports import class_of, name_of
from otpy._runtime.threads import ThreadProcess
from otpy._system.thread_locks import RLock
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text
from otpy.terms.values import INFINITE

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.process")
STALL_TIME = 10.0  # seconds after which a callback is a problem, by default
CHECK_INTERVAL = 1.0  # seconds, unless a short ``stall_limit`` needs more checks
SHORTEST_INTERVAL = 0.05  # seconds
INTERVAL_PER_PROCESS = 1e-5  # seconds; so the checks take about 1% of the time at most
MAX_ASKED = 2_000  # behaviours that one check asks for their allowance
INIT_ADVICE = (
    "Its starter waits for it, and so do the later children of its supervisor. Put a loop into "
    "handle_tick with every=, and slow preparations into handle_continue"
)

Overdue = dict[str, list[tuple[Process, "Timing"]]]  # the overdue callbacks, grouped by class name


class Allowance(NamedTuple):
    """The seconds after which a callback is a problem, and those after which ``end`` is called.

    ``end(limit)`` returns what it has done, for the log, or None if it had nothing to end.
    """

    subject: str = ""  # the subject of the problem: the name of the class
    report_after: float = INFINITE
    limit: float = INFINITE
    end: Callable[[float], str | None] = lambda _: None
    is_problem: bool = True  # False for an ``init`` that only gets a warning


class Timing(msgspec.Struct, eq=False):
    """One callback that a check has found running, or that has started work in a term."""

    is_seen: bool = False  # True from the first check on
    is_last: bool = False  # True if its server has begun to terminate because of it
    tasks: list[Pid] = []
    seconds: float = 0.0
    allowance: Allowance | None = None
    isolated_stack: list[str] | None = None

    @property
    def is_settled(self) -> bool:
        """True if no report and no limit lies ahead."""
        found = self.allowance
        return found is not None and not any(
            self.seconds < time < INFINITE for time in (found.report_after, found.limit)
        )


def timing_of(proc: Process) -> Timing:
    """Return the record of the present callback. The process and a check may both create it."""
    with proc.node.stalls.lock:
        timing = proc.timing
        if timing is None:
            timing = proc.timing = Timing()
    return timing


@contextmanager
def untimed(me: Process) -> Generator[None]:
    """Exclude a block from ``stall_limit``, and restart the callback's timer afterwards."""
    was_busy, me.is_busy = me.is_busy, False
    try:
        yield
        me.timing = None
    finally:
        me.is_busy = was_busy


def note_task(server: Process, task: Pid) -> None:
    tasks = timing_of(server).tasks
    while tasks and tasks[-1] not in server.node.procs:  # the callback may run forever
        tasks.pop()
    tasks.append(task)


class Stalls:
    """The checks of one node: a source of timed work for its kernel scheduler."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self.lock = RLock()  # a leaf: no other lock is taken under it
        self._shortest = STALL_TIME  # the shortest of all allowances
        self._interval = CHECK_INTERVAL
        self._checked_at = node.clock.now()
        self._problems: dict[str, Problem] = {}  # one for each class, because keys are many
        self.heap = [(self._checked_at + CHECK_INTERVAL,)]  # the time of the next check

    def expect(self, limit: float | None) -> None:
        """Check often enough for this ``stall_limit`` from now on."""
        if limit is not None and limit < self._shortest:
            self._shortest = limit
            self.heap = [(self._node.clock.now(),)]
            self._node.kernel.wakeup()

    def has_work(self) -> bool:
        """Return whether further checks would change something although no process runs."""
        busy = self._busy()
        if self._problems.keys() != self._overdue(busy).keys():
            return True
        return not all((timing := proc.timing) and timing.is_settled for proc in busy)

    def fire(self, now: float) -> None:
        passed, self._checked_at = min(now - self._checked_at, 2 * self._interval), now
        least = max(SHORTEST_INTERVAL, len(self._node.procs) * INTERVAL_PER_PROCESS)
        self._interval = max(least, min(CHECK_INTERVAL, self._shortest / 4))
        self.heap = [(now + self._interval,)]
        try:
            check_debugpy(self._node)  # otherwise an old pause would prolong the next timeout
            if (busy := self._busy()) or self._problems:
                self._time(busy, passed)
                self._warn_of_inits(self._overdue(busy, is_problem=False))
                self._report(self._overdue(busy))
        except Exception:  # the scheduler must go on
            LOG.exception("%s: a check for stalled callbacks failed", self._node.name)

    def _busy(self) -> list[Process]:
        return [proc for proc in list(self._node.procs.values()) if proc.is_busy and proc.alive]

    def _time(self, busy: list[Process], passed: float) -> None:
        """Add the time since the last check to each callback that ran then, too."""
        asked = 0
        for proc in busy:
            timing = timing_of(proc)
            if not timing.is_seen:
                timing.is_seen = True
                continue
            timing.seconds += passed
            if _holds_event_loop(proc):
                # The callback may be at a debugger prompt. Record the prompt now, because the
                # timeouts on the blocked event loop cannot check for it until it has closed.
                is_prompt_open(self._node)
            if isinstance(proc, ThreadProcess) and (child := proc.os_process) is not None:
                timing.isolated_stack = child.poll_stack()
            if timing.allowance is None and timing.seconds >= self._shortest and asked < MAX_ASKED:
                asked += 1
                timing.allowance = behaviour_of(proc).allowance() or Allowance()

    def _overdue(self, busy: list[Process], is_problem: bool = True) -> Overdue:
        found: Overdue = {}
        for proc in busy:
            timing = proc.timing
            allowance = timing and timing.allowance
            if not (timing and allowance) or allowance.is_problem != is_problem:
                continue
            if timing.seconds >= allowance.report_after and not self._is_excused(timing, allowance):
                found.setdefault(allowance.subject, []).append((proc, timing))
        return found

    def _is_excused(self, timing: Timing, allowance: Allowance) -> bool:
        """Return whether to postpone a stall report, because a debugger has paused the program.

        ``stall_limit`` is enforced even then.
        """
        if timing.seconds >= allowance.limit or allowance.subject in self._problems:
            return False
        return was_paused_within(self._node, allowance.report_after)

    def _warn_of_inits(self, overdue: Overdue) -> None:
        for subject, slow in overdue.items():
            LOG.warning("%s. %s", _summary(subject, slow), INIT_ADVICE)
            for _, timing in slow:
                timing.allowance = Allowance()

    def _report(self, overdue: Overdue) -> None:
        for subject in [one for one in self._problems if one not in overdue]:
            self._problems.pop(subject).clear(f"No callback of {subject} is stalled any more")
        for subject, stalled in overdue.items():
            # The stack is read before a limit ends the process.
            text = _summary(subject, stalled)
            outcomes = [outcome for one in stalled if (outcome := _enforce(*one))]
            if outcomes:
                more = f" (and {len(outcomes) - 1} more)" if outcomes[1:] else ""
                LOG.error("%s%s: %s", outcomes[0], more, text)
            if len(outcomes) < len(stalled):
                problem = Problem(self._node, LOG, "callback_stalled", subject, outlives=True)
                self._problems.setdefault(subject, problem).report(text)


def _enforce(proc: Process, timing: Timing) -> str | None:
    """Apply the limit of a callback that has exceeded it; return the sentence for the log."""
    allowance = timing.allowance
    assert allowance is not None
    if timing.seconds < allowance.limit or not proc.is_busy or proc.timing is not timing:
        return None
    outcome = allowance.end(allowance.limit)
    if outcome is None:
        return None
    timing.allowance = allowance._replace(limit=INFINITE)  # if it runs on, it is a problem
    return f"{pid_text(proc.pid)} exceeds stall_limit={allowance.limit:g} and {outcome}"


def _holds_event_loop(proc: Process) -> bool:
    task = proc.task if is_task(proc) else None
    return task is not None and getattr(task.get_coro(), "cr_running", False)


def _summary(subject: str, stalled: list[tuple[Process, Timing]]) -> str:
    text = _described(subject, *max(stalled, key=lambda one: one[1].seconds))
    if len(stalled) > 1:
        text += f". {len(stalled) - 1} more processes of this class are stalled"
    return text


def _described(subject: str, proc: Process, timing: Timing) -> str:
    frames, kind = frames_now(proc), class_of(proc)
    callback = callback_of(frames, kind if isinstance(kind, type) else None, None)
    is_init = timing.allowance is not None and not timing.allowance.is_problem
    callback = callback or ("init" if is_init else "A callback")
    who = ", ".join(filter(None, (name_text(name_of(proc)), pid_text(proc.pid))))
    text = f"{callback} of {subject} ({who}) has not returned for {timing.seconds:.1f} s"
    stack = user_places(frames) if timing.isolated_stack is None else timing.isolated_stack
    return f"{text}, at {', called from '.join(stack)}" if stack else text
