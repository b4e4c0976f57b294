"""The views of a stored key: in a list, on its own, and in an export.

They are plain data, because the program that asks lacks the user's classes. A row that cannot be
read has the reason in ``error``, and None for what is unknown.
"""

import json
import math
from base64 import b64encode
from collections import deque
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from typing import Any

from otpy._distribution.codec.layouts import EXTRA, PRIVATE, ConvertedLayout, Layout, layout_of
from otpy._distribution.codec.text_values import TEXTS
from otpy._inspection._key_labels import label_of
from otpy._system.dates import utc_time
from otpy.gen_server import GenServer
from otpy.horde._storage.browsing import PREFIX_DIGITS, Columns
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.row_names import RowNames, is_of_script
from otpy.horde._storage.sql import RowRefused
from otpy.horde._storage.stored_key import StoredTask, body_in, class_in, key_in, stored_key
from otpy.horde._tasks.room import need_of
from otpy.terms.plain import class_name, error_name, plain, sendable
from otpy.terms.secrets import HIDDEN, HIDDEN_STATE, redacted
from otpy.terms.texts import shown
from otpy.terms.values import type_of

View = dict[str, Any]
MAX_TEXT = 4_000  # the most characters that are shown of a state


def of_class(names: RowNames, row: Columns) -> View:
    """Describe the class of a row, under its current name if this node has loaded the class.

    ``has_all_rows`` says that every row with the ``prefix`` is a key of this class.
    """
    view = {"horde": names.horde, "prefix": row.id[:PREFIX_DIGITS]}
    name = row.name()
    if (cls := row.owner(names)) is not None:
        has_all_rows = name == names.of(cls).names[0]
        return view | {"class": class_name(cls), "is_loaded": True, "has_all_rows": has_all_rows}
    text = name.replace(":", ".") if is_of_script(name) else str(row.class_name)
    return view | {"class": text, "is_loaded": False, "has_all_rows": not is_of_script(name)}


def listed(names: RowNames, row: Columns) -> View:
    """Describe a key without its state. Times are seconds since 1970."""
    view: View = {
        "id": row.id,
        "horde": names.horde,
        "class": of_class(names, row)["class"],
        "key_label": redacted(str(row.key_text)),
        **dict.fromkeys(("alarm", "failures", "saved_at", "tasks", "is_deleting", "error")),
    }
    try:
        view["key_label"] = label_of(key_in(row))
        stored = stored_key(names, row, None, with_state=False)
    except RowRefused as error:
        return view | {"error": str(error)}
    return view | {
        "alarm": stored.alarm and stored.alarm.timestamp(),
        "failures": stored.failures,
        "saved_at": stored.saved_at and stored.saved_at.timestamp(),
        "tasks": sorted(map(_of_task, stored.tasks), key=lambda task: not task["is_troubled"]),
        "is_deleting": stored.is_deleting,
    }


def with_full_names(names: RowNames, row: Columns) -> View:
    """Like ``listed``, but add each task's ``full_name``, which the metrics use as a label."""
    view = listed(names, row)
    if not view["tasks"]:
        return view
    tasks = body_in(names, row, None).books.tasks
    for one in view["tasks"]:
        task = tasks[one["id"]]
        one["full_name"] = need_of(task).name if task.work and task.receiver is None else None
    return view


def _of_task(task: StoredTask) -> View:
    return {
        "id": task.id,
        "name": task.name,
        "status": task.status,
        "is_troubled": task.status in ("stuck", "failed"),
        "attempts": task.attempts,
        "next_attempt": task.next_attempt and task.next_attempt.timestamp(),
        "last_error": task.last_error,
    }


def detailed(names: RowNames, row: Columns) -> View:
    view = listed(names, row) | {"state": None, "state_bytes": None}
    try:
        cls = class_in(names, row)
        state = _visible(cls, stored_key(names, row, cls).state)
    except RowRefused as error:
        return view | {"error": str(error)}
    length = len(unpacked(row.state, None).state)
    return view | {"state": sendable(shown(state, MAX_TEXT)), "state_bytes": length}


def exported(names: RowNames, row: Columns, with_secrets: bool) -> View:
    """Export a key: return its JSON ``line``, any ``error``, and whether secrets were hidden."""
    line: View = listed(names, row) | {"key": None}
    del line["id"]
    for name in ("alarm", "saved_at"):
        line[name] = _iso(line[name])
    for task in line["tasks"] or ():
        task["next_attempt"] = _iso(task["next_attempt"])
    form = JsonForm(with_secrets)
    with suppress(RowRefused):
        line["key"] = form.of(key_in(row))
    try:
        state = stored_key(names, row, row.owner(names)).state
        if not with_secrets:
            cls = class_in(names, row)
            form.has_hidden |= cls._otpy_hides_state or formats_status(cls)
            state = _visible(cls, state)
        line["state"] = form.of(state)
    except RowRefused as error:
        line["error"] = str(error)
    except RecursionError:
        line["error"] = "JSON has no form for a state that contains itself; use horde.stored_states"
    return {"line": json.dumps(line), "error": line["error"], "lacks_secrets": form.has_hidden}


def _iso(seconds: float | None) -> str | None:
    return None if seconds is None else utc_time(seconds).isoformat()


def formats_status(cls: Any) -> bool:
    return cls.format_status is not vars(GenServer)["format_status"]


def _visible(cls: Any, state: Any) -> Any:
    """Return what a class lets tools see of a state. Neither ``__init__`` nor ``init`` runs."""
    if cls._otpy_hides_state:
        return HIDDEN_STATE
    if not formats_status(cls):
        return state
    # The row holds the result of ``hand_off``, in which ``format_status`` may not find the secrets.
    if hasattr(cls, "hand_off"):
        return HIDDEN_STATE
    try:
        status = object.__new__(cls).format_status("normal", {"state": state, "log": []})
        return status.get("state", state)
    except Exception as error:  # noqa: BLE001 - ``format_status`` may need what ``init`` sets
        return f"{HIDDEN_STATE}: format_status raised {error_name(error)} without a process"


# The form that keys and states have in an export. ``otpy keys --help`` describes it.


class JsonForm:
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
