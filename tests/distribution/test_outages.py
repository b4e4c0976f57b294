"""The warnings about nodes that the discovery finds, and that cannot be reached."""

import logging
import shutil
import socket
import subprocess
import sys

import pytest

from otpy._distribution.transport import Timings
from otpy._runtime.logger import LOG_THREAD
from otpy.discovery import Entry
from otpy.testing import eventually
from tests.across.docs.output import shows
from tests.distribution.meshes import LOG_TIMEOUT, meshed, needs_ipv6
from tests.helpers.ports import free_port
from tests.helpers.sessions import end_session

A, B = "a@127.0.0.1", "b@127.0.0.1"
TICK = 0.5  # seconds


class Listing:
    """A strategy whose entries the test changes."""

    def __init__(self, *entries):
        self.entries = [*entries]

    def found(self):
        return self.entries


def absent(name):
    return Entry(name, "127.0.0.1", free_port())


def entry_of(node):
    return Entry(node.name, "127.0.0.1", node.router.port)


@pytest.fixture
def lines(caplog):
    """Return a function that gives the lines of the log with a text."""
    caplog.set_level(logging.INFO, logger="otpy.mesh")

    def with_text(text):
        LOG_THREAD.settle(LOG_TIMEOUT)
        return [line for line in caplog.messages if text in line]

    return with_text


@pytest.fixture
def warned_of(lines):
    """Return a function that gives the nodes with a warning, when all that are due have one."""

    def wait(listing):
        for number in range(2):  # a first attempt may fail only after the first warning
            marker = absent(f"marker{number}-{free_port()}@127.0.0.1")
            listing.entries = [*listing.entries, marker]
            eventually(lambda marker=marker: lines(f"cannot reach {marker.name}"))
        names = [line.partition("cannot reach ")[2].split()[0] for line in lines("cannot reach")]
        return [name for name in names if not name.startswith("marker")]

    return wait


def test_each_outage_has_one_warning_and_a_line_at_its_end(join, lines, warned_of):
    listing = Listing(entry := absent(B))
    a = join(A, discovery=[listing], net_ticktime=TICK)
    assert warned_of(listing) == [B]
    assert lines(f"cannot reach {B}")[0].startswith(
        f"{A}, which listens on 127.0.0.1:{a.router.port}, cannot reach {B} at "
        f"127.0.0.1:{entry.port}. Nothing answers there. Check that the node runs"
    )
    shows("unreachable", lines(f"cannot reach {B}")[0])
    b = join(B, discovery=[], port=entry.port, net_ticktime=TICK)
    eventually(lambda: lines(f"{A} has now reached {B}"))
    b.router.crash()
    eventually(lambda: len(lines(f"cannot reach {B}")) == 2)
    assert not a.problems.current()


def test_a_node_that_connects_within_net_ticktime_gets_no_line(join, lines):
    entry = absent(B)
    a = join(A, discovery=[Listing(entry)], net_ticktime=600.0)
    eventually(lambda: B in a.router.outages.outages and a.router.outages.outages[B].seconds > 0.5)
    join(B, discovery=[], port=entry.port)
    eventually(lambda: not a.router.outages.outages)
    assert not lines("reach")


def test_a_node_that_has_stopped_and_stays_listed_gets_a_warning(join, lines):
    b = join(B, discovery=[], net_ticktime=TICK)
    timings = Timings(dial_again=0.5)
    a = join(A, discovery=[Listing(entry_of(b))], net_ticktime=TICK, timings=timings)
    eventually(lambda: meshed(a, b))
    b.router.stop()
    eventually(lambda: lines(f"cannot reach {B}"))


def test_a_node_that_cannot_connect_back_is_told_apart(join, lines):
    b, listing = join(B, discovery=[]), Listing()
    a = join(A, discovery=[listing], net_ticktime=TICK)
    a.router.port = closed = free_port()  # as if a firewall blocked the port
    listing.entries = [entry_of(b)]
    eventually(lambda: lines(f"answers, but cannot connect back to 127.0.0.1:{closed}"))


def test_a_node_that_dials_and_gives_up_has_not_stayed_away_on_purpose(join, lines):
    """This node's attempts hang, as behind a firewall, so the other's goodbye ends each one."""
    with socket.create_server(("127.0.0.1", 0), backlog=100) as mute:
        patient = Timings(connect_timeout=600.0, handshake_timeout=600.0)
        entry = Entry(B, "127.0.0.1", mute.getsockname()[1])
        a = join(A, discovery=[Listing(entry)], net_ticktime=TICK, timings=patient)
        b = join(B, discovery=[listing := Listing()], timings=Timings(connect_timeout=0.2))
        b.router.port = entry.port
        listing.entries = [entry_of(a)]
        eventually(lambda: lines(f"cannot reach {B}"))


