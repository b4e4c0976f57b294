"""A horde server's reports about keys: a slow store, and changes that are lost in a stop."""

from collections.abc import Iterator
from contextlib import suppress

from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode
from otpy._runtime.problems import Problem
from otpy.horde._children.reports import LOG, Reports, counted
from otpy.horde._children.shutdown import Shutdown
from otpy.horde._key.horde import LocalHorde
from otpy.horde._routing.key_values import (
    HAND_OFF,
    KeyedChild,
    described,
    has_callbacks,
    is_identity,
    key_text,
)
from otpy.terms.plain import class_name

SLOW_STORE = 5.0  # seconds after which a load or a save is reported as ``horde_store_slow``
NAMED_KEYS = 10  # the most unsaved keys that one log message names


class KeyReports(Reports):
    def __init__(self, horde: LocalHorde) -> None:
        super().__init__(horde.name, horde.children)
        self.turns = horde.storage.turns
        self.slow_store = Problem(horde.node, LOG, "horde_store_slow", horde.name)

    def _name(self, key: Key) -> str:
        if is_identity(key):
            with suppress(DecodeError):
                return class_name(decode(key)[0])
        return super()._name(key)

    def check_store(self, now: float) -> None:
        running = self.turns.running.copy()
        slow = [job for job, since in running.items() if now - since >= SLOW_STORE]
        if not slow:
            self.slow_store.clear(f"{self.title} no longer waits for its store")
            return
        callback, child = slow[0].subject
        held_up = counted(len(slow) + len(self.turns.waiting))
        self.slow_store.report(
            f"{callback} has not returned for {now - running[slow[0]]:.0f} s for "
            f"{described(self.name, child)}, and the store holds up {held_up} in all. Set a "
            "timeout on the requests that load_state and save_state make"
        )


class KeyShutdown(Shutdown):
    def __init__(self, horde: LocalHorde) -> None:
        super().__init__(horde)
        self.records = horde.records

    def _hand_offs(self) -> int:
        return super()._hand_offs() + sum(one.data is not None for one in self.records.waiting())

    def _has_children(self) -> bool:
        return super()._has_children() or bool(self.records.parcels)

    def _report_hand_offs(self, count: int) -> None:
        if unsaved := list(self._unsaved_keys()):
            named = [f"{cls.__qualname__} {key_text(key)}" for cls, key in unsaved[:NAMED_KEYS]]
            self.member.node.deadline.report_loss(
                LOG,
                f"the horde {self.member.name} has stopped without saving {len(unsaved)} of its "
                f"keys, such as {', '.join(named)}",
            )
        super()._report_hand_offs(count)

    def _unsaved_keys(self) -> Iterator[KeyedChild]:
        for moved in self.records.waiting():
            if moved.is_unsaved:
                with suppress(DecodeError):
                    yield decode(moved.identity)
        for key, (_, entry) in self.children.entries.items():
            if entry.hand_off is not None and is_identity(key):
                # Skip a key that this node cannot decode, which was reported when the node declined
                # it.
                with suppress(DecodeError):
                    child = decode(key)
                    word, _, *knowledge = decode(entry.hand_off)
                    if word == HAND_OFF and (any(knowledge) or has_callbacks(child[0])):
                        yield child
