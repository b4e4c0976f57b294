"""Snapshots in place of the log, and what a restart applies again."""

import pytest

from otpy import At, BadArgument, process, ra
from otpy.ra._machines.raft import Raft
from otpy.testing import eventually
from tests.ra.clusters import ELECTION_TIMEOUT, with_election_timeouts, with_timings
from tests.ra.machines import Counted, Times, value


@with_timings(kept_entries=0)
@pytest.mark.usefixtures("no_repeats")
def test_ra_54_a_release_cursor_makes_each_member_drop_its_log(nodes):
    nodes.counter()
    for _ in range(20):
        nodes.add(1)
    nodes.add(("effects", [ra.ReleaseCursor()]))
    for short in "abc":
        eventually(lambda short=short: nodes.raft(short).log.base == 22)
        assert nodes.raft(short).log.entries == []
        found = nodes.store(nodes.name(short)).snapshot("counter")
        assert found.index == 22
    assert nodes.add(1).reply == 21


@pytest.mark.parametrize(
    "nodes", [{"snapshot_entries": 10}, {"snapshot_bytes": 1000}], indirect=True, ids="-".join
)
def test_rbet_20_snapshots_are_taken_by_default(nodes):
    nodes.counter()
    for _ in range(50):
        nodes.add(1)
    for short in "abc":
        member = At("counter", nodes.name(short))
        eventually(
            lambda member=member: nodes.run("a", ra.key_metrics, member)["snapshot_index"] > 9
        )


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("hold_timeouts", -1),
        ("snapshot_entries", 0),
        ("snapshot_bytes", "1 MiB"),
        ("kept_entries", -1),
        ("message_entries", 0),
        ("piece_bytes", 1e6),
    ],
)
def test_a_size_with_which_no_member_can_work_is_refused(name, value):
    with pytest.raises(BadArgument, match=f"{name}=.*; expected an int of at least"):
        ra.Timings(**{name: value})


@with_timings(election=ELECTION_TIMEOUT, snapshot_entries=50)
def test_rbet_21_a_restart_after_a_crash_applies_what_came_after_the_snapshot(nodes):
    with nodes["a"].attached():
        ra.start_cluster("counter", Counted, nodes.names("a"))
        for _ in range(120):
            ra.process_command("counter", 1)
        eventually(lambda: nodes.raft("a").log.last == nodes.raft("a").stored)
        before, pid = Counted.applied, process.whereis("counter")
        process.exit(pid, "kill")
        eventually(lambda: process.whereis("counter") not in (None, pid))
        assert ra.consistent_query("counter", value).value == 120
        assert Counted.applied - before == 21


@pytest.mark.usefixtures("no_repeats")
def test_ra_33_every_member_and_every_replay_sees_the_time_of_the_leader(nodes):
    with nodes["a"].attached():
        ra.start_cluster("times", Times, nodes.names())
        for _ in range(3):
            ra.process_command("times", "note")
        times = ra.consistent_query("times", value).value
        assert len(times) == 3
        for short in "bc":
            member = At("times", nodes.name(short))
            assert ra.local_query(member, value, index=4).value == times
            ra.stop_server(member)
            nodes.store(nodes.name(short)).checkpoints.forget("times")
            ra.restart_server(member)
            assert ra.local_query(member, value, index=4).value == times


@with_election_timeouts
def test_ra_43_and_rlog_13_an_effect_may_happen_again_and_its_index_tells_so(nodes, monkeypatch):
    """The leader dies before its disk knows that the command was applied."""
    monkeypatch.setattr(Raft, "keep_commit", lambda raft: None)
    with nodes["b"].attached() as me:
        server = At("counter", nodes.name("a"))
        nodes.counter("a")
        # Sent once: a second copy would tell the disk that the first one was applied.
        ra.pipeline_command(server, ("effects", [ra.SendMessage(me, "pay invoice 2")]))
        got = [process.receive(str, timeout=10)]
        with nodes["a"].attached():
            process.exit(pid := process.whereis("counter"), "kill")
            eventually(lambda: process.whereis("counter") not in (None, pid))
        ra.process_command(server, ("effects", [ra.SendMessage(me, "the last")]), timeout=20.0)
        while "the last" not in got:
            got.append(process.receive(str, timeout=10))
        assert got == ["pay invoice 2", "pay invoice 2", "the last"]
        assert ra.consistent_query(server, value).value == 0  # the state has it once
