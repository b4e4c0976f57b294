"""The replicated state: commands in; states, replies and effects out."""

import msgspec
import pytest

from otpy._distribution.codec import decode, encode, encode_released, encode_stored
from otpy.ra._machines.commands import marked, read_command
from otpy.ra._machines.user_machine import (
    KEPT_BYTES,
    KEPT_CLIENTS,
    KEPT_REPLIES,
    KEPT_TIME,
    Command,
    Demonitor,
    Failure,
    Machine,
    MachineTooOld,
    Monitor,
    NewVersion,
    ProcessDown,
    Replicated,
    SendMessage,
    TimedOut,
    Timer,
)
from otpy.terms.pid import Pid
from tests.helpers.paths import FORMATS

PID = Pid(1, "a@h", 2, 3)


class Log(Machine):
    """Keeps its commands in a list that it changes in place, and returns what it is told."""

    def init(self, config):
        return [config]

    def apply(self, meta, command, state):
        state.append(command)
        match command:
            case "raise":
                raise ValueError("as told")
            case "wrong":
                return state
            case ("effects", effects):
                return state, "ok", effects
            case "unsendable":
                return state, "ok", [Timer(object(), 1.0)]
        return state, len(state)


class Bench:
    def __init__(self):
        self.all = Replicated(Log(), "first", encode_stored, decode)

    def apply(self, value, client="", number=0, kind="", time=100.0):
        command = Command(time, encode(value), client, number, kind)
        return self.all.apply(self.all.index + 1, 1, command)


INVALID = [
    "unknown",
    Timer("t", "soon"),
    Timer("t", float("nan")),
    Timer("t", at="noon"),
    Timer(["no hash"], 1.0),
    Monitor(None),
    Demonitor(5),
]


@pytest.mark.parametrize(
    "bad",
    ["raise", "wrong", "unsendable", ("effects", 5), *(("effects", [one]) for one in INVALID)],
    ids=repr,
)
def test_rbet_01_and_rbet_04_a_command_that_fails_leaves_the_state_as_it_was(bad):
    bench = Bench()
    bench.apply("one")
    outcome = bench.apply(bad)
    assert isinstance(outcome.reply, Failure)
    assert bench.all.state == ["first", "one"]
    assert bench.apply("two").reply == 3
    assert bench.all.index == 3


def test_rbet_04_the_error_names_the_machine():
    assert "Log.apply returned" in Bench().apply("wrong").reply.error


class Careless(Machine):
    """Puts a function into its state, which cannot be stored."""

    def init(self, config):
        return {}

    def apply(self, meta, command, state):
        state[command] = lambda: None
        return state, state["missing"] if command == "raise" else None


def test_rbet_01_a_failure_after_a_state_that_cannot_be_stored_ends_no_member():
    bench = Bench()
    bench.all = Replicated(Careless(), None, encode, decode)
    bench.apply("one")
    for _ in range(2):
        assert "KeyError" in bench.apply("raise").reply.error
        assert list(bench.all.state) == ["one"]


def test_rbet_09_a_repeated_command_counts_once_and_gets_the_first_reply():
    bench = Bench()
    first = bench.apply("one", "client", 1).reply
    bench.apply("two", "other", 1)
    assert bench.apply("one", "client", 1).reply == first
    assert bench.all.state == ["first", "one", "two"]
    copy = Bench()
    copy.all.load(bench.all.save())
    assert copy.apply("one", "client", 1).reply == first


def test_rbet_09_a_repeated_failure_is_the_same_failure():
    bench = Bench()
    first = bench.apply("raise", "client", 1).reply
    assert bench.apply("raise", "client", 1).reply == first
    assert bench.all.state == ["first"]


def test_rbet_09_the_window_has_some_numbers_of_many_clients():
    bench = Bench()
    for number in range(KEPT_REPLIES + 5):
        bench.apply(number, "client", number)
    assert bench.apply(0, "client", 0).reply.unknown
    assert len(bench.all.sessions["client"][1]) == KEPT_REPLIES
    for client in range(KEPT_CLIENTS):
        bench.apply(0, str(client), time=100.0 + KEPT_TIME)
    assert "client" in bench.all.sessions
    bench.apply(0, "later", time=101.0 + KEPT_TIME)
    assert "client" not in bench.all.sessions


def test_rbet_11_timers_are_part_of_the_state():
    bench = Bench()
    bench.apply(("effects", [Timer("t", 5.0)]))
    bench.apply(("effects", [Timer("t", 7.0), Timer("u", 1.0), Timer("u", None)]))
    assert bench.all.timers == {"t": 107.0}
    bench.apply(("t", 105.0), kind="timeout")  # of the timer that was replaced
    assert bench.all.state[-1] != TimedOut("t")
    copy = Bench()
    copy.all.load(bench.all.save())
    copy.apply(("t", 107.0), kind="timeout")
    copy.apply(("t", 107.0), kind="timeout")
    assert copy.all.state.count(TimedOut("t")) == 1


def test_ra_50_a_timer_can_be_set_for_an_instant_and_cancelled_by_infinity():
    bench = Bench()
    bench.apply(("effects", [Timer("t", at=500.0), Timer("u", 1.0), Timer("v", at=7.0)]))
    bench.apply(("effects", [Timer("u", float("inf")), Timer("v")]))
    assert bench.all.timers == {"t": 500.0}


