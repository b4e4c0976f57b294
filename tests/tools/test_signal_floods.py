"""A flood of signals hides neither another signal nor a report from the guardian.

The tests suspend the guardian, as a busy machine does for a moment, so that its sockets fill up.
"""

import os
import signal
import socket
from contextlib import contextmanager

import pytest

from otpy._system.signal_states import is_suspended
from otpy.testing import eventually

pytestmark = pytest.mark.linux

FLOOD = 2000  # signals; a socket holds about 280 of them
UP = " as process "  # in the line of the log when a tree is up
WORKER = f"""
import os, signal
from otpy import GenServer, Ok
from otpy.testing import eventually

signal.signal(signal.SIGRTMIN, lambda *_: None)

class Flooded(GenServer):
    def init(self, arg):
        os.write(1, b"waits\\n")
        eventually(lambda: os.path.exists("go"), timeout=60)
        for _ in range({FLOOD}):
            signal.raise_signal(signal.SIGRTMIN)
        return Ok(None)

none = []
flooded = [Flooded]
"""


@contextmanager
def suspended(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        eventually(lambda: is_suspended(pid))
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("name", "code"), [("SIGTERM", 0), ("SIGHUP", 0), ("SIGQUIT", 131)], ids=str
)
def test_a_signal_in_a_flood_of_others_ends_the_program(run, tmp_path, name, code):
    (tmp_path / "worker.py").write_text(WORKER)
    program = run("worker:none")
    program.until(UP)
    with suspended(program.child.pid):
        for _ in range(FLOOD):
            program.tell(signal.SIGRTMIN)  # real-time signals queue, and their handlers run first
        program.tell(signal.Signals[name])
    assert program.end() == code, program.text
    assert name in program.text


def test_systemd_learns_that_a_flooded_program_is_ready(run, tmp_path):
    (tmp_path / "worker.py").write_text(WORKER)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(30)
        program = run("worker:flooded", NOTIFY_SOCKET=str(tmp_path / "notify"))
        program.until("waits")
        with suspended(program.child.pid):
            (tmp_path / "go").touch()
            program.until(UP)
        while b"READY=1" not in systemd.recv(4096):
            pass
        assert program.end(signal.SIGTERM) == 0
