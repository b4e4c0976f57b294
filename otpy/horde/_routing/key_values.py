"""The keys of a horde's servers: their validation and encoding, and the messages about them.

A server's identity must be the same bytes on every node.
"""

from contextlib import suppress
from typing import Any, TypeGuard
from uuid import UUID

from otpy._behaviours._server_loop import Loop
from otpy._distribution.codec import DecodeError, encode_key
from otpy._distribution.codec.naming import former_names, loaded
from otpy.gen_server import GenServer
from otpy.terms._nesting import check_depth
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.messages import Notice
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.texts import SMALL_INT, shown
from otpy.terms.values import is_tuple, type_of

KeyedChild = tuple[type[GenServer[Any]], Any]
# The types that a key may have. Two such values are equal exactly if their encodings are equal, in
# every release of a program.
KEY_TYPES = (str, int, bytes, UUID, type(None))
CALLBACKS = ("load_state", "save_state")
# The first element of a server's hand-off. The state and the result of ``Store.knowledge`` follow.
HAND_OFF = "otpy key 1"
# The first element of a server's exit reason if loading its state failed, but a retry may work.
LOAD_FAILED = "load_failed"
# The first element of a server's exit reason if its saved row is unreadable, so no retry can help.
UNREADABLE = "unreadable_row"
IGNORED = "ignore"  # the exit reason if ``init`` has returned ``IGNORE``
DELETED = (SHUTDOWN, "deleted")  # the reason with which ``horde.delete`` stops a process
# The exit reason if a server has no saved row, and the request must not create the server.
NO_ROW = (SHUTDOWN, "no_row")
TAKEN = "$horde_taken"  # the first element of a server's acknowledgement of a cast
MAX_TEXT = 200  # the most characters of a key that a message shows


class Posted(DataClass, Notice, frozen=True):
    """A message from a router to a server, usually an encoded cast.

    If ``body`` is None, it is the router's handshake. If ``previous`` is ``REMINDER``, it says that
    callers are waiting. See ``_routing/_machines/routes.py``.
    """

    router: Pid
    target: int
    number: int
    previous: int
    body: bytes | None


class Displaced(DataClass, Notice, frozen=True):
    """Sent from the losing to the surviving process when a server ran twice in a network split.

    The message has the ``version`` that the loser saved, or the loser's ``state`` if the server is
    not durable. A survivor that is saved in the horde's table checks its row's tag instead.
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
            f"a server with a key cannot be isolated; let {class_name(cls)} call a pool of "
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
    _check_oldest_name(cls)
    return encode_key((cls, _plain_key(key)))


def _check_oldest_name(cls: type) -> None:
    """Raise ``BadArgument`` if the name in a server's identity would be decoded as no server."""
    for name in former_names(cls)[-1:]:
        with suppress(DecodeError):
            if getattr(loaded(name), "_otpy_loop", None) is not Loop:
                raise BadArgument(
                    f"{class_name(cls)} is saved under its former name {name}, which now stands "
                    "for something that is not a server; give that another name"
                )


def is_identity(key: object) -> TypeGuard[bytes]:
    """Return whether an entry of a horde's map is a server with a key, given the entry's id.

    Only the type of the id can show this to a node that has not loaded the server's class.
    """
    return isinstance(key, bytes)


def has_callbacks(cls: type) -> bool:
    return hasattr(cls, "save_state")


def plain_child(child: KeyedChild) -> KeyedChild:
    """Return ``(class, key)`` with the key normalized to the value that other nodes decode."""
    return child[0], _plain_key(child[1])


def _plain_key(key: Any) -> Any:
    """Normalize a key, such as an enum member, to an equal plain value. Raises ``BadArgument``.

    A node looks up cached pids by equality. Any value that equals a valid key must therefore be
    accepted as that key, or the value would work only while the server's pid is cached.
    """
    kind = type_of(key)
    if kind in KEY_TYPES:
        return key
    if issubclass(kind, tuple):
        check_depth(key)
        return tuple(map(_plain_key, key))
    if issubclass(kind, str):
        return str.__str__(key)  # ``str(key)`` could return an enum member's name, not its value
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
    """Return a key in the form in which the command-line tools show it."""
    if type(key) is UUID or (type(key) is int and abs(key) < SMALL_INT):
        return str(key)
    return key if type(key) is str and key else shown(key)


def described(horde: str, child: KeyedChild) -> str:
    """Return how messages name a server: ``shop.Cart 'ann' of the horde carts``."""
    return f"{class_name(child[0])} {shown(child[1], MAX_TEXT)} of the horde {horde}"
