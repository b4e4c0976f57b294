"""Finding the user's code in the stacks that ``faulthandler`` writes.

The guardian imports this file. It repeats some paths of ``runtime``, so that it loads none of that.
"""

import os
import re

FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)
LIBRARY = os.path.dirname(os.__file__) + os.sep
INSTALLED = (f"{os.sep}site-packages{os.sep}", f"{os.sep}dist-packages{os.sep}")
OTPY = os.path.dirname(os.path.dirname(os.path.dirname(__file__))) + os.sep
OWN = (f"{os.sep}zmq{os.sep}", f"{os.sep}pykka{os.sep}")  # packages in which otpy itself waits
SHOWN_PLACES = 5  # places that are named


def places(stacks: str) -> str:
    """Return where user code runs or blocks: ``/app/worker.py, line 12, in handle_info``.

    A thread that is inside otpy only waits for a message.
    """
    found: list[str] = []
    for thread in stacks.split("\n\n"):
        for file, line, function in FRAME.findall(thread):
            if file.startswith("<frozen ") or _is_library(file):
                continue
            if not file.startswith(OTPY):
                found.append(f"{file}, line {line}, in {function}")
            break
    return "; ".join(found[:SHOWN_PLACES]) or "it runs no code of yours"


def _is_library(file: str) -> bool:
    if any(part in file for part in INSTALLED):
        return any(part in file for part in OWN)
    return file.startswith(LIBRARY)
