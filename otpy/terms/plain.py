"""Plain forms of any values: what can go into JSON, with one text for each pid, class and reason.

They run no user code but ``repr``, never raise, and are limited in size.
"""

import math
from collections.abc import Mapping
from typing import Any

from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import Crash
from otpy.terms.secrets import HIDDEN, is_secret, redacted
from otpy.terms.texts import shown, text_of, unwound
from otpy.terms.values import is_list, is_mapping, type_of

MAX_TEXT = 500  # characters of a string
MAX_ITEMS = 50  # items of a list or dict
MAX_VALUE_LENGTH = 5_000  # characters of a list or dict in an event; a larger one becomes a string
MAX_LEVELS = 2  # levels of nested lists and dicts
NUMBER_SIZE = 20  # characters for which a number or a container counts
LARGEST_INT = 1 << 53  # greater ints change in JSON, because most readers use floats


def sendable(text: str) -> str:
    """Return a string that can be encoded: halves of surrogate pairs become question marks."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def pid_text(pid: Pid | Ref) -> str:
    """Return the text of a pid: ``b@10.0.0.2.40``, its node and number."""
    return f"{pid.node}.{pid.number}"


def class_name(kind: Any) -> str:
    """Return the text of a class or function: ``shop.orders.Orders``, ``ValueError``, ``Cron``.

    Those of Python and of otpy have no module in it. A string stays as it is.
    """
    if type(kind) is str:
        return sendable(kind)
    try:
        return name_in(str(kind.__module__), str(kind.__qualname__))
    except BaseException:  # noqa: BLE001 - a metaclass may run user code
        return sendable(shown(kind, MAX_TEXT))


def name_in(module: str, name: str) -> str:
    own = module in ("builtins", "None") or module.partition(".")[0] == "otpy"
    return sendable(name if own else f"{module}.{name}")


def name_text(name: Any) -> str | None:
    """Return the text of a process's name: without ``Global`` or ``Via``. None stays None."""
    if name is None:  # most processes have none, and a listing asks for each
        return None
    if isinstance(name, Global):
        name = name.name
    elif isinstance(name, Via):
        name = name.key
    if name is None:
        return None
    if type(name) is str:
        return sendable(name)
    return class_name(name) if issubclass(type(name), type) else sendable(shown(name, MAX_TEXT))


def reason_text(reason: Any, most: int = MAX_TEXT) -> str:
    """Return the text of an exit reason: ``shutdown``, ``KeyError: 'sku'``."""
    reason, calls = unwound(reason)
    if type(reason) is str:
        text = text_of(reason, most)
    elif type(reason) is Crash:
        text = f"{reason.type}: {reason.message}" if reason.message else reason.type
    elif issubclass(type(reason), BaseException):
        text = f"{error_name(reason)}: {text_of(reason, most)}"
    else:
        text = shown(reason, most)
    return sendable(f"{text}{calls}"[:most])


def error_name(error: BaseException) -> str:
    return class_name(type(error))


def plain(value: Any, most: int = MAX_TEXT, deep: int = MAX_LEVELS) -> Any:
    """Return the plain form of a value: None, a bool, number or text, or a list or dict of these.

    A plain value stays as it is, up to ``most`` characters of a string.
    """
    kind = type_of(value)
    if value is None or kind is bool:
        return value
    if kind is int:
        return value if -LARGEST_INT < value < LARGEST_INT else shown(value, most)
    if kind is float:
        return value if math.isfinite(value) else str(value)
    if kind is str:
        # Half an address would not be recognized later, so a string is redacted before it is cut.
        return sendable(value if len(value) <= most else f"{text_of(value, most)[:most]}...")
    if kind is Pid or kind is Ref:
        return pid_text(value)
    if kind is Crash:
        return reason_text(value, most)
    if kind is Global or kind is Via:
        return name_text(value)
    if issubclass(kind, type):
        return class_name(value)
    if deep and kind in (list, tuple, set, frozenset):
        items: list[Any] = list(value)[:MAX_ITEMS]
        return [plain(item, most, deep - 1) for item in items]
    if deep and kind is dict:
        pairs: Mapping[Any, Any] = value
        return {
            str(plain(key, most, 0)): plain(item, most, deep - 1)
            for key, item in list(pairs.items())[:MAX_ITEMS]
        }
    return sendable(shown(value, most))


def plain_data(data: Mapping[str, Any]) -> tuple[dict[str, Any], int]:
    """Return the plain form of an event's data, and about how many characters it has.

    A ``reason`` is always a string, or None.
    """
    found: dict[str, Any] = {}
    size = 0
    for key, value in data.items():
        kind = type_of(value)
        if kind is str and len(value) <= MAX_TEXT and value.isascii():
            found[key] = value
            size += len(value)
        elif value is None or kind is bool or (kind is float and math.isfinite(value)):
            found[key] = value
            size += NUMBER_SIZE
        else:
            found[key] = reason_text(value) if key == "reason" else plain(value)
            length = _size(found[key])
            if length > MAX_VALUE_LENGTH:
                found[key] = sendable(shown(value, MAX_TEXT))
                length = len(found[key])
            size += length
    return found, size


def without_secrets(value: Any) -> Any:
    """Return a copy of a plain value, or of an event's data, with ``***`` in place of secrets."""
    kind = type_of(value)
    if kind is list:
        return [without_secrets(item) for item in value]
    if kind is dict:
        pairs = value.items()
        return {key: HIDDEN if is_secret(key, one) else without_secrets(one) for key, one in pairs}
    return redacted(value) if kind is str else value


def _size(value: Any) -> int:
    if type(value) is str:
        return len(value)
    if is_list(value):
        return NUMBER_SIZE + sum(map(_size, value))
    if is_mapping(value):
        return NUMBER_SIZE + sum(len(key) + _size(item) for key, item in value.items())
    return NUMBER_SIZE
