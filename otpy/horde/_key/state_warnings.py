"""Warnings about server classes whose state would be lost silently in a move or a restart."""

from typing import Any

from otpy.distribution.codec import encode_stored
from otpy.horde._children.unsendable import explained
from otpy.horde._key.horde import Horde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.saving import LOG
from otpy.runtime._mistakes import warn_once
from otpy.terms.errors import NotSendable
from otpy.terms.plain import class_name

CHECKED_STATES = 20  # how many states of each class a node encodes to test that they can move


def is_checked(horde: Horde, cls: type) -> bool:
    """Return whether ``check_movable`` has seen enough states of a class."""
    return horde.checked_states.get(cls, 0) >= CHECKED_STATES


def check_movable(horde: Horde, local: LocalKey, state: Any) -> None:
    """Warn of a state that cannot move, long before a deploy would lose it."""
    cls = local.child[0]
    horde.checked_states[cls] = horde.checked_states.get(cls, 0) + 1
    try:
        encode_stored(state)
    except NotSendable as error:
        horde.checked_states[cls] = CHECKED_STATES
        what = "state" if local.saving is None else "unsaved changes"
        LOG.warning(
            "%s would lose its %s in a move to another node: %s",
            local.title,
            what,
            explained(error),
        )


def check_taken_over(horde: Horde, cls: type, given: Any, returned: Any) -> None:
    """Warn if ``init`` has called ``handed_over``, but has returned a different state."""
    try:
        if returned is given or encode_stored(returned) == encode_stored(given):
            return
    except NotSendable:
        pass
    warn_once(
        horde.node,
        f"{class_name(cls)}.init has called horde.handed_over() and returned another state, which "
        "replaces the saved or moved one. Unless this is a migration, return what handed_over() "
        "has given you, as in Ok(horde.handed_over(default=[]))",
    )


def warn_of_unread_part(horde: Horde, cls: type) -> None:
    """Warn of a class that saves a part of its state, and does not rebuild the state from it."""
    warn_once(
        horde.node,
        f"A server of the class {class_name(cls)} will start again with the result of hand_off as "
        "its whole state, because init does not call horde.handed_over. Call horde.handed_over() "
        "in init, and rebuild the state from the result",
    )
