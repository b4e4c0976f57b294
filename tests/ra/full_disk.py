"""A program that fills its disk, for ``test_full_disk.py``: two clusters on one node."""

import os
import sys
from pathlib import Path

import pytest

from otpy import ra, start_node
from otpy.testing import eventually
from tests.ra.machines import Counter, Register, value


def fill(node, disk):
    """Write commands until the disk is full, and then take what is left."""
    while True:
        try:
            ra.process_command("large", os.urandom(100_000), timeout=1.0)
        except ra.RaftError:
            if "raft_disk_full" in [kind for kind, _ in node.problems.open]:
                break  # a timeout alone may come from a busy machine
    try:
        with (disk / "other").open("wb", buffering=0) as file:
            while file.write(bytes(512)):
                pass
    except OSError:
        pass


def refusal():
    """Return why a command is surely not done; None if its time ended during an attempt."""
    with pytest.raises(ra.RaftError) as raised:
        ra.process_command("small", 1, timeout=0.5)
    return str(raised.value) if raised.type is ra.NotDone else None


def main(disk):
    started = start_node("a@127.0.0.1", cookie="x" * 32, directory=disk / "nodes")
    with started as node, node.attached():
        ra.start(disk / "data")
        for cluster, machine in (("large", Register), ("small", Counter)):
            ra.start_cluster(cluster, machine, [node.name])
        ra.process_command("small", 5)
        fill(node, disk)
        # Queries and members work, and a command is refused.
        assert len(ra.consistent_query("large", value).value) == 100_000
        assert ra.local_query("small", value).value == 5
        assert ra.members("small") == ([node.name], node.name)
        assert "disk_full" in eventually(refusal, 60.0)
        # A cluster can be deleted, and the other one goes on in its space.
        assert ra.delete_cluster("large") == []
        eventually(lambda: ra.process_command("small", 0).reply == 5)
        ra.start_cluster("large", Register, [node.name])
        assert ra.consistent_query("large", value).value == 0


if __name__ == "__main__":
    main(Path(sys.argv[1]))
