"""Members on which ``apply`` does not do the same: all have one state, or they stop and say why."""

import random
import sys as python
import types
from collections import deque
from dataclasses import make_dataclass

import pytest

from otpy import At, node, process, ra, sys
from otpy._distribution.codec import common_fingerprint, encode_released
from otpy.ra import _agreement, _applier, _member, _state_checks
from otpy.ra._system import Members
from otpy.testing import eventually
from tests.ra.clusters import with_election_timeouts
from tests.ra.machines import value

RAISES = {}  # by short name: the class of the error that the command "new" raises there
CODES = {}  # by short name: what stands in for the digest of the code


def here():
    return node.self_().partition("@")[0]


class Bank(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, command, state):
        state.append(command)
        if command == "new" and here() in RAISES:
            raise RAISES[here()]("not here")
        if command == "refuse":
            raise ValueError(f"refused on {here()}")
        if command == "random":
            state.append(random.random())
        if command == "ignored" and here() in CODES:
            state.pop()
        return state, len(state)


@pytest.fixture(autouse=True)
def releases(monkeypatch):
    monkeypatch.setattr(_member, "code_digest", lambda machine: CODES.get(here(), b"same"))
    yield
    RAISES.clear()
    CODES.clear()


def bank(nodes, shorts="abc"):
    nodes.run(shorts[0], ra.start_cluster, "counter", Bank, nodes.names(shorts))


def stopped(nodes, short, kind="raft_stopped"):
    found = nodes[short].problems.current()
    return " ".join(one["text"] for one in found if one["kind"] == kind)


def differed(nodes, short):
    return stopped(nodes, short, "raft_differs")


def has(nodes, short, state):
    def has_it():
        try:
            return nodes.value(short) == state
        except ra.NotDone:
            return False

    eventually(has_it)


def applying(nodes, short):
    return nodes.run(short, sys.get_state, nodes[short].own(Members).table["counter"].applier)


def test_rbet_01_what_fails_on_the_leader_has_failed_everywhere(nodes):
    bank(nodes)
    RAISES["a"] = MemoryError
    with pytest.raises(ra.CommandFailed, match="MemoryError"):
        nodes.add("new", once=("me", 1))
    assert [nodes.value(short) for short in "abc"] == [[], [], []]
    nodes.run("a", ra.transfer_leadership, "counter", nodes.name("b"))
    with pytest.raises(ra.CommandFailed, match="MemoryError"):
        nodes.add("new", once=("me", 1))


@pytest.mark.usefixtures("no_repeats")
def test_rbet_23_a_member_on_which_alone_apply_raises_stops_until_it_can(nodes):
    bank(nodes)
    RAISES["c"] = MemoryError
    assert nodes.add("new").reply == 1
    assert "entry 2: apply raised MemoryError" in eventually(lambda: stopped(nodes, "c"))
    assert "check the memory" in stopped(nodes, "c")
    assert "MemoryError" in nodes.run("c", ra.key_metrics, "counter")["stopped"]
    with pytest.raises(ra.NotDone, match="MemoryError"):
        nodes.run("c", ra.local_query, "counter", value)
    members = [At("counter", name) for name in nodes.names("cb")]
    assert nodes.run("c", ra.consistent_query, members, value).value == ["new"]
    nodes.run("b", ra.stop_server, "counter")
    assert nodes.add("one").reply == 2  # the member still counts for the majority
    RAISES.clear()
    has(nodes, "c", ["new", "one"])
    assert not stopped(nodes, "c")


@with_election_timeouts
def test_a_member_that_has_stopped_hands_leadership_over(nodes):
    bank(nodes)
    RAISES["c"] = ValueError
    nodes.add("new")
    nodes.run("a", ra.transfer_leadership, "counter", nodes.name("c"))
    answer = nodes.add("one", timeout=30.0)
    assert answer.reply == 2
    assert answer.leader != nodes.name("c")


def test_a_member_that_never_gets_the_code_goes_on_from_the_leaders_state(nodes):
    bank(nodes)
    applying(nodes, "c").agreement.copy_after = 0.0
    RAISES["c"] = ValueError
    nodes.add("new")
    has(nodes, "c", ["new"])
    nodes.add("one")
    nodes.run("c", ra.stop_server, "counter")
    nodes.store(nodes.name("c")).checkpoints.forget("counter")
    nodes.run("c", ra.restart_server, "counter")
    assert nodes.value("c") == ["new", "one"]


def lose_the_leader_after(nodes, monkeypatch, command):
    """Let a apply a command and end, before the others learn the result."""
    send, propose = _agreement.Agreement.send, _applier.Applying.propose

    def mute(method):
        return lambda *args, **options: here() == "a" or method(*args, **options)

    monkeypatch.setattr(_agreement.Agreement, "send", mute(send))
    monkeypatch.setattr(_applier.Applying, "propose", mute(propose))
    nodes.run("a", ra.pipeline_command, "counter", command)
    eventually(lambda: all(nodes.raft(short).commit == 2 for short in "bc"))
    nodes.run("a", ra.stop_server, "counter")
    monkeypatch.setattr(_agreement.Agreement, "send", send)
    monkeypatch.setattr(_applier.Applying, "propose", propose)


