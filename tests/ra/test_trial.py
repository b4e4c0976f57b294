"""Machines that are tried without a cluster."""

import pytest

from otpy import BadArgument, NotSendable, ra
from otpy.terms.pid import Pid
from otpy.testing import assert_deterministic
from tests.ra.machines import Counter, Reasons

PID = Pid(1, "a@h", 2, 3)


def test_ra_31_a_machine_gives_its_next_state_a_reply_and_effects():
    timer = ra.Timer(7, 1.0)
    steps = ra.try_out(Counter, [1, ("effects", [timer]), ra.TimedOut(7)], config=10)
    assert steps == [(11, 11, ()), (11, "ok", [timer]), (18, None, ())]


def test_rbet_24_what_a_cluster_would_do_is_seen_in_a_trial():
    failed, gone, monitored, down = ra.try_out(
        Reasons, ["no pid", ra.ProcessDown(PID, "early"), PID, ra.ProcessDown(PID, "late")]
    )
    assert isinstance(failed.reply, ra.CommandFailed)
    assert "invalid effect" not in str(gone.reply)
    assert (gone.state, monitored.state, down.state) == ([], [], ["late"])
    (early,) = ra.try_out(Counter, [ra.TimedOut(7)])
    assert (early.state, early.reply) == (0, None)
    with pytest.raises(NotSendable, match="command"):
        ra.try_out(Counter, [object()])


def test_rbet_22_a_state_that_cannot_be_stored_is_found_in_a_trial():
    class Careless(Counter):
        def apply(self, meta, command, state):
            return {"lock": object()}, None

    with pytest.raises(NotSendable, match=r"state.*lock"):
        ra.try_out(Careless, [1])


class Pool(ra.Machine):
    raises_before_changes = True

    def init(self, config):
        return {f"worker {number}" for number in range(20)}

    def apply(self, meta, command, state):
        match command:
            case "any":
                return state, state.pop()
            case "first":
                state.remove(first := min(state))
                return state, first
            case "late":
                state.clear()
        raise ValueError(f"only {state}")


def test_rbet_23_a_machine_that_depends_on_the_hash_seed_is_found():
    assert_deterministic(Pool, ["first", "unknown"], seeds=2)
    with pytest.raises(AssertionError, match="state differs after the command 2, 'any'"):
        assert_deterministic(Pool, ["first", "any"])


def test_a_broken_promise_to_raise_before_changes_is_found():
    with pytest.raises(BadArgument, match="changed the state for 'late' and then raised"):
        ra.try_out(Pool, ["unknown", "late"])
