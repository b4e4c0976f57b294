"""SIGSTOP takes effect on every thread before a test goes on."""

import signal
from pathlib import Path

import pytest

from tests.helpers.programs import PYTHON
from tests.helpers.stopping import stop, stop_group
from tests.helpers.terminal import Terminal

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


@pytest.mark.full_run
@pytest.mark.linux
def test_no_thread_of_a_stopped_process_runs():
    with Terminal([PYTHON, "-c", BUSY], start_new_session=True) as terminal:
        busy = terminal.prints("started").process
        for _ in range(50):
            stop(busy.pid)
            assert states(busy.pid) == {"T"}
            busy.send_signal(signal.SIGCONT)
            stop_group(busy.pid)
            assert states(busy.pid) == {"T"}
            busy.send_signal(signal.SIGCONT)
