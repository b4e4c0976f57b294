"""Atoms of Erlang and Elixir, and the strings of their binaries.

On a BEAM, the atom ``:ok`` and the binary ``"ok"`` are two values; in Python both are a ``str``.
An ``Atom`` is a ``str`` that remembers which of the two it is.
"""

from codecs import charmap_decode
from typing import Any, Final

import msgspec

MAX_ATOM = 255  # characters; a BEAM refuses a longer atom


class Atom(str):
    """An atom: ``Atom("next")`` is Elixir's ``:next``. It equals the ``str`` of its text.

    A ``str`` never becomes an atom by itself, because a BEAM never frees an atom and stops when it
    has 1,048,576 of them.

    For the same reason a node sends at most 10,000 different atoms.
    """

    __slots__ = ()

    def __repr__(self) -> str:
        return f"Atom({str.__repr__(self)})"


class ExternalFun(msgspec.Struct, frozen=True):
    """A function that a BEAM names by its module: ``&Enum.map/2``."""

    module: Atom
    function: Atom
    arity: int


def elixir(module: str) -> Atom:
    """Return the atom of an Elixir module: ``elixir("Shop.Cart")`` is Elixir's ``Shop.Cart``.

    It is also the name of a server that is registered under its module.
    """
    return Atom(f"Elixir.{module}")


def function_name(text: str) -> tuple[Atom, Atom] | None:
    """Return module and function of a name as Elixir writes it: ``Enum.sum``, ``:lists.sum``.

    None if the text is no such name.
    """
    module, _, function = text.rpartition(".")
    if not function or module in ("", ":"):
        return None
    return (Atom(module[1:]) if module[0] == ":" else elixir(module)), Atom(function)


def charlist(text: str) -> list[int]:
    """Return a string as Erlang's list of characters, which many functions of Erlang expect."""
    return [*map(ord, text)]


def to_bytes(text: str) -> bytes:
    """Return the bytes of a binary that arrived as a ``str``, whether they are UTF-8 or not."""
    return text.encode("utf-8", ESCAPE)


def from_bytes(data: bytes) -> str:
    """Return a binary as a ``str`` that keeps its bytes, for ``to_bytes``."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        if len(data) < FILE_NAME_LIMIT:
            return data.decode("utf-8", ESCAPE)
        return charmap_decode(data, "strict", _EACH_BYTE)[0]  # ten times as fast


ESCAPE: Final = "surrogateescape"  # keeps bytes that are no UTF-8 in a str, as in names of files
FILE_NAME_LIMIT = 4096  # bytes; a longer binary is not the name of a file
_EACH_BYTE: Any = bytes(range(256)).decode("ascii", ESCAPE)  # typeshed wants a dict
