"""The tests of ``Leader`` that the elections of BEAM nodes must pass too."""

from otpy import (
    Ok,
    Reply,
    election,
    gen_server,
    process,
    self_pid,
    supervisor,
    task,
)
from otpy import election as elections  # where a fixture has that name
from otpy.election import Leader
from otpy.testing import eventually


def events_of(log, who):
    return [what for whose, what in log if whose == who]


def leader_of(log):
    """Return who leads by what the leaders themselves say."""
    now = [who for who, what in log if what == "elected"]
    over = [who for who, what in log if what == "surrendered"]
    for who in over:
        now.remove(who)
    assert len(now) < 2, log
    return now[0] if now else None


def test_elec_01_every_election_calls_the_same_callbacks(nodes, leader_class, log, start):
    a, b = nodes
    one = start(a, leader_class, "one")
    assert eventually(lambda: leader_of(log) == "one")
    start(b, leader_class, "two")
    assert log == [("one", "elected")]
    with a.attached():
        gen_server.stop(one)
    assert eventually(lambda: leader_of(log) == "two")
    assert log == [("one", "elected"), ("one", "surrendered"), ("two", "elected")]


def test_elec_05_an_exception_in_elected_restarts_a_candidate(nodes, leader_class, log):
    class Once(leader_class):
        failed = False

        def elected(self, who, lease):
            super().elected(who, lease)
            if not Once.failed:
                Once.failed = True
                raise RuntimeError("not today")

    with nodes[0].attached():
        tree = supervisor.start_link([(Once, "one")], strategy="one_for_one")
        assert eventually(lambda: log.count(("one", "elected")) == 2)
        assert log == [("one", "elected"), ("one", "surrendered"), ("one", "elected")]
        supervisor.stop(tree)


def test_elec_06_losing_an_election_ends_nothing(nodes, leader_class, log, start):
    a, b = nodes
    start(a, leader_class, "one")
    assert eventually(lambda: leader_of(log) == "one")
    with b.attached():
        tree = supervisor.start_link(
            [(leader_class, "two")], strategy="one_for_one", max_restarts=0
        )
        two = supervisor.which_children(tree)[0].pid
        assert gen_server.call(two, "lease") is None
        assert process.alive(two)
        supervisor.stop(tree)
    assert events_of(log, "two") == []


def test_elec_07_who_resigns_goes_to_the_end_of_the_queue(nodes, leader_class, log, start):
    a, b = nodes
    one = start(a, leader_class, "one")
    assert eventually(lambda: leader_of(log) == "one")
    if getattr(leader_class.election, "quorum", None) is None:
        start(b, leader_class, "two")
        expected = "two"
    else:
        expected = "one"  # nobody else may hold this name
    with a.attached():
        gen_server.call(one, election.resign)
    assert eventually(lambda: len(log) == 3)
    assert leader_of(log) == expected
    assert log[:2] == [("one", "elected"), ("one", "surrendered")]


class Counter(Leader):
    def init(self, handled):
        self.leads = False
        return Ok(handled)

    def elected(self, handled, lease):
        self.leads = True

    def surrendered(self, handled):
        self.leads = False

    def handle_call(self, request, from_, handled):
        handled.append((request, self.leads))
        return Reply(self_pid())


def test_every_request_is_handled_once_and_by_a_leader(nodes, election, start):
    kind, handled, done = type("Job", (Counter,), {}, election=election), [], []

    def keep_calling():
        leaders = []
        while not done:
            leaders.append(elections.call(kind, len(leaders), 60.0))
        return leaders

    def served_by(pid):
        with nodes[0].attached():
            eventually(lambda: elections.call(election, "who", 60.0) == pid)

    first = start(nodes[0], kind, handled)
    served_by(first)
    second = start(nodes[1], kind, handled)
    with nodes[1].attached():
        caller = task.async_(keep_calling)
        eventually(lambda: (3, True) in handled)
        with nodes[0].attached():
            elections.resign(first)
        served_by(second)
        gen_server.stop(second)
        served_by(first)
        done.append(True)
        leaders = task.await_(caller, 60.0)
    assert [one for one in handled if one[0] != "who"] == [(n, True) for n in range(len(leaders))]
