"""One member of a Raft cluster, line by line of its contract. ``test_raft_search.py`` plays whole
clusters."""

import pytest

from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import (
    MEMBERS,
    Append,
    Appended,
    AskPreVote,
    AskVote,
    Install,
    Membership,
    PreVote,
    Refused,
    Removed,
    TakeOver,
    Vote,
    pack,
    read,
    read_entries,
)
from otpy.ra._machines.raft import Raft
from otpy.ra._machines.replication import BULK_IN_FLIGHT, IN_FLIGHT
from otpy.ra._machines.state import (
    Apply,
    Done,
    Identity,
    Load,
    Read,
    ReadsLost,
    Send,
    SendSnapshot,
    Stored,
    Timings,
    Wanted,
    Write,
)
from tests.helpers.simulations import small_and_full
from tests.ra.pure import raft_mistakes as mistakes
from tests.ra.pure.raft_bench import ABC, START, Bench, command
from tests.ra.pure.raft_groups import Group


def append(term, before=0, before_term=0, entries=(), commit=0, sender="b", round_=0):
    data = pack(list(entries)) if entries else b""
    return Append(term, sender, before, before_term, data, commit, round_)


# Terms and votes.


def test_raft_01_a_member_starts_as_a_follower_with_what_its_disk_has():
    raft = Bench((command(1), command(2)), term=3, vote="c").raft
    assert (raft.role, raft.term, raft.vote, raft.log.last, raft.log.last_term) == (
        "follower",
        3,
        "c",
        2,
        2,
    )


@pytest.mark.parametrize(
    "message",
    [append(5), AskVote(5, "b", 9, 4, False), Vote(5, "b", False), PreVote(5, "b", 1, False)],
)
def test_raft_02_a_higher_term_makes_any_member_a_follower_of_that_term(message):
    bench = Bench(vote="a")
    bench.do("stand_now")
    bench.receive(message, after=1.0)
    assert (bench.raft.role, bench.raft.term) == ("follower", 5)
    assert bench.raft.vote in (None, "b")


def test_raft_03_a_lower_term_is_refused_with_the_present_one():
    bench = Bench(term=4)
    assert bench.receive(AskVote(3, "b", 9, 3, False)) == [Vote(4, "a", False)]
    (refused,) = bench.receive(append(3))
    assert isinstance(refused, Refused)
    assert refused.term == 4
    bench.elect()
    assert bench.receive(Appended(3, "b", 99, 0)) == []
    assert bench.raft.peers["b"].match == 0


def test_raft_04_one_vote_in_a_term_and_the_same_answer_again():
    bench = Bench()
    bench.receive(AskVote(2, "b", 0, 0, False))
    assert bench.written() == [Vote(2, "a", True)]
    assert bench.receive(AskVote(2, "b", 0, 0, False)) == [Vote(2, "a", True)]
    assert bench.receive(AskVote(2, "c", 0, 0, False)) == [Vote(2, "a", False)]


@pytest.mark.parametrize(("last", "term", "granted"), [(9, 1, False), (1, 2, False), (2, 2, True)])
def test_raft_05_no_vote_for_a_log_that_lacks_something(last, term, granted):
    bench = Bench((command(1), command(2)), term=2)
    bench.receive(AskVote(3, "b", last, term, False))
    assert bench.written() == [Vote(3, "a", granted)]


@pytest.mark.parametrize("known", [1, 2])
def test_raft_06_a_vote_leaves_when_the_disk_has_it(known):
    """Whether its term is new to the member or not."""
    bench = Bench(term=known)
    assert bench.receive(AskVote(2, "b", 0, 0, False)) == []
    (write,) = bench.of(Write)
    assert (write.term, write.vote) == (2, "b")
    assert bench.written() == [Vote(2, "a", True)]


def test_raft_07_a_majority_elects_and_a_repeated_vote_counts_once():
    bench = Bench(members=Membership(("a", "b", "c", "d", "e")))
    bench.do("stand_now")
    for _ in range(3):
        bench.receive(PreVote(1, "b", 1, True))
    assert (bench.raft.role, bench.raft.term) == ("pre_candidate", 1)
    bench.receive(PreVote(1, "c", 1, True))
    assert len(bench.written()) == 4  # the requests, which leave after the own vote
    for _ in range(3):
        bench.receive(Vote(2, "b", True))
    assert bench.raft.role == "candidate"
    bench.receive(Vote(2, "c", True))
    assert bench.raft.role == "leader"


def test_raft_08_a_single_voter_elects_itself_without_a_message():
    bench = Bench(members=Membership(("a",)))
    assert not [one for one in bench.do("stand_now") if isinstance(one, Send)]
    assert bench.written() == []
    assert bench.raft.role == "leader"


