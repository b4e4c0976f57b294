"""The labels of a horde's keys, which the tools print and people type.

A label is a Python literal, or the digits of a UUID. A string has quotes only if it needs them:
``ann`` and ``'7'`` are strings, and ``7`` is a number. Two keys share a label only if they differ
in nothing but a secret, which the label hides.
"""

import ast
import re
from typing import Any
from uuid import UUID

from otpy._runtime.process_state import Process, behaviour_of
from otpy.terms.secrets import redacted

UUID_FORM = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
LITERAL_FORM = r"""0|-?[1-9][0-9]*|None|\(.*\)|b?'.*'|b?".*\""""


def label_of(key: object) -> str:
    if isinstance(key, UUID):
        return str(key)
    if not isinstance(key, str):
        return redacted(repr(key))
    is_visible = key != "" and key.isprintable() and key == key.strip()
    return redacted(key if is_visible and key_from(key) == key else repr(key))


def label_of_process(proc: Process) -> str | None:
    server: Any = behaviour_of(proc)
    return None if server.instance_name is None else label_of(server.child[1])


def has_key(proc: Process, key: object) -> bool:
    """Return whether a process belongs to exactly this key, including its secrets."""
    server: Any = behaviour_of(proc)
    return server.instance_name is not None and bool(server.child[1] == key)


def key_from(label: str) -> Any:
    """Return the key that has a label. Any text that is no literal stands for itself."""
    if re.fullmatch(UUID_FORM, label):
        return UUID(label)
    if not re.fullmatch(LITERAL_FORM, label):
        return label
    try:
        return _value(ast.parse(label, mode="eval").body)
    except SyntaxError, ValueError, RecursionError, MemoryError:
        return label


def _value(literal: ast.expr) -> Any:
    match literal:
        case ast.Tuple(parts):
            return tuple(map(_value, parts))
        case ast.Call(ast.Name("UUID"), [ast.Constant(str(digits))], []):
            return UUID(digits)
        case ast.UnaryOp(ast.USub(), ast.Constant(int(number))):
            return -number
        case ast.Constant(value) if value is None or type(value) in (str, int, bytes):
            return value
        case _:
            raise ValueError("not a key")
