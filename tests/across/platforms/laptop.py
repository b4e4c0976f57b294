"""A user's folder and terminals, with the Python of ``OTPY_PYTHON``, or else with this one."""

import os
import re
import sys
import urllib.request
from itertools import islice

from tests.helpers.paths import ROOT
from tests.helpers.programs import TIMEOUT, own_home
from tests.helpers.terminal import Terminal

PYTHON = os.environ.get("OTPY_PYTHON", sys.executable)
IS_WINDOWS = "OTPY_PYTHON" in os.environ or sys.platform == "win32"


class Laptop:
    """The folder, and the commands that were started in it."""

    def __init__(self, folder):
        self.folder = folder
        self.env = own_home(folder, PYTHONUTF8=None, PYTHONIOENCODING=None)  # tox sets both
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
        self._terminals.append(Terminal([PYTHON, "-u", *words], cwd=self.folder, env=self.env))
        return self._terminals[-1]

    def otpy(self, command):
        return self.python("-m", "otpy", *command.split())

    def close(self):
        for terminal in self._terminals:
            terminal.close()


def shows(url, pattern):
    """Return whether one of the first lines of a page or a stream has a pattern."""
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor()
    with urllib.request.build_opener(*handlers).open(url, timeout=TIMEOUT) as answer:
        return any(re.search(pattern, line.decode()) for line in islice(answer, 30))