def test_raft_09_a_candidate_follows_a_leader_of_its_term():
    bench = Bench()
    bench.do("stand_now")
    bench.receive(PreVote(1, "b", 1, True))
    assert bench.raft.role == "candidate"
    bench.receive(append(2))
    assert (bench.raft.role, bench.raft.leader) == ("follower", "b")


def test_raft_10_each_time_out_is_drawn_anew_from_the_members_own_part_of_the_range():
    parts = {}
    for me in "abc":
        raft = Bench(me=me).raft
        parts[me] = [wait_of(raft, draw) for draw in (0.0, 0.4, 1.0)]
    assert parts["a"][0] == 0.6
    assert all(low < some < high for low, some, high in parts.values())
    assert parts["a"][2] < parts["b"][0] < parts["b"][2] < parts["c"][0]
    assert parts["c"][2] < 0.9


def wait_of(raft, draw):
    """Return after how many seconds a member stands that has just heard from a leader."""
    raft.receive(append(1), 10.0, draw)
    return round(raft.elect_at - 10.0, 6)


def test_raft_11_a_new_leader_appends_an_entry_of_its_term_at_once():
    bench = Bench((command(1),)).elect()
    assert bench.raft.log.last_term == bench.raft.term
    assert bench.raft.log.last == 2


def test_raft_12_a_member_without_a_vote_never_stands():
    bench = Bench(members=Membership(("b", "c"), {"a": -1}))
    bench.receive(append(1))
    bench.do("tick", after=60.0)
    bench.receive(append(1))
    bench.receive(TakeOver(1, "b"))
    assert bench.raft.role == "follower"
    assert bench.raft.term == 1


def test_raft_14_a_stranger_deposes_no_leader():
    bench = Bench().elect()
    bench.commit_all()
    (answer,) = bench.receive(AskVote(99, "stranger", 99, 99, True))
    assert isinstance(answer, Removed)
    assert bench.raft.role == "leader"


# Pre-vote and check-quorum.


def test_raft_15_the_term_rises_only_after_a_majority_said_yes():
    bench = Bench()
    bench.do("tick", after=5.0)
    asked = bench.sent()
    assert [(type(one), one.term) for one in asked] == [(AskPreVote, 2)] * 2
    assert bench.raft.term == 1
    bench.receive(PreVote(1, "b", 1, True))
    assert bench.raft.term == 2


def test_raft_16_a_pre_vote_changes_nothing_where_it_is_asked():
    bench = Bench(vote="c")
    assert bench.receive(AskPreVote(7, "b", 0, 0, 1)) == [PreVote(1, "a", 1, True)]
    assert (bench.raft.term, bench.raft.vote) == (1, "c")
    assert not bench.of(Write)


def test_raft_17_no_pre_vote_while_a_leader_is_heard():
    bench = Bench()
    bench.receive(append(1))
    ask = AskPreVote(2, "c", 0, 0, 1)
    assert bench.receive(ask, after=0.4) == [PreVote(1, "a", 1, False)]
    assert bench.receive(ask, after=0.3) == [PreVote(1, "a", 1, True)]


@small_and_full("seconds", 300.0, 3600.0)
def test_raft_18_a_member_that_was_cut_off_for_an_hour_deposes_nobody(seconds):
    group = Group()
    group.elect("a")
    term = group.rafts["a"].term
    group.cut = {"c"}
    group.play(seconds)
    group.cut = set()
    group.play(2.0)
    assert group.leaders == ["a"]
    assert [raft.term for raft in group.rafts.values()] == [term] * 3


def test_raft_19_a_higher_term_and_a_longer_log_do_not_block_each_other():
    group = Group("ab", ABC)  # c is gone
    group.add("a", Stored(START, (command(1),), 9, "a"))
    group.add("b", Stored(START, (command(1), command(2)), 2, "b"))
    group.play(5.0)
    assert group.leaders == ["b"]


def test_raft_20_answers_to_an_earlier_poll_do_not_count():
    bench = Bench()
    bench.do("tick", after=5.0)
    bench.do("tick", after=5.0)
    bench.receive(PreVote(1, "b", 1, True))
    assert bench.raft.role == "pre_candidate"


def test_raft_21_22_a_leader_stays_as_long_as_a_majority_answers():
    bench = Bench().elect()
    for _ in range(20):
        bench.receive(Appended(bench.raft.term, "b", 0, 0), after=0.4)
        bench.do("tick")
    assert bench.raft.role == "leader"
    bench.do("tick", after=0.7)
    assert (bench.raft.role, bench.raft.leader) == ("follower", None)


def test_raft_23_two_leaders_are_never_of_the_same_term():
    group = Group()
    group.elect("a")
    group.cut = {"a"}  # it does not hear of the next leader
    group.do("b", "receive", TakeOver(group.rafts["b"].term, "a"))
    assert group.leaders == ["a", "b"]
    assert group.rafts["a"].term < group.rafts["b"].term
    group.play(1.0)
    assert group.leaders == ["b"]


