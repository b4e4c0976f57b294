"""Finding the user's code in the stacks that ``faulthandler`` writes.

The guardian imports this file. It repeats some paths of ``_runtime`` to avoid importing that.
"""

import os
import re
from collections import Counter
from collections.abc import Sequence

FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)
LIBRARY = os.path.dirname(os.__file__) + os.sep
INSTALLED = (f"{os.sep}site-packages{os.sep}", f"{os.sep}dist-packages{os.sep}")
OTPY = os.path.dirname(os.path.dirname(os.path.dirname(__file__))) + os.sep
OWN = (f"{os.sep}zmq{os.sep}", f"{os.sep}pykka{os.sep}")  # packages in which otpy itself waits
SHOWN_PLACES = 5  # places that are named
NO_PLACE = "it runs no code of yours"
# The modules in which a thread waits without the interpreter's lock.
WAITING = tuple(
    f"{LIBRARY}{name}.py"
    for name in ("threading", "queue", "selectors", "socket", "ssl", "subprocess")
)

Frame = tuple[str, str, str]  # file, line and function; a stack has its innermost frame first


def places(stacks: str) -> str:
    """Return where user code runs or blocks: ``/app/worker.py, line 12, in handle_info``."""
    found = [place for frames in _threads(stacks) if (place := _user_place(frames))]
    return "; ".join(found[:SHOWN_PLACES]) or NO_PLACE


def suspects(stacks: str) -> list[str]:
    """Return each place at which user code may hang, the likeliest first.

    The stacks do not show which thread holds the interpreter's lock. It is hardly one that waits in
    the standard library, or one of many at the same place.
    """
    found = Counter(
        (frames[0][0].startswith(WAITING), place)
        for frames in _threads(stacks)
        if (place := _user_place(frames))
    )
    ranked = sorted(found, key=lambda one: (one[0], found[one]))
    return list(dict.fromkeys(place for _, place in ranked))


def place_of_thread(frames: Sequence[Frame]) -> str:
    """Return where a thread that is known to hang is: in user code, or else in otpy's."""
    outside = [frame for frame in frames if not _is_library(frame[0])]
    users = [frame for frame in outside if not frame[0].startswith(OTPY)]
    return next(map(_shown, [*users, *outside, *frames]), "its thread has ended")


def _threads(stacks: str) -> list[list[Frame]]:
    return [FRAME.findall(thread) for thread in stacks.split("\n\n")]


def _user_place(frames: Sequence[Frame]) -> str | None:
    """Return where a thread is in user code. One that is inside otpy only waits for a message."""
    frame = next((frame for frame in frames if not _is_library(frame[0])), None)
    return None if frame is None or frame[0].startswith(OTPY) else _shown(frame)


def _shown(frame: Frame) -> str:
    file, line, function = frame
    return f"{file}, line {line}, in {function}"


def _is_library(file: str) -> bool:
    if any(part in file for part in INSTALLED):
        return any(part in file for part in OWN)
    return file.startswith((LIBRARY, "<frozen "))
