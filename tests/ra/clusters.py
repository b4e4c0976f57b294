"""Three real nodes with Raft members."""

import pytest
from msgspec.structs import replace

from otpy import ra
from otpy._runtime._current import current
from otpy.ra._system import Members
from otpy.testing import eventually
from tests.helpers.nodes import cluster  # noqa: F401 - a fixture
from tests.ra.machines import Counter, value

# No stall of a busy machine lasts so long. So the first node leads until the test changes that.
PATIENT = ra.Timings(election=60.0, disk=60.0)
ELECTION_TIMEOUT = 2.0  # seconds, in a test that needs one to pass


def with_timings(**fields):
    """Mark a test whose ``nodes`` have these fields of ``ra.Timings``."""
    return pytest.mark.parametrize("nodes", [fields], indirect=True, ids=["-".join(fields)])


# For a test that stops the leader, lets a hand-over fail, or shows that no election happens.
with_election_timeouts = with_timings(election=ELECTION_TIMEOUT)


class RaNodes:
    """Nodes by short name, each with its folder."""

    def __init__(self, cluster, folder, timings=PATIENT):  # noqa: F811
        self.cluster, self.folder, self.timings = cluster, folder, timings

    def __getitem__(self, short):
        return self.cluster.nodes[short]

    def name(self, short):
        return self[short].name

    def names(self, shorts="abc"):
        return [self.name(short) for short in shorts]

    def run(self, short, function, *args, **options):
        """Call a function as a process of a node."""
        with self[short].attached():
            return function(*args, **options)

    def start(self, shorts="abc"):
        for short in shorts:
            self.run(short, ra.start, self.folder / short, timings=self.timings)

    def raft(self, short, name="counter"):
        """Return the core of a member."""
        return self.run(short, current).node.own(Members).table[name].raft

    def store_path(self, short, name):
        """Return a file in the folder of a node."""
        return self.folder / short / name

    def store(self, name):
        """Return the store of a node."""
        return self.run(name.partition("@")[0], current).node.own(Members).disk.store

    def counter(self, shorts="abc", config=None):
        """Start the cluster "counter", led by the first node."""
        names = self.names(shorts)
        started = self.run(shorts[0], ra.start_cluster, "counter", Counter, names, config)
        self.await_leader("counter", shorts)
        return started

    def await_leader(self, name, shorts="abc"):
        """Wait until all these members know a leader. A start waits only for a majority."""
        eventually(lambda: all(self.run(short, ra.lookup_leader, name) for short in shorts))

    def add(self, number, short="a", **options):
        return self.run(short, ra.process_command, "counter", number, **options)

    def value(self, short="a"):
        return self.run(short, ra.consistent_query, "counter", value).value

    def leader(self, short="a"):
        """Return the short name of the leader that a node knows."""
        leader = self.run(short, ra.lookup_leader, "counter")
        return None if leader is None else leader.partition("@")[0]


@pytest.fixture
def nodes(cluster, tmp_path, request):  # noqa: F811
    cluster.start("abc")
    made = RaNodes(cluster, tmp_path, replace(PATIENT, **getattr(request, "param", {})))
    made.start()
    return made


@pytest.fixture
def no_repeats(monkeypatch):
    """Let callers wait for a late answer, in a test that expects commands at certain indexes.

    A command that is sent again counts once, but it may take a second entry of the log.
    """
    monkeypatch.setattr("otpy.ra._requests.first_member_timeout", lambda _, timeout: timeout)