def test_raft_24_a_member_stuck_in_a_higher_term_gets_back_in():
    bench = Bench().elect()
    bench.receive(Refused(9, "c", 0, 0, 0, 0))
    assert (bench.raft.role, bench.raft.term) == ("follower", 9)


# Replication.


def test_raft_25_a_gap_or_another_term_is_refused_with_the_place_to_go_on():
    bench = Bench((command(1), command(1), command(3)), term=5)
    (refused,) = bench.receive(append(5, before=9, before_term=4))
    assert (refused.index, refused.index_term) == (3, 3)
    (refused,) = bench.receive(append(5, before=3, before_term=2))
    assert (refused.index, refused.index_term) == (2, 1)


def test_raft_26_an_entry_that_contradicts_goes_with_all_that_follow():
    bench = Bench((command(1, b"1"), command(1, b"2"), command(1, b"3")), term=2)
    bench.receive(append(2, 1, 1, [command(2, b"new")]))
    assert [one[2] for one in bench.raft.log.entries] == [b"1", b"new"]
    (write,) = bench.of(Write)
    assert (write.first, write.entries) == (2, [command(2, b"new")])


def test_raft_27_a_late_append_removes_nothing():
    entries = tuple(command(1, bytes([at])) for at in range(4))
    bench = Bench(entries)
    for count in (1, 2, 0):
        bench.receive(append(1, 0, 0, entries[:count]))
        assert not bench.of(Write)
    assert bench.raft.log.last == 4


def test_raft_28_a_follower_acknowledges_what_its_disk_has():
    bench = Bench()
    assert bench.receive(append(1, 0, 0, [command(1)])) == []
    assert bench.receive(append(1, 1, 1)) == [Appended(1, "a", 0, 0)]  # a heartbeat
    assert bench.written() == [Appended(1, "a", 1, 0), Appended(1, "a", 1, 0)]


def test_raft_28_a_leader_counts_itself_when_its_own_disk_has_the_entry():
    bench = Bench(members=Membership(("a", "b"))).elect()
    bench.receive(Appended(2, "b", 1, 0))
    assert bench.raft.commit == 0
    bench.written()
    assert bench.raft.commit == 1


def test_raft_29_a_leader_never_changes_its_own_log():
    bench = Bench((command(1, b"1"), command(1, b"2"))).elect()
    bench.do("propose", [b"3"])
    term, before = bench.raft.term, list(bench.raft.log.entries)
    for message in (
        append(term - 1, 1, 1, [command(term - 1, b"other")]),
        Install(term - 1, "b", 2, 1, pack(ABC), b"state"),
        AskVote(term, "b", 99, term, True),
        Refused(term, "b", 4, 0, 0, 0),
        Appended(term, "b", 1, 0),
    ):
        bench.receive(message)
        assert bench.raft.role == "leader"
        assert bench.raft.log.entries == before


