"""Finding the user's code in the stacks that ``faulthandler`` writes.

The guardian imports this file. It repeats some paths of ``runtime``, so that it loads none of that.
"""

import os
import re
import select
from collections.abc import Sequence

FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)
LIBRARY = os.path.dirname(os.__file__) + os.sep
INSTALLED = (f"{os.sep}site-packages{os.sep}", f"{os.sep}dist-packages{os.sep}")
OTPY = os.path.dirname(os.path.dirname(os.path.dirname(__file__))) + os.sep
OWN = (f"{os.sep}zmq{os.sep}", f"{os.sep}pykka{os.sep}")  # packages in which otpy itself waits
SHOWN_PLACES = 5  # places that are named
NO_PLACE = "it runs no code of yours"
STACKS_TIMEOUT = 3.0  # seconds in which a program on a busy machine begins to write its stacks
QUIET_TIME = 0.25  # seconds without output after which the stacks of a program are complete

Frame = tuple[str, str, str]  # file, line and function; a stack has its innermost frame first


def read_stacks(pipe: int) -> str:
    """Return the stacks that a program is about to write to a pipe."""
    found, timeout = b"", STACKS_TIMEOUT
    while select.select([pipe], [], [], timeout)[0] and (part := os.read(pipe, 1 << 16)):
        found += part
        timeout = QUIET_TIME
    return found.decode(errors="replace")


def places(stacks: str) -> str:
    """Return where user code runs or blocks: ``/app/worker.py, line 12, in handle_info``."""
    threads = map(FRAME.findall, stacks.split("\n\n"))
    found = dict.fromkeys(filter(None, map(_user_place, threads)))
    return "; ".join([*found][:SHOWN_PLACES])


def _user_place(frames: Sequence[Frame]) -> str | None:
    """Return where a thread is in user code. One that is inside otpy only waits for a message."""
    frame = next((frame for frame in frames if not _is_library(frame[0])), None)
    if frame is None or frame[0].startswith(OTPY):
        return None
    file, line, function = frame
    return f"{file}, line {line}, in {function}"


def _is_library(file: str) -> bool:
    if any(part in file for part in INSTALLED):
        return any(part in file for part in OWN)
    return file.startswith((LIBRARY, "<frozen "))
