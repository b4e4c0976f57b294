"""The form that keys and states have in an export. ``otpy keys --help`` describes it."""

import math
from base64 import b64encode
from collections import deque
from datetime import timedelta
from enum import Enum
from typing import Any

from otpy.distribution.codec.layouts import EXTRA, PRIVATE, ConvertedLayout, Layout, layout_of
from otpy.distribution.codec.text_values import TEXTS
from otpy.terms.plain import plain
from otpy.terms.secrets import HIDDEN, redacted
from otpy.terms.values import type_of


class JsonForm:
    """Converts values to JSON data, and notes in ``has_hidden`` whether it has hidden a secret."""

    def __init__(self, with_secrets: bool) -> None:
        self.with_secrets = with_secrets
        self.has_hidden = False

    def of(self, value: Any, name: str = "") -> Any:
        """Convert the value of the field ``name``. Raises ``RecursionError`` for a cycle."""
        kind = type_of(value)
        if value is None or kind in (bool, int):
            return value
        if kind is float:
            return value if math.isfinite(value) else str(value)
        if issubclass(kind, Enum):
            return self.of(value.value, name)
        if not self.with_secrets and _is_secret(value, name):
            self.has_hidden = True
            return HIDDEN
        if issubclass(kind, str):
            return value
        if kind in (bytes, bytearray):
            return b64encode(value).decode()
        if kind is timedelta:
            return value.total_seconds()
        if kind in TEXTS:
            return TEXTS[kind][1](value)
        if kind in (list, tuple, set, frozenset, deque):
            return [self.of(item) for item in value]
        if issubclass(kind, dict):
            return self._of_dict(value)
        if (layout := layout_of(kind)) is not None:
            return self._of_instance(value, layout, name)
        return self.of(value.tolist()) if kind.__module__ == "numpy" else plain(value)

    def _of_dict(self, value: dict[Any, Any]) -> Any:
        pairs = [
            (self.of(key), self.of(item, key if isinstance(key, str) else ""))
            for key, item in value.items()
        ]
        names = {key for key, _ in pairs if isinstance(key, str)}
        return dict(pairs) if len(names) == len(pairs) else pairs

    def _of_instance(self, value: Any, layout: Layout, name: str) -> Any:
        if isinstance(layout, ConvertedLayout):
            return self.of(layout.dump(value), name)
        parts = dict(zip(layout.names, layout.values(value), strict=True))
        fields = {field: item for field, item in parts.items() if field.isidentifier()}
        for more in (parts.get(EXTRA), parts.get(PRIVATE), layout.attributes.of(value)):
            fields.update(more or {})
        return self._of_dict(fields)


def _is_secret(value: object, name: str) -> bool:
    """Return whether a report would hide a value, or a part of it."""
    if not isinstance(value, (str, bytes)):
        return hasattr(type(value), "get_secret_value")  # for example, pydantic's ``SecretStr``
    text = f"{name!r}: {value!r}"
    return redacted(text) != text
