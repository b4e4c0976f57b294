"""The messages that a behaviour still handles after it has lost a lease, and before it stops.

Its successor may work already. So it gets only the ``Exit`` that reports the loss, and what the
handler of that sends to the process itself, at once or by a timer. All other messages are held
back, also those that were queued before the ``Exit``.
"""

from typing import TYPE_CHECKING, Any

from otpy._runtime.limits import limit_of
from otpy._runtime.scheduler import TIMED_OUT
from otpy.terms.messages import Exit

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process


class LostLease:
    """The filter of one behaviour's mailbox. ``notice`` is the ``Exit``, if a callback gets one."""

    def __init__(self, proc: "Process", notice: Exit | None) -> None:
        self.proc = proc
        self.notice = notice
        self.own_items: list[Any] | None = None  # None until the handler of the notice begins

    @property
    def is_noticed(self) -> bool:
        """True once the callbacks that run are those of the hand-over."""
        return self.own_items is not None

    def admits(self, item: Any) -> bool:
        if self.own_items is None:
            if self.notice is None or item is not self.notice:
                return False
            # The handler may also return a ``timeout=``.
            self.own_items = limit_of(self.proc).own_items = [TIMED_OUT]
            return True
        self.stop_recording()
        for index, own in enumerate(self.own_items):
            if own is item:
                del self.own_items[index]
                return True
        return False

    def stop_recording(self) -> None:
        """Note that the handler of the notice has returned."""
        if self.proc.limit is not None:
            self.proc.limit.own_items = None
