"""The figures of one node: read by its watchdog at intervals, and kept for an hour.

The watchdog reads the queues in batches, so that it holds up no scheduler.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from otpy._runtime.limits import UNBOUNDED, described
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import commonest, queue_length
from otpy._runtime.reports import class_of, name_of
from otpy._system import clocks
from otpy._system.kernel import own_memory
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text, pid_text

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process

LOG = logger("otpy.node")
CHECK_INTERVAL = 5.0  # seconds between two checks of all queues
# Seconds between two snapshots of the node's statistics.
RECORD_INTERVAL = 10.0
KEPT_RECORDS = 360  # snapshots to keep, which cover one hour
PROCESSES_AT_ONCE = 4_000  # processes that are read in one go, in less than a millisecond
READ_PAUSE = 0.01  # seconds to pause between two batches of processes
# A queue counts as long once it has ``LONG_QUEUE`` messages, and until it has shrunk below
# ``SHORT_QUEUE``. A long queue causes a warning and the event ``queue_long``.
LONG_QUEUE, SHORT_QUEUE = 1_000, 500
WARNING_DELAY = 1.0  # seconds that a queue must stay long, so that a burst causes no warning
NOTICED_QUEUE = 100  # a queue with at least this many messages is remembered until the next check


class Record(NamedTuple):
    """The figures of a node at one instant. Counters begin with the start of the node."""

    at: float  # seconds since the epoch
    processes: int
    queued: int
    longest_queue: int
    messages_per_second: float
    busy_ratio: float  # CPU time of the OS process; 1 is one core
    memory_bytes: int | None
    threads: int
    peers: int
    crashes: int
    restarts: int
    call_timeouts: int


class Vitals:
    def __init__(self, node: "Node") -> None:
        self._node = node
        self.check_interval = CHECK_INTERVAL
        self.record_interval = RECORD_INTERVAL
        self._walk: Iterator[None] | None = None
        self._next_check = 0.0
        self._next_record = 0.0
        self._cpu = (clocks.monotonic(), time.process_time())
        self._counted = (node.clock.now(), 0)
        self.checked_at = 0.0  # when the last check ended, by the node's clock
        self.queued = 0
        self.handled = 0  # messages since the node's start
        self.longest = 0
        self.noticed: dict[Pid, int] = {}  # the longer queues of the last check
        self.long: dict[Pid, Process] = {}  # processes for which ``queue_long`` was emitted
        self._warned: set[Pid] = set()
        self.records: deque[Record] = deque(maxlen=KEPT_RECORDS)

    def check(self, now: float, submit: Callable[[Callable[[], None]], Any]) -> float:
        """Do a part of what is due; return the seconds until the next part.

        ``submit`` runs a function on another thread, because handlers of events may block.
        """
        if self._walk is None:
            if now < self._next_check:
                return self._next_check - now
            self._next_check = now + self.check_interval
            self._walk = self._check(submit)
        try:
            over = next(self._walk, self) is self
        except Exception:  # the watchdog must go on
            LOG.exception("%s: a check of the queues failed", self._node.name)
            over = True
        if over:
            self._walk = None
            self.checked_at = now
            if now >= self._next_record:
                self._next_record = now + self.record_interval - READ_PAUSE
                self._record(now)
            return self.check_interval
        return READ_PAUSE

    def _check(self, submit: Callable[[Callable[[], None]], Any]) -> Iterator[None]:
        queued = handled = longest = 0
        noticed: dict[Pid, int] = {}
        procs = list(self._node.procs.values())
        for first in range(0, len(procs), PROCESSES_AT_ONCE):
            for proc in procs[first : first + PROCESSES_AT_ONCE]:
                handled += proc.handled
                if proc.mailbox or proc.held:
                    count = queue_length(proc)
                    queued += count
                    longest = max(longest, count)
                    if count >= NOTICED_QUEUE:
                        noticed[proc.pid] = count
                    if count >= LONG_QUEUE and proc.pid not in self.long:
                        self.long[proc.pid] = proc
                        submit(self._event("queue_long", proc, count))
            yield
        for pid, proc in list(self.long.items()):
            count = queue_length(proc) if proc.alive else 0
            if count < SHORT_QUEUE:
                del self.long[pid]
                self._warned.discard(pid)
                submit(self._event("queue_short", proc, count))
            elif count >= LONG_QUEUE and pid not in self._warned:
                self._node.timers.call_later(WARNING_DELAY, partial(self._warn, proc))
        self.queued, self.longest, self.noticed = queued, longest, noticed
        # Processes that ended during the check count among the dead.
        self.handled = max(self.handled, handled + sum(list(self._node.counts.handled.values())))

    def _warn(self, proc: "Process") -> None:
        count, limit = queue_length(proc), proc.limit
        allowed = limit is not None and count <= limit.size < UNBOUNDED
        if count < LONG_QUEUE or allowed or proc.pid in self._warned:
            return
        self._warned.add(proc.pid)
        LOG.warning(
            "Process %s has %d messages in its mailbox; the commonest is %s. If messages keep "
            "arriving faster than it handles them, the node runs out of memory; max_queue= sets a "
            "limit",
            *(described(proc), count, commonest(proc)),
        )

    def _event(self, event: str, proc: "Process", count: int) -> Callable[[], None]:
        kind = class_of(proc)
        data = {
            "pid": pid_text(proc.pid),
            "name": name_text(name_of(proc)),
            "class": None if kind is None else class_name(kind),
            "length": count,
        }
        return lambda: self._node.events.emit(event, **data)

    def read(self, now: float) -> Record:
        """Return the present figures; rates are of the time since the last record.

        Those of the queues and messages are of the last check.
        """
        node, counts = self._node, self._node.counts
        clock, cpu = self._cpu
        since, handled = self._counted
        return Record(
            at=node.clock.wall(),
            processes=len(node.procs),
            queued=self.queued,
            longest_queue=self.longest,
            messages_per_second=(self.handled - handled) / max(now - since, 0.001),
            busy_ratio=(time.process_time() - cpu) / max(clocks.monotonic() - clock, 0.001),
            memory_bytes=own_memory(),
            threads=threading.active_count(),
            peers=len(node.peers),
            crashes=counts.crashes,
            restarts=counts.restarts,
            call_timeouts=counts.call_timeouts,
        )

    def _record(self, now: float) -> None:
        self.records.append(self.read(now))
        self._cpu = (clocks.monotonic(), time.process_time())
        self._counted = (now, self.handled)
