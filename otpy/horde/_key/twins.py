"""The warning about two keys of one class that differ only in that one of them is a string."""

from contextlib import suppress
from uuid import UUID

from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.saving import LOG
from otpy.horde._routing.key_values import KeyedChild, identity
from otpy.runtime._mistakes import warn_once
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import type_of

MAX_LENGTH = 40  # characters of a string that may stand for an int or a UUID


def check_twin(horde: LocalHorde, child: KeyedChild) -> None:
    """Warn if this node also runs the server whose key is ``"7"`` for ``7``, or the other way."""
    cls, key = child
    types = horde.key_types.setdefault(cls, set())
    types.add(type_of(key))
    if len(types) == 1:
        return  # the usual case, which must not slow down the start of a server
    twin = _twin_of(key)
    if twin is not None and _is_running(horde, (cls, twin)):
        text = (
            f"{class_name(cls)} has the keys {shown(key)} and {shown(twin)} in the horde "
            f"{horde.name}. These are two servers, each with a state of its own. If you mean the "
            "same server, convert the id where it comes from a URL or from JSON"
        )
        warn_once(horde.node, "key_of_two_types", text, LOG, subject=class_name(cls))


def _is_running(horde: LocalHorde, child: KeyedChild) -> bool:
    # The horde server keeps the record of a deleted server until it has heard of its end.
    local = horde.local_keys.get(identity(child))
    proc = None if local is None or local.pid is None else horde.node.procs.get(local.pid)
    return proc is not None and proc.alive


def _twin_of(key: object) -> str | int | UUID | None:
    """Return the string of an int or a UUID, or the int or UUID whose string is ``key``."""
    if isinstance(key, UUID) or (isinstance(key, int) and abs(key) < 10**MAX_LENGTH):
        return str(key)
    if isinstance(key, str) and len(key) <= MAX_LENGTH:
        for kind in (int, UUID):
            with suppress(ValueError):
                if str(twin := kind(key)) == key:
                    return twin
    return None
