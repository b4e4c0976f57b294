"""Tracks who has sent the messages that a stopping key will not handle.

A message does not name its sender, so senders are recorded from the beginning of the stop. A
message that arrived earlier is assumed to have come from any process.
"""

from functools import partial
from typing import Any

from otpy.behaviours._loop import OwnItem
from otpy.runtime.limits import bypasses, limit_of
from otpy.runtime.mailbox import queued
from otpy.runtime.offload import wait_until
from otpy.runtime.process_state import Call, Process
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import is_tuple, type_of

Family = frozenset[Pid]  # a process and its ancestors, without the key and its supervisors


class UnhandledMessages:
    """The senders of one key's unhandled messages. Any thread may call the methods."""

    def __init__(self, proc: Process) -> None:
        self.proc = proc
        self.arrivals: list[tuple[Any, Family]] = []
        self.misses_unknown_sender = False

    def family(self, sender: Process) -> Family:
        """Return ``sender`` and the processes that started it, which all count as one sender."""
        above = [one for one in (*sender.callers, *sender.ancestors) if isinstance(one, Pid)]
        # Pid numbers only grow, so the comparison leaves out the key's process and all older
        # processes, such as the key's supervisors.
        return frozenset([sender.pid, *(x for x in above if x.number > self.proc.pid.number)])

    def record_senders(self) -> None:
        """Note the sender of each further message."""
        limit_of(self.proc).on_arrival = self._arrived

    def _arrived(self, item: Any, sender: Process | None) -> None:
        self.arrivals.append((item, Family() if sender is None else self.family(sender)))

    def close_mailbox(self) -> None:
        """Note that the key has handled its last message. Its process calls this."""
        self.record_senders()
        count = len(self.arrivals)
        self.await_posted()
        unhandled = {id(item) for item in queued(self.proc)}
        self.arrivals[:count] = [one for one in self.arrivals[:count] if id(one[0]) in unhandled]
        self._find_unrecorded()  # do this before ``terminate`` can take messages from the mailbox

    def await_posted(self) -> None:
        """Wait until messages from other threads have reached the mailbox of a green process.

        The key's process calls this.
        """
        sched = self.proc.sched
        if sched is not None and sched.has_posts:
            wait_until(self.proc, partial(sched.post, None))

    def _find_unrecorded(self) -> None:
        items = queued(self.proc)
        recorded = {id(item) for item, _ in self.arrivals[:]}
        for item in items:
            if id(item) in recorded:
                continue
            if issubclass(type_of(item), Call):
                self.arrivals.append((item, Family([item.from_.pid])))
            elif _may_come_from_task(item):
                self.misses_unknown_sender = True

    def may_have_one_of(self, senders: Family) -> bool:
        """Return whether one of these processes may have sent an unhandled message."""
        self._find_unrecorded()
        return self.misses_unknown_sender or any(senders & one for _, one in self.arrivals[:])


def _may_come_from_task(item: Any) -> bool:
    """Return whether a message is neither otpy's own nor the result of a task that has ended."""
    is_result = is_tuple(item) and len(item) == 2 and type_of(item[0]) is Ref
    return not (is_result or bypasses(item) or issubclass(type_of(item), OwnItem))
