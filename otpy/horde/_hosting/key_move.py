"""Supervises a key that stops for a move to another node.

The key's process saves for the last time, with retries, and then encodes its own hand-off. Time
spent in the queue of a working store does not count against its limit for stopping. If the store
fails or hangs, the unsaved changes go to another node instead.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from otpy.horde._children.move import Move
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.loop import KeyLoop
from otpy.terms.reasons import SHUTDOWN, is_word

SLOW_SAVE = 1.0  # seconds without any save after which unsaved changes go to another node
# Seconds before the program's deadline at which unsaved changes go to another node anyway.
TRAVEL_TIME = 1.5
TERMINATE_TIME = 0.5  # seconds of the stop limit that are kept for ``terminate`` if saves fail


@dataclass(slots=True, eq=False, kw_only=True)
class KeyMove(Move):
    key: LocalKey
    key_loop: KeyLoop | None = None
    has_sent_unsaved: bool = False  # True once the state was sent on while ``save_state`` hung
    # True if the horde must save the last snapshot after killing the key, because the key is busy
    # in a callback and no other node can take it.
    saves_after_kill: bool = False

    @property
    def has_handed_off(self) -> bool:
        return self.key_loop is not None and self.key_loop.handed_off is not None

    @property
    def data(self) -> bytes | None:
        return (None if self.key_loop is None else self.key_loop.handed_off) or self.collected

    @property
    def is_saved(self) -> bool:
        return self.key.saving is not None and self.key.saving.is_in_table()

    @property
    def is_ending(self) -> bool:
        return self.has_handed_off and self.key.pid not in self.loop.proc.node.procs

    @property
    def kill_loses_state(self) -> bool:
        saving = self.key.saving
        if saving is None or self.has_handed_off:
            return not self.has_handed_off
        has_snapshots = saving.records_each_message or saving.since is not None
        return not (has_snapshots and saving.can_travel())

    @property
    def idle_for(self) -> float:
        return self.key.idle_for

    def prepare(self) -> bool:
        if isinstance(self.loop, KeyLoop):  # the class's ``start_link`` may return any process
            self.key_loop = self.loop
            self.loop.hurry()
        return self.key_loop is not None

    def is_queued(self, now: float) -> bool:
        saving = self.key.saving
        if saving is None or saving.life.pause or self.has_handed_off:
            return False
        if saving.store.job in saving.storage.turns.running:
            return False
        return now - (self.since if saving.since is None else saving.storage.saved_at) < SLOW_SAVE

    def check(self, now: float, limit: float, deadline: float, has_successor: bool) -> bytes | None:
        saving = self.key.saving
        if saving is None:
            return None
        has_quorum = self.why != "no_quorum"
        has_failed = saving.life.pause > 0
        saving_since = saving.since
        if saving_since is None and not has_failed:
            self.saves_after_kill = has_quorum and not has_successor and saving.store.is_table
            return None
        self.saves_after_kill = False
        # If this node is leaving, restart the time limit whenever another key saves. On a node that
        # stays, other keys may go on saving forever, so the limit would never expire.
        if self.key.index.me in self.key.index.leaving:
            self.since = max(self.since, saving.storage.saved_at)
        if has_failed and now >= min(deadline, self.since + limit) - TERMINATE_TIME:
            saving.store.give_up()
        waits_since = self.since if has_failed else max(self.since, saving_since or 0.0)
        is_slow = now - waits_since >= SLOW_SAVE
        is_late = now >= deadline - TRAVEL_TIME and now - self.began >= SLOW_SAVE
        if not (has_quorum and has_successor and (is_slow or is_late) and saving.can_travel()):
            return None
        saving.store.give_up()
        callback_hangs = saving.store.job in saving.storage.turns.running
        if self.has_sent_unsaved or not callback_hangs:
            return None
        self.has_sent_unsaved = True
        return saving.hand_off()

    def last_work(self) -> Callable[[], None] | None:
        saving = self.key.saving
        if saving is None or self.has_handed_off:
            return None
        if self.saves_after_kill:
            self.saves_after_kill = False
            return saving.flush_after_kill
        self.collected = saving.hand_off()
        return None

    def is_finished_by(self, reason: Any) -> bool:
        return self.key.is_deleted or Move.is_finished_by(self, reason)

    def _has_obeyed(self, reason: Any) -> bool:
        # The key may have ended by itself, because the request to stop queues behind its other
        # messages. A hand-off or the reason "shutdown" shows that it stopped for the move.
        return self.data is not None or is_word(reason, SHUTDOWN)
