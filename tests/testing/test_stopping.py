"""SIGSTOP takes effect on every thread before a test goes on."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.stopping import stop, stop_group

BUSY = """
import threading, zlib
data = bytes(1_000_000)
def work():
    while True:
        zlib.crc32(data)  # without the GIL
for _ in range(50):
    threading.Thread(target=work, daemon=True).start()
print("started", flush=True)
threading.Event().wait()
"""


def states(pid):
    """Return the states of a process's threads, such as T for a stopped one."""
    stats = Path(f"/proc/{pid}/task").glob("*/stat")
    return {stat.read_text().rpartition(")")[2].split()[0] for stat in stats}


@pytest.mark.linux
def test_no_thread_of_a_stopped_process_runs():
    command = [sys.executable, "-c", BUSY]
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as busy:
        try:
            busy.stdout.readline()
            for _ in range(50):
                stop(busy.pid)
                assert states(busy.pid) == {"T"}
                busy.send_signal(signal.SIGCONT)
                stop_group(busy.pid)
                assert states(busy.pid) == {"T"}
                busy.send_signal(signal.SIGCONT)
        finally:
            busy.kill()
