"""``spread=True`` in simulated clusters. ``tests/across/drills/test_spread.py`` has real ones."""

import pickle
import random
import re
from contextlib import ExitStack, closing
from functools import partial

import pytest

from otpy import BadArgument, Stop, election, gen_server, process, supervisor
from otpy._runtime._current import current
from otpy.election._stand_ins import StandInStore
from otpy.terms.errors import StoreError
from otpy.testing import ClusterSimulation, eventually
from tests.election.partitions import KINDS, LeadingWorker, Note, Partition, Witness, child
from tests.helpers.simulations import in_parts

URL = "postgresql://app@127.0.0.1/never_contacted"
TTL = 10.0
SOON = 10.0  # seconds within which the shares are even
BLOCKING = ["child", "leader"]


class Hosts:
    """Nodes that are not connected, each of which runs every partition once it is started."""

    def __init__(self, count, kind="child", seed=1, lone=0, url=lambda: URL):
        self.count, self.kind, self.lone, self.url = count, kind, lone, url
        self.sim = ClusterSimulation(seed, tuple(map(node_of, "abcde")), cluster="none")
        self.witness = Witness()
        self.running = set()

    def start(self, hosts, is_broken=False, spread=True, pause=0.0):
        """Begin to start trees, in which each partition takes ``pause`` seconds to start."""

        def worker(host, name, spread):
            partition = Partition(host, name, self.witness.report, now, is_broken)
            elected = election.in_database(name, self.url(), TTL, spread=spread)
            return child(self.kind, partition, elected)

        def run(host):
            lone = [worker(host, f"lone-{n}", False) for n in range(self.lone)]
            supervisor.start_link(lone, name="tree")
            for n in range(self.count):
                supervisor.start_child("tree", worker(host, f"part-{n}", spread))
                process.sleep(pause)
            process.sleep(float("inf"))

        for host in hosts:
            self.call(host, process.spawn, lambda host=host: run(host))
            self.running.add(host)

    def call(self, host, function, *args):
        return self.sim.call(node_of(host), function, *args)

    def stop(self, host):
        self.call(host, supervisor.stop, "tree", "shutdown")
        self.sim.let_pass(0.05)
        self.kill(host)

    def kill(self, host):
        self.sim.kill(node_of(host))
        self.sim.restart(node_of(host))
        self.running.remove(host)

    def pids(self, host):
        return {one.id: one.pid for one in self.call(host, supervisor.which_children, "tree")}

    def bids(self, host):
        """Return the rows with which a host asks for elections."""
        names = [f"otpy spread part-{n}" for n in range(self.count)]
        reader = election.in_database("reader", URL)
        rows = self.call(host, lambda: reader.store("reader", now).read(names, 1.0))
        return [row for row in rows.values() if row.candidate.startswith(node_of(host))]

    def become_even(self, hosts=None, within=SOON):
        self.sim.wait(lambda: self.witness.is_even(hosts or self.running, self.count), within)

    def terms_within(self, seconds):
        before = self.witness.count_terms()
        self.sim.let_pass(seconds)
        return self.witness.count_terms() - before

    def settle(self, hosts=None, within=SOON):
        """Wait for even shares that last, and return how many terms have begun meanwhile."""
        before = self.witness.count_terms()
        self.become_even(hosts, within)
        assert self.terms_within(3) == 0
        return self.witness.count_terms() - before


def node_of(host):
    return f"{host}@sim"


def now():
    return current().node.clock.boottime()


@pytest.fixture
def make_hosts():
    """Return a function that makes ``Hosts``, on which the first host leads everything."""
    with ExitStack() as stack:
        made = []

        def make(*args, spread=True, **options):
            made.append(hosts := Hosts(*args, **options))
            stack.enter_context(closing(hosts.sim))
            hosts.start("a", spread=spread)
            hosts.settle()
            return hosts

        yield make
        assert [hosts.witness.overlaps() for hosts in made] == [[]] * len(made)


@pytest.mark.parametrize("kind", KINDS)
def test_nodes_that_join_get_their_share_with_the_fewest_moves(make_hosts, kind):
    hosts = make_hosts(14, kind)
    hosts.start("bc")
    assert hosts.settle() == 9
    hosts.start("d")
    assert hosts.settle() == 3


@pytest.mark.parametrize("seed", range(3))
def test_the_shares_are_even_after_a_rolling_deploy(make_hosts, seed):
    hosts = make_hosts(32, seed=seed)
    hosts.start("bc")
    hosts.settle()
    for host in "abc":
        hosts.stop(host)
        hosts.start(host)
        hosts.sim.let_pass(seed)
    hosts.settle()
    assert sorted(hosts.witness.shares().values()) == [10, 11, 11]


