"""What a caller concludes from the answers of members: done, not done, or unknown."""

import pytest

from otpy import (
    At,
    BadArgument,
    GenServer,
    NoReply,
    Reply,
    Stop,
    StoreError,
    gen_server,
    process,
    ra,
)
from otpy.ra._formats import REFUSED
from otpy.ra._machines.messages import pack
from otpy.ra._member import Change, Transfer
from otpy.ra._requests import store_errors
from otpy.testing import Simulation
from tests.ra.machines import value
from tests.ra.simulated_counters import A, B, C

NO_QUORUM, LOST, UNREAD = ("no_quorum",), ("lost", None), ("failed", f"{REFUSED}read it", None)


class Scripted(GenServer):
    """A member that gives these answers in turn."""

    def handle_call(self, request, from_, state):
        answer = state.pop(0)
        if answer == "end":
            return Stop("shutdown")
        return NoReply() if answer == "silence" else Reply(answer)


@pytest.mark.parametrize(
    ("function", "argument", "answers", "error"),
    [
        (ra.process_command, 1, [("not_leader", None), NO_QUORUM], ra.NotDone),
        (ra.process_command, 1, [("not_member",)], ra.NotDone),
        (ra.process_command, 1, [LOST, ("not_leader", None), NO_QUORUM], ra.MaybeDone),
        (ra.process_command, 1, ["silence", NO_QUORUM], ra.MaybeDone),
        (ra.process_command, 1, ["end"], ra.MaybeDone),
        (ra.process_command, 1, [UNREAD], ra.CommandFailed),
        (ra.process_command, 1, [LOST, UNREAD], ra.MaybeDone),
        (ra.process_command, 1, [LOST, ("failed", "ValueError", None)], ra.CommandFailed),
        (ra.process_command, 1, [("unknown", "forgotten", None)], ra.MaybeDone),
        (ra.process_command, 1, [pack((None, b"\xc1"))], ra.MaybeDone),
        (ra.transfer_leadership, B, [LOST, NO_QUORUM], ra.MaybeDone),
        (ra.transfer_leadership, B, [("done", "timeout", None)], ra.NotDone),
        (ra.leader_query, value, ["silence", NO_QUORUM], ra.NotDone),
        (ra.local_query, value, ["silence"], ra.NotDone),
        (ra.aux_command, 1, ["end"], ra.MaybeDone),
        (ra.aux_command, 1, ["silence"], ra.MaybeDone),
    ],
)
def test_a_request_is_in_doubt_only_if_an_attempt_may_have_changed_something(
    function, argument, answers, error
):
    def body():
        gen_server.start(Scripted, left := list(answers), name="counter")
        with pytest.raises(error):
            function("counter", argument)
        assert left == []

    Simulation(0).run(body)


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (ra.NotDone({A: "noproc"}), "this node has no member"),
        (ra.NotDone({A: "no_quorum"}), "no majority"),
        (ra.MaybeDone("timeout"), "no majority"),
        (ra.NotDone({A: "disk_full"}), "disk_full"),
        (ra.CommandFailed("KeyError"), "KeyError"),
    ],
)
def test_the_user_of_a_store_learns_why_its_cluster_fails(error, text):
    with pytest.raises(StoreError, match=text), store_errors("counter"):
        raise error


def test_arguments_are_taken_up_to_their_limits_and_no_further(counters):
    group = counters(1)
    for options in ({"once": ("me", 0)}, {"once": ("me", 2**63 - 1)}, {"max_bytes": 1}):
        group.do(ra.process_command, 1, **options)
    for once in (("me", -1), ("me", 2**63), ("", 1)):
        with pytest.raises(BadArgument, match="once="):
            group.do(ra.process_command, 1, once=once)
    with pytest.raises(BadArgument, match="max_bytes=0"):
        group.do(ra.process_command, 1, max_bytes=0)
    with pytest.raises(BadArgument, match="index=0"):
        group.do(ra.fail_command, 0)
    with pytest.raises(BadArgument, match="index=-1"):
        group.do(ra.local_query, value, index=-1)
    assert group.refusal(ra.fail_command, 1).reason == "not_undecided"
    with pytest.raises(ra.MaybeDone, match="many commands since"):
        group.do(ra.process_command, 1, once=("me", 1))
    assert group.do(ra.local_query, value).value == 3


def test_a_member_that_does_not_run_refuses_each_request(counters):
    group = counters(1)
    group.do(ra.stop_server)
    assert group.refusal(ra.trigger_election).reason == {A: "noproc"}
    assert group.refusal(ra.aux_command, 1).reason == {A: "noproc"}
    assert group.refusal(ra.key_metrics).reason == "noproc"


def test_a_member_survives_messages_that_it_cannot_read(counters):
    group = counters(1)
    member, uid = group.do(process.whereis), group.stores[A].read("counter").config.uid
    for message in (
        b"\xc1",
        ("ra_status", uid, 0, b"\xc1"),
        ("ra_copy", uid, b"\xc1"),
        ("ra_piece", uid, b"\xc1", 0, b""),
    ):
        group.do(process.send, message)
        group.do(gen_server.cast, message)
        assert group.do(gen_server.call, message) == ("unknown_request",)
    assert group.do(ra.process_command, 1).reply == 1
    assert group.do(process.whereis) == member


def test_a_repeated_change_gets_the_entry_of_the_first_attempt(counters):
    group = counters(2, members=[A])
    entry = group.do(ra.add_member, B, vote="never")
    group.do(ra.process_command, 1)
    assert group.do(gen_server.call, (Change(B, "never"), None))[1] == "already_member"
    assert group.do(gen_server.call, (Change(B, "never", again=True), None))[1] == ("ok", *entry)
    assert group.do(gen_server.call, Transfer(B, again=True))[1] == "non_voter"


def test_a_deposed_leader_gives_each_caller_an_answer(counters):
    def pipelined(cluster):
        ra.pipeline_command(cluster, 1, "mine")
        with pytest.raises(ra.NotDone):
            ra.consistent_query(cluster, value)
        return process.receive(ra.Rejected, timeout=10)

    group = counters(2)
    group.do(ra.stop_server, on=B)
    assert group.do(pipelined) == ra.Rejected("lost", None, "mine")
    assert group.do(ra.members, own=True) == ([A, B], None)
    for function in (ra.members, ra.members_info, ra.delete_cluster):
        assert group.refusal(function, timeout=30).reason == {A: "no_quorum"}


def test_commands_that_travel_together_fail_or_succeed_each_for_itself(counters):
    def send(number):
        try:
            ra.process_command(At("counter", A), "raise" if number % 2 else 1)
        except ra.CommandFailed as error:
            results[number] = str(error)
        else:
            results[number] = "ok"

    group, results = counters(3, members=[A, B]), {}
    for _ in range(2):  # the first commands start the batcher
        results.clear()
        group.sim.call(C, lambda: [process.spawn(send, n, green=True) for n in range(12)])
        group.sim.wait(lambda: len(results) == 12)
        assert [results[n] for n in range(12)] == ["ok", "ValueError: as told"] * 6
    assert group.do(ra.local_query, value).value == 12
