"""Warnings about server classes whose state would be lost silently in a move or a restart."""

from contextlib import suppress
from types import MemberDescriptorType
from typing import Any

from otpy.behaviours._read_only import ReadOnlyCheck
from otpy.distribution.codec import encode_stored
from otpy.gen_server import GenServer
from otpy.horde._key.horde import LocalHorde
from otpy.runtime._mistakes import warn_once
from otpy.runtime.node import Node
from otpy.terms.errors import NotSendable
from otpy.terms.plain import class_name

WATCHED_REQUESTS = 1_000  # how many requests of a stateless class each node checks
MAX_WATCHED_BYTES = 10_000  # a larger attribute is compared only once
REMEDY = (
    "Keep the data in the state instead: return it from init, as in Ok(State()) with a dataclass, "
    "and change it through the state parameter of each callback"
)


def check_taken_over(horde: LocalHorde, cls: type, given: Any, returned: Any) -> None:
    """Warn if ``init`` has called ``handed_over``, but has returned a different state."""
    try:
        if returned is given or encode_stored(returned) == encode_stored(given):
            return
    except NotSendable:
        pass
    warn_once(
        horde.node,
        "replaced_saved_state",
        f"{class_name(cls)}.init has called horde.handed_over() and returned another state, which "
        "replaces the saved or moved one. Unless this is a migration, return what handed_over() "
        "has given you, as in Ok(horde.handed_over(default=[]))",
    )


# Stored keys that keep their data in ``self``, which is not saved.


def check_first_state(horde: LocalHorde, server: object, state: object) -> bool:
    """Warn if ``init`` returns ``self``, or a mutable attribute of ``self``, as the state.

    At the next start the saved state replaces that object, but ``self`` still refers to it.
    Returns whether the class has this mistake, even if the warning was logged before.
    """
    sharing = ""
    if state is server:
        what = "self"
    else:
        attributes = attributes_of(server)
        scopes = [attributes, *map(vars, own_classes(server))]
        names = [name for scope in scopes for name, x in dict(scope).items() if x is state]
        if not names or not _is_mutable(state):
            return False
        what = f"self.{names[0]}"
        if names[-1] not in attributes:
            sharing = "The object belongs to the class, so all new servers on this node share it. "
    warn_once(
        horde.node,
        "state_in_self",
        f"{class_name(type(server))}.init returns {what} as the state, but self is not saved. At "
        f"the next start the saved state replaces that object, so changes to {what} are lost. "
        f"{sharing}{REMEDY}",
    )
    return True


class AttributeWatch:
    """Warns if a stored key has no state, and changes attributes of ``self`` instead.

    An attribute that stays as ``init`` has set it, such as the key or a client, is no mistake.
    """

    def __init__(self, horde: LocalHorde, server: object, state: object) -> None:
        self.horde = horde
        self.server = server
        self.state = state
        self.first = {name: _content(value) for name, value in attributes_of(server).items()}
        self.too_large: set[str] = set()

    @staticmethod
    def of(
        horde: LocalHorde, server: object, key: object, state: object
    ) -> "AttributeWatch | None":
        """Return a watch for a key that has no state, or else None.

        A class without ``init`` counts as stateless, because its state is just the key.
        """
        is_due = horde.watched_requests.get(type(server), 0) < WATCHED_REQUESTS
        has_no_state = state is None or (state is key and type(key) is not int)
        has_no_init = getattr(type(server), "init", None) is vars(GenServer)["init"]
        if is_due and (has_no_state or has_no_init):
            return AttributeWatch(horde, server, state)
        return None

    def check(self, state: object) -> bool:
        """Compare the attributes after a request; return whether to go on watching."""
        if state is not self.state:
            return False
        cls = type(self.server)
        counts = self.horde.watched_requests
        counts[cls] = counts.get(cls, 0) + 1
        for name, value in attributes_of(self.server).items():
            if name in self.too_large or (content := _content(value)) is None:
                continue
            if content != self.first.get(name) and counts[cls] <= WATCHED_REQUESTS:
                counts[cls] = WATCHED_REQUESTS + 1
                warn_once(
                    self.horde.node,
                    "unsaved_attribute",
                    f"A durable server of the class {class_name(cls)} has no state and changes "
                    f"self.{name}, but attributes of self are not saved. {REMEDY}",
                )
            if len(content) > MAX_WATCHED_BYTES:
                self.too_large.add(name)
        return counts[cls] < WATCHED_REQUESTS


def own_classes(server: object) -> list[type]:
    """Return the class of a server and its bases, without those of otpy."""
    return [one for one in type(server).__mro__ if one not in GenServer.__mro__]


def attributes_of(server: object) -> dict[str, Any]:
    """Return the attributes of a server's instance, including those in slots."""
    found = dict(vars(server))
    for cls in type(server).__mro__:
        for name, slot in vars(cls).copy().items() if vars(cls).get("__slots__") else ():
            if isinstance(slot, MemberDescriptorType) and hasattr(server, name):
                found[name] = getattr(server, name)
    return found


def _is_mutable(value: object) -> bool:
    hashing: object = type(value).__hash__
    is_plain_object = hashing is object.__hash__ and hasattr(value, "__dict__")
    return hashing is None or (is_plain_object and not callable(value))


def _content(value: object) -> bytes | None:
    """Return the encoded data of a value, or None for something like a connection."""
    with suppress(Exception):  # this is only a diagnostic, so it must not crash the key
        return encode_stored(value)
    with suppress(Exception):
        return encode_stored(vars(value))
    return None


# Request methods with ``read_only=True`` that change the state.
#
# Checking each request would cost the time that ``read_only`` is meant to save. So a node checks
# only the first request for each method. If that request changes the state, the node ignores the
# method's ``read_only`` from then on.


class TrustedReads(dict[tuple[type, str], bool]):
    """Whether each read-only method has left the state unchanged, by class and method name."""


class FirstRead(ReadOnlyCheck):
    """Checks that a read-only method leaves the state unchanged in its first run on this node."""

    def __init__(self, server: object, method: str, state: Any) -> None:
        super().__init__(server, method, state)
        self.key = type(server), method

    def finish(self, node: Node) -> bool:
        """Return whether the method has left the state alone, and remember that."""
        trusted = node.own(TrustedReads)
        if not self.has_changed(self.state):
            return trusted.setdefault(self.key, True)
        trusted[self.key] = False
        warn_once(node, "changed_read_only_state", self.complaint)
        return False
