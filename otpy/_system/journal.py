"""Priorities for the lines that go to systemd's journal.

The journal gives all output of a service one priority, by default "info". A line can choose another
with a prefix such as ``<3>``, which the journal removes. A unit can turn that off with
``SyslogLevelPrefix=no``, which a program cannot detect.
"""

import io
import os
import re
import sys

# The levels of ``logging``, which the guardian and the fork server need not import.
INFO, WARNING, ERROR, CRITICAL = 20, 30, 40, 50
# Lower levels get no prefix, so they keep the priority that the unit's ``SyslogLevel=`` gives them.
PREFIXES = {CRITICAL: "<2>", ERROR: "<3>", WARNING: "<4>"}
LINE = re.compile(r"[^\n\0]+")  # the journal also ends a line at a null byte
PRIORITY = re.compile(r"<0{0,2}[0-7]>")  # other numbers are text to the journal
BLANKS = " \t\r"


def is_journal(stream: object) -> bool:
    """Return whether a stream writes to the journal now, and nowhere else."""
    # An object that wraps stderr may have its descriptor, and still copy the text to a file.
    if type(stream) is not io.TextIOWrapper or not (journal := os.environ.get("JOURNAL_STREAM")):
        return False
    try:
        status = os.fstat(stream.fileno())
    except OSError, ValueError:  # it has no descriptor, or is closed
        return False
    return journal == f"{status.st_dev}:{status.st_ino}"


def with_priority(text: str, level: int, stream: object) -> str:
    """Return what to write to a stream for a text of a log level. Only the journal gets more."""
    if not is_journal(stream):
        return text
    prefix = next((prefix for least, prefix in PREFIXES.items() if level >= least), "")
    marked = LINE.sub(lambda line: prefix + line[0] if _needs_prefix(line[0]) else line[0], text)
    # stdout shares the journal's socket, and may have left a line unfinished. That would hide a
    # prefix, and it is common under PYTHONUNBUFFERED, where ``print`` writes its newline
    # separately. If there is no such line, the journal ignores the empty one.
    is_unbuffered = getattr(sys.stdout, "write_through", False) and is_journal(sys.stdout)
    return f"\n{marked}" if marked != text or is_unbuffered else text


def _needs_prefix(line: str) -> bool:
    # The journal stores a line of blanks, but would drop it if it had a prefix.
    return bool(line.strip(BLANKS)) and not PRIORITY.match(line)


def print_to_stderr(text: str, level: int = ERROR) -> None:
    """Write a line that does not go through ``logging``, in one piece."""
    stream = sys.stderr
    print(with_priority(f"{text}\n", level, stream), end="", file=stream, flush=True)
