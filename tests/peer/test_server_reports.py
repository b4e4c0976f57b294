"""What the log says about the state and the mailbox of an isolated server."""

import os
import signal

import pytest

from otpy import GenServer, Reply, gen_server, process, sys
from otpy.testing import eventually


class Runner(GenServer, isolated=True, restart="temporary"):
    def handle_call(self, function, from_, state):
        return Reply(function())

    def handle_info(self, message, state):
        pass


@pytest.mark.parametrize("is_from_outside", [False, True])
def test_the_report_of_a_kill_counts_the_messages(start_supervised, caplog, is_from_outside):
    pid = start_supervised(Runner)
    os_pid = gen_server.call(pid, os.getpid, timeout=None)
    sys.suspend(pid, timeout=None)
    for number in range(3):
        process.send(pid, number)
    sys.get_state(pid, timeout=None)
    if is_from_outside:
        os.kill(os_pid, signal.SIGKILL)
    else:
        process.exit(pid, "kill")
    eventually(lambda: "terminated, dropping 3 unhandled messages" in caplog.text, 60)
