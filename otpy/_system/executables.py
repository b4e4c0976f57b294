"""Whether the system could execute a program, found out without running it."""

import os
import re
import shutil
import sys
from pathlib import Path

HEAD_BYTES = 256  # bytes of a file that the kernel reads to find its interpreter
PYTHON_NAME = re.compile(r"(platform-)?(python|pypy)w?(\d.*|\.exe|\.sh)?", re.IGNORECASE)


def why_no_python() -> str | None:
    """Return why ``sys.executable`` cannot start a new Python, or None if it can.

    Tools such as PyInstaller set ``sys.frozen`` and make ``sys.executable`` the bundled program,
    which ignores Python's options and runs from its beginning. But some bundles ship an interpreter
    and point ``sys.executable`` to it. An interpreter is recognised by the name of its file.
    """
    if not getattr(sys, "frozen", False):
        return None
    paths = (sys.executable, os.path.realpath(sys.executable))
    if any(PYTHON_NAME.fullmatch(os.path.basename(path)) for path in paths):
        return None
    return (
        "otpy needs a Python interpreter to start an OS process, but this program is a bundle "
        f"(sys.frozen is set), so {sys.executable} would run the whole program again. Run the "
        "program with Python, or do without isolated=True, Command and peer"
    )


def why_not_executable(program: str) -> str | None:
    """Return why a program cannot be started, with the remedy; None if it seems to be fine."""
    path = shutil.which(program)
    if path is not None:
        return _why_no_script(path)
    if os.path.isdir(program) and os.sep in program:
        return f"{program} is a folder; expected a program"
    if found := shutil.which(program, os.F_OK):
        return f"{found} is not executable; run: chmod +x {found}"
    if os.sep in program:
        return f"the program {os.path.abspath(program)} does not exist; check its path"
    missing = f"the program {program!r} is not on the PATH"
    for folder in (os.curdir, os.path.dirname(sys.executable)):
        if os.path.isfile(nearby := os.path.join(folder, program)):
            return f"{missing}; did you mean {nearby}?"
    return f"{missing}; install it, or give its full path"


def _why_no_script(path: str) -> str | None:
    """Return what is wrong with the first line of a script; None for any other file."""
    try:
        with Path(path).open("rb") as file:
            head = file.read(HEAD_BYTES)
    except OSError:  # a binary may be executable without being readable
        return None
    if b"\0" in head:
        return None
    line = head.partition(b"\n")[0]
    words = line.removeprefix(b"#!").split()
    if not (line.startswith(b"#!") and words):
        return f"{path} does not begin with #!; put its interpreter first, as in: sh {path}"
    if line.endswith(b"\r"):
        return f"{path} has the line ends of Windows; save it with those of Unix"
    if not os.access(words[0], os.X_OK):
        return (
            f"{path} needs the interpreter {os.fsdecode(words[0])}; install it, or mend that line"
        )
    return None