def test_rbet_12_monitors_are_part_of_the_state():
    bench = Bench()
    bench.apply(("effects", [Monitor(PID)]))
    bench.apply((PID, "noproc"), kind="down")
    bench.apply((PID, "noproc"), kind="down")
    assert bench.all.state.count(ProcessDown(PID, "noproc")) == 1
    bench.apply(("effects", [Monitor(PID), Demonitor(PID)]))
    assert bench.all.monitors == {}


def test_ra_41_effects_are_returned_in_order():
    effects = [SendMessage(PID, 1), SendMessage(PID, 2)]
    assert list(Bench().apply(("effects", effects)).effects) == effects


class Doubling(Log):
    """The next version of ``Log``: its replies are twice as large."""

    version = 2

    @classmethod
    def which_module(cls, version):
        return Log

    def apply(self, meta, command, state):
        state.append((meta.version, command))
        return state, 2 * len(state)


def test_ra_37_39_a_version_is_in_force_from_its_command_on():
    bench = Bench()
    bench.all = Replicated(Doubling(), "first", encode, decode, 0)
    assert bench.apply("old").reply == 2
    bench.apply((2, None), kind="version")
    bench.apply((2, None), kind="version")  # of the next leader
    assert bench.apply("new").reply == 8
    assert bench.all.state == ["first", "old", (2, NewVersion(0, 2)), (2, "new")]
    copy = Replicated(Doubling(), "first", encode, decode, 0)
    copy.load(bench.all.save())
    assert copy.version == 2


def test_ra_40_a_member_with_older_code_does_not_apply_what_it_cannot():
    bench = Bench()
    with pytest.raises(MachineTooOld, match="install the newer code"):
        bench.apply((2, None), kind="version")


def test_rlog_20_commands_of_earlier_logs_are_read_for_ever():
    earlier = msgspec.msgpack.encode((1.5, encode("one"), "client", 3, "", encode(PID)))
    bench = Bench()
    assert bench.all.apply(1, 1, read_command(earlier)).reply == 2
    assert bench.all.state == ["first", "one"]


def test_rbet_01_failures_apply_no_command_twice_to_a_state_that_cannot_be_stored():
    class Voting(Machine):
        def init(self, config):
            return {"votes": 0}

        def apply(self, meta, command, state):
            state["lock"] = object()
            state["votes"] += 1
            return state, 1 / command

    bench = Bench()
    bench.all = Replicated(Voting(), None, encode, decode)
    for _ in range(5):
        bench.apply(1)
        bench.apply(0)
    assert bench.all.state["votes"] == 5


def test_rbet_01_an_object_in_two_places_and_a_cycle_outlive_a_failure_and_a_snapshot():
    bench, job = Bench(), {}
    job["self"] = job
    bench.all.attempt(1, 1, Command(1.0, encode_stored([job, job])))
    bench.all.save()
    bench.apply("raise")
    copy = Bench()
    copy.all.load(bench.all.dump())
    for state in (bench.all.state, copy.all.state):
        assert state[1][0] is state[1][1] is state[1][0]["self"]


def test_rbet_09_kept_replies_have_a_bound_and_a_command_still_counts_once():
    class Talkative(Log):
        def apply(self, meta, command, state):
            return [*state, None], bytes(command)

    bench, size = Bench(), KEPT_BYTES // 10
    bench.all = Replicated(Talkative(), None, encode, decode)
    bench.apply(3, "brief", 1)
    for client in range(30):
        bench.apply(size, str(client), 1)
        if client == 15:
            bench.all.load(bench.all.dump())
    assert len(bench.all.dump()) < 1.01 * KEPT_BYTES
    assert bench.apply(size, "0", 1).reply.unknown
    assert bench.apply(size, "29", 1).reply == bytes(size)
    assert bench.apply(3, "brief", 1).reply == bytes(3)
    assert len(bench.all.state) == 32
    for number in range(2, 100):
        bench.apply(100, "29", number)
    assert bench.all.reply_bytes == sum(bench.all.long_replies.values())


def test_a_snapshot_has_the_form_of_the_last_release_until_the_format_changes():
    bench = Bench()
    bench.all = Replicated(Log(), "first", encode_stored, decode, 0, encode_released)
    bench.apply(("effects", [Timer("t", 1.0)]), "me", 1)
    bench.apply("raise", "me", 2)
    sessions = [("me", 100.0, [(1, "ok"), (2, Failure("ValueError: as told"))])]
    old = encode_released((2, 0, bench.all.state, sessions, [("t", 101.0)], []))
    assert bench.all.dump() == old
    bench.all.apply(3, 1, Command(100.0, marked(b""), kind="format"))
    copy = Bench()
    copy.all.load(bench.all.dump())
    assert copy.all.format == 2
    assert copy.apply(None, "me", 1).reply == "ok"
    assert copy.apply(None, "me", 2).reply == Failure("ValueError: as told")


def test_a_stored_snapshot_in_format_2_is_read_for_ever():
    bench = Bench()
    bench.all.load((FORMATS / "otpy-raft-state-2").read_bytes())
    assert bench.all.state == ["first", ("effects", [Timer("t", 1.0), Monitor(PID)])]
    assert (bench.all.timers, bench.all.monitors) == ({"t": 101.0}, {PID: True})
    assert bench.apply(None, "me", 1).reply == "ok"
    assert bench.apply(None, "me", 2).reply == Failure("ValueError: as told")