@pytest.mark.parametrize("leave", [Hosts.stop, Hosts.kill])
@pytest.mark.parametrize("count", [6, 9, 12, 13])
def test_only_the_partitions_of_a_node_that_leaves_move(make_hosts, leave, count):
    hosts = make_hosts(count)
    hosts.start("bcde")
    hosts.settle()
    before, orphans = hosts.witness.count_terms(), hosts.witness.shares()["a"]
    leave(hosts, "a")
    hosts.settle(within=TTL + 2)
    assert hosts.witness.count_terms() - before == orphans


def test_many_leaders_make_way_one_after_the_other(make_hosts):
    hosts = make_hosts(20, "idle child")
    hosts.start("b")
    assert hosts.settle() == 10
    ends = {first.until for first, *later in hosts.witness.histories().values() if later}
    assert len(ends) == 10


def test_nodes_beyond_the_number_of_partitions_stay_idle(make_hosts):
    hosts = make_hosts(2)
    hosts.start("bcde")
    assert hosts.settle() == 1
    assert hosts.terms_within(30) == 0


@pytest.mark.parametrize("kind", BLOCKING)
def test_a_frozen_leader_loses_its_share_and_gets_one_back(make_hosts, kind):
    hosts = make_hosts(6, kind)
    hosts.start("bc")
    hosts.settle()
    hosts.sim.pause("a@sim")
    assert hosts.settle("bc", TTL + 2) == 2
    hosts.sim.resume("a@sim")
    assert hosts.settle() == 2


def test_a_bidder_that_freezes_costs_each_partition_one_takeover_at_most(make_hosts):
    hosts = make_hosts(12)
    hosts.start("b")
    hosts.settle()
    before = {name: len(terms) for name, terms in hosts.witness.histories().items()}
    hosts.start("c")
    for _ in range(500):
        if any(bid.token for bid in hosts.bids("c")):  # one of them is firm
            break
        hosts.sim.let_pass(0.01)
    hosts.sim.pause("c@sim")
    hosts.sim.let_pass(3)
    assert hosts.witness.is_even("ab", 12)
    assert {len(terms) - before[name] for name, terms in hosts.witness.histories().items()} == {
        0,
        1,
    }
    hosts.sim.resume("c@sim")
    assert hosts.settle() == 4


def test_a_node_asks_for_nothing_until_its_tree_has_started(make_hosts):
    """Otherwise it would divide only the first partitions, and move some of them twice."""
    hosts = make_hosts(12)
    hosts.start("b", pause=0.4)
    assert hosts.terms_within(4) == 0
    assert hosts.settle() == 6


class SlowWorker(LeadingWorker):
    def surrendered(self, partition):
        process.sleep(2 * TTL)
        super().surrendered(partition)


def test_a_leader_keeps_its_lease_until_it_has_surrendered(make_hosts, monkeypatch):
    monkeypatch.setitem(KINDS, "slow", SlowWorker)
    hosts = make_hosts(2, "slow")
    hosts.start("b")
    assert hosts.terms_within(2 * TTL) == 0
    assert hosts.settle() == 1


@pytest.mark.parametrize("kind", BLOCKING)
def test_a_leader_works_off_its_mailbox_before_it_makes_way(make_hosts, kind, caplog):
    """The work takes longer than a lease lasts, so the lease must be renewed meanwhile."""
    hosts = make_hosts(2, kind)
    for pid in hosts.pids("a").values():
        for _ in range(30):
            hosts.call("a", gen_server.cast, pid, 0.5)
    hosts.start("b")
    hosts.settle(within=20)
    hosts.sim.let_pass(15)
    assert hosts.witness.jobs == {"a": 60}
    histories = sorted(hosts.witness.histories().values(), key=len)
    assert [[term.has_ended for term in terms] for terms in histories] == [[False], [True, False]]
    assert caplog.messages == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_node_whose_workers_fail_to_start_stops_asking(make_hosts, kind, caplog):
    hosts = make_hosts(16, kind)
    hosts.start("b")
    hosts.settle()
    hosts.start("c", is_broken=True)
    hosts.sim.let_pass(10)
    assert hosts.witness.is_even("ab", 16)
    assert hosts.witness.count_terms() <= 16 + 8 + 2  # one trial for each healthy node
    assert hosts.terms_within(45) == 0
    assert hosts.bids("c") == []
    assert caplog.text.count("RuntimeError: this release is broken; GenServer") <= 2
    (problem,) = hosts.call("c", lambda: current().node.problems.current())
    assert problem["kind"] == "spread_paused"
    assert "c@sim asks for no more elections for 60 s" in caplog.text


