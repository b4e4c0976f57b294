"""The formats of the log: text, or one JSON object in each line.

An exception or a ``repr`` may quote data from outside. In neither format can that data begin a line
of its own or send an escape sequence to a terminal. The format "raw" lacks this protection.
"""

import json
import logging
import re
from datetime import UTC
from math import isfinite
from typing import Any

from otpy._system.dates import datetime
from otpy.terms.secrets import HIDDEN, is_secret, redacted_value
from otpy.terms.texts import text_of, traceback_of
from otpy.terms.values import type_of

TEXT_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
MAX_TEXT = 2_000  # characters of a value that is no JSON
MAX_LEVELS = 4  # levels of nested lists and dicts; deeper ones become text
MAX_ITEMS = 1_000  # items of a list or dict; a longer one becomes text
INDENT = "    "  # the indentation of each line of a record but the first
# Control characters but tab and newline, line separators, controls of direction, and surrogates.
UNSAFE = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
# The attributes of a record that do not come from ``extra=``.
STANDARD = frozenset(
    (*vars(logging.LogRecord("", 0, "", 0, "", (), None)), "message", "asctime", "otpy_report")
)


def escaped(text: str) -> str:
    return UNSAFE.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


class TextFormatter(logging.Formatter):
    """Writes a record as text. Only its first line begins at the left margin."""

    def __init__(self) -> None:
        super().__init__(TEXT_FORMAT)

    def format(self, record: logging.LogRecord) -> str:
        return escaped(super().format(record)).replace("\n", f"\n{INDENT}")


class JsonFormatter(logging.Formatter):
    """Writes a record as one JSON object, with the data of a crash report and of ``extra=``."""

    def format(self, record: logging.LogRecord) -> str:
        fields: dict[str, Any] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if record.exc_info and record.exc_info[1] is not None:
            fields["exception"] = traceback_of(record.exc_info[1])
        if record.stack_info:
            fields["stack_info"] = record.stack_info
        report: dict[str, Any] = getattr(record, "otpy_report", {})
        for key, value in report.items():
            fields[key if key not in fields else f"report_{key}"] = value
        extra = {key: value for key, value in vars(record).items() if key not in STANDARD}
        for key, value in _object(extra, MAX_LEVELS).items():
            fields[key if key not in fields else f"extra_{key}"] = value
        line = json.dumps(fields, ensure_ascii=False)
        return UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", line)


def formatter_of(log_format: str) -> logging.Formatter:
    if log_format == "raw":
        return logging.Formatter(TEXT_FORMAT)
    return JsonFormatter() if log_format == "json" else TextFormatter()


def _of_extra(value: Any, levels: int) -> Any:
    """Return a value as JSON has it. What JSON does not know, such as a UUID, becomes its str."""
    kind = type_of(value)
    if kind is str:
        return redacted_value(value)
    if kind in (int, bool, type(None)) or (kind is float and isfinite(value)):
        return value
    if levels and kind in (dict, list, tuple) and len(value) <= MAX_ITEMS:
        if hasattr(value, "items"):
            return _object(value, levels - 1)
        return [_of_extra(item, levels - 1) for item in value]
    return text_of(value, MAX_TEXT)


def _object(values: dict[Any, Any], levels: int) -> dict[str, Any]:
    named = {text_of(key, MAX_TEXT): value for key, value in list(values.items())}
    return {
        key: HIDDEN if is_secret(key, value) else _of_extra(value, levels)
        for key, value in named.items()
    }