@with_election_timeouts
def test_the_next_leader_with_the_same_code_finishes_a_failure(nodes, monkeypatch):
    bank(nodes)
    lose_the_leader_after(nodes, monkeypatch, "refuse")
    assert nodes.add("one", "b", timeout=30.0).reply == 1


@with_election_timeouts
def test_an_answered_command_is_not_failed_by_a_next_leader_without_memory(nodes, monkeypatch):
    bank(nodes)
    RAISES.update(b=MemoryError, c=MemoryError)
    lose_the_leader_after(nodes, monkeypatch, "new")
    eventually(lambda: stopped(nodes, "b") and stopped(nodes, "c"))
    follower = "c" if nodes.leader("b") == "b" else "b"
    eventually(lambda: applying(nodes, follower).results.held is None)  # it has tried again
    RAISES.clear()
    for short in "bc":
        has(nodes, short, ["new"])


@with_election_timeouts
def test_an_answered_command_is_not_failed_by_a_next_leader_with_other_code(nodes, monkeypatch):
    CODES["a"] = b"newer"
    RAISES.update(b=ValueError, c=ValueError)
    bank(nodes)
    lose_the_leader_after(nodes, monkeypatch, "new")
    eventually(lambda: "may have answered" in stopped(nodes, "b") + stopped(nodes, "c"))
    nodes.run("a", ra.restart_server, "counter")
    assert nodes.add("one", timeout=30.0) == (2, nodes.name("a"))


@with_election_timeouts
def test_a_leader_that_stops_gracefully_says_that_it_has_not_answered(nodes, monkeypatch):
    CODES["a"] = b"older"
    bank(nodes, "a")
    lost = []
    with monkeypatch.context() as patch:
        patch.setattr(_applier.Applying, "propose", lambda *args, **options: lost.append(args))
        nodes.run("a", ra.pipeline_command, "counter", "refuse")
        eventually(lambda: lost)
        nodes.run("a", ra.stop_server, "counter")
    CODES["a"] = b"newer"
    nodes.run("a", ra.restart_server, "counter")
    assert nodes.add("one", timeout=30.0).reply == 1


@with_election_timeouts
def test_an_operator_decides_what_no_member_can(nodes, monkeypatch):
    CODES["a"] = b"older"
    bank(nodes)
    with pytest.raises(ra.NotDone, match="not_undecided"):
        nodes.run("b", ra.fail_command, "counter", 2)
    lose_the_leader_after(nodes, monkeypatch, "refuse")
    eventually(lambda: all("fail_command('counter', 2)" in stopped(nodes, one) for one in "bc"))
    assert "which loses the command even if its caller was told" in stopped(nodes, "b")

    def failed():
        try:
            return nodes.run("b", ra.fail_command, "counter", 2) is None
        except ra.NotDone:
            return False  # the leader has just changed

    eventually(failed)
    assert nodes.add("one", "b", timeout=30.0).reply == 1
    has(nodes, "c", ["one"])


def test_failures_among_pipelined_commands_leave_the_others_applied_once(nodes):
    bank(nodes)
    commands = ["refuse" if number % 7 == 0 else number for number in range(100)]
    with nodes["a"].attached():
        for command in commands:
            ra.pipeline_command("counter", command, "any")
        replies = []
        while len(replies) < len(commands):
            replies += process.receive(ra.Applied, timeout=30).replies
    failed = [isinstance(reply, ra.Failure) for _, reply in replies]
    assert failed == [command == "refuse" for command in commands]
    for short in "abc":
        assert nodes.value(short) == [command for command in commands if command != "refuse"]


def test_rbet_23_states_are_compared_while_commands_arrive(nodes):
    bank(nodes)
    nodes.add("random")
    eventually(lambda: nodes.add("one") and sum(bool(differed(nodes, one)) for one in "abc") >= 2)


def test_a_majority_that_ignores_a_new_command_takes_the_leaders_state(nodes, caplog):
    CODES.update(b=b"older", c=b"older")
    bank(nodes)
    nodes.add("ignored")
    for short in "abc":
        has(nodes, short, ["ignored"])
        eventually(lambda short=short: not stopped(nodes, short))
    assert "with other code than the leader that answered" in caplog.text


@pytest.mark.parametrize("leader", "ab")
@with_election_timeouts
def test_members_that_ignored_a_command_lose_after_they_have_got_the_new_code(
    nodes, monkeypatch, leader
):
    CODES.update(b=b"older", c=b"older")
    with monkeypatch.context() as patch:
        patch.setattr(_state_checks.StateChecks, "begin_round", lambda self: None)
        bank(nodes)
        nodes.add("ignored")
        assert [nodes.value(short) for short in "bc"] == [[], []]
        CODES.clear()
        for short in "bc":
            restart(nodes, short)
            assert nodes.value(short) == []
        if leader != "a":
            nodes.run("a", ra.transfer_leadership, "counter", nodes.name(leader))
    nodes.add("one", timeout=30.0)
    for short in "bca":
        has(nodes, short, ["ignored", "one"])
    restart(nodes, "b")
    assert nodes.value("b") == ["ignored", "one"]


