"""Leaders on simulated nodes, with a store that is slow, loses answers and starts again.

Ever: no two have a valid lease at one instant, also on a paused node; tokens grow; ``elected`` and
``surrendered`` come in pairs. In the end one leads.
"""

import os
import weakref
from dataclasses import dataclass
from functools import partial
from random import Random

import pytest

from otpy import Ok, Pid, process, self_pid, supervisor
from otpy._runtime._current import current
from otpy._simulation.faults import ClockSkew, Crash, Pause
from otpy.election import Leader, Memory, MemoryServer
from otpy.election import _machine as machine
from otpy.terms.errors import StoreError
from otpy.terms.signals import ExitSignal
from tests.helpers.simulations import in_parts
from tests.simulation.searches import Search, breaks_within

pytestmark = pytest.mark.usefixtures("quiet_log")
SEEDS = int(os.environ.get("OTPY_ELECTION_SEEDS", "40"))
TTL = 2.0


class FaultyServer(MemoryServer):
    """A store behind a bad network, with a clock of its own."""

    def __init__(self, clock):
        super().__init__(lambda: clock.time)
        self.draw = Random(0)
        self.calm = False
        self.terms = []  # pid, lease
        self.open = {}  # pid: whether elected has no surrendered yet
        self.wrong = []

    def take(self, *args):
        return self.served(super().take, *args)

    def keep(self, *args):
        return self.served(super().keep, *args)

    def served(self, serve, *args):
        fate = "well" if self.calm else self.draw.choice(["well"] * 6 + ["lost", "late", "down"])
        if fate == "down":
            raise StoreError("connection refused")
        if fate == "late":
            process.sleep(self.draw.uniform(0, 2 * TTL))
        answer = serve(*args)
        if fate == "lost":
            process.sleep(10 * TTL)
        process.sleep(self.draw.uniform(0.0001, 0.02))
        return answer


SERVERS = weakref.WeakKeyDictionary()


def server_here():
    clock = current().node.clock._base
    if clock not in SERVERS:
        SERVERS[clock] = FaultyServer(clock)
    return SERVERS[clock]


@dataclass(frozen=True)
class Simulated(Memory):
    """The election in the store of this simulation."""

    def store(self, candidate, now):
        object.__setattr__(self, "server", server_here())
        return super().store(candidate, now)

    def watch(self, candidate, now):
        object.__setattr__(self, "server", server_here())
        return super().watch(candidate, now)


class Job(Leader, election=Simulated("job", ttl=TTL)):
    def init(self, arg):
        return Ok(arg)

    def elected(self, state, lease):
        server, me = server_here(), self_pid()
        if server.open.get(me):
            server.wrong.append(f"{me} was elected twice")
        if server.terms and lease.token <= server.terms[-1][1].token:
            server.wrong.append(
                f"{me} has the token {lease.token} after {server.terms[-1][1].token}"
            )
        server.open[me] = True
        server.terms.append((me, lease))

    def surrendered(self, state):
        server, me = server_here(), self_pid()
        if not server.open.get(me):
            server.wrong.append(f"{me} surrendered without a term")
        server.open[me] = False


def start():
    supervisor.start_link([(Job, None)], strategy="one_for_one", max_restarts=1000)


def leads(sim):
    server = SERVERS[sim.sched.clock]
    server.draw = Random(f"store {sim.seed}")
    draw = Random(f"ends {sim.seed}")

    def valid():
        return [pid for pid, lease in server.terms if pid.node in sim.nodes and lease.valid()]

    def look():
        if len(valid()) > 1:
            server.wrong.append(f"{sim.elapsed:.4f} s: {valid()} have a valid lease")

    sim.sched.at_rest = look
    while sim.calm > sim.sched.clock.time:
        sim.let_pass(draw.uniform(1.0, 5.0))
        assert not server.wrong, server.wrong[0]
        if draw.random() < 0.3 and server.terms:
            pid: Pid = draw.choice(server.terms)[0]
            node = sim.nodes.get(pid.node)
            if node is not None and pid in node.procs:
                kill = ExitSignal(pid, pid, "kill", False)
                sim.network.at(0.0, partial(node.delivery.signal, kill))
    server.calm = True
    sim.heal()
    sim.wait(lambda: len(valid()) == 1, 60.0)
    assert not server.wrong, server.wrong[0]
    assert server.terms, "nobody was ever elected"


SEARCH = Search(leads, start, faults=5, window=(1.0, 20.0), kinds=(Crash, Pause, Pause, ClockSkew))


@in_parts(SEEDS, 4)
@pytest.mark.search
def test_elec_03_elected_and_surrendered_come_in_pairs(seeds):
    SEARCH.run(seeds)


@pytest.mark.full_run
def test_a_missing_margin_is_found(monkeypatch):
    monkeypatch.setattr(machine.Candidate, "lasts", property(lambda self: self.ttl * 1.2))
    assert breaks_within(300, SEARCH)


@pytest.mark.full_run
def test_a_term_that_never_ends_is_found(monkeypatch):
    monkeypatch.setattr(machine.Candidate, "tick", lambda self, now: [])
    monkeypatch.setattr(machine.Candidate, "lasts", 1000.0)
    assert breaks_within(300, SEARCH)
