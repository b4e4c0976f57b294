"""Finds the processes of a node that wait for each other, for the error of a call that timed out.

Calls record nothing for this. Instead, a caller whose time is over takes a *snapshot* of who waits
for whom. It does so before it gives up, because that breaks the cycle. The calls of a cycle usually
have the same timeout, and thousands of other calls may wait behind them. All of these share recent
snapshots, so that they name the cycle too, and the node is not searched for each of them.
"""

from collections import Counter, deque
from typing import NamedTuple

from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.reports import shown_process
from otpy.terms.names import At
from otpy.terms.pid import Pid

MAX_AGE = 0.5  # seconds for which a snapshot is shared at most
PAUSE_PER_ITEM = 1e-5  # seconds until the next snapshot, for each process or message examined
KEPT_SNAPSHOTS = 4  # callers on several threads may each take one at the same time
MAX_NAMED = 8  # processes of a cycle that an error lists at most
ADVICE = "Make one of these calls a cast, or move it into a task that sends the reply later"


class Snapshot(NamedTuple):
    """The processes that were in a cycle of waits, or waited for one, at the time ``at``."""

    at: float
    waits_for: dict[Pid, Pid]
    titles: dict[Pid, str]

    def chain_from(self, pid: Pid) -> str:
        """Describe the waits that lead from a process into a cycle, and once around it."""
        path: dict[Pid, str] = {}
        while pid not in path:
            path[pid] = self.titles[pid]
            pid = self.waits_for[pid]
        first, *others = (*path.values(), path[pid])
        if len(others) > MAX_NAMED:
            others[MAX_NAMED - 2 : -1] = [f"a chain of {len(others) - MAX_NAMED + 1} processes"]
        return f"{first} waits for {', which waits for '.join(others)}"


class Snapshots:
    def __init__(self) -> None:
        self.latest = deque[Snapshot](maxlen=KEPT_SNAPSHOTS)
        self.paused_until = 0.0

    def recent(self, now: float, timeout: float | None) -> list[Snapshot]:
        """Return the snapshots that were taken near the end of a call with this timeout."""
        age = min(MAX_AGE, (timeout or 0.0) / 2)
        return [one for one in self.latest.copy() if now - one.at <= age]

    def take(self, node: Node) -> None:
        waiters = _waits(node)
        examined = len(node.procs) + sum(map(queue_length, waiters))
        steps = _towards_cycles(waiters)
        waits_for = {waiter.pid: proc.pid for waiter, proc in steps.items()}
        titles = {proc.pid: shown_process(proc) for proc in dict.fromkeys(steps.values())}
        now = node.clock.now()
        self.latest.append(Snapshot(now, waits_for, titles))
        self.paused_until = now + PAUSE_PER_ITEM * examined


def cycle_hint(me: Process, dest: Pid | At, timeout: float | None) -> str:
    """Return the end of the error's text if a call that is due waits for a cycle, or else ""."""
    node = me.node
    if not isinstance(dest, Pid) or not node.is_here(dest):
        return ""
    server, snapshots, now = node.procs.get(dest), node.own(Snapshots), node.clock.now()
    is_due = now >= snapshots.paused_until and not snapshots.recent(now, timeout)
    if is_due and server is not None and _is_waiting(server):
        snapshots.take(node)
    for snapshot in snapshots.recent(now, timeout):
        if snapshot.waits_for.get(me.pid) == dest:
            return f": this is a deadlock, because {snapshot.chain_from(dest)}. {ADVICE}"
    return ""


def _is_waiting(proc: Process) -> bool:
    """Return whether a process waits for a reply, or for the result of a task."""
    return proc.alive and (bool(proc.call_tag) or proc.awaited is not None)


def _waits(node: Node) -> dict[Process, list[Process]]:
    """Return the processes that wait for each waiting process. Only these can form a cycle."""
    return {
        proc: [waiter for waiter, _ in node.deadlocks.waiters(proc, with_overdue=True)]
        for proc in list(node.procs.values())
        if _is_waiting(proc)
    }


def _towards_cycles(waiters: dict[Process, list[Process]]) -> dict[Process, Process]:
    """For each process whose waits lead into a cycle, return the next process on that way."""
    awaited = Counter(waiter for each in waiters.values() for waiter in each)
    # Remove the processes that wait for none of the others, then those that wait only for these,
    # and so on. All that remain wait for another one that remains.
    free = [proc for proc in waiters if not awaited[proc]]
    while free:
        for waiter in waiters.pop(free.pop(), ()):
            awaited[waiter] -= 1
            if not awaited[waiter]:
                free.append(waiter)
    return {waiter: proc for proc, each in waiters.items() for waiter in each}