def test_a_node_that_cannot_write_its_bids_reports_that(make_hosts, monkeypatch):
    def refuse(*_):
        raise StoreError("a policy refuses the row")

    def problems():
        return hosts.call("b", lambda: current().node.problems.current())

    hosts = make_hosts(4)
    with monkeypatch.context() as patch:
        patch.setattr(StandInStore, "write", refuse)
        hosts.start("b")
        hosts.sim.let_pass(15)
        (problem,) = problems()
    assert problem["kind"] == "spread_paused"
    assert "a policy refuses the row" in problem["text"]
    hosts.become_even()
    assert problems() == []


def test_a_node_asks_again_after_a_pause_that_grows(make_hosts, caplog):
    caplog.set_level("INFO", "otpy.election")
    hosts = make_hosts(2)
    hosts.start("b", is_broken=True)
    assert [hosts.terms_within(seconds) for seconds in (55, 20, 100, 25)] == [1, 1, 0, 1]
    assert caplog.text.count("b@sim asks for elections again") == 2


class Outage:
    """Makes the workers of a host fail to start while it lasts."""

    lasts = True

    def __bool__(self):
        return self.lasts


def pauses_in(caplog):
    return set(re.findall(r"b@sim asks for no more elections for (.+?),", caplog.text))


def test_a_node_forgets_its_pause_when_a_trial_passes(make_hosts, caplog):
    hosts, outage = make_hosts(2), Outage()
    hosts.start("b", is_broken=outage)
    hosts.sim.let_pass(10)
    outage.lasts = False
    hosts.settle(within=70)
    hosts.sim.let_pass(15)
    hosts.sim.pause("b@sim")
    hosts.settle("a", TTL + 2)
    outage.lasts = True
    caplog.clear()
    hosts.sim.resume("b@sim")
    hosts.sim.let_pass(10)
    assert pauses_in(caplog) == {"60 s"}


def test_a_pause_ends_when_the_failed_worker_runs_on_the_node_after_all(make_hosts):
    def problems():
        return hosts.call("b", lambda: current().node.problems.current())

    hosts, outage = make_hosts(2), Outage()
    hosts.start("b", is_broken=outage)
    hosts.sim.let_pass(10)
    outage.lasts = False
    hosts.stop("a")
    hosts.settle()
    assert [one["kind"] for one in problems()] == ["spread_paused"]
    hosts.sim.let_pass(12)
    assert problems() == []


def test_a_worker_that_runs_all_along_does_not_excuse_the_others(make_hosts, monkeypatch, caplog):
    def begin_only_one(partition, lease):
        if partition.host == "b" and first.setdefault("b", partition.name) != partition.name:
            raise RuntimeError("this partition is broken")
        begin(partition, lease)

    hosts, begin, first = make_hosts(4), Partition.begin, {}
    monkeypatch.setattr(Partition, "begin", begin_only_one)
    hosts.start("b")
    hosts.sim.let_pass(100)
    assert pauses_in(caplog) == {"60 s", "2 min"}


def test_a_broken_node_that_is_mended_gets_its_share_at_once(make_hosts):
    hosts = make_hosts(6)
    hosts.start("b", is_broken=True)
    hosts.sim.let_pass(10)
    hosts.stop("b")
    hosts.start("b")
    assert hosts.settle() == 3


class OneTermWorker(LeadingWorker):
    def surrendered(self, partition):
        super().surrendered(partition)
        return Stop("normal")


def test_a_leader_that_stops_after_making_way_has_not_failed(make_hosts, monkeypatch, caplog):
    monkeypatch.setitem(KINDS, "one term", OneTermWorker)
    hosts = make_hosts(6, "one term")
    for host in "bc":
        hosts.start(host)
        hosts.become_even()
    hosts.sim.let_pass(1)
    assert "asks for no more" not in caplog.text


class StubbornWorker(LeadingWorker):
    def elected(self, partition, lease):
        def work():
            process.flag(trap_exit=True)
            while True:
                partition.report(
                    Note(partition.host, partition.name, "works", lease.token, 0, now())
                )
                process.sleep(0.1)

        super().elected(partition, lease)
        process.spawn(work, link=True)

    def surrendered(self, partition):
        """Leave the end of the term's work to the linked process."""

    def handle_tick(self, partition):
        pass


def test_a_linked_process_that_ignores_the_end_delays_a_move_only_briefly(make_hosts, monkeypatch):
    monkeypatch.setitem(KINDS, "stubborn", StubbornWorker)
    hosts = make_hosts(2, "stubborn")
    hosts.sim.let_pass(TTL)
    hosts.start("b")
    assert hosts.settle(within=SOON + TTL) == 1


