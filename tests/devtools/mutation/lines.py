"""Noting which lines of the subjects' functions run.

During the recording this file is also ``sitecustomize``, so that it notes the lines of the
interpreters that a test starts.
"""

import os
import sys
from contextlib import suppress

SUBJECTS = ("global_", "election", "_stores", "horde", "ra", "cron", "pool")
TOOL = 4  # an id of sys.monitoring that no kind of tool has reserved
IS_FUNCTION = 1  # inspect.CO_OPTIMIZED


def watch(note):
    """Call ``note("path:line")`` once for each line, and again after ``restart_events``."""
    monitoring, root = sys.monitoring, os.environ["MUTATION_ROOT"] + "/"
    folders = tuple(f"{root}otpy/{subject}/" for subject in SUBJECTS)

    def on_start(code, _):
        if code.co_flags & IS_FUNCTION and code.co_filename.startswith(folders):
            monitoring.set_local_events(TOOL, code, monitoring.events.LINE)
        return monitoring.DISABLE

    def on_line(code, line):
        note(f"{code.co_filename.removeprefix(root)}:{line}")
        return monitoring.DISABLE

    monitoring.use_tool_id(TOOL, "mutation")
    monitoring.register_callback(TOOL, monitoring.events.PY_START, on_start)
    monitoring.register_callback(TOOL, monitoring.events.LINE, on_line)
    monitoring.set_events(TOOL, monitoring.events.PY_START)


def watch_into(path):
    """Append each line to a file at once, because the test may kill this interpreter."""
    file, write = os.open(path, os.O_WRONLY | os.O_APPEND), os.write

    def note(line):
        with suppress(OSError):  # some tests limit the size of files
            write(file, f"{line}\n".encode())

    watch(note)


if __name__ == "sitecustomize" and "MUTATION_LINES" in os.environ:
    watch_into(os.environ["MUTATION_LINES"])
