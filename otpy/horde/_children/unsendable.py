"""The advice in errors about a state that cannot be encoded for a save or a hand-off."""

from otpy._distribution.codec.packing import UNKNOWN_TYPE_ADVICE
from otpy.terms.errors import NotSendable

ON_SELF = (
    "Keep an object such as a client or a connection on self, as in self.client, and not in the "
    "state. Attributes of self are not saved or moved, so create the object in init, which runs "
    "at each start. If the object holds data to keep, make its class a dataclass, or give its "
    "conversions to otpy.register_type"
)
IN_PART = (
    "hand_off(state) can return just the part to keep, from which init must rebuild the state with "
    "horde.handed_over(); the rest is then lost at each restart"
)


def cause_and_advice(error: NotSendable) -> tuple[str, str]:
    """Return why a state cannot be encoded, and what the user can do.

    The error's own advice is removed, because it is meant for messages rather than states.
    """
    cause = str(error).removesuffix(f"; {UNKNOWN_TYPE_ADVICE}")
    return cause, IN_PART if cause == str(error) else f"{ON_SELF}. Or {IN_PART}"


def explained(error: NotSendable) -> str:
    return ". ".join(cause_and_advice(error))
