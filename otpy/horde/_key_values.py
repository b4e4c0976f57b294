"""The values of keys that travel between nodes: the identity of a key, and its casts."""

from contextlib import suppress
from typing import Any, TypeGuard
from uuid import UUID

from otpy.behaviours._server_loop import Loop
from otpy.distribution.codec import encode_key
from otpy.gen_server import GenServer
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.messages import Notice
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

KeyedChild = tuple[type[GenServer[Any]], Any]
# Two values of these types are equal exactly if their bytes are, in every release of a program.
KEY_TYPES = (str, int, bytes, UUID, type(None))
CALLBACKS = ("load_state", "save_state")
HAND_OFF = "otpy key 1"  # begins a hand-off; then come the state, and what is known of its store
LOAD_FAILED = "load_failed"  # begins the reason of a start that is worth repeating
UNREADABLE = "unreadable_row"  # begins the reason of a start that is not
IGNORED = "ignore"  # the reason of a start whose ``init`` has returned ``IGNORE``
DELETED = (SHUTDOWN, "deleted")  # the reason with which ``horde.delete`` stops a process
NO_ROW = (SHUTDOWN, "no_row")  # the reason of a start that may not create its key
TAKEN = "$horde_taken"  # begins the acknowledgement of a ``Posted``
MAX_TEXT = 200  # characters of a key in messages


class Posted(DataClass, Notice, frozen=True):
    """A router's encoded cast, its reminder, or without a ``body`` its greeting."""

    router: Pid
    target: int
    number: int
    previous: int
    body: bytes | None


class Displaced(DataClass, Notice, frozen=True):
    """The last message of a process that has lost to another one of its key, after a long split.

    It has the ``version`` that the loser has saved, or its ``state`` if its class does not save.
    A process that saves in the table compares its tag with that of the row.
    """

    version: int
    state: bytes | None


def identity(child: object) -> bytes:
    """Return the bytes that stand for ``(class, key)``. Raises ``BadArgument``, ``NotSendable``."""
    if not (is_tuple(child) and len(child) == 2 and isinstance(child[0], type)):
        raise BadArgument(f"{shown(child):.80} is not a key; expected (class, key)")
    cls, key = child
    if getattr(cls, "_otpy_isolation", None) is not None:
        raise BadArgument(
            f"the process of a key cannot be isolated; let {class_name(cls)} call a pool of "
            "isolated servers instead"
        )
    if getattr(cls, "_otpy_loop", None) is not Loop:
        raise BadArgument(f"{class_name(cls)} cannot have keys; expected a plain GenServer class")
    missing = [name for name in CALLBACKS if not hasattr(cls, name)]
    if len(missing) == 1:
        raise BadArgument(
            f"{class_name(cls)} has no {missing[0]}; define both load_state and save_state, or "
            "neither"
        )
    return encode_key((cls, _plain_key(key)))


def is_identity(key: object) -> TypeGuard[bytes]:
    """Return whether the id of an entry in a horde's map is that of a key.

    An entry has no other mark that a node without the class could read.
    """
    return isinstance(key, bytes)


def has_callbacks(cls: type) -> bool:
    """Return whether a class saves its states itself."""
    return hasattr(cls, "save_state")


def plain_child(child: KeyedChild) -> KeyedChild:
    """Return a checked ``(class, key)`` as every node decodes it from its identity."""
    return child[0], _plain_key(child[1])


def _plain_key(key: Any) -> Any:
    """Return the plain value that equals a key. Raises ``BadArgument``.

    A node finds its known processes by equality. So whatever equals a key must be that key, or it
    would be valid only while the process is known.
    """
    kind = type_of(key)
    if kind in KEY_TYPES:
        return key
    if issubclass(kind, tuple):
        return tuple(map(_plain_key, key))
    if issubclass(kind, str):
        return str.__str__(key)  # ``str`` may give the name of an enum's member
    if issubclass(kind, (bytes, memoryview)):
        return bytes(key)
    if isinstance(key, UUID):
        return UUID(int=key.int)
    for convert in (int, str):
        with suppress(TypeError, ValueError, ArithmeticError):
            plain = convert(key)
            if key in {plain}:
                return plain
    raise BadArgument(
        f"{shown(key):.80} is a {kind.__name__}; a key is a str, an int, bytes, a UUID, "
        "None, or a tuple of these"
    )


def key_text(key: Any) -> str:
    """Return a key as the tools show it."""
    return key if type(key) is str and key else str(key) if type(key) is UUID else shown(key)


def described(horde: str, child: KeyedChild) -> str:
    """Return a key as messages name it: ``shop.Cart 'ann' of the horde carts``."""
    return f"{class_name(child[0])} {shown(child[1], MAX_TEXT)} of the horde {horde}"
