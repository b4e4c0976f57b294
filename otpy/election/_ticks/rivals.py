"""Whether another node has held the lease of a name's ticks since the holder ran ``init``.

If so, that node has worked meanwhile, and what ``init`` has read may be outdated. The holder reads
the row before each attempt to take it, also if the row has expired:

| the row | there was a rival |
|---|---|
| is this node's | no, as after an outage |
| was last written before ``init`` | no, as after the death of the previous holder |
| was written later | yes |
| has vanished, and was of a holder that had ended before ``init`` | no, that was the hand-over |
| has vanished in any other case | yes, because a rival deletes the row when it leaves |

A holder that has taken the name from a node that lost its connection expects that node's row, even
if it has never read it. A node that has died leaves its row behind.
"""

from dataclasses import dataclass

from otpy.election._answers import Row
from otpy.election.store import TTL
from otpy.terms.names import pid_from_stored
from otpy.terms.pid import Pid

LAST_RENEWAL_TIME = 0.2  # seconds by which a renewal may arrive after the end of its sender


@dataclass(slots=True)
class Rivals:
    holder: Pid
    began: float  # the time before ``init``, on the clock of leases
    ended_holder: Pid | None  # the previous holder, if the name was passed on after its end
    expects_row: bool  # True if only a rival could have deleted the row
    has_worked: bool = False

    def note(self, row: Row | None, asked_at: float) -> None:
        """Judge the answer to a read that was sent at ``asked_at``."""
        if row is None or not row.candidate:  # MySQL shows a new row before its candidate
            self.has_worked |= self.expects_row
            return
        pid = pid_from_stored(row.candidate)
        if isinstance(pid, Pid) and pid.creation == self.holder.creation:
            self.expects_row = pid == self.holder
        else:
            self.expects_row = pid != self.ended_holder
            self.has_worked |= asked_at + row.seconds_left - TTL > self.began + LAST_RENEWAL_TIME
