"""Sheds load when a key's calls arrive faster than ``save_state`` saves them one by one.

Otherwise the queue would grow until each caller timed out just before its reply. When the key finds
a timed-out call at the head of a long queue, it drops the calls that nobody waits for, and declines
the older half of the rest. Declined calls are sent again by their callers, and the newer calls are
answered in time.
"""

from otpy._behaviours._singleton.handover import decline
from otpy._runtime._mistakes import warn_once
from otpy._runtime.mailbox import queue_length, unread
from otpy._runtime.process_state import Call, Process
from otpy.terms.pid import Ref
from otpy.terms.plain import class_name

LONG_QUEUE = 10  # queued messages from which a key counts as overloaded
SLOW_SAVES = (
    "A server of the class {} gets calls faster than it can save their changes, and drops the "
    "calls that have timed out. If save_state writes the whole state, give the horde "
    "share_saves=True. save_state then no longer sees each change, so a save_state that writes "
    "only the latest change would lose the others"
)


class Overload:
    __slots__ = ("cancelled", "cls", "proc", "to_hand_back")

    def __init__(self, proc: Process, cls: type) -> None:
        self.proc = proc
        self.cls = cls
        self.cancelled = proc.cancelled = set[Ref]()
        self.to_hand_back = 0

    def sheds(self, call: Call) -> bool:
        queued = unread(self.proc)
        if call.from_.ref in self.cancelled and (self.to_hand_back or queued >= LONG_QUEUE):
            self.cancelled.discard(call.from_.ref)
            self.to_hand_back = min(queued // 2 + 1, self.to_hand_back or queued)
            warn_once(self.proc.node, "slow_saves", SLOW_SAVES.format(class_name(self.cls)))
        elif self.to_hand_back and queued and call.from_.tag < 0:
            # A negative tag marks a call that its sender repeats when it is declined.
            self.to_hand_back -= 1
        else:
            self.to_hand_back = 0
            return False
        decline(self.proc, call.from_, "overloaded")
        return True

    def forget_if_idle(self) -> None:
        """Clear the cancelled calls if the mailbox is empty. No reply may be awaiting a save."""
        if self.cancelled and not queue_length(self.proc):
            self.cancelled.clear()