def test_each_election_may_have_its_own_function_for_the_same_url(make_hosts):
    hosts = make_hosts(6, url=lambda: lambda: URL)
    hosts.start("b")
    assert hosts.settle() == 3


def test_a_draining_node_asks_for_nothing(make_hosts):
    hosts = make_hosts(6)
    hosts.start("b")
    hosts.sim.let_pass(0.1)
    hosts.call("b", lambda: current().node.drain())
    for _ in range(20):
        assert hosts.terms_within(0.25) == 0
        assert hosts.bids("b") == []
    hosts.start("c")
    assert hosts.settle("ac") == 3


def test_elections_without_the_keyword_neither_move_nor_count(make_hosts):
    hosts = make_hosts(4, lone=5)
    hosts.start("b")
    assert hosts.settle() == 2
    assert hosts.witness.shares("lone") == {"a": 5}
    assert hosts.witness.count_terms("lone") == 5


def test_a_leader_without_the_keyword_keeps_its_elections_and_the_others_share_the_rest(make_hosts):
    hosts = make_hosts(8, spread=False)
    hosts.start("b")
    assert hosts.terms_within(20) == 0
    for n in range(4):
        hosts.call("a", supervisor.terminate_child, "tree", f"part-{n}")
    hosts.sim.wait(lambda: hosts.witness.shares() == {"a": 4, "b": 4}, 2)
    hosts.start("c")
    hosts.sim.wait(lambda: hosts.witness.shares() == {"a": 4, "b": 2, "c": 2}, 30)


@in_parts(6, 3)
def test_the_shares_become_even_after_any_faults(make_hosts, seeds):
    for seed in seeds:
        draw = random.Random(seed)
        hosts = make_hosts(draw.randint(1, 12), draw.choice([*KINDS]), seed)
        for _ in range(10):
            host, fault = draw.choice("abcde"), draw.choice(["stop", "kill", "freeze"])
            if host not in hosts.running:
                hosts.start(host)
            elif fault == "freeze":
                hosts.sim.pause(node_of(host))
                hosts.sim.let_pass(draw.uniform(0, 1.5 * TTL))
                hosts.sim.resume(node_of(host))
            elif len(hosts.running) > 1:
                getattr(hosts, fault)(host)
            hosts.sim.let_pass(draw.uniform(0.1, 3))
        hosts.sim.let_pass(TTL + 5)
        assert hosts.settle(within=0.1) == 0, seed


def test_a_function_that_runs_once_is_never_moved(make_hosts):
    hosts, begun = make_hosts(2), []

    def migrate(host):
        begun.append(host)
        process.sleep(60)

    def run(host, name):
        supervisor.start_link(
            [election.once(election.in_database(name, URL, spread=True), migrate, host)]
        )

    for host in "ab":
        for name in ("tables", "indexes"):
            hosts.call(host, process.spawn, partial(run, host, name))
        hosts.sim.let_pass(20)
    assert begun == ["a", "a"]


def test_with_sqlite_the_keyword_is_accepted(node, tmp_path):
    witness = Witness()
    elected = election.in_database("part", f"sqlite:///{tmp_path}/app.db", spread=True)
    tree = supervisor.start_link(
        [child("child", Partition("a", "part", witness.report, now), elected)]
    )
    eventually(lambda: election.leader(elected) is not None and witness.terms)
    supervisor.stop(tree)


@pytest.mark.parametrize("value", [1, "yes", None])
def test_spread_must_be_a_flag(value):
    with pytest.raises(BadArgument, match="spread"):
        election.in_database("part", URL, spread=value)


def test_a_name_must_leave_room_for_that_of_its_bid():
    longest = election.store.LONGEST_NAME - len("otpy spread ")
    election.in_database("x" * longest, URL, spread=True)
    with pytest.raises(BadArgument, match=f"at most {longest} bytes"):
        election.in_database("x" * (longest - 1) + "é", URL, spread=True)


def test_an_election_shows_and_keeps_the_keyword():
    elected = election.in_database("part", "postgresql://app:secret@db/shop", spread=True)
    assert repr(elected).endswith(", spread=True)")
    assert "secret" not in repr(elected)
    assert pickle.loads(pickle.dumps(elected)) == elected


@pytest.mark.full_run
@pytest.mark.parametrize(("at", "token", "count"), [(3.0, 8, 0), (2.0, 8, 1), (4.0, 7, 1)])
def test_the_witness_finds_an_early_successor_or_a_token_that_does_not_grow(at, token, count):
    witness = Witness()
    witness.report(Note("a", "part", "works", 7, 1.0, 3.0))
    witness.report(Note("b", "part", "works", token, at, 9.0))
    assert len(witness.overlaps()) == count
