"""The end of a horde's server: it waits until another node has its children, and logs any loss."""

from collections.abc import Iterable
from logging import WARNING

from otpy.horde._children.member import Member
from otpy.horde._children.move import Move
from otpy.horde._children.reports import LOG, counted

CONFIRM_TIMEOUT = 1.0  # seconds to wait for another node, if no state is at stake
STATE_TIMEOUT = 5.0  # seconds to wait for it otherwise
RETURN_TIMEOUT = 3.0  # seconds to wait for a node that was just lost, if there is no other


class Shutdown:
    """The last steps of a server that stops."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.children = member.children
        self.exchange = member.replica.exchange
        self.stopped_at: float | None = None  # when the last child had stopped
        self.has_hand_offs = False
        self.awaits_proof = False  # True if a successor has had to prove its database first

    def _hand_offs(self) -> int:
        return sum(entry.hand_off is not None for _, entry in self.children.entries.values())

    def _has_children(self) -> bool:
        return bool(self.children.owned)

    def _is_known(self, to_leaving: bool) -> bool:
        """Return whether a peer has seen all own changes; one that stops counts only on request."""
        exchange = self.exchange
        latest = exchange.map.seen(exchange.me)
        return any(
            peer.seen.get(exchange.me, 0) >= latest
            for peer in exchange.peers.values()
            if to_leaving or peer.pid not in self.children.leaving
        )

    def time_left(self, now: float) -> float:
        """Return for how long the server must go on, now that its children have stopped."""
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
        """Log what is lost with a server that had ``total`` children. It may have been killed."""
        if lost := [move for move in unfinished if not move.secured and move.local.data is None]:
            text = (
                f"the horde {self.member.name} ran out of time while it stopped: "
                f"{total - len(lost)} of its {counted(total)} have moved, and {len(lost)} start "
                "elsewhere without their unsaved state"
            )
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
        else:  # a state that is only in memory is expected to end with the last node
            LOG.warning("%s with %s, and no other node goes on with them", stopped, hand_offs)
