"""The callbacks beside ``apply``: where they run, and what their mistakes cost."""

import pytest

from otpy import process, ra, self_pid
from tests.ra.machines import Counter, Mailbag, value
from tests.ra.simulated_counters import A, B

CALLS = []


def note(what):
    CALLS.append((self_pid().node, what))


@pytest.fixture(autouse=True)
def _no_calls():
    CALLS.clear()


class Noting(Counter):
    def state_enter(self, role, state):
        return [ra.Call(note, (role,))]

    def tick(self, time, state):
        return [ra.Call(note, ("tick",))]

    def handle_aux(self, meta, command, aux, state):
        return aux, None, [] if command == "tick" else command


class Clumsy(Counter):
    def state_enter(self, role, state):
        return "no list"

    def tick(self, time, state):
        raise SystemExit("no time")


def test_only_the_leader_carries_out_the_effects_of_roles_and_ticks(counters):
    group = counters(2, Noting)
    group.sim.let_pass(2)
    for node in (B, A, B):
        group.do(ra.transfer_leadership, node)
        group.sim.let_pass(0.1)
    assert [node for node, what in CALLS if what != "tick"] == [A, B, A, B]
    CALLS.clear()
    group.sim.let_pass(3)
    group.do(ra.delete_cluster)
    assert [(B, "tick")] * 3 + [(B, "eol")] == CALLS


def test_a_callback_that_fails_is_named_and_ends_no_member(counters, caplog):
    group = counters(1, Clumsy)
    member = group.do(process.whereis)
    group.sim.let_pass(2.5)
    assert "Clumsy.state_enter returned the effects <hidden str>" in caplog.text
    assert caplog.text.count("Clumsy.tick raised") > 1
    assert group.do(process.whereis) == member


@pytest.mark.parametrize(
    ("effect", "refused"),
    [
        (ra.Timer(5, 0.0), True),
        (ra.Monitor(B), True),
        (ra.Demonitor(A), True),
        (ra.Monitor(A), False),  # which exists
    ],
)
def test_only_apply_changes_timers_and_monitors(counters, caplog, effect, refused):
    group = counters(1, Noting)
    group.do(ra.process_command, ("effects", [ra.Monitor(A)]))
    group.do(ra.aux_command, [effect, ra.AppendCommand(1)])
    group.sim.let_pass(0.1)
    assert ("only apply may return" in caplog.text) == refused
    assert group.do(ra.local_query, value).value == 1


class Reader(Mailbag):
    def handle_aux(self, meta, command, aux, state):
        effect = ra.ReadLog(command, lambda letters: [ra.Call(note, (letters,))])
        return aux, None, [] if command == "tick" else [effect]


def test_the_log_is_read_only_if_each_index_has_a_command(counters, caplog):
    group = counters(1, Reader)
    first, last = (group.do(ra.process_command, letter).reply for letter in "xy")
    for indexes in ([last, first], [first, last + 1], [1], [0]):
        group.do(ra.aux_command, indexes)
    group.sim.let_pass(0.1)
    assert [(A, ["y", "x"])] == CALLS
    assert caplog.text.count("are in the log") == 2
    assert caplog.text.count("expected the indexes of commands") == 1


def test_a_failure_is_logged_once_and_only_if_no_caller_learns_it(counters, caplog):
    group = counters(2)
    with pytest.raises(ra.CommandFailed):
        group.do(ra.process_command, "raise")
    unheard = ra.AppendCommand("raise", notify=group.sim.call(A, self_pid))
    group.do(ra.process_command, ("effects", [unheard]))
    group.sim.let_pass(1)
    group.sim.kill(A)
    group.sim.restart(A)
    group.sim.let_pass(5)
    assert caplog.text.count("has failed: ValueError") == 1


def test_a_timer_whose_command_fails_does_not_fire_again(counters, caplog):
    group = counters(1)
    group.do(ra.process_command, ("effects", [ra.Timer("no number", 0.1)]))
    group.sim.let_pass(1)
    assert caplog.text.count("has failed: TypeError") == 1


def test_a_key_of_an_election_obeys_only_its_latest_token():
    script = [
        (("take", "job", "x", None), ("x", 1, 0)),
        (("take", "job", "x", None), ("x", 2, 0)),
        (("renew", "job", 1), "other_holder"),
        (("release", "job", 1), None),
        (("renew", "job", 2), "renewed"),
        (("take", "job", "y", ("x", 2, 0)), ("x", 2, 1)),
        (("take", "job", "y", ("x", 2, 1)), ("y", 7, 0)),
        (("release", "job", 7), None),
        (("release", "job", 7), None),
        (("renew", "job", 7), "key_gone"),
    ]
    commands, replies = zip(*script, strict=True)
    assert tuple(step.reply for step in ra.try_out(ra.Elections, commands)) == replies