def test_raft_30_logs_that_differ_in_10_000_entries_agree_after_a_few_messages():
    ours = [command(1), *[command(1 + at // 2000) for at in range(10_000)]]
    theirs = [command(1), *[command(2 + at // 2000) for at in range(4_000)]]
    leader = Bench(tuple(ours), term=9).elect()
    follower = Bench(tuple(theirs), term=9, me="b")
    messages, trips = [one.message for one in leader.of(Send) if one.to == "b"], 0
    while leader.raft.peers["b"].mode != "replicate":
        trips += 1
        answers = [one for message in messages for one in follower.receive(message)]
        messages = []
        for answer in answers + follower.written():
            leader.receive(answer)
            messages += [one.message for one in leader.of(Send) if one.to == "b"]
    assert 1 < trips < 8


@pytest.mark.parametrize("lost", [0, 1, 2])
def test_raft_31_a_lost_append_is_noticed_and_sent_again(lost):
    group = Group()
    group.elect("a")
    for number in range(3):
        if number == lost:
            group.lost = [("b", Append)]
        group.do("a", "propose", [b"%d" % number])
    behind = group.rafts["b"].log.last < group.rafts["a"].log.last
    assert behind == (lost == 2)  # the next heartbeat shows that the last one is missing
    group.play(0.2)
    assert len(group.logs()) == 1
    assert group.rafts["b"].commit == 4


def test_raft_32_a_member_that_hangs_gets_a_bounded_number_of_entries():
    bench = Bench().elect()
    bench.commit_all("b", "c")
    for _ in range(3):
        bench.do("propose", [b"x"] * 4000)
    sent = sum(bench.raft.peers[name].next - bench.raft.peers[name].match for name in "bc")
    assert sent <= 2 * (IN_FLIGHT + 300)


def test_raft_33_a_follower_commits_only_what_a_message_proves():
    bench = Bench((command(1), command(1), command(1)), term=2)
    bench.receive(append(2, 1, 1, commit=3))
    assert bench.raft.commit == 1


def test_raft_34_older_entries_are_not_committed_by_counting():
    bench = Bench((command(1),), term=3).elect()
    bench.written()
    bench.receive(Appended(4, "b", 1, 0))
    assert bench.raft.commit == 0
    bench.receive(Appended(4, "b", 2, 0))
    assert bench.raft.commit == 2


def test_raft_35_committed_entries_are_applied_once_and_in_order():
    bench = Bench()
    entries = [command(1, bytes([at])) for at in range(5)]
    applied = []
    for count, commit in ((2, 1), (5, 4), (5, 4), (3, 5), (5, 5)):
        bench.receive(append(1, 0, 0, entries[:count], commit))
        for effect in bench.of(Apply):
            assert effect.first == len(applied) + 1
            applied += effect.entries
    assert applied == entries


def test_raft_36_the_commit_index_survives_a_restart():
    bench = Bench((command(1), command(1)), commit=2)
    assert bench.raft.commit == 2
    assert bench.of(Apply) == [Apply(1, [command(1), command(1)])]


# Snapshots.


def snapshot(index=5, term=1, data=b"state"):
    return Snapshot(index, term, ABC, data)


def test_raft_38_the_index_of_a_snapshot_still_answers_for_its_term():
    bench = Bench(snapshot=snapshot())
    (refused,) = bench.receive(append(2, 6, 1))
    assert refused.index == 5
    bench.receive(append(2, 5, 1, [command(2)]))
    assert bench.raft.log.last == 6


def test_raft_39_a_member_that_needs_a_dropped_entry_gets_the_snapshot():
    bench = Bench((command(1),), snapshot=snapshot()).elect()
    bench.receive(Refused(2, "b", 6, 0, 0, 0))
    assert bench.of(SendSnapshot) == [SendSnapshot("b", 2)]
    bench.receive(Appended(2, "b", 5, 0))
    (message,) = bench.sent(Append)
    assert (message.before, len(read_entries(message.entries))) == (5, 2)


def test_raft_39_a_snapshot_replaces_the_entries_before_it_and_no_others():
    entries = [command(1, b"%d" % number) for number in range(1, 9)]
    bench = Bench(entries, commit=8, timings=Timings(kept_entries=0))
    bench.do("snapshot_taken", 5, b"state")
    bench.written()
    log = bench.raft.log
    assert (log.base, log.last) == (5, 8)
    assert [text for _, _, text in log.between(6, 8)] == [b"6", b"7", b"8"]


def test_raft_40_a_snapshot_brings_the_membership():
    bench = Bench()
    two = Membership(("a", "b"))
    bench.receive(Install(1, "b", 7, 1, pack(two), b"state"))
    assert bench.raft.members == two
    assert bench.of(Load) == [Load(Snapshot(7, 1, two, b"state"))]
    (write,) = bench.of(Write)
    assert write.received
    assert write.snapshot.members == two
    assert bench.written() == [Appended(1, "a", 7, 0)]


def test_raft_40_a_snapshot_comes_from_the_leader_of_its_term():
    bench = Bench().elect()
    bench.receive(Install(3, "b", 7, 2, pack(ABC), b"state"))
    assert (bench.raft.role, bench.raft.term, bench.raft.leader) == ("follower", 3, "b")
    (write,) = bench.of(Write)
    assert (write.term, write.vote) == (3, None)


def test_raft_40_a_snapshot_has_the_membership_of_its_index():
    four = Membership(("a", "b", "c", "d"))
    change = (1, MEMBERS, pack(four))
    bench = Bench((command(1), change, command(1)), commit=3)
    for index, members in ((1, ABC), (2, four)):
        bench.do("snapshot_taken", index, b"state")
        (write,) = bench.of(Write)
        assert write.snapshot == Snapshot(index, 1, members, b"state")


REPLACED = {
    "entries": append(2, 5, 1, [command(2)] * 2),
    "snapshot": Install(2, "b", 5, 2, pack(ABC), b"state"),
}


@pytest.mark.parametrize("by", REPLACED)
@pytest.mark.parametrize("old", ["stored", "on its way"])
def test_rlog_01_entries_that_were_replaced_acknowledge_no_others(old, by):
    """The disk has, or is about to have, older entries with the same numbers."""
    if old == "stored":
        bench = Bench((command(1),) * 8, commit=2)
        number = bench.raft.number
    else:
        bench = Bench()
        bench.receive(append(1, 0, 0, [command(1)] * 8, commit=2))
        number = bench.raft.number
    bench.receive(REPLACED[by])
    if by == "snapshot":
        bench.receive(append(2, 5, 2, [command(2)] * 2))
    bench.do("written", number)
    answers = bench.receive(append(2, 7, 2))
    assert [one.index for one in answers] == [5 if by == "entries" else 2]
    assert max(one.index for one in bench.written() if one.term == 2) == 7


def test_raft_41_an_old_snapshot_changes_nothing():
    bench = Bench((command(1),) * 8, commit=8)
    bench.receive(Install(1, "b", 7, 1, pack(ABC), b"state"))
    assert not bench.of(Load)
    assert (bench.raft.log.last, bench.raft.commit) == (8, 8)


def test_raft_44_a_lost_snapshot_is_sent_again_after_a_growing_pause():
    bench = Bench((command(1),), snapshot=snapshot()).elect()
    bench.written()
    bench.receive(Refused(2, "b", 6, 0, 0, 0))
    times = []
    for _ in range(400):
        bench.receive(Appended(2, "c", 0, 0), after=0.1)
        if bench.of(SendSnapshot):
            times.append(round(bench.now - 10.0))
    assert times == [5, 15, 35]
    assert bench.do("peer_up", "b") == [SendSnapshot("b", 2)]


def test_rlog_18_a_member_begins_after_its_checkpoint_if_the_log_has_the_entry():
    for index, term, resumed in ((2, 1, True), (2, 9, False), (4, 1, False)):
        raft = Raft("a", Stored(START, (command(1),) * 3, 1, None, 1), 10.0, 0.5)
        assert raft.resume(index, term) == resumed
        (applied,) = raft.start(10.0, 0.5) if not resumed else [None]
        assert (raft.handed, raft.commit) == ((2, 2) if resumed else (1, 1))
        assert resumed or applied == Apply(1, [command(1)])


# Membership.


def results(bench):
    return {one.key: one.result for one in bench.of(Done)}


def test_raft_46_47_a_change_waits_for_the_one_before_and_for_an_own_entry():
    bench = Bench((command(1),)).elect()
    bench.do("change", Wanted(1, "d", "now"))
    bench.do("change", Wanted(2, "e", "now"))
    assert not bench.of(Done)
    bench.written()
    bench.receive(Appended(2, "b", 2, 0))
    assert results(bench) == {1: ("ok", 3, 2)}
    bench.written()
    for name in "bc":
        bench.receive(Appended(2, name, 3, 0))
    assert results(bench) == {2: ("ok", 4, 2)}


@pytest.mark.parametrize(
    ("args", "refused"),
    [(("d", "now"), "already_member"), (("c", None, True), "not_member")],
)
def test_ra_57_of_two_equal_changes_the_leader_makes_one(args, refused):
    """Callers look at the members before they ask, and two may do so at the same time."""
    bench = Bench().elect()
    bench.commit_all()
    bench.do("change", Wanted(1, *args))
    assert results(bench) == {1: ("ok", 2, 2)}
    bench.do("change", Wanted(2, *args))
    bench.written()
    for name in "cb":
        bench.receive(Appended(2, name, 2, 0))
    assert results(bench) == {2: refused}
    assert bench.raft.log.last == 2


@pytest.mark.parametrize(
    ("term", "names", "result"),
    [
        (2, "abc", ("ok", 2, 2)),
        (2, "ac", "members_changed"),
        (1, "abc", "members_changed"),
        (3, "abc", "lost"),
    ],
)
def test_a_change_is_made_only_for_the_leader_and_the_members_that_it_names(term, names, result):
    bench = Bench().elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "d", "now", basis=(term, 1, frozenset(names))))
    assert results(bench) == {1: result}


def test_a_change_that_has_waited_is_checked_when_it_begins():
    bench = Bench().elect()
    for name in "de":
        bench.do("change", Wanted(name, name, "never", basis=(2, 1, frozenset("abc"))))
    for index in (1, 2):
        bench.written()
        bench.receive(Appended(2, "b", index, 0))
    assert results(bench) == {"e": "members_changed"}


def test_the_disk_learns_at_once_that_a_change_is_committed():
    bench = Bench().elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "d", "never"))
    bench.written()
    bench.receive(Appended(2, "b", 2, 0))
    assert [write.commit for write in bench.of(Write)] == [2]


def test_ra_57_the_last_member_cannot_be_removed():
    bench = Bench(members=Membership(("a",)))
    bench.do("stand_now")
    bench.written()
    bench.written()
    assert bench.raft.commit == 1
    bench.do("change", Wanted(1, "a", None, forced=True))
    assert results(bench) == {1: "last_member"}


def test_ra_59_a_hand_over_that_cannot_be_says_why():
    bench = Bench()
    bench.do("transfer", 0, "b")
    assert results(bench) == {0: "not_leader"}
    bench.elect().commit_all()
    bench.do("change", Wanted(1, "d", "later"))
    reasons = {"a": "already_leader", "x": "unknown_member", "d": "non_voter"}
    for to, why in reasons.items():
        bench.do("transfer", to, to)
        assert results(bench) == {to: why}


def test_raft_47_a_change_that_waits_is_answered_when_another_member_leads():
    bench = Bench((command(1),)).elect()
    bench.do("change", Wanted(1, "d", "now"))
    assert results(bench) == {}
    bench.receive(append(3))
    assert results(bench) == {1: "not_leader"}


def test_raft_48_a_membership_goes_back_with_its_entry():
    bench = Bench((command(1),))
    four = Membership(("a", "b", "c", "d"))
    bench.receive(append(1, 1, 1, [(1, MEMBERS, pack(four))]))
    assert bench.raft.members == four
    bench.receive(append(2, 1, 1, [command(2)], sender="c"))
    assert bench.raft.members == ABC


def test_raft_49_a_member_that_is_to_have_no_vote_gets_none():
    bench = Bench((command(1),) * 5).elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "d", "never"))
    bench.commit_all()
    bench.receive(Appended(2, "d", bench.raft.log.last, 0))
    assert bench.raft.members.voters == ("a", "b", "c")


