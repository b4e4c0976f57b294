"""A program as a service of systemd. Sockets play the journal and systemd itself."""

import os
import re
import socket
import subprocess
from contextlib import suppress
from typing import NamedTuple

from tests.helpers import programs
from tests.helpers.programs import PYTHON, TIMEOUT
from tests.tools.running import MODULE, PRELOAD, home_in

DEFAULT = 6  # the priority "info", of a line without a prefix
UP = " as process "  # in the line of the log when a tree is up
NO_CORE = "import resource; resource.setrlimit(resource.RLIMIT_CORE, (0, 0))\n"


class Entry(NamedTuple):
    priority: int
    message: str


def entries_of(output):
    """Return what journald stores. It strips the end of a line before it looks for a priority."""
    found = []
    for line in re.split("[\n\0]", output):
        priority, message = re.fullmatch(
            r"(?:<0{0,2}([0-7])>)?(.*)", line.rstrip() or line
        ).groups()
        if message:
            found.append(Entry(int(priority or DEFAULT), message))
    return found


def journal_stream(stream):
    """Return the value of ``JOURNAL_STREAM`` that names a stream."""
    status = os.fstat(stream.fileno())
    return f"{status.st_dev}:{status.st_ino}"


class Service:
    """Runs Python with ``words``, beside a file ``worker.py`` that has ``source``.

    ``watchdog`` is the unit's ``WatchdogSec``. ``output`` has what the test has read so far.
    """

    def __init__(self, folder, stack, words, source="", watchdog=None, **variables):
        (folder / "shop.py").write_text(MODULE)
        (folder / "worker.py").write_text(NO_CORE + source)
        self.output = ""
        self._watchdog = watchdog
        self._systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        if watchdog is not None:
            self._systemd.bind(str(folder / "notify"))
            variables |= {"NOTIFY_SOCKET": folder / "notify", "WATCHDOG_USEC": int(watchdog * 1e6)}
        journal, stream = socket.socketpair()
        with journal, stream:
            journal.settimeout(TIMEOUT)
            self._lines = stack.enter_context(journal.makefile())
            usual = {"JOURNAL_STREAM": journal_stream(stream), "PYTHONFAULTHANDLER": ""}
            running = programs.running(
                [PYTHON, *words],
                preload=PRELOAD,
                cwd=folder,
                env=home_in(folder, **usual | variables),
                stdin=subprocess.DEVNULL,
                stdout=stream,
                stderr=stream,
            )
            self.program = stack.enter_context(running)

    @property
    def entries(self):
        return entries_of(self.output)

    def entry(self, text, count=1):
        """Wait until ``count`` entries have a text, and return the last of them."""
        while len(found := [one for one in self.entries if text in one.message]) < count:
            line = self._lines.readline()
            assert line, f"{text!r} did not come:\n{self.output}"
            self.output += line
        return found[count - 1]

    def pid_of_node(self, name=""):
        """Wait until a node is up, and return the id of its OS process."""
        count = 1
        while name not in (line := self.entry(UP, count).message):
            count += 1
        return int(re.search(rf"{UP}(\d+)", line)[1])

    def await_state(self, state):
        """Wait until systemd is sent a state."""
        self._systemd.settimeout(TIMEOUT)
        while state not in self._systemd.recv(4096).decode():
            pass

    def await_watchdog(self):
        """Wait until systemd has been sent nothing for ``WatchdogSec``."""
        self._systemd.settimeout(self._watchdog)
        with suppress(TimeoutError):
            while True:
                self._systemd.recv(4096)

    def end(self, number=None):
        """Send a signal, if one is given, read what is left, and return the exit code."""
        if number is not None:
            self.program.send_signal(number)
        self.output += self._lines.read()
        return self.program.wait(TIMEOUT)
