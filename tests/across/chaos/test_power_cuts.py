"""What a node has acknowledged survives a power cut of its disk.

The disk is an ext4 image on a loop device. A power cut shuts that file system down without a flush.
"""

import os
import re
import shutil
import struct
import subprocess
from pathlib import Path

import pytest

from otpy.ra._checkpoints import CheckpointFiles
from tests.helpers.programs import PYTHON, own_home, run
from tests.helpers.terminal import Terminal

pytestmark = [pytest.mark.linux, pytest.mark.full_run]

PROGRAM = Path(__file__).with_name("powered_node.py")
DISK_BYTES = 256 * 2**20  # the image is sparse
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Disk:
    """A file system in an image. Its loop device is released when it is unmounted."""

    def __init__(self, folder):
        self.image, self.path = folder / "disk.img", folder / "disk"
        self.path.mkdir()
        with self.image.open("wb") as image:
            image.truncate(DISK_BYTES)
        run(["mkfs.ext4", "-q", self.image])

    def mount(self):
        # With this commit interval, only a sync writes the journal while a test runs.
        command = ["mount", "-t", "ext4", "-o", "loop,commit=600", self.image, self.path]
        subprocess.run(command, check=True, capture_output=True, text=True)

    def unmount(self):
        if self.path.is_mount():
            run(["umount", self.path])

    def restart(self):
        """Mount a copy of the image, so that nothing that the kernel has in memory survives.

        A mount namespace of another test may keep the old file system alive, and a second mount of
        the same image would then get that file system, which is shut down.
        """
        self.unmount()
        copy = self.image.with_suffix(".copy")
        run(["cp", "--sparse=always", self.image, copy])
        copy.replace(self.image)
        self.mount()

    def cut_power(self):
        import fcntl  # Windows lacks the module

        root = os.open(self.path, os.O_RDONLY)
        try:
            # On a folder that is not our mount, the ioctl would shut down the machine's own disk.
            device = os.fstat(root).st_dev
            loop = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop")
            assert self.image.samefile((loop / "backing_file").read_text().rstrip("\n"))
            fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(root)


@pytest.fixture
def disk(tmp_path):
    if os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        pytest.skip("it needs root and mkfs.ext4")
    made = Disk(tmp_path)
    try:
        try:
            made.mount()
        except subprocess.CalledProcessError as error:
            pytest.skip(f"a loop device cannot be mounted here: {error.stderr.strip()}")
        yield made
    finally:
        made.unmount()
        made.image.unlink()


@pytest.fixture
def run_until_power_cut(disk, tmp_path):
    """A function that runs the node, cuts the power after its result, and returns that result."""

    def run_node(what):
        control = disk.path / "control"
        env = own_home(tmp_path, HOME=disk.path if what == "cookie" else tmp_path)
        with Terminal([PYTHON, PROGRAM, what, disk.path], env=env) as node:
            result = node.satisfies(re.compile(r"result (\w+)\.").search)[1]
            control.write_text("not synced")
            disk.cut_power()
        disk.restart()
        assert not control.exists() or not control.read_text(), "the power cut has lost nothing"
        return result

    return run_node


def test_the_cookie_of_the_first_start_survives(run_until_power_cut):
    assert run_until_power_cut("cookie") == run_until_power_cut("cookie")


@pytest.mark.parametrize("store", ["raft", "sqlite"])
def test_an_acknowledged_change_survives(run_until_power_cut, store):
    assert [run_until_power_cut(store) for _ in range(3)] == ["1", "2", "3"]


def test_the_token_of_a_lease_keeps_growing(run_until_power_cut):
    first, second, third = (int(run_until_power_cut("lease")) for _ in range(3))
    assert first < second < third


def test_a_raft_member_remembers_that_its_state_has_differed(disk):
    checkpoints = CheckpointFiles(disk.path / "checkpoints")
    checkpoints.set_suspect("hits", True)
    disk.cut_power()
    disk.restart()
    assert checkpoints.is_suspect("hits")
