"""Raft members on real disks without space: small ones in memory, seen by one program."""

import subprocess
import sys

import pytest

from otpy import GenServer, Reply, process, ra
from otpy.testing import Simulation

OWN_DISKS = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c"]
SIZE = "40m"  # several times what a node keeps in reserve


def run(module, folder, disks, *args):
    """Run a module of the tests with small disks at some places of its folder."""
    mounts = " && ".join(f"mount -t tmpfs -o size={SIZE} tmpfs '{disk}'" for disk in disks)
    for disk in disks:
        disk.mkdir(exist_ok=True)
    try:
        subprocess.run([*OWN_DISKS, mounts], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"this system lets no program mount a disk of its own: {error}")
    program = [sys.executable, "-m", module, str(folder), *args]
    played = subprocess.run(
        [*OWN_DISKS, f'{mounts} && exec "$@"', "sh", *program],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert played.returncode == 0, played.stderr[-3000:]


def test_rbet_06_and_rlog_09_a_full_disk_is_read_freed_and_used_again(tmp_path):
    run("tests.ra.full_disk", tmp_path, [tmp_path])


@pytest.mark.long
def test_rlog_09_histories_are_linearizable_while_disks_are_full(tmp_path):
    run("tests.ra.histories", tmp_path, [tmp_path / name for name in "abc"], "1", "fill")


class Refusing(GenServer, name="counter"):
    """It answers as a leader with a full disk does."""

    def handle_call(self, request, from_, state):
        process.sleep(0.02)
        return Reply(("not_leader", process.self_pid().node))


def test_a_refused_command_is_surely_not_done_wherever_its_timeout_falls():
    def body():
        Refusing.start_link(None)
        for milliseconds in range(100, 140):
            with pytest.raises(ra.NotDone, match="disk_full"):
                ra.process_command("counter", 1, timeout=milliseconds / 1000)

    Simulation(0).run(body)


class Recovering(GenServer, name="counter"):
    """It answers as a leader whose disk has space again after some refusals."""

    def handle_call(self, request, from_, state):
        leader = process.self_pid().node
        return Reply(("not_leader", leader) if state else ("ok", "done", leader), state - 1)


def test_a_command_waits_for_space_within_its_timeout():
    def body():
        Recovering.start_link(20)
        assert ra.process_command("counter", 1).reply == "done"

    Simulation(0).run(body)