def test_raft_49_a_member_gets_its_vote_when_it_has_caught_up():
    bench = Bench((command(1),) * 5).elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "d", "later"))
    assert bench.raft.members == Membership(("a", "b", "c"), {"d": 6})
    bench.commit_all()
    bench.receive(Appended(2, "d", 5, 0))
    assert "d" not in bench.raft.members.voters
    bench.receive(Appended(2, "d", 6, 0))
    assert "d" in bench.raft.members.voters


@pytest.mark.parametrize("what", ["leader restarts", "leader is replaced", "member restarts"])
def test_raft_50_a_promotion_survives_restarts_and_elections(what):
    group = Group()
    group.elect("a")
    group.do("a", "propose", [b"x"] * 10)
    group.cut = {"d"}
    group.add("d", Stored(Snapshot(0, 0, Membership(()))))
    group.do("a", "change", Wanted(1, "d", "later"))
    group.play(0.2)
    assert group.rafts["b"].members.joining == {"d": 11}
    if what == "leader is replaced":
        group.do("a", "transfer", 2, "b")
        assert group.leaders == ["b"]
    else:
        group.restart("a" if what == "leader restarts" else "d")
    group.cut = set()
    group.play(3.0)
    assert [raft.members.voters for raft in group.rafts.values()] == [("a", "b", "c", "d")] * 4


