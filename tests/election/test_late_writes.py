"""A leader that was paused between its look at the lease and its write."""

import signal
import sys
from contextlib import ExitStack
from subprocess import PIPE

import pytest

from tests.helpers import programs
from tests.helpers.stopping import stop


@pytest.fixture
def start(tmp_path, servers):
    url = servers("postgres").url()
    with ExitStack() as stack:

        def start(name):
            command = [sys.executable, "-m", "tests.election.late_writer", name, tmp_path, url]
            running = programs.running(command, stdin=PIPE, stdout=PIPE, bufsize=1)
            return stack.enter_context(running)

        yield start


def test_elec_19_the_write_of_a_paused_leader_is_refused(start):
    old = start("a")
    assert old.stdout.readline() == "looked\n"
    stop(old.pid)
    new = start("b")
    assert new.stdout.readline() == "looked\n"
    new.stdin.write("\n")
    assert new.stdout.readline() == "written\n"
    old.send_signal(signal.SIGCONT)
    old.stdin.write("\n")
    assert old.stdout.readline() == "refused\n"