def test_no_warning_for_what_is_deliberate_or_explained(join, lines, warned_of):
    options = {"discovery": [], "net_ticktime": TICK}
    names = ("cut", "cutting", "left", "draining", "other")
    cut, cutting, left, draining, other = (join(f"{one}@127.0.0.1", **options) for one in names)
    foreign = join("foreign@127.0.0.1", cookie="the cookie of other people", **options)
    cutting.router.cut(A)
    draining.router.drain()
    listing = Listing(*map(entry_of, (cut, cutting, left, draining, foreign)))
    listing.entries += [
        Entry("misnamed@127.0.0.1", "127.0.0.1", other.router.port),
        Entry("hidden@127.0.0.1", "127.0.0.1", free_port(), hidden=True),
    ]
    a = join(A, discovery=[listing], net_ticktime=TICK, refused=[cut.name], auto_connect="once")
    eventually(lambda: left.name in a.got("up"))
    end_session(a.router, left.name)
    left.router.crash()
    eventually(lambda: lines("wrong cookie?") and lines("refused: this is other@"))
    foreign.router.crash()
    assert warned_of(listing) == []


@needs_ipv6
def test_no_warning_for_further_addresses_of_this_node_and_its_peers(join, lines, warned_of):
    b, port = join(B, discovery=[], net_ticktime=TICK), free_port()
    listing = Listing(
        Entry("a@localhost", "localhost", port),
        Entry("a@::1", "::1", port),
        entry_of(b),
        Entry("b@::1", "::1", b.router.port),
    )
    join(A, discovery=[listing], port=port, net_ticktime=TICK)
    assert warned_of(listing) == []
    assert not lines("refused")


@pytest.mark.linux
def test_another_loopback_address_is_another_node(join, warned_of):
    listing = Listing(Entry("a@127.0.0.2", "127.0.0.2", port := free_port()))
    join(A, discovery=[listing], port=port, net_ticktime=TICK)
    assert warned_of(listing) == ["a@127.0.0.2"]


def test_many_absent_nodes_share_a_line_and_are_forgotten(join, lines):
    port = free_port()
    listing = Listing(*(Entry(f"n{number}@127.0.0.1", "127.0.0.1", port) for number in range(40)))
    outages = join(A, discovery=[listing], net_ticktime=TICK).router.outages
    eventually(lambda: sum(one.state != "new" for one in [*outages.outages.values()]) == 40)
    outages.interval_ends = 0.0
    eventually(lambda: lines("cannot reach 30 more of the nodes"))
    assert len(lines("cannot reach")) == 11
    listing.entries = []
    eventually(lambda: not outages.outages)


LONELY = """
import logging, sys, threading
from otpy import Static, start_node

class Printer(logging.Handler):
    def emit(self, record):
        print(record.getMessage())
        warnings.release()

warnings = threading.Semaphore(0)
logging.getLogger("otpy").addHandler(Printer(logging.WARNING))
name, *peers = sys.argv[1:]
options = {"cookie": "c" * 30, "port": 9100, "net_ticktime": 0.5, "sync_nodes_timeout": 0}
with start_node(name, discovery=[Static(f"{peer}:9100" for peer in peers)], **options):
    for _ in peers[1:]:
        warnings.acquire()
"""
# A network of its own, in which this machine has two addresses and no route to any other.
APART = """
set -e
ip link set lo up
ip addr add 10.9.0.1/32 dev lo
ip addr add 10.9.1.1/32 dev lo
mount --bind "$0" /etc/hosts
exec "$@"
"""


@pytest.mark.parametrize(
    ("name", "causes"),
    [
        (
            "app@alpha",
            {
                "app@beta": "listens on alpha:9100 (127.0.1.1), cannot reach app@beta at beta:9100 "
                "(10.9.0.2). Nothing answers there. Other machines cannot reach this node, because "
                "its host name alpha resolves to a loopback address",
                "app@localhost": "at localhost:9100 (127.0.0.1). Nothing answers there. Check",
            },
        ),
        (
            "app@10.9.0.1",
            {
                "app@alpha": "(127.0.1.1). The name alpha resolves to a loopback address here",
                "app@127.0.0.1": "Nothing answers at this loopback address",
                "app@beta": "(10.9.0.2). Nothing answers there. Check that the node runs",
                "app@gamma": "at gamma:9100. The name gamma does not resolve",
            },
        ),
    ],
)
def test_the_warning_names_the_likely_cause(name, causes, tmp_path):
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 localhost\n127.0.1.1 alpha\n10.9.0.2 beta\n")
    apart = ["unshare", "--user", "--map-root-user", "--mount", "--net", "sh", "-c", APART, hosts]
    if shutil.which("unshare") is None or subprocess.run([*apart, "true"]).returncode:
        pytest.skip("no network of its own to be had")
    program = [sys.executable, "-c", LONELY, name, "app@10.9.1.1", *causes]
    done = subprocess.run([*apart, *program], capture_output=True, text=True, timeout=60)
    printed = done.stdout.splitlines()
    assert len(printed) == len(causes), done.stdout + done.stderr
    for peer, cause in causes.items():
        assert any(f"reach {peer} " in line and cause in line for line in printed), done.stdout
