"""The rules for when a supervisor of a horde is gone, and whether children may run here.

Without a quorum, a supervisor is gone when it has ended, or has been out of reach for
``takeover_after``. With a quorum, one node's timeout proves nothing, because the other node may
reach a majority all the same, or this one may have been the one that was cut off. Rules:

1. A supervisor without a majority stops its children after ``takeover_after``, and kills them
   ``CHILDREN_TIMEOUT`` later.
2. Each supervisor announces the others that have been out of its own reach for longer than they
   need to notice that and to follow rule 1.
3. A supervisor is gone when a majority within reach says so. It cannot have had a majority in that
   time, because two majorities have a node in common.
4. That verdict is recorded for the directory of keys, until the gone supervisor returns and deletes
   it. Otherwise each restart of a voter would hold up the keys until there is a new verdict.
"""

from collections.abc import Iterable
from typing import Literal

from otpy._crdt._machines.exchange import (
    ABSENCE_TIMEOUT,
    LAST_CHANGES_TIMEOUT,
    WRITTEN_OFF_TIME,
    Exchange,
)
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

TAKEOVER_AFTER = 5.0  # seconds; the default of the option
CHILDREN_TIMEOUT = 5.0  # seconds in which children must end without a quorum, or are killed
MARGIN = 1.0  # seconds that are added to timeouts, to allow for timers that fire late
# The map key ``(LEAVING, supervisor)`` holds True if that supervisor is stopping, and otherwise its
# ``max_children``.
LEAVING = "leaving"
LOST = "lost"  # ``(LOST, supervisor)`` lists the peers that the supervisor has lost
GONE = "gone"  # ``(GONE, supervisor)`` is set once a majority has lost that supervisor
May = Literal["start", "keep", "stop"]  # what a supervisor may do with children


class Liveness:
    """One supervisor's view of which other supervisors are gone, and whether it has a quorum."""

    def __init__(
        self,
        exchange: Exchange,
        takeover_after: float,
        quorum: tuple[str, ...] | None,
        net_ticktime: float,
    ) -> None:
        self.exchange = exchange
        self.takeover_after = takeover_after
        self.quorum = quorum
        self.timeout = takeover_after  # seconds out of reach before a takeover
        if quorum is not None:
            self.timeout += net_ticktime + CHILDREN_TIMEOUT + MARGIN
        self.without_quorum: float | None = None  # when the quorum was lost; None while it holds
        self.absent: set[Pid] = set()  # supervisors that are out of reach, and may still run
        self.divided_at = float("-inf")  # the last time at which a supervisor was absent
        self.unreached: set[Pid] = set()  # ``absent``, plus new supervisors not yet contacted

    def members(self) -> list[Pid]:
        """Return the supervisors within reach, this one included. Any thread may call this."""
        return [self.exchange.me, *(peer.pid for peer in list(self.exchange.peers.values()))]

    def _is_majority(self, supervisors: Iterable[Pid]) -> bool:
        quorum = self.quorum
        return quorum is None or 2 * sum(one.node in quorum for one in supervisors) > len(quorum)

    def has_quorum(self) -> bool:
        """Return whether a majority is within reach. Always True without a ``quorum`` option."""
        return self._is_majority(self.members())

    def may(self, now: float) -> May:
        """Return whether children may start here, may only go on, or must stop."""
        exchange = self.exchange
        if self.has_quorum():
            self.without_quorum = None
            # Start nothing until the map is up to date, because other nodes may have taken over
            # this node's children during a network split.
            behind = self.quorum is not None and exchange.is_behind()
            return "keep" if behind or not exchange.is_synced() else "start"
        if self.without_quorum is None:
            self.without_quorum = now
        return "stop" if now - self.without_quorum >= self.takeover_after else "keep"

    def must_kill(self, now: float) -> bool:
        since = self.without_quorum
        return since is not None and now - since >= self.takeover_after + CHILDREN_TIMEOUT

    def agreed(self) -> int | None:
        """Return the number of this supervisor's latest map change that a majority has seen.

        Return None if the horde has no ``quorum`` option.
        """
        if self.quorum is None:
            return None
        me = self.exchange.me
        seen = {peer.pid: peer.seen.get(me, 0) for peer in self.exchange.peers.values()}
        seen[me] = self.exchange.map.seen(me)
        for number in sorted(seen.values(), reverse=True):
            if self._is_majority(one for one in seen if seen[one] >= number):
                return number
        return 0

    def announce(self, supervisors: Iterable[Pid], now: float) -> None:
        """Publish which of ``supervisors`` have been out of reach for too long (rule 2 above)."""
        if self.quorum is None:
            return
        exchange = self.exchange
        lost = tuple(sorted(one for one in set(supervisors) if self._is_lost(one, now)))
        if lost != self._announced(exchange.me):
            exchange.map.put((LOST, exchange.me), lost)
        for one in lost:
            is_new = not self.was_gone(one) and exchange.ended_at(one, now) is None
            if is_new and exchange.map.versions((LEAVING, one)) and self.gone(one, now):
                exchange.map.put((GONE, one), True)
        if self.was_gone(exchange.me):
            exchange.map.delete((GONE, exchange.me))

    def was_gone(self, pid: Pid) -> bool:
        """Return whether a majority has declared a supervisor gone, and it has not returned."""
        return bool(self.exchange.map.versions((GONE, pid)))

    def note_absences(self, supervisors: Iterable[Pid], now: float) -> None:
        """Record which supervisors are out of reach, but may still be running children."""
        exchange = self.exchange
        before = self.absent
        self.unreached = {
            one
            for one in (*before, *exchange.away, *supervisors)
            if (since := exchange.absent_since(one, now)) is not None
            # Stop tracking a long-absent supervisor shortly before ``Exchange`` discards its own
            # record of that supervisor.
            and now - since < WRITTEN_OFF_TIME - ABSENCE_TIMEOUT
            and exchange.ended_at(one, now) is None
        }
        self.absent = {
            one
            for one in self.unreached
            if one in before or one in exchange.away or self._is_lost(one, now)
        }
        if before or self.absent:
            self.divided_at = now

    def is_whole_since(self, time: float) -> bool:
        """Return whether no network split can have duplicated a child since ``time``.

        Any thread may call this.
        """
        is_whole = not self.absent and self.unreached.issubset(self.members())
        return is_whole and self.divided_at + CHILDREN_TIMEOUT < time

    def _announced(self, voter: Pid) -> tuple[Pid, ...] | None:
        for one in self.exchange.map.versions((LOST, voter)):
            if is_tuple(one.value):
                return one.value
        return None

    def _is_lost(self, pid: Pid, now: float) -> bool:
        since = self.exchange.absent_since(pid, now)
        return since is not None and now - since >= self.timeout

    def gone(self, pid: Pid, now: float) -> bool:
        """Return whether the children of a supervisor may start elsewhere."""
        exchange = self.exchange
        ended_at = exchange.ended_at(pid, now)
        if ended_at is not None and now - ended_at < LAST_CHANGES_TIMEOUT and exchange.awaits(pid):
            return False  # wait for the supervisor's last changes, which may carry hand-offs
        if self.quorum is None:
            return ended_at is not None or self._is_lost(pid, now)
        if ended_at is not None:  # a killed supervisor's children may still be stopping
            return now - ended_at >= CHILDREN_TIMEOUT + MARGIN
        if not self._is_lost(pid, now):
            return False
        voters = [exchange.me]
        for peer in exchange.peers.values():
            if pid in (self._announced(peer.pid) or ()):
                voters.append(peer.pid)
        return self._is_majority(voters)