def restart(nodes, short):
    nodes.run(short, ra.stop_server, "counter")
    nodes.run(short, ra.restart_server, "counter")


class Shared(ra.Machine):
    def init(self, config):
        both = []
        return both, both

    def apply(self, meta, command, state):
        state[0].append(command)
        return state, None


def test_an_object_that_format_1_splits_is_reported_and_named_as_the_cause(nodes, monkeypatch):
    def warned(short):
        return "raft_shared_objects" in [one["kind"] for one in nodes[short].problems.current()]

    with monkeypatch.context() as patch:
        patch.setattr(ra, "write_origin", lambda *given: encode_released((*given, 0)))  # format 1
        patch.setattr(_agreement.Agreement, "upgrade", lambda self: None)
        patch.setattr(_state_checks.StateChecks, "begin_round", lambda self: None)
        nodes.run("a", ra.start_cluster, "counter", Shared, nodes.names())
        eventually(lambda: all(map(warned, "abc")))
        for number, short in enumerate("bc"):
            nodes.add(number)
            nodes.value(short)
            restart(nodes, short)
        nodes.add(2)
    nodes.run("a", process.send, nodes["a"].own(Members).table["counter"].applier, "check")
    eventually(lambda: all("one object in two places" in differed(nodes, one) for one in "bc"))
    assert not warned("a")
    for short in "bc":
        has(nodes, short, ([0, 1, 2], [0, 1, 2]))


def compared(nodes):
    comparison = applying(nodes, "c").checks.comparison
    return comparison.index == nodes.raft("a").commit and len(comparison.digests) == 3


def test_rbet_23_neither_the_text_of_an_error_nor_a_restart_is_a_difference(nodes):
    bank(nodes)
    job = {"tags": {"x", "y"}, "later": deque([1])}
    nodes.add([job, job])
    with pytest.raises(ra.CommandFailed, match="refused on a"):
        nodes.add("refuse")
    nodes.value("c")
    nodes.run("c", ra.stop_server, "counter")
    nodes.run("c", ra.restart_server, "counter")
    eventually(lambda: compared(nodes))
    for short in "abc":
        ((first, second),) = nodes.value(short)
        assert first is second
        assert not stopped(nodes, short)


def test_a_slow_comparison_is_followed_by_a_long_pause(nodes, monkeypatch):
    def slow(state, leave_out):
        process.sleep(0.2)
        return common_fingerprint(state, leave_out)

    bank(nodes)
    monkeypatch.setattr(_state_checks, "common_fingerprint", slow)
    nodes.add("one")
    eventually(lambda: compared(nodes))
    leader = applying(nodes, "a")
    assert leader.checks.compare_at - leader.progress_at >= 10


@with_election_timeouts
def test_a_command_is_read_again_when_its_module_has_been_imported(nodes, monkeypatch):
    late = types.ModuleType("late_orders")
    late.Order = make_dataclass("Order", ["number"])
    late.Order.__module__ = late.__name__
    bank(nodes, "a")
    nodes.run("a", ra.start_cluster, "other", Bank, nodes.names("a"))
    with monkeypatch.context() as patch:
        patch.setitem(python.modules, late.__name__, late)
        nodes.add(late.Order(1))
        nodes.run("a", ra.stop_server, "counter")
    nodes.run("a", ra.restart_server, "counter")
    assert "late_orders:Order is not loaded" in eventually(lambda: stopped(nodes, "a"))
    assert nodes.run("a", ra.process_command, "other", "one").reply == 1
    monkeypatch.setitem(python.modules, late.__name__, late)
    has(nodes, "a", [late.Order(1)])


@with_election_timeouts
def test_a_snapshot_is_read_again_when_its_module_has_been_imported(nodes, monkeypatch):
    late = types.ModuleType("later_orders")
    late.Order = make_dataclass("Order", ["number"])
    late.Order.__module__ = late.__name__
    bank(nodes, "a")
    with monkeypatch.context() as patch:
        patch.setitem(python.modules, late.__name__, late)
        nodes.add(late.Order(1))
        applier = nodes["a"].own(Members).table["counter"].applier
        nodes.run("a", sys.replace_state, applier, lambda one: one.copies.take_snapshot() or one)
        eventually(lambda: nodes.raft("a").snapshot_index)
        nodes.run("a", ra.stop_server, "counter")
    for _ in range(2):  # a graceful stop must not replace what it could not read
        nodes.run("a", ra.restart_server, "counter")
        assert "the snapshot cannot be read" in stopped(nodes, "a")
        nodes.run("a", ra.stop_server, "counter")
    nodes.run("a", ra.restart_server, "counter")
    monkeypatch.setitem(python.modules, late.__name__, late)
    has(nodes, "a", [late.Order(1)])
