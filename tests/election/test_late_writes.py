"""A leader that was paused between its look at the lease and its write."""

import signal
import subprocess
import sys

import pytest

from tests.helpers.servers import postgres
from tests.helpers.stopping import stop


@pytest.fixture
def url(servers):
    if postgres.MISSING is not None:
        pytest.skip(postgres.MISSING)
    return servers("postgres").election("any", 1.0).url


@pytest.fixture
def start(tmp_path, url):
    started = []

    def start(name):
        program = [sys.executable, "-m", "tests.election.late_writer", name, str(tmp_path), url]
        made = subprocess.Popen(
            program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1
        )
        started.append(made)
        return made

    yield start
    for one in started:
        one.kill()
        one.wait()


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
