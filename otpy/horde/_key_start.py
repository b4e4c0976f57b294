"""The start of a key's process: the choice of its loop, and what it takes from its hand-off."""

from typing import Any

from otpy import process
from otpy.behaviours._callback_module import CallbackModule
from otpy.behaviours._loop import BehaviourLoop
from otpy.behaviours._start import LOOP_MAKER
from otpy.distribution.codec import decode_exact
from otpy.horde._key_loop import KeyLoop
from otpy.horde._key_stores import CallbackSaving, TableSaving
from otpy.horde._key_values import KeyedChild
from otpy.horde._saved_key_loop import SavedKeyLoop
from otpy.horde._supervisor_server import find
from otpy.horde._tenure import tenure_of
from otpy.runtime._current import current
from otpy.terms.errors import BadArgument

SAVED_HAND_OFF = "otpy saved key 1"  # begins a hand-off of otpy 0.3 whose state is saved, too


def start(horde: str, child: KeyedChild) -> Any:
    """Start the process of a key through the ``start_link`` of its class, with a ``KeyLoop``."""
    cls, key = child
    found, tenure = find(current().node, horde), tenure_of(current())
    assert tenure is not None
    identity: Any = tenure.key
    has_callbacks = hasattr(cls, "save_state")
    hand_off: tuple[Any, ...] = tenure.handed_over or ()
    tenure.handed_over = None  # only the loop knows its form
    if hand_off and hand_off[0] == SAVED_HAND_OFF:
        hand_off = () if has_callbacks else (hand_off[0], decode_exact(hand_off[1]))
    used: list[bool] = []

    def make(module: CallbackModule, *arguments: Any) -> BehaviourLoop | None:
        if type(module) is not cls or used:
            return None
        used.append(True)
        saves = has_callbacks or found.store.table is not None
        loop = (SavedKeyLoop if saves else KeyLoop)(module, *arguments)
        loop.of_key(found, horde, child, identity, hand_off[1:2])
        if isinstance(loop, SavedKeyLoop):
            kind = CallbackSaving if has_callbacks else TableSaving
            tenure.saving = kind(found, child, identity, module)
            loop.save_with(tenure.saving, hand_off[2:])
        return loop

    current().standby_allowed = None  # the horde takes over a key; a standby would hold its casts
    process.put(LOOP_MAKER, make)
    try:
        started = cls.start_link(key)
    finally:
        process.delete(LOOP_MAKER)
    if not used:
        raise BadArgument(
            f"{cls.__qualname__}.start_link did not start the process of its key; expected it to "
            "return gen_server.start_link(cls, ...)"
        )
    return started
