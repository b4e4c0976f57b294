"""What becomes of a ``Command`` whose node is killed or frozen."""

import signal
from math import inf

import pytest

from otpy import Command, GenServer, Global, Ok, election, process, supervisor
from otpy._system import clocks
from otpy.peer._fork_server import INTERRUPT_SIGNAL, Child
from otpy.peer._program import Programs
from otpy.testing import eventually
from tests.helpers.os_processes import runs
from tests.peer.stoppers import CLEANS_UP, NOTES_SIGNALS, Journal, Runs

pytestmark = pytest.mark.every_case
LEASE = 3.0
QUORUM = Global("job", quorum=1)


class Stops(Runs, stop_signal=signal.SIGTERM):
    pass


class Killed(Command, stop_signal=None):
    pass


class Holder(GenServer, name=QUORUM):
    def init(self, args):
        return Ok(Command.start_link(args))


def note_signals(path):
    journal = Journal(path)
    signal.signal(signal.SIGTERM, lambda *_: journal.write("signal"))
    journal.ready()
    journal.await_allowance()


def start(kind, path):
    args = ["sh", "-c", NOTES_SIGNALS, path]
    store = election.Memory("job", election.MemoryServer(), ttl=LEASE)
    child, chosen = {
        "store": ((Command, args), store),
        "script": ((Command, ["sh", "-c", '"$@"; true', "sh", *args]), store),
        "quorum": ((Command, args), QUORUM),
        "leased name": ((Holder, args), None),
        "global": ((Command, args), Global("job")),
        "pg": ((Command, args), election.Pg("job")),
        "no election": ((Command, args), None),
        "no signal": ((Killed, args), store),
        "task": ((Stops, (note_signals, path)), store),
    }[kind]
    top = supervisor.start_link([supervisor.child_spec(child, election=chosen)], name="top")
    process.unlink(top)


def begin_stop():
    process.spawn(supervisor.stop, "top")


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path / "journal")


@pytest.fixture
def running(cluster, journal):
    def run(kind):
        one = cluster(1, modules=[__name__], lease_time=LEASE)
        one.call("a", start, kind, str(journal.path))
        return one, *eventually(journal.pids, 30)

    return run


@pytest.mark.parametrize(
    ("kind", "fault"),
    [
        ("store", "kill"),
        ("store", "pause"),
        ("script", "kill"),
        ("quorum", "kill"),
        pytest.param("quorum", "pause", marks=pytest.mark.full_run),
        ("leased name", "kill"),
    ],
)
def test_under_a_lease_it_gets_its_signal_once_and_is_then_killed(running, journal, kind, fault):
    one, program = running(kind)
    getattr(one, fault)("a")
    eventually(lambda: not runs(program), 30)
    assert journal.events() == ["ready", "signal"]


@pytest.mark.parametrize("kind", ["global", "pg", "no election", "no signal", "task"])
def test_anything_else_is_killed_without_a_signal(running, journal, kind):
    one, program = running(kind)
    one.kill("a")
    eventually(lambda: not runs(program))
    assert journal.events() == ["ready"]


def test_a_node_that_dies_during_the_stop_causes_no_second_signal(running, journal):
    one, program = running("store")
    one.call("a", begin_stop)
    eventually(lambda: "signal" in journal.events())
    one.kill("a")
    eventually(lambda: not runs(program))
    assert journal.events() == ["ready", "signal"]


@pytest.mark.parametrize(
    ("expires", "margin", "alarms"),
    [
        (15.0, 0.5, [(10.0, INTERRUPT_SIGNAL), (10.5, signal.SIGKILL)]),
        (10.2, 0.5, [(10.0, INTERRUPT_SIGNAL), (10.2, signal.SIGKILL)]),
        (9.0, 0.5, [(9.0, signal.SIGKILL)]),
        (inf, 0.0, [(10.0, signal.SIGKILL)]),
    ],
)
def test_the_margin_lies_within_the_lease(expires, margin, alarms):
    child = Child(0, status=None, max_memory=None, is_command=True)
    child.expires, child.margin = expires, margin
    child.end_within_margin(now=10.0)
    assert child.alarms == alarms


@pytest.mark.parametrize("script", [CLEANS_UP, NOTES_SIGNALS], ids=["ends", "goes on"])
def test_a_renewal_that_comes_just_too_late_restarts_the_program(node, forks, journal, script):
    store = election.Memory("job", election.MemoryServer(), ttl=600)
    child = (Command, ["sh", "-c", script, journal])
    if script is CLEANS_UP:
        journal.allow_end()
    supervisor.start_link([supervisor.child_spec(child, election=store, restart="transient")])
    eventually(journal.pids)
    (program,) = node.own(Programs).running
    program._expire_at(clocks.monotonic() + 1.0, 1.0)
    eventually(lambda: "signal" in journal.events())
    program._expire_at(inf, 1.0)
    eventually(lambda: len(journal.pids()) == 2, 30)
    assert not runs(journal.pids()[0])
    journal.allow_end()
