"""Python programs that are forked from an interpreter which has already imported their modules.

A new interpreter spends most of a test's CPU time on importing otpy and deriving the cookie's key.
A forked program skips both, and is still an OS process that can be signalled and ends as usual.

Tests get one by giving ``preload=`` to ``programs.py``. Leave that out to test the start itself,
what a program imports, or different hash seeds.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

from tests.helpers.cpu_time import not_charged

SERVER = Path(__file__).with_name("forking_server.py")
# The modules that every node imports when it starts.
NODE = ("otpy._cluster.start", "otpy._distribution.zeromq")
READ_AT_START = ("PYTHON", "LANG", "LC_", "TZ")  # prefixes of variables that a fork cannot change
SENDING = threading.Lock()  # so that each thread gets the answer to its own request


@cache
def server_for(preload, variables):
    """Start a server, which ends with this OS process. Return its socket and its process."""
    ours, theirs = socket.socketpair()
    others = {name: text for name, text in os.environ.items() if not name.startswith(READ_AT_START)}
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-P", SERVER, str(theirs.fileno()), *preload],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=others | dict(variables),
            pass_fds=[theirs.fileno()],
        )
    with not_charged():
        assert ours.recv(1), "the forking server has not started; see stderr"
    return ours, server


class Forked:
    """Like ``Popen([sys.executable, *words], text=True)``, for a script, ``-c`` and ``-m``.

    ``preload`` names modules that the program would import anyway. ``cookie`` is that of its node,
    by default the one in its environment. With ``namespaces_of=pid`` the program runs in the
    Linux namespaces of that process, as under ``nsenter``.
    """

    def __init__(
        self,
        words,
        preload=NODE,
        *,
        env=None,
        cwd=".",
        cookie=None,
        start_new_session=False,
        namespaces_of=None,
        **streams,
    ):
        env = {name: str(text) for name, text in (os.environ if env is None else env).items()}
        self.args, self.returncode = [*map(str, words)], None
        self.stdin = self.stdout = self.stderr = None
        variables = frozenset(item for item in env.items() if item[0].startswith(READ_AT_START))
        control, _ = server_for(preload, variables)
        self._status, theirs = socket.socketpair()
        with theirs, ExitStack() as sent:
            descriptors = self._open_streams(streams, sent)
            with SENDING:
                socket.send_fds(control, [b"!"], [*descriptors, theirs.fileno()])
                # macOS may break a socket that is closed before its receiver has it.
                assert control.recv(1), "the forking server has ended; see stderr"
        request = {"words": self.args, "env": env, "cwd": os.path.abspath(cwd)}
        request["namespaces_of"] = namespaces_of
        request["session"] = start_new_session
        request["cookie"] = cookie or env.get("OTPY_COOKIE")
        self._status.sendall(json.dumps(request).encode() + b"\n")
        self.pid = self._read_number(None)

    def _open_streams(self, streams, sent):
        """Return the program's three descriptors. ``sent`` closes those that are opened here."""
        descriptors = []
        for number, name in enumerate(("stdin", "stdout", "stderr")):
            match streams.pop(name, None):
                case None:
                    theirs = number
                case subprocess.STDOUT:
                    theirs = descriptors[1]
                case subprocess.PIPE:
                    ours, theirs = os.pipe() if number else reversed(os.pipe())
                    setattr(self, name, os.fdopen(ours, "r" if number else "w"))
                    sent.callback(os.close, theirs)
                case subprocess.DEVNULL:
                    theirs = os.open(os.devnull, os.O_RDWR)
                    sent.callback(os.close, theirs)
                case file:
                    theirs = file.fileno()
            descriptors.append(theirs)
        assert not streams, f"these options need subprocess.Popen: {streams}"
        return descriptors

    def _read_number(self, timeout):
        self._status.settimeout(timeout)
        try:
            data = self._status.recv(4)
        except TimeoutError, BlockingIOError:
            raise subprocess.TimeoutExpired(self.args, timeout) from None
        assert len(data) == 4, "the forking server has ended; see stderr"
        return int.from_bytes(data, signed=True)

    def wait(self, timeout=None):
        if self.returncode is None:
            self.returncode = self._read_number(timeout)
            self._status.close()
        return self.returncode

    def poll(self):
        with suppress(subprocess.TimeoutExpired):
            return self.wait(0)

    def send_signal(self, number):
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def communicate(self, timeout=None):
        """Return the rest of the output and of the errors. A timeout kills the program."""
        with self, ThreadPoolExecutor() as readers:
            texts = [pipe and readers.submit(pipe.read) for pipe in (self.stdout, self.stderr)]
            try:
                if self.stdin:
                    self.stdin.close()
                self.wait(timeout)
            finally:
                self.kill()
            return tuple(text and text.result() for text in texts)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for pipe in filter(None, (self.stdin, self.stdout, self.stderr)):
            pipe.close()
        self.wait()
