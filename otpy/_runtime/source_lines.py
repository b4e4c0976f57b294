"""Places in source files as short strings: ``shop/orders.py:88 handle_call``."""

import os
import traceback
from collections.abc import Iterable
from types import CodeType

from otpy.terms.texts import short_path

OTPY = os.path.dirname(os.path.dirname(__file__)) + os.sep
MAX_PLACES = 20  # places of a stack
MAX_STEPS = 100  # lines of an exception, with those in otpy itself
MAX_RAISES = 8  # how many raises of one exception object stay in its traceback
Steps = list[tuple[CodeType, int | None]]


def place(code: CodeType, line: int | None) -> str:
    return f"{short_path(code.co_filename)}:{line} {code.co_name}"


def places(lines: Iterable[tuple[CodeType, int | None]]) -> list[str]:
    own = [place(code, line) for code, line in lines if not code.co_filename.startswith(OTPY)]
    return own[-MAX_PLACES:]


def steps_of(error: BaseException) -> Steps:
    """Return the last lines that an exception has passed, the innermost last, for ``places``."""
    found: Steps = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    return found[-MAX_STEPS:]


def drop_old_raises(error: BaseException) -> None:
    """Shorten the traceback of an exception that is raised again and again, such as a constant.

    Python adds the frames of each raise, with their variables, in front of the earlier ones. The
    first frame has caught the exception, so each frame of that function begins another raise. A few
    are kept, because an error may have passed through several servers.
    """
    if (trace := error.__traceback__) is None:
        return
    catcher = trace.tb_frame.f_code
    raises = 1
    while (older := trace.tb_next) is not None:
        raises += older.tb_frame.f_code is catcher
        if raises > MAX_RAISES:
            trace.tb_next = None
            return
        trace = older
