"""Kill the leader of an ``ra.Raft`` election again and again, and print how long nobody leads.

Three nodes run as OS processes. Each kill comes at a random moment, and every second one strikes
the node that also leads the Raft cluster.
"""

import argparse
import random
import statistics
import time

from otpy import ra
from otpy.testing import Cluster
from tests.devtools.benchmarks.raft_takeovers_ends import elected_at, start


def leader_of(nodes: Cluster, names: list[str]) -> str:
    return nodes.wait_for(lambda: next((one for one in names if nodes.call(one, elected_at)), ""))


def takeover(nodes: Cluster, ttl: float, leads_raft: bool) -> float:
    """Kill the leader and start it again. Return the seconds from the kill to the next term."""
    names = nodes.nodes
    leader = leader_of(nodes, names)
    others = [name for name in names if name != leader]
    raft_leader = leader if leads_raft else random.choice(others)
    if nodes.call(leader, ra.members, "elections")[1] != raft_leader:
        nodes.call(leader, ra.transfer_leadership, "elections", raft_leader)
    time.sleep(random.uniform(0, ttl))
    killed_at = time.monotonic()
    nodes.kill(leader)
    seconds = nodes.call(leader_of(nodes, others), elected_at) - killed_at
    nodes.restart(leader)
    nodes.call(leader, start, str(nodes.folder), names, ttl)
    return seconds


def measure(ttl: float, kills: int) -> list[float]:
    """Return the time of each takeover as a multiple of the ttl."""
    with Cluster(3) as nodes:
        nodes.multicall(nodes.nodes, start, str(nodes.folder), nodes.nodes, ttl)
        return [takeover(nodes, ttl, number % 2 == 0) / ttl for number in range(kills)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ttl", type=float, default=5.0)
    parser.add_argument("--kills", type=int, default=20)
    options = parser.parse_args()
    ttls = measure(options.ttl, options.kills)
    print("Raft's leader killed:", *(f"{one:.2f}" for one in ttls[0::2]))
    print("another node killed: ", *(f"{one:.2f}" for one in ttls[1::2]))
    print(f"median {statistics.median(ttls):.2f} x ttl, longest {max(ttls):.2f} x ttl")


if __name__ == "__main__":
    main()
