"""The decisions of a new leader about a command on which ``apply`` raises."""

import pytest

from otpy.ra._machines.commands import Command, write_command
from otpy.ra._machines.messages import COMMAND, NOTHING
from otpy.ra._machines.results import Held, Results
from otpy.ra._machines.user_machine import Machine, Raised, Replicated
from tests.ra.pure.rafts import DECODE, ENCODE


def successor(release, error=ValueError):
    """Return the leader of term 2, which is held at the command 2 of a leader with b"old"."""

    class Raising(Machine):
        def init(self, config):
            return 0

        def apply(self, meta, command, state):
            raise error

    results = Results(Replicated(Raising(), None, ENCODE, DECODE), release)
    command = Command(0.0, ENCODE(1), settled=1)
    log = [(1, NOTHING, b"old"), (1, COMMAND, write_command(command)), (2, NOTHING, release)]
    results.lead(2)
    results.verdicts.receive(1, log)
    results.replicated.index = 1
    with pytest.raises(Raised) as raised:
        results.outcome_of(2, 1, command)
    results.held = Held(2, 1, raised.value)
    return results


@pytest.mark.parametrize(
    ("release", "error", "news", "decision", "entries"),
    [
        (b"old", ValueError, (1, 0, {}), "wait", ["failed"]),
        (b"new", ValueError, (1, 0, {1: 1}), "wait", ["failed"]),
        (b"new", ValueError, (1, 0, {}), "in_doubt", ["undecided"]),
        (b"old", MemoryError, (1, 0, {}), "in_doubt", []),
        (b"old", ImportError, (1, 0, {}), "in_doubt", []),
        (b"old", ValueError, (2, 0, {}), "has_succeeded", []),
    ],
)
def test_a_command_fails_only_if_nobody_can_have_answered(release, error, news, decision, entries):
    leader = successor(release, error)
    assert (leader.decide(expects_news=True), leader.proposals) == ("wait", [])
    leader.verdicts.hear(*news)
    assert [leader.decide(expects_news=False) for _ in range(2)] == [decision] * 2
    assert [kind for kind, _ in leader.proposals] == entries


@pytest.mark.parametrize(
    ("index", "settled", "answer"), [(2, 1, "ok"), (2, 2, "has_succeeded"), (3, 1, "not_undecided")]
)
def test_only_the_command_that_nobody_has_decided_can_be_declared_failed(index, settled, answer):
    leader = successor(b"new")
    leader.verdicts.hear(settled, 0, {})
    assert leader.fail(index) == answer
    assert leader.is_failing == (answer == "ok")


def test_a_deposed_leader_skips_a_failed_command_when_it_is_settled():
    member, command = successor(b"old"), Command(0.0, ENCODE(1))
    member.lead(0)
    member.verdicts.failed[2] = "refused"
    assert member.outcome_of(2, 1, command) is None
    member.verdicts.hear(2, 0, {})
    assert member.decide(expects_news=False) == "wait"
    assert member.outcome_of(2, 1, command).reply.error == "refused"


def test_a_snapshot_leaves_the_verdicts_about_later_commands():
    member = successor(b"old")
    member.verdicts.failed |= {6: "earlier", 7: "later"}
    member.note_loaded(6)
    assert member.verdicts.failed == {7: "later"}
