"""A server that is a program of its own: it can be killed and paused, and ends with the tests."""

import os
import shutil
import signal
import subprocess
import time

from tests.helpers import needs, programs
from tests.helpers.stopping import stop_group
from tests.helpers.waiting import PAUSE

# The shell becomes the server. Its child kills the group when the tests' end of the pipe closes.
LEASH = ["sh", "-c", 'exec 3<&0; (read line <&3; kill -9 0) & exec "$@" 3<&- </dev/null', "sh"]
FIRST_PAUSE = 0.01  # seconds; Redis needs no more, while Kubernetes needs several seconds


def find(program, variable):
    """Return the path of a program on the PATH, or in the folder that the variable names."""
    return shutil.which(program, path=os.environ.get(variable)) or shutil.which(program)


class Daemon:
    """A program with its log in a file. ``answers()`` says whether it is ready.

    Further options are those of ``programs.start``.
    """

    def __init__(self, command, log, answers, *, start=True, **options):
        needs.server(None if os.name == "posix" else "a server needs a POSIX shell")
        self.command, self.log, self.answers, self.options = command, log, answers, options
        self.process = None
        if start:
            try:
                self.start()
            except BaseException:
                self.close()
                raise

    def start(self):
        self.launch()
        self.wait_until_ready()

    def launch(self):
        self.process = programs.start(
            [*LEASH, *self.command],
            log=self.log,
            stdin=subprocess.PIPE,
            start_new_session=True,
            **self.options,
        )

    def wait_until_ready(self):
        """Wait without ``eventually``, which refuses to block a test that is a coroutine."""
        deadline, pause = time.monotonic() + programs.TIMEOUT, FIRST_PAUSE
        while not self.answers():
            if not self.is_running or time.monotonic() > deadline:
                end = self.log.read_text(errors="replace")[-2000:]
                raise AssertionError(f"{self.command[0]} does not answer:\n{end}")
            time.sleep(pause)
            pause = min(1.2 * pause, PAUSE)

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        if self.process is not None:
            programs.end(self.process)

    def close(self):
        self.kill()

    def pause(self):
        stop_group(self.process.pid)

    def resume(self):
        if self.is_running:
            os.killpg(self.process.pid, signal.SIGCONT)
