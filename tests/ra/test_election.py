"""Elections in a Raft cluster: the suites that every store passes."""

import time
from contextlib import nullcontext
from typing import ClassVar

import pytest

from otpy import (
    BadArgument,
    Leader,
    NodeStopped,
    NoReply,
    Ok,
    Reply,
    StoreError,
    gen_server,
    ra,
    start_node,
)
from otpy import election as elections
from otpy._distribution.codec import decode_exact
from otpy._runtime._current import current_or_none
from otpy._system import clocks
from otpy.ra._election import ttl_of
from otpy.testing import eventually
from otpy.testing.suites import ElectionSuite
from tests.election.overlap_suite import OverlapSuite
from tests.helpers.paths import FORMATS

COOKIE = "the cookie of the tests, long enough"


class OnNode:
    """Calls every method as a process of a server's present node, as the elector does."""

    def __init__(self, server, made):
        self.server, self.made = server, made

    @property
    def __class__(self):  # tells the suites whose lines to delay
        return type(self.made)

    def __getattr__(self, name):
        def call(*args):
            try:
                with nullcontext() if current_or_none() else self.server.node.attached():
                    return getattr(self.made, name)(*args)
            except NodeStopped as error:  # an elector would have ended with its node
                raise StoreError("the node is down") from error

        return call


class TimedElections(ra.Elections):
    """Notes when each key has changed, because a follower may count the ttl from then."""

    changed_at: ClassVar = {}

    def apply(self, meta, command, state):
        name = command[1]
        before = state.get(name)
        state, reply = super().apply(meta, command, state)
        if state.get(name) != before:
            self.changed_at[name] = clocks.boottime()
        return state, reply


class Server:
    """A node with a cluster of one member; its data survives ``kill``."""

    least_ttl = 1.0
    silent = 1.1

    def __init__(self, folder):
        self.folder = folder
        self.ttls = {}
        self.start()
        with self.node.attached():
            ra.start_cluster("elections", TimedElections, [self.node.name])

    def start(self):
        self.node = start_node("a@127.0.0.1", cookie=COOKIE, directory=self.folder / "nodes")
        with self.node.attached():
            ra.start(self.folder / "data")

    def kill(self):
        self.node.stop()

    close = kill

    def pause(self):
        with self.node.attached():
            ra.stop_server("elections")

    def resume(self):
        with self.node.attached():
            ra.restart_server("elections")

    def election(self, name, ttl):
        self.ttls[name] = ttl
        return Election(self, name, ttl)

    def seconds_left(self, name):
        return TimedElections.changed_at[name] + self.ttls[name] - clocks.boottime()

    def let_pass(self, name, seconds):
        """Only the clocks of the candidates decide when a key is over."""

    def delete_key(self, name):
        with self.node.attached():
            key = ra.local_query("elections", lambda state: state[name]).value
            ra.process_command("elections", ("release", name, key[1]))


class Election:
    """``ra.Raft`` for callers that are no processes."""

    def __init__(self, server, name, ttl):
        self.server, self.name, self.seconds = server, name, ttl
        self.election = ra.Raft(name, ttl=ttl)

    def store(self, candidate, now):
        return OnNode(self.server, self.election.store(candidate, now))

    def watch(self, candidate, now):
        return OnNode(self.server, self.election.watch(candidate, now))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    running = Server(tmp_path_factory.mktemp("elections"))
    yield running
    running.close()


class TestRaft(ElectionSuite, OverlapSuite):
    pass


def test_a_watch_notices_a_release_between_two_waits(server):
    election = server.election("watched", 60.0)
    one, watch = election.store("one", time.monotonic), election.watch("two", time.monotonic)
    held = one.acquire(None, 5.0)
    assert watch.wait(0.0)  # the first look, which may have come after a change
    assert not watch.wait(0.0)
    one.release(held.session, 5.0)
    assert watch.wait(0.0)
    assert not watch.wait(0.0)


def test_an_election_needs_the_name_of_a_cluster():
    with pytest.raises(BadArgument, match=r"cluster=5.* expected the name of a cluster"):
        ra.Raft("job", 5)


class Warmer(Leader, election=ra.Raft("warmer", ttl=1.0)):
    """Returns its token while it leads."""

    def init(self, arg):
        return Ok(None)

    def elected(self, state, lease):
        return NoReply(lease.token)

    def surrendered(self, state):
        return NoReply(None)

    def handle_call(self, request, from_, state):
        return Reply(state)


def test_rbet_25_a_later_leader_has_a_greater_token(nodes):
    nodes.run("a", ra.start_cluster, "elections", ra.Elections, nodes.names())
    first, second = (nodes.run(short, gen_server.start, Warmer, None) for short in "ab")

    def token(pid):
        return nodes.run("c", gen_server.call, pid, "token")

    eventually(lambda: token(first) is not None)
    assert token(second) is None
    before = token(first)
    nodes.run("a", gen_server.stop, first)
    assert nodes.run("c", elections.call, Warmer, "token", 30.0) > before


def test_a_stored_state_has_the_ttl_of_its_holder_and_not_that_of_the_one_before():
    state = decode_exact((FORMATS / "otpy-ttl-1").read_bytes())
    holder, token, _ = state["warmer"]
    assert (holder, ttl_of(state, "warmer", token)) == ("bob", 15.0)
    assert ttl_of(state, "another", token) == 0.0
