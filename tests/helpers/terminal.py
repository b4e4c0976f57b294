"""A terminal in which a command runs, so that a test can wait for what the command prints."""

import codecs
import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress

import pytest

from tests.helpers import programs
from tests.helpers.programs import TIMEOUT


class Terminal:
    """A running command. ``text`` has what it has written to stdout and stderr.

    The options are those of ``programs.start``. Close the terminal, or use it in a ``with`` block.

    By default each stream has its own pipe, and is read by lines. An unbuffered ``print`` writes
    its newline separately, so in a shared pipe a log record could end up in the middle of the line.
    If the order of both streams matters, pass ``stderr=subprocess.STDOUT``.

    With ``size=(lines, columns)`` the command gets a pseudo-terminal, whose descriptor is ``tty``.
    """

    def __init__(self, command, *, size=None, **options):
        self.text, self.tty = "", None
        self._changed = threading.Condition()
        if size is None:
            pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
            self.process = programs.start(command, **pipes | options)
            outputs = (self.process.stdout, self.process.stderr)
            streams = [lines_of(pipe) for pipe in outputs if pipe]
        else:
            self._start_on_tty(command, size, options)
            streams = [chunks_of(os.dup(self.tty))]
        self._open_streams = len(streams)
        for stream in streams:
            threading.Thread(target=self._read, args=[stream], daemon=True).start()

    def _start_on_tty(self, command, size, options):
        import fcntl  # Windows has neither module
        import termios

        self.tty, theirs = os.openpty()
        termios.tcsetwinsize(theirs, size)
        self.first_mode = termios.tcgetattr(theirs)
        if options.get("preload") is None:  # a forked program takes its terminal by itself
            options["preexec_fn"] = lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0)
        with open(theirs, "rb", buffering=0) as tty:
            streams = dict.fromkeys(("stdin", "stdout", "stderr"), tty)
            self.process = programs.start(command, start_new_session=True, **streams | options)

    def _read(self, stream):
        for piece in stream:
            with self._changed:
                self.text += piece
                self._changed.notify_all()
        with self._changed:
            self._open_streams -= 1
            self._changed.notify_all()

    def satisfies(self, check, timeout=TIMEOUT):
        """Wait until ``check(text)`` returns something true, and return that."""
        with self._changed:
            self._changed.wait_for(lambda: check(self.text) or not self._open_streams, timeout)
            found = check(self.text)
        assert found, f"the expected output did not come:\n{self.text}"
        return found

    def prints(self, *texts, timeout=TIMEOUT):
        """Wait until the command has written all these texts, in any order."""
        self.satisfies(lambda written: all(text in written for text in texts), timeout)
        return self

    def clear(self):
        """Forget what the command has written so far."""
        with self._changed:
            self.text = ""
        return self

    def press(self, keys):
        os.write(self.tty or self.process.stdin.fileno(), keys.encode())
        return self

    def ctrl_c(self):
        """Press Ctrl-C, into which Wine turns SIGINT."""
        if sys.platform == "win32":
            pytest.skip("Windows cannot send Ctrl-C to only one program of a console")
        self.process.send_signal(signal.SIGINT)
        return self

    def wait(self, timeout=TIMEOUT):
        """Wait for the end of the command and of its output, and return the exit code."""
        with self._changed:
            assert self._changed.wait_for(lambda: not self._open_streams, timeout), self.text
        return self.process.wait(timeout)

    def ends(self, code=0):
        """Wait for this exit code, and return the output."""
        assert self.wait() == code, f"code {self.process.returncode}\n{self.text}"
        return self.text

    def close(self):
        """Kill the command if it still runs. Each reading thread closes its own stream."""
        programs.kill(self.process)
        if self.process.stdin:
            self.process.stdin.close()
        if self.tty is not None:
            os.close(self.tty)
            self.tty = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def lines_of(pipe):
    pipe.reconfigure(errors="replace")
    with pipe:
        yield from pipe


def chunks_of(tty):
    # Linux raises an error at the end of a pseudo-terminal.
    with open(tty, "rb", buffering=0) as file, suppress(OSError):
        yield from codecs.iterdecode(iter(lambda: file.read(65536), b""), "utf-8", "replace")
