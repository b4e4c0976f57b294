"""The last steps of a stopping supervisor: wait until a peer has its children, and log losses."""

from collections.abc import Iterable
from logging import WARNING

from otpy._runtime.mailbox import dropped_text
from otpy.horde._children.member import Member
from otpy.horde._children.move import Move
from otpy.horde._children.reports import LOG, counted

CONFIRM_TIMEOUT = 1.0  # seconds to wait for a peer to confirm the moves, if no state is at stake
STATE_TIMEOUT = 5.0  # seconds to wait for a peer to confirm the moves, if state could be lost
RETURN_TIMEOUT = 3.0  # seconds to wait for a just-lost node to return, if no other peer is left


class Shutdown:
    """Decides how long a stopping supervisor waits for its peers, and reports what is lost."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.children = member.children
        self.exchange = member.replica.exchange
        self.stopped_at: float | None = None  # when the last child had stopped
        self.has_hand_offs = False
        # True if a possible successor first had to prove that it uses the same database.
        self.awaits_proof = False

    def _hand_offs(self) -> int:
        return sum(entry.hand_off is not None for _, entry in self.children.entries.values())

    def _has_children(self) -> bool:
        return bool(self.children.owned)

    def _is_known(self, to_leaving: bool) -> bool:
        """Return whether any peer has received all of this supervisor's changes."""
        exchange = self.exchange
        latest = exchange.map.seen(exchange.me)
        return any(
            peer.seen.get(exchange.me, 0) >= latest
            for peer in exchange.peers.values()
            if to_leaving or peer.pid not in self.children.leaving
        )

    def time_left(self, now: float) -> float:
        """Return how many more seconds to wait for a peer, now that all children have stopped."""
        if self.stopped_at is None:
            self.stopped_at = now
            self.has_hand_offs = self._hand_offs() > 0
        exchange = self.exchange
        waited = now - self.stopped_at
        peers = [peer.pid for peer in exchange.peers.values()]
        waiting = self.member.replica.admission.present("waiting")
        self.awaits_proof |= bool(waiting)
        limit = STATE_TIMEOUT if self.has_hand_offs or self.awaits_proof else CONFIRM_TIMEOUT
        if any(pid not in self.children.leaving for pid in peers):
            return 0.0 if self._is_known(to_leaving=False) else limit - waited
        if (exchange.unanswered or waiting) and self._has_children():
            return limit - waited
        if peers:
            return 0.0 if self._is_known(to_leaving=True) else limit - waited
        just_lost = any(self.stopped_at - at < STATE_TIMEOUT for _, at in exchange.away.values())
        return RETURN_TIMEOUT - waited if just_lost and self.has_hand_offs else 0.0

    def report(self, unfinished: Iterable[Move], total: int) -> None:
        """Log the state that is lost as the supervisor stops or is killed.

        ``total`` is the number of children that it had when the stop began.
        """
        if lost := [move for move in unfinished if not move.secured and move.local.data is None]:
            text = (
                f"the horde {self.member.name} ran out of time while it stopped: "
                f"{total - len(lost)} of its {counted(total)} have moved, and {len(lost)} start "
                "elsewhere without their unsaved state"
            )
            text += dropped_text(sum(move.local.count_messages() for move in lost))
            if saved := sum(move.is_saved for move in lost):
                text += f". For {saved} of them the store has all changes"
            self.member.node.deadline.report_loss(LOG, text)
        if not self._is_known(to_leaving=False) and (count := self._hand_offs()):
            self._report_hand_offs(count)

    def _report_hand_offs(self, count: int) -> None:
        stopped = f"the horde {self.member.name} has stopped"
        hand_offs = f"the hand-offs of {counted(count)}"
        if self.children.able(peer.pid for peer in self.exchange.peers.values()):
            text = f"{stopped} before another node confirmed {hand_offs}"
            self.member.node.deadline.report_loss(LOG, text, WARNING)
        else:
            # This is only a warning, because in-memory state is expected to end with the last node.
            LOG.warning(
                "%s with %s, and no other node goes on running those children", stopped, hand_offs
            )
