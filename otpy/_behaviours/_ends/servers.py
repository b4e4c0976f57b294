"""Runs the ``terminate`` of the servers that nobody has stopped.

Rules:

- Only a server with its own ``terminate`` is stopped, so no other process can delay the end. If it
  belongs to a horde, this node's part of the horde stops with it.
- The order is that of a stop of the whole tree: the latest child first, and the children of a
  dynamic supervisor together. A server comes before the processes that it has started, because its
  ``terminate`` may use them.
- Each server is shut down as by a supervisor, so ``_orderly_end.py`` decides when ``terminate``
  overtakes the casts. Its real supervisor does not restart it.
"""

import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import groupby
from operator import itemgetter
from typing import Any

from otpy import process
from otpy._behaviours._ends.casts import (
    Casts,
    can_run,
    casts_to,
    may_finish,
    title,
)
from otpy._behaviours._loop import LOGS, BehaviourLoop
from otpy._behaviours._machines.supervision import Restarts
from otpy._behaviours._singleton.holders import MAX_DEPTH, above, starter_pid
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import RECORDING, WORK
from otpy._runtime.node import Node
from otpy._runtime.process_state import From, Leave, Process, System, behaviour_of
from otpy.terms.errors import ReceiveTimeout
from otpy.terms.messages import Down
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL

LOG = LOGS["gen_server_terminate"]
MAX_NAMED = 10  # losses that one error names
# Seconds for which a supervisor whose starter has returned lets its servers cast to each other.
TREE_CASTS_TIME = 3.0


class Ending:
    """The end of the servers that ``is_wanted`` selects. It collects what they have lost."""

    def __init__(self, node: Node, is_wanted: Callable[[BehaviourLoop], bool]) -> None:
        self.node = node
        self.casts = Casts(node, is_wanted)
        self._asked: list[BehaviourLoop] = []

    def terminate(self, is_wanted: Callable[[BehaviourLoop], bool], until: float) -> bool:
        """Stop the servers that have a ``terminate``; return whether there were any.

        The caller must be a process of the node.
        """
        now = self.node.clock.now
        loops = [proc.server for proc in list(self.node.procs.values())]
        found = [x for x in loops if isinstance(x, BehaviourLoop) and _needs_stop(x)]
        self._asked = [loop for loop in found if is_wanted(loop)]
        stopped = list(dict.fromkeys(map(_stopped_for, self._asked)))
        for group in _in_order(stopped):
            seconds = max(0.0, until - now()) / 2  # one that hangs leaves time for the others
            for loop in group:
                _ask_to_stop(loop, seconds)
            self._await(group, now() + seconds)
        self._await(stopped, until)
        return bool(stopped)

    def _await(self, loops: list[BehaviourLoop], until: float) -> None:
        with suppress(ReceiveTimeout):
            for loop in loops:
                while loop.proc.alive:
                    process.receive(Down, timeout=max(0.0, until - self.node.clock.now()))

    def losses(self) -> list[str]:
        found = list(self.casts.unfinished())
        for loop in self._asked:
            if loop.proc.alive:
                found.append(f"the terminate of {title(loop)}")
            elif count := self.node.counts.take_dropped(loop.proc.pid).casts:
                found.append(casts_to(loop, count))
        return found

    def has_lost_only_own_casts(self) -> bool:
        is_ended = not any(loop.proc.alive for loop in self._asked)
        return is_ended and self.casts.are_all_own() and not self.node.deadline.lost_casts.text()


def _needs_stop(loop: BehaviourLoop) -> bool:
    return not loop.is_internal and loop.has_terminate and may_finish(loop) and can_run(loop.proc)


def _stopped_for(loop: BehaviourLoop) -> BehaviourLoop:
    """Return the server to stop so that the ``terminate`` of ``loop`` runs."""
    for proc in above(loop.proc):
        upper: Any = behaviour_of(proc)
        if upper.supervises and upper.module._otpy_stops_as_a_whole:
            loop = upper
    return loop


