"""Each kind of election that needs no server, in a simulated cluster of three nodes."""

from otpy import Global, election, horde, ra
from tests.across.exactly_one.play import NODES, RAFT, TTL
from tests.helpers.simulations import begin

A, B, C = NODES
KINDS = ["global", "quorum", "pg", "horde", "raft", "store"]


class Cluster:
    """A cluster, an election in it, and the children that this election needs."""

    def __init__(self, simulated, kind):
        self.sim = simulated(3, net_ticktime=TTL, lease_time=TTL, state_dir="leases")
        self.store = election.MemoryServer(lambda: self.sim.elapsed)
        self.election = {
            "global": Global("job"),
            "quorum": Global("job", quorum=NODES),
            "pg": election.Pg("job"),
            "horde": horde.Horde("job", "names"),
            "raft": ra.Raft("job", ttl=TTL),
            "store": election.Memory("job", self.store, TTL),
        }[kind]
        services = []
        if kind == "horde":
            services = [horde.registry.child_spec(name="names")]
        if kind == "raft":
            clusters = [ra.ClusterSpec("elections", ra.Elections, NODES)]
            services = [ra.child_spec("data", timings=RAFT, clusters=clusters)]
        for node in NODES:
            begin(self.sim, node, *services, name="services")
        self.sim.let_pass(2 * TTL)

    def start(self, node, *children, **flags):
        """Start a tree with the name "tree", and give it time to be elected."""
        begin(self.sim, node, *children, **flags)
        self.sim.let_pass(1)