def test_raft_53_a_membership_survives_restarts_in_the_log_and_in_a_snapshot():
    group = Group()
    group.elect("a")
    group.do("a", "change", Wanted(1, "c", None, forced=True))
    group.restart("b")
    assert group.rafts["b"].members.voters == ("a", "b")
    group.do("a", "snapshot_taken", 2, b"state")
    assert group.disks["a"].entries == []
    group.restart("a")
    assert group.rafts["a"].members.voters == ("a", "b")


def test_raft_51_a_removed_leader_leads_until_the_entry_is_committed():
    bench = Bench().elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "a", None, forced=True))
    bench.written()
    bench.receive(Appended(2, "b", 2, 0))
    assert bench.raft.role == "leader"  # it does not count itself
    bench.receive(Appended(2, "c", 2, 0))
    assert bench.raft.role == "removed"
    assert TakeOver in [type(one) for one in bench.sent()]


def test_raft_52_a_removed_member_asks_for_no_votes():
    bench = Bench()
    bench.receive(Removed(2, "b", 5))
    bench.do("tick", after=3600.0)
    assert bench.raft.role == "removed"
    assert bench.sent() == []


def test_raft_52_a_member_learns_of_its_removal_when_it_is_committed():
    bench = Bench().elect()
    bench.commit_all()
    bench.do("change", Wanted(1, "c", None, forced=True))
    assert bench.receive(AskPreVote(2, "c", 1, 1, 1)) == []
    bench.written()
    removed = Removed(2, "a", 2)
    assert removed in bench.receive(Appended(2, "b", 2, 0))
    assert bench.receive(AskPreVote(2, "c", 1, 1, 1)) == [removed]


def test_a_removal_waits_for_a_majority_of_the_rest_and_is_reported_when_committed():
    group = Group()
    group.elect("a")
    group.cut = {"b"}  # which was heard a moment ago
    group.do("a", "change", Wanted(1, "c", None))
    group.play(1.0)
    assert group.results == {1: ("no_majority", ("b",))}
    assert group.rafts["a"].members == ABC
    group.cut = set()
    group.play(0.3)
    group.lost = [("b", Append)]
    group.do("a", "change", Wanted(2, "c", None))
    assert 2 not in group.results
    group.play(0.3)
    assert group.results[2] == ("ok", 2, 1)
    assert group.rafts["a"].commit == 2