def _ask_to_stop(loop: BehaviourLoop, seconds: float) -> None:
    """Shut a server down as its supervisor would, unless it is stopping already."""
    me, proc = current(), loop.proc
    process.monitor(proc.pid)
    if loop.orderly_end is not None or loop.is_terminating:
        return
    parent = None if loop.parent is None else me.node.procs.get(loop.parent)
    if parent is not None and behaviour_of(parent).is_internal:
        # The supervisor gets this request before the exit of its child, and so never restarts it.
        parent.put(System(From(me.pid, next(me.node.numbers), parent.pid), "suspend", None))
        proc.shut_down(parent.pid, seconds)
    else:
        # A server that traps exits obeys only its parent. "normal" spares the linked processes.
        loop.parent = loop.parent or me.pid
        proc.submit(Leave(loop.parent, proc.pid, NORMAL, seconds))


def listed(losses: list[str]) -> str:
    more = [f"and {len(losses) - MAX_NAMED} more"] if len(losses) > MAX_NAMED else []
    return "; ".join([*losses[:MAX_NAMED], *more])


def _in_order(loops: list[BehaviourLoop]) -> Iterable[list[BehaviourLoop]]:
    """Divide servers into the groups that stop together, in the order of their stops."""
    positions: dict[Process, dict[Pid | None, int]] = {}

    def position(proc: Process, starter: Process | None) -> int:
        loop: Any = behaviour_of(starter)
        if starter is None or not loop.is_internal:
            return proc.pid.number
        if starter not in positions:
            state = loop.get_state()
            children = list(state.children.values()) if isinstance(state, Restarts) else []
            positions[starter] = {child.pid: at for at, child in enumerate(children)}
        return positions[starter].get(proc.pid, 0)

    def path(proc: Process | None) -> list[int]:
        steps: list[int] = []
        while proc is not None and len(steps) < MAX_DEPTH:
            starter = _starter_of(proc)
            steps.insert(0, -position(proc, starter))
            proc = starter
        return steps

    placed = sorted(((path(loop.proc), loop) for loop in loops), key=itemgetter(0))
    return ([loop for _, loop in group] for _, group in groupby(placed, itemgetter(0)))


def _starter_of(proc: Process) -> Process | None:
    """Return the server that has started a process, with or without a link, if it still runs."""
    pid = starter_pid(proc)
    found = None if pid is None else proc.node.procs.get(pid)
    return found if found is not None and found.server is not None else None


# The end of a tree whose starter has returned, as after ``asyncio.run(main())``.


def await_casts_of_script(supervisor: Process) -> None:
    """Wait for the casts of the servers that the same code has started, before any of them stops.

    A stop ends the latest child first, which would lose the casts that earlier children send to it.
    """
    node, script = supervisor.node, supervisor.ancestors[-1:]
    if node.deadline.waits_for_tasks:
        latest = node.clock.now() + TREE_CASTS_TIME
        casts = Casts(node, lambda loop: loop.proc.ancestors[-1:] == script)
        casts.wait(lambda: min(latest, node.deadline.end_of(WORK, supervisor.pid)))


# The stop of a node. Its supervisors have stopped their children by then.


class Unsupervised:
    """The hook through which a stopping node finishes the servers that have no supervisor."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.is_added = False

    def add(self, node: Node) -> None:
        """Add the hook, unless it is there. Hooks that are added later run before it."""
        if self._lock.acquire(blocking=False):
            self.is_added = True
            node.before_stop(lambda _reason, _seconds: _finish_unsupervised(node))


def _finish_unsupervised(node: Node) -> None:
    me, deadline = current().pid, node.deadline
    if not deadline.waits_for_tasks:
        return
    ending = Ending(node, _is_unsupervised)
    casts_until, until = deadline.end_of(WORK, me), deadline.end_of(RECORDING, me)
    ending.casts.wait(lambda: casts_until)
    if ending.terminate(_is_unsupervised, until):
        ending.casts.wait(lambda: until)
    if losses := ending.losses():
        text = f"{node.name} has stopped, and has lost {listed(losses)}"
        text += f". To wait longer, raise {deadline.setting_for(me)}"
        if ending.has_lost_only_own_casts():
            LOG.warning("%s", text)
        else:
            deadline.report_loss(LOG, text)


def _is_unsupervised(loop: BehaviourLoop) -> bool:
    has_supervisor = any(behaviour_of(one).is_internal for one in above(loop.proc))
    return not has_supervisor and can_run(loop.proc)
