"""Log records as JSON, one object in one line."""

import json
import logging
from datetime import UTC, datetime
from math import isfinite
from typing import Any

from otpy.terms.secrets import redacted_value
from otpy.terms.texts import shown, traceback_of

MAX_TEXT = 2_000  # characters of a value that is no JSON
PLAIN = (str, int, float, bool, type(None))


class JsonFormatter(logging.Formatter):
    """Writes a record as one JSON object. The data of a crash report are its fields."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the record as one line."""
        fields: dict[str, Any] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if record.exc_info and record.exc_info[1] is not None:
            fields["exception"] = traceback_of(record.exc_info[1])
        report: dict[str, Any] = getattr(record, "otpy_report", {})
        for key, value in report.items():
            fields[key if key not in fields else f"report_{key}"] = _value(value)
        return json.dumps(fields, ensure_ascii=False)


def _value(value: Any) -> Any:
    """Return a value as JSON has it; what JSON does not know becomes text."""
    if type(value) is str:
        return redacted_value(value)
    if type(value) in PLAIN:
        return str(value) if type(value) is float and not isfinite(value) else value
    if type(value) in (list, tuple) and all(type(item) in PLAIN for item in value):
        return [_value(item) for item in value]
    return shown(value, MAX_TEXT)
