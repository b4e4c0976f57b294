"""Places in source files as short strings: ``shop/orders.py:88 handle_call``."""

import os
import traceback
from collections.abc import Iterable
from types import CodeType

from otpy.terms.texts import short_path

OTPY = os.path.dirname(os.path.dirname(__file__)) + os.sep
MAX_PLACES = 20  # places of a stack
MAX_STEPS = 100  # lines of an exception, with those in otpy itself
Steps = list[tuple[CodeType, int | None]]


def place(code: CodeType, line: int | None) -> str:
    """Return the text for a line of a function."""
    return f"{short_path(code.co_filename)}:{line} {code.co_name}"


def places(lines: Iterable[tuple[CodeType, int | None]]) -> list[str]:
    """Return the strings for the lines of a stack, without those in otpy itself."""
    own = [place(code, line) for code, line in lines if not code.co_filename.startswith(OTPY)]
    return own[-MAX_PLACES:]


def steps_of(error: BaseException) -> Steps:
    """Return the last lines that an exception has passed, the innermost last, for ``places``."""
    found: Steps = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    return found[-MAX_STEPS:]
