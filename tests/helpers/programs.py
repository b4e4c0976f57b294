"""Programs that a test starts, each with a home of its own.

::

    with programs.running([PYTHON, "shop.py"], env=own_home(tmp_path), stdout=PIPE) as shop:
        assert shop.stdout.readline() == "ready\\n"

To wait for a program's output, use ``terminal.py``. For nodes that need no program of their own,
use the test kit's fixture ``cluster``.
"""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

from tests.helpers.forking import Forked

PYTHON = sys.executable
TIMEOUT = 120  # seconds; only a program that hangs takes them
COOKIE = "the cookie of the programs of a test"  # for those that meet in a database


def own_home(folder, **variables):
    """Return the environment of a user whose nodes, cookie and files are all in this folder.

    Programs with different homes do not find each other. A variable that is None is unset.
    """
    home = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), folder)
    merged = {**os.environ, **home, **variables}
    return {name: str(value) for name, value in merged.items() if value is not None}


def start(command, *, preload=None, log=None, **options):
    """Start a program, which you must pass to ``end``. The options are those of ``Popen``.

    Streams carry text by default. ``log`` is a file to which the program appends its output, except
    for a stream that has an option of its own.

    ``preload`` is a tuple of modules. With it, a Python program is forked from an interpreter that
    has imported them, which saves about half a second: see ``forking.py``.
    """
    if log is not None:
        with open(log, "ab") as file:
            return start(command, preload=preload, **{"stdout": file, "stderr": file, **options})
    words = [str(word) for word in command]
    if preload is None or not hasattr(os, "fork"):
        program = subprocess.Popen(words, **{"text": True, **options})
    else:
        assert words[0] == PYTHON, "only a Python program can be forked"
        program = Forked(words[1:], preload, **options)
    program.leads_group = options.get("start_new_session", False)
    return program


def kill(program):
    """Kill a program and wait for it. If it has its own session, its process group dies too."""
    if program.leads_group:
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses a group of zombies
            os.killpg(program.pid, signal.SIGKILL)
        program.leads_group = False  # another group may get its number
    program.kill()
    program.wait()


def end(program):
    """Kill a program if it still runs, and close its pipes."""
    kill(program)
    for pipe in filter(None, (program.stdin, program.stdout, program.stderr)):
        with suppress(BrokenPipeError):
            pipe.close()


@contextmanager
def running(command, **options):
    """Run a program during a block. The options are those of ``start``."""
    program = start(command, **options)
    try:
        yield program
    finally:
        end(program)


def run(command, *, code=0, timeout=TIMEOUT, **options):
    """Run a program to its end, and return a ``CompletedProcess`` with its output.

    The test fails unless the program exits with ``code``. None allows any code.
    """
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with running(command, **pipes | options) as program:
        output, errors = program.communicate(timeout=timeout)
    assert code in (None, program.returncode), f"code {program.returncode}\n{output}\n{errors}"
    return subprocess.CompletedProcess(command, program.returncode, output, errors)
