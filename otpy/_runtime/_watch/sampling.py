"""Measurements of what each process of a node does, taken only while the node is inspected.

- *Busy*: the watchdog sees a hundred times a second which green process runs. The CPU clock of its
  thread shows the same of a process with a thread of its own. Of a coroutine nothing is known.
- *Messages*: the difference between two readings of the counter in each process's record.

All inspectors share the readings, so one more of them costs nothing.
"""

import threading
from collections import defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from otpy import process
from otpy._runtime.mailbox import queue_length
from otpy._runtime.process_state import Process
from otpy._runtime.threads import PooledProcess, ThreadProcess
from otpy._system.clocks import clock_seconds
from otpy.terms.pid import Pid

if TYPE_CHECKING:
    from otpy._runtime.node import Node

# Seconds for which the node keeps measuring process activity after the last request for the data.
SAMPLING_TIME = 15.0
SHORTEST_INTERVAL = 0.9  # the minimum number of seconds over which activity is measured
PROCESSES_AT_ONCE = 2_000  # processes that are read in one go
READ_PAUSE = 0.0005  # seconds to pause between two batches, so that other threads can run


class Activity(NamedTuple):
    """The work of a process in an interval; ``busy`` is in seconds, None if that is unknown."""

    busy: float | None
    handled: int
    queued: int
    change: int


IDLE = Activity(0.0, 0, 0, 0)


class Interval(msgspec.Struct):
    """The processes that did something in an interval of so many seconds."""

    seconds: float = 0.0
    active: dict[Pid, Activity] = msgspec.field(default_factory=dict[Pid, Activity])


class Sampling:
    def __init__(self) -> None:
        self.busy: defaultdict[Pid, float] | None = None  # seconds; None while nobody asks
        self._lock = threading.Lock()
        self._until = 0.0
        self._read_at = 0.0
        self._queued: dict[Pid, int] = {}
        self._cpu: dict[tuple[Pid, int | None], float] = {}  # by process and CPU clock
        self._interval: Interval | None = None

    def expire(self, now: float) -> None:
        """Stop sampling if nobody has asked for a while. The watchdog calls this."""
        if self.busy is not None and now > self._until:
            self.busy = self._interval = None

    def interval(self, node: "Node") -> Interval:
        """Return what the processes did lately; the first call takes a second to find out.

        Called by a process with a thread of its own.
        """
        with self._lock:
            self._until = node.clock.now() + SAMPLING_TIME
            if self.busy is None:
                self.busy = defaultdict(float)
                if (watchdog := node.watchdog) is not None:
                    watchdog.sampling = self
                self._read(node)
                process.sleep(SHORTEST_INTERVAL)
            if self._interval is None or node.clock.now() - self._read_at >= SHORTEST_INTERVAL:
                self._interval = self._read(node)
            return self._interval

    def _read(self, node: "Node") -> Interval:
        """Read all counters; return what has changed since the last reading."""
        now = node.clock.now()
        seconds, self._read_at = now - self._read_at, now
        busy: Mapping[Pid, float] = self.busy or {}
        self.busy = defaultdict(float)
        queued, cpu = self._queued, self._cpu
        self._queued, self._cpu = {}, {}
        found = Interval(seconds)
        procs = list(node.procs.values())
        for first in range(0, len(procs), PROCESSES_AT_ONCE):
            for proc in procs[first : first + PROCESSES_AT_ONCE]:
                if proc.handled != proc.counted or proc.mailbox or proc.held or proc.sched is None:
                    self._note(found, proc, busy, queued, cpu)
            process.sleep(READ_PAUSE)
        for pid in {*busy, *queued} - found.active.keys():  # it runs one long callback
            if pid in node.procs:
                found.active[pid] = Activity(busy.get(pid, 0.0), 0, 0, -queued.get(pid, 0))
        return found

    def _note(
        self,
        found: Interval,
        proc: Process,
        busy: Mapping[Pid, float],
        queued: Mapping[Pid, int],
        cpu: Mapping[tuple[Pid, int | None], float],
    ) -> None:
        pid, waiting = proc.pid, queue_length(proc)
        handled, proc.counted = proc.handled - proc.counted, proc.handled
        ran: float | None = busy.get(pid, 0.0)
        if isinstance(proc, PooledProcess) and not proc.has_body:
            ran = 0.0  # its last thread works for others now
        elif isinstance(proc, ThreadProcess):
            used = None if (child := proc.os_process) is None else child.usage()
            clock = proc.cpu_clock  # a pooled process changes its thread, and so its clock
            ran = clock_seconds(clock) if used is None else used[1]
            if ran is not None:
                self._cpu[pid, clock] = ran
                ran = min(max(0.0, ran - cpu.get((pid, clock), ran)), found.seconds)
        elif proc.sched is None:
            ran = None
        if waiting:
            self._queued[pid] = waiting
        found.active[pid] = Activity(ran, handled, waiting, waiting - queued.get(pid, 0))
