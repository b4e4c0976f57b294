"""Checks that a key's state will survive a move to another node, long before the first deploy."""

from typing import Any

from otpy._distribution.codec import encode_stored
from otpy.horde._children.unsendable import explained
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.saving import LOG
from otpy.horde._storage.store import Refused
from otpy.terms.errors import NotSendable

CHECKED_STATES = 20  # after how many requests of each class a node test-encodes the state


def why_unmovable(state: Any) -> str | None:
    """Return why a state cannot be sent to another node, with advice; None if it can."""
    try:
        encode_stored(state)
    except NotSendable as error:
        return explained(error)
    return None


def is_checked(horde: LocalHorde, cls: type) -> bool:
    """Return whether ``check_changed_state`` has seen enough states of a class."""
    return horde.checked_states.get(cls, 0) >= CHECKED_STATES


def check_changed_state(horde: LocalHorde, local: LocalKey, state: Any) -> None:
    """Log an error if a request has made a state unmovable.

    The request cannot be refused, because a key without a store has no earlier state to return to.
    """
    cls = local.child[0]
    horde.checked_states[cls] = horde.checked_states.get(cls, 0) + 1
    if (why := why_unmovable(state)) is not None:
        horde.checked_states[cls] = CHECKED_STATES
        LOG.error("%s would lose its state in a move to another node: %s", local.title, why)


def unread_part() -> Refused:
    """Return the error for a class that saves a part of its state, and never reads it back."""
    return Refused(
        "hand_off returns only a part of the state, but init does not call horde.handed_over(), so "
        "the server would start again with that part as its whole state. Rebuild the state in "
        "init, as in Ok(Session(connect(), horde.handed_over(default=[])))"
    )