def test_an_empty_member_gives_nothing_to_those_that_take_it_for_its_predecessor():
    bench = Bench(term=0, members=Membership(()), me=Identity("c", 3, 10))
    assert [type(one) for one in bench.receive(append(2, 0, 0, [command(2)]))] == [Refused]
    assert bench.receive(AskPreVote(4, "b", 9, 3, 1)) == [PreVote(3, "c", 1, False)]
    assert bench.receive(AskPreVote(4, "b", 10, 3, 2)) == [PreVote(3, "c", 2, True)]
    bench.receive(Removed(3, "a", 10))
    assert bench.raft.role == "follower"


def test_an_empty_member_does_not_stand_by_a_membership_of_the_past():
    bench = Bench(term=0, members=Membership(()), me=Identity("a", 3, 10))
    alone = (1, MEMBERS, pack(Membership(("a",))))
    bench.receive(Append(3, "b", 0, 0, pack([alone]), 1, 0))
    bench.written()
    bench.do("tick", after=60.0)
    assert (bench.raft.role, bench.raft.term) == ("follower", 3)


@pytest.mark.parametrize(("born", "role"), [(1, "removed"), (2, "follower")])
def test_a_restarted_member_tells_its_own_removal_from_that_of_its_predecessor(born, role):
    removal = (1, MEMBERS, pack(Membership(("a", "b"))))
    bench = Bench([command(1), removal], commit=2, me=Identity("c", 1, born))
    assert bench.raft.role == role


def test_a_member_that_was_restored_from_a_backup_catches_up():
    group = Group()
    group.elect("a")
    backup = group.disks["c"]
    group.do("a", "propose", [b"x"] * 3)
    group.add("c", backup)
    group.play(0.3)
    assert (group.leaders, group.rafts["a"].term, len(group.logs())) == (["a"], 1, 1)


def test_a_second_snapshot_is_sent_as_soon_as_the_first_is_acknowledged():
    bench = Bench(snapshot=Snapshot(5, 1, ABC), timings=Timings(kept_entries=0)).elect()
    bench.receive(Refused(2, "c", 5, 0, 0, 0))
    assert bench.of(SendSnapshot) == [SendSnapshot("c", 2)]
    bench.written()
    bench.receive(Appended(2, "b", 6, 0))
    bench.do("snapshot_taken", 6, b"state")
    bench.written()
    bench.receive(Appended(2, "c", 5, 0))
    assert bench.of(SendSnapshot) == [SendSnapshot("c", 2)]


def test_long_entries_are_sent_once_within_a_window_and_beside_free_heartbeats():
    bench = Bench().elect()
    bench.commit_all()
    bench.receive(Appended(2, "c", 1, 0))
    bench.do("propose", [bytes(2 << 20)] * 10)

    def sent_to_c():
        return [one.message for one in bench.of(Send) if one.to == "c"]

    assert 0 < sum(len(one.entries) for one in sent_to_c()) < 2 * BULK_IN_FLIGHT
    for _ in range(20):  # until long after c counts as silent, and is probed
        bench.receive(Appended(2, "b", 1, 0))
        bench.do("tick", after=0.11)
        assert [one.entries for one in sent_to_c()] == [b"", b""]
        assert sent_to_c()[0].before == 0


# Handing over.


def test_raft_55_56_a_successor_is_brought_up_to_date_and_then_asked():
    bench = Bench().elect()
    bench.do("transfer", 1, "b")
    bench.written()
    assert not bench.sent(TakeOver)
    assert not bench.raft.takes_commands
    bench.receive(Appended(2, "b", 1, 0))
    *_, last = [
        one.message for one in bench.of(Send) if one.to == "b" and type(one.message) is Append
    ]
    assert last.commit == 1  # so the successor applies it before it leads
    assert bench.sent(TakeOver) == [TakeOver(2, "a")]
    bench.receive(append(3, sender="b"))
    assert results(bench) == {1: "ok"}


def test_raft_57_the_successor_needs_no_pre_vote_and_gets_votes_beside_a_leader():
    bench = Bench()
    bench.receive(append(1))
    bench.receive(AskVote(2, "c", 0, 0, False))
    assert bench.written() == []
    bench.receive(AskVote(2, "c", 0, 0, True))
    assert bench.written() == [Vote(2, "a", True)]
    other = Bench()
    other.receive(append(1))
    other.receive(TakeOver(1, "b"))
    assert [one.handed_over for one in other.written()] == [True, True]


def test_raft_58_a_leader_leads_on_if_nobody_takes_over():
    bench = Bench().elect()
    bench.do("transfer", 1, "b")
    bench.do("transfer", 2, "c")
    assert results(bench) == {1: "replaced"}
    bench.receive(Appended(2, "b", 0, 0), after=0.4)
    bench.do("tick", after=0.2)
    assert results(bench) == {2: "timeout"}
    assert bench.raft.takes_commands


# Reads.


