"""A new folder and a new cgroup for everything that these tests make, and the removal of both.

A separate process removes them, so that nothing stays behind even if pytest is killed.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.helpers import programs

# TMPDIR may be in memory or forbid devices, and the host's file system takes 3 GB.
PLACE = "/var/tmp"
NAMESPACES = ["--cgroup", "--pid", "--mount", "--net", "--uts", "--ipc"]
# This begins when the tests' end of the pipe closes. Mounts and networks end with their processes.
REMOVE = """
read -r _
echo 1 > "$1/cgroup.kill"
while grep -q 'populated 1' "$1/cgroup.events"; do sleep 0.1; done
find "$1" -depth -type d -exec rmdir {} + && rm -rf --one-file-system "$2"
"""


class Sandbox:
    def __init__(self, folder, cgroup):
        self.folder, self.cgroup = folder, cgroup

    def inside(self, name, *command):
        """Return a command line that runs a command in the cgroup of this name."""
        (group := self.cgroup / name).mkdir(exist_ok=True)
        return ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', group, *command]


def skip_if_refused(what, command):
    done = programs.run(command, code=None)
    if done.returncode:
        pytest.skip(f"this machine refuses {what}: {done.stderr.strip()}")


def new_cgroup():
    mounts = programs.run(["findmnt", "-n", "-t", "cgroup2", "-o", "TARGET"], code=None).stdout
    if not mounts:
        pytest.skip("this machine has no cgroups of version 2")
    try:
        group = Path(tempfile.mkdtemp(prefix="otpy-recipes-", dir=mounts.splitlines()[0]))
    except OSError as error:
        pytest.skip(f"this machine refuses a new cgroup: {error}")
    if not (group / "cgroup.kill").exists():
        group.rmdir()
        pytest.skip("only Linux 5.14 and later can kill a cgroup")
    return group


@contextmanager
def new_sandbox():
    if sys.platform != "linux" or os.geteuid() != 0:
        pytest.skip("it needs root on Linux")
    skip_if_refused("namespaces", ["unshare", *NAMESPACES, "--fork", "--mount-proc", "true"])
    cgroup = new_cgroup()
    folder = Path(tempfile.mkdtemp(prefix="otpy-recipes-", dir=PLACE))
    command = ["sh", "-c", REMOVE, "sh", cgroup, folder]
    with programs.running(command, stdin=subprocess.PIPE, start_new_session=True) as remover:
        try:
            yield Sandbox(folder, cgroup)
        finally:
            remover.communicate("\n")
    assert not cgroup.exists()
    assert not folder.exists()
