"""The checks of the flags that all supervisors have."""

from typing import Any

from otpy.terms.errors import BadFlags
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, is_seconds, is_whole


def check_intensity(max_restarts: Any, max_seconds: Any) -> None:
    """Raise ``BadFlags`` unless these are a number of restarts and a period in seconds."""
    if not is_whole(max_restarts, 0):
        raise wrong_flag("invalid_intensity", max_restarts, "max_restarts, an int of at least 0")
    if not is_seconds(max_seconds) or max_seconds in (0, INFINITE):
        raise wrong_flag("invalid_period", max_seconds, "max_seconds, a finite number above 0")


def wrong_flag(kind: str, value: Any, expected: str) -> BadFlags:
    """Return the error for an invalid supervisor flag: OTP's ``{supervisor_data, ...}``."""
    return BadFlags(("supervisor_data", (kind, value)), f"{shown(value)}: expected {expected}")
