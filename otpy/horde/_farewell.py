"""The end of a horde's server: it waits until another node has its children, and logs any loss."""

from collections.abc import Iterator
from contextlib import suppress
from logging import WARNING

from otpy.distribution.codec import DecodeError, decode
from otpy.horde._horde import Horde
from otpy.horde._key_values import HAND_OFF, key_text
from otpy.horde._machines.key_rows import Moved
from otpy.horde._moves import Moves
from otpy.horde._reports import LOG, counted

FAREWELL_TIMEOUT = 1.0  # seconds to wait for another node, if no state is at stake
STATE_TIMEOUT = 5.0  # seconds to wait for it otherwise
RETURN_TIMEOUT = 3.0  # seconds to wait for a node that was just lost, if there is no other
NAMED_KEYS = 10  # unsaved keys that one line of the log names


class Farewell:
    """The last steps of a server that stops."""

    def __init__(self, title: str, horde: Horde, moves: Moves) -> None:
        self.title = title
        self.children, self.rows = horde.children, horde.rows
        self.resting, self.directory = horde.resting, horde.directory
        self.exchange = horde.replica.exchange
        self.moves = moves
        self.total = len(horde.children.local) + len(horde.keys)
        self.stopped_at: float | None = None  # when the last child had stopped
        self.has_states = False

    def _states(self) -> int:
        entries = sum(entry.hand_off is not None for _, entry in self.children.entries.values())
        return entries + sum(moved.data is not None for moved in self._moved_keys())

    def _moved_keys(self) -> Iterator[Moved]:
        yield from self.rows.waiting()
        yield from self.resting.values()  # these keys need entries for members of otpy 0.3

    def _is_known(self, to_leaving: bool) -> bool:
        """Return whether a peer has seen all own changes; one that stops counts only on request."""
        exchange = self.exchange
        latest = exchange.map.seen(exchange.me)
        return not self.resting and any(
            peer.seen.get(exchange.me, 0) >= latest
            for peer in exchange.peers.values()
            if to_leaving or peer.pid not in self.children.leaving
            if peer.pid in self.directory.others or not self.rows.parcels  # 0.3 takes no parcels
        )

    def time_left(self, now: float) -> float:
        """Return for how long the server must go on, now that its children have stopped."""
        if self.stopped_at is None:
            self.stopped_at, self.has_states = now, self._states() > 0
        exchange, waited = self.exchange, now - self.stopped_at
        peers = [peer.pid for peer in exchange.peers.values()]
        limit = STATE_TIMEOUT if self.has_states else FAREWELL_TIMEOUT
        if any(pid not in self.children.leaving for pid in peers):
            return 0.0 if self._is_known(to_leaving=False) else limit - waited
        if exchange.unanswered and (self.children.owned or self.rows.parcels):
            return limit - waited
        if peers:
            return 0.0 if self._is_known(to_leaving=True) else limit - waited
        just_lost = any(self.stopped_at - at < STATE_TIMEOUT for _, at in exchange.away.values())
        return RETURN_TIMEOUT - waited if just_lost and self.has_states else 0.0

    def report(self) -> None:
        """Log what is lost with this server. It may have been killed."""
        moves, report_loss = self.moves.all.values(), self.moves.node.deadline.report_loss
        left = [move for move in moves if not move.secured and move.tenure.data is None]
        if left:
            report_loss(
                LOG,
                f"{self.title} ran out of time while it stopped: {self.total - len(left)} of its "
                f"{counted(self.total)} have moved, and {len(left)} start elsewhere without their "
                "unsaved state",
            )
        states = 0 if self._is_known(to_leaving=False) else self._states()
        if not states:
            return
        stopped, hand_offs = f"{self.title} has stopped", f"the hand-offs of {counted(states)}"
        if unsaved := list(self._unsaved_keys()):
            keys = f"{len(unsaved)} of its keys, such as {', '.join(unsaved[:NAMED_KEYS])}"
            report_loss(LOG, f"{stopped} without saving {keys}")
        if self.children.able(peer.pid for peer in self.exchange.peers.values()):
            report_loss(LOG, f"{stopped} before another node confirmed {hand_offs}", WARNING)
        else:  # a state that is only in memory is expected to end with the last node
            LOG.warning("%s with %s, and no other node goes on with them", stopped, hand_offs)

    def _unsaved_keys(self) -> Iterator[str]:
        """Yield the keys whose hand-offs have changes that their store lacks."""
        for moved in self._moved_keys():
            if moved.is_unsaved:
                with suppress(DecodeError):
                    cls, key = decode(moved.identity)
                    yield f"{cls.__qualname__} {key_text(key)}"
        for identity, (_, entry) in self.children.entries.items():
            if entry.hand_off is None:
                continue
            with suppress(DecodeError):  # this node has declined the child, and reported that
                match decode(self.children.spec(identity, entry)).start[1]:
                    case (str(), (type() as cls, key)) if type(identity) is bytes:
                        word, _, *of_store = decode(entry.hand_off)
                        if word == HAND_OFF and (any(of_store) or hasattr(cls, "save_state")):
                            yield f"{cls.__qualname__} {key_text(key)}"
                    case _:
                        pass
