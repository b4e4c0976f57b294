"""What clients see while the OS processes of a cluster are harmed, one after the other.

``python -m tests.ra.histories FOLDER SEED fill`` also fills the disks of the members, for which
FOLDER/a, b and c must be small disks of their own.
"""

import random
import sys
import threading
import time
from pathlib import Path

from otpy import At, ra
from otpy.testing import Cluster
from tests.ra import clients
from tests.ra.machines import Register
from tests.ra.pure.linearizable import linearizable, observed, register

SECONDS = 6.0
MODULES = ["tests.ra.machines", "tests.ra.clients"]
HARM = ("kill", "pause", "cut")


def harm(cluster, folder, dice, until, kinds):
    """Harm one of the members after the other. A majority is always there.

    Each kind of harm first hits the leader, however long that takes.
    """
    done, first = [], dice.sample(sorted(set(kinds)), len(set(kinds)))
    members = [At(clients.CLUSTER, name) for name in cluster.nodes[:3]]
    while first or time.monotonic() < until:
        victim = dice.choice("abc")
        if first or dice.random() < 0.5:
            victim = cluster.wait_for(lambda: cluster.call("d", clients.leader, members), 60.0)[0]
        what = first.pop() if first else dice.choice(kinds)
        done.append(f"{what} {victim}")
        if what == "kill":
            cluster.kill(victim)
            time.sleep(dice.random() * 0.5)
            cluster.restart(victim)
            cluster.start(victim, [ra.child_spec(folder / victim / "data")])
        elif what == "pause":
            cluster.pause(victim)
            time.sleep(dice.random() * 1.5)
            cluster.resume(victim)
        elif what == "fill":
            fill(folder / victim / "ballast")
            time.sleep(dice.random() * 2.0)
            (folder / victim / "ballast").unlink()
        else:
            cluster.partition({victim}, {"a", "b", "c", "d"} - {victim})
            time.sleep(dice.random())
            cluster.heal()
        time.sleep(dice.random() * 0.5)
    return done


def fill(path):
    """Take all space that a disk has."""
    with path.open("wb", buffering=0) as file:
        size = 1 << 20
        while size:
            try:
                size = size if file.write(bytes(size)) == size else size // 2
            except OSError:
                size //= 2


def play(folder, seed, kinds=HARM, seconds=SECONDS, forks=None):
    """Check one history. Raises ``AssertionError``; returns what was done to the members."""
    home = folder / "nodes"
    home.mkdir(exist_ok=True)
    with Cluster(
        4,
        net_ticktime=2.0,
        prevent_overlapping_partitions=False,
        modules=MODULES,
        folder=home,
        forks=forks,
    ) as cluster:
        nodes = cluster.nodes[:3]
        for name in "abc":
            cluster.start(name, [ra.child_spec(folder / name / "data")])
        cluster.call("a", ra.start_cluster, clients.CLUSTER, Register, nodes)
        histories = []

        def client():
            histories.append(cluster.call("d", clients.play, nodes, seed, timeout=seconds + 250))

        player = threading.Thread(target=client)
        player.start()
        try:
            done = harm(cluster, folder, random.Random(seed), time.monotonic() + seconds, kinds)
        finally:
            cluster.call("d", clients.finish)
            player.join()
        (history,) = histories
        answered = [call for call in history if call[2] is not None]
        assert len(answered) > 10, done  # a busy machine answers few
        assert linearizable(observed([tuple(call) for call in history]), register, 0), done
        # All of them agree in the end, and the cluster takes commands.
        cluster.call("d", ra.process_command, [At(clients.CLUSTER, nodes[0])], -1)
        for name in nodes:
            member = At(clients.CLUSTER, name)
            found = cluster.call("d", ra.consistent_query, member, clients.value)
            assert found.value == -1
        return done


if __name__ == "__main__":
    print(play(Path(sys.argv[1]), int(sys.argv[2]), (*HARM, *sys.argv[3:] * 3)))
