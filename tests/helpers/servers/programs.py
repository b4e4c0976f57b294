"""A server that is a program of its own: it can be killed and paused, and ends with the tests."""

import os
import shutil
import signal
import subprocess
import time

import pytest

from tests.helpers.stopping import stop_group

# The shell ends the whole group when its standard input does, so when the tests have ended.
SHELL = ["sh", "-c", '"$@" & cat >/dev/null; kill -9 0', "sh"]
START = 30  # seconds until a server has to answer; a busy machine needs them


def find(program, variable):
    """Return the path of a program on the PATH, or in the folder that the variable names."""
    return shutil.which(program, path=os.environ.get(variable)) or shutil.which(program)


def certificate(directory):
    """Return a file with a key and a certificate for 127.0.0.1 that is its own authority."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    path, command = directory / "both.pem", ["openssl", "req", "-x509", "-newkey", "rsa:2048"]
    command += ["-nodes", "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1"]
    made = subprocess.run([*command, "-keyout", "-", "-out", "-"], check=True, capture_output=True)
    path.write_bytes(made.stdout)
    return path


class Program:
    """A program with its log in a file. ``answers()`` says whether it is ready."""

    def __init__(self, command, log, answers):
        self.command, self.log, self.answers = command, log, answers
        self.shell = None
        self.start()

    def start(self):
        with self.log.open("ab") as log:
            self.shell = subprocess.Popen(
                [*SHELL, *map(str, self.command)],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        until = time.monotonic() + START
        while not self.answers():
            if time.monotonic() > until:
                self.kill()
                end = self.log.read_text(errors="replace")[-2000:]
                raise AssertionError(f"{self.command[0]} does not answer:\n{end}")
            time.sleep(0.02)

    def signal(self, number):
        os.killpg(self.shell.pid, number)

    def kill(self):
        if self.shell is not None:
            self.signal(signal.SIGKILL)
            self.shell.wait()
            self.shell.stdin.close()
            self.shell = None

    def pause(self):
        stop_group(self.shell.pid)

    def resume(self):
        self.signal(signal.SIGCONT)