def test_raft_59_60_a_read_waits_for_a_majority_and_the_leaders_first_entry():
    bench = Bench((command(1),)).elect()
    last = bench.raft.log.last
    bench.written()
    bench.do("read", ["r"])
    assert not bench.of(Read)
    assert not bench.of(Write)
    bench.receive(Appended(2, "b", last, 0))
    assert not bench.of(Read)
    bench.receive(Appended(2, "b", last, 1))
    assert bench.of(Read) == [Read(["r"], 2)]
    assert bench.raft.log.last == last


def test_a_new_leader_confirms_no_read_until_its_first_entry_is_committed():
    """``start_cluster`` waits for a read, and the machine leads only from that entry on."""
    bench = Bench().elect()
    bench.written()
    bench.do("read", ["r"])
    bench.receive(Appended(2, "b", 0, 1))  # the answer to a heartbeat does not wait for the disk
    assert not bench.of(Read)
    bench.receive(Appended(2, "b", 1, 1))
    assert bench.of(Read) == [Read(["r"], 1)]


def test_raft_61_a_deposed_leader_answers_no_read():
    bench = Bench().elect()
    bench.do("read", ["r"])
    bench.receive(append(5))
    assert bench.of(ReadsLost) == [ReadsLost(["r"])]
    bench.do("tick")
    assert not bench.of(ReadsLost)


def test_raft_62_reads_share_a_round_and_an_earlier_answer_does_not_count():
    bench = Bench().elect()
    bench.written()
    bench.do("read", ["first"])
    beats = len(bench.sent(Append))
    for name in ("second", "third"):
        bench.do("read", [name])
        assert bench.sent() == []
    assert beats == 2  # one for each member
    bench.receive(Appended(2, "b", 1, 1))
    assert [one.keys for one in bench.of(Read)] == [["first"]]
    bench.receive(Appended(2, "c", 0, 1))
    assert not bench.of(Read)
    bench.receive(Appended(2, "b", 1, 2))
    assert [one.keys for one in bench.of(Read)] == [["second"], ["third"]]


# The disk, and messages.


def test_rlog_10_a_leader_whose_disk_hangs_hands_over():
    bench = Bench().elect()
    for _ in range(60):
        bench.receive(Appended(2, "b", 1, 0), after=0.1)
        bench.do("tick")
        if bench.sent(TakeOver):
            break
    assert 5.0 < bench.now - 10.0 < 5.5


def test_messages_travel_as_bytes_and_invalid_ones_are_not_read():
    for message in (append(1, 2, 1, [command(1)]), Vote(3, "b", True), Removed(1, "b", 4)):
        assert read(pack(("uid", message))) == ("uid", message)
    for bad in ((), ("append",), ("append", "1", "b", 0, 0, b"", 0, 0), ("other", 1)):
        assert read(pack(("uid", bad))) is None
    assert read(pack(Vote(3, "b", True))) is None
    assert read(b"") is None
    assert read(b"\xc1 nonsense") is None


def test_entries_that_cannot_be_read_are_dropped():
    bench = Bench()
    assert bench.receive(Append(1, "b", 0, 0, b"\xc1 nonsense", 0, 0)) == []
    assert bench.raft.log.last == 0


# Mistakes that whole clusters show rarely, each with the test that says what is wrong.

RARE = {
    mistakes.TakesTheCommitIndexAsItIs: test_raft_33_a_follower_commits_only_what_a_message_proves,
    mistakes.ComparesLengthsOnly: lambda: test_raft_05_no_vote_for_a_log_that_lacks_something(
        9, 1, False
    ),
    mistakes.ReadsWithoutAskingAMajority: (
        test_raft_59_60_a_read_waits_for_a_majority_and_the_leaders_first_entry
    ),
    mistakes.ReadsBeforeItsFirstEntry: (
        test_raft_59_60_a_read_waits_for_a_majority_and_the_leaders_first_entry
    ),
    mistakes.SnapshotsWithoutMembers: test_raft_40_a_snapshot_has_the_membership_of_its_index,
    mistakes.CommitsOlderTermsByCounting: test_raft_34_older_entries_are_not_committed_by_counting,
    mistakes.CountsAnswersToEarlierRounds: (
        test_raft_62_reads_share_a_round_and_an_earlier_answer_does_not_count
    ),
    mistakes.ChangesMembersBeforeItsFirstEntry: (
        test_raft_46_47_a_change_waits_for_the_one_before_and_for_an_own_entry
    ),
    mistakes.KeepsOverwrittenMemberships: test_raft_48_a_membership_goes_back_with_its_entry,
}


@pytest.mark.full_run
@pytest.mark.parametrize(("mistake", "scenario"), RARE.items(), ids=lambda one: one.__name__)
def test_a_rare_mistake_is_found_step_by_step(mistake, scenario, monkeypatch):
    scenario()
    monkeypatch.setattr("tests.ra.pure.raft_bench.Raft", mistake)
    with pytest.raises(AssertionError):
        scenario()
