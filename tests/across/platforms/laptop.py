"""A user's folder and terminals, with the Python of ``OTPY_PYTHON``, or else with this one."""

import os
import re
import signal
import subprocess
import sys
import threading
import urllib.request
from itertools import islice

import pytest

from tests.helpers.paths import ROOT

PYTHON = os.environ.get("OTPY_PYTHON", sys.executable)
IS_WINDOWS = "OTPY_PYTHON" in os.environ or sys.platform == "win32"
TIMEOUT = 120  # seconds


class Terminal:
    """A running command. Its ``text`` has the lines of both stdout and stderr.

    Each stream has its own pipe. An unbuffered ``print`` writes its newline separately, so in a
    shared pipe another thread's log record could end up in the middle of the line.
    """

    def __init__(self, words, folder, env):
        self.process = subprocess.Popen(
            [PYTHON, "-u", *words],
            cwd=folder,
            env=env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            errors="replace",
        )
        self.text = ""
        self._open_pipes = 2
        self._changed = threading.Condition()
        for pipe in (self.process.stdout, self.process.stderr):
            threading.Thread(target=self._read, args=[pipe], daemon=True).start()

    def _read(self, pipe):
        with pipe as lines:
            for line in lines:
                with self._changed:
                    self.text += line
                    self._changed.notify_all()
        with self._changed:
            self._open_pipes -= 1
            self._changed.notify_all()

    def prints(self, text):
        with self._changed:
            self._changed.wait_for(lambda: text in self.text or not self._open_pipes, TIMEOUT)
        assert text in self.text, self.text
        return self

    def ends(self, code=0):
        """Wait for this exit code; return the output."""
        with self._changed:
            assert self._changed.wait_for(lambda: not self._open_pipes, TIMEOUT), self.text
        assert self.process.wait(TIMEOUT) == code, self.text
        return self.text

    def ctrl_c(self):
        """Press Ctrl-C, into which Wine turns SIGINT."""
        if sys.platform == "win32":
            pytest.skip("Windows cannot send Ctrl-C to only one program of a console")
        self.process.send_signal(signal.SIGINT)
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()


class Laptop:
    """The folder, and the commands that were started in it."""

    def __init__(self, folder):
        self.folder = folder
        self.env = os.environ | dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
        for name in ("PYTHONUTF8", "PYTHONIOENCODING"):  # tox sets them
            self.env.pop(name, None)
        self._terminals = []

    def write(self, name, text):
        (self.folder / name).write_text(text, "utf-8")

    def save(self, page):
        """Save the named files of a page; return its other programs."""
        programs = []
        text = (ROOT / page).read_text("utf-8")
        for kind, block in re.findall(r"(?s)```python ?(\w*)\n(.*?)```", text):
            if named := re.match(r"# (\w+\.py)\n", block):
                self.write(named[1], block)
            elif kind == "run":
                programs.append(block)
        return programs

    def python(self, *words):
        self._terminals.append(Terminal(words, self.folder, self.env))
        return self._terminals[-1]

    def otpy(self, command):
        return self.python("-m", "otpy", *command.split())

    def close(self):
        for terminal in self._terminals:
            terminal.kill()


def shows(url, pattern):
    """Return whether one of the first lines of a page or a stream has a pattern."""
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
    with urllib.request.build_opener(*handlers).open(url, timeout=TIMEOUT) as answer:
        return any(re.search(pattern, line.decode()) for line in islice(answer, 30))
