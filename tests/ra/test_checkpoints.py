"""Copies of the state that shorten a restart, and machines that read their commands back."""

import shutil
import sys
from pathlib import Path

import pytest

from otpy import At, process, ra
from otpy._distribution.codec import encode
from otpy._runtime._current import current
from otpy.ra._checkpoints import CheckpointFiles, CheckpointsInMemory
from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Membership
from otpy.ra._system import Members
from otpy.testing import eventually
from tests.helpers.paths import FORMATS
from tests.ra.clusters import with_election_timeouts, with_timings
from tests.ra.machines import Counted, Mailbag, value

UID = "0123456789abcdef"


def one(index, data=b"state"):
    return Snapshot(index, 1, Membership(("a", "b")), data)


@pytest.fixture(params=["files", "memory"])
def checkpoints(request, tmp_path):
    return CheckpointFiles(tmp_path / "new") if request.param == "files" else CheckpointsInMemory()


def test_the_latest_checkpoint_replaces_the_one_before(checkpoints):
    assert checkpoints.latest("bank", UID) is None
    for index in (9, 10):
        checkpoints.keep("bank", UID, one(index))
    checkpoints.keep("a/b", UID, one(3))
    assert checkpoints.indexes("bank") == [10]
    assert checkpoints.latest("bank", UID) == one(10)
    assert checkpoints.latest("bank", "another cluster") is None
    checkpoints.forget("bank")
    assert checkpoints.latest("bank", UID) is None
    assert checkpoints.latest("a/b", UID) == one(3)


def test_checkpoints_of_a_kept_log_are_spread_over_it(checkpoints):
    for index in range(1, 101):
        checkpoints.keep("bank", UID, one(index), 10)
    found = checkpoints.indexes("bank")
    assert 5 <= len(found) <= 10
    assert (found[0], found[-1]) == (1, 100)
    assert checkpoints.latest("bank", UID, found[3] + 1) == one(found[3])
    checkpoints.forget("bank", found[3])
    assert checkpoints.indexes("bank") == found[4:]


@pytest.mark.parametrize("harm", ["torn", "damaged", "newer"])
def test_a_checkpoint_that_cannot_be_read_is_passed_over(tmp_path, harm):
    checkpoints = CheckpointFiles(tmp_path)
    for index in (1, 2):
        checkpoints.keep("bank", UID, one(index, b"x" * 5000), 10)
    path = max(tmp_path.iterdir())
    data = path.read_bytes()
    path.write_bytes(
        {
            "torn": data[:4096],
            "damaged": data[:-9] + b"y" + data[-8:],
            "newer": data.replace(b"checkpoint 1", b"checkpoint 2"),
        }[harm]
    )
    assert checkpoints.latest("bank", UID).index == 1


FORMAT = FORMATS / "otpy-raft-checkpoint-1"


def test_rlog_20_a_stored_checkpoint_is_read_for_ever(tmp_path):
    """The file was written by ``keep("bank", UID, one(7))``."""
    checkpoints = CheckpointFiles(tmp_path)
    shutil.copyfile(FORMAT, checkpoints._path("bank", 7))
    assert checkpoints.latest("bank", UID) == one(7)


def test_a_program_that_is_killed_while_it_writes_leaves_one_file_at_most(tmp_path):
    checkpoints = CheckpointFiles(tmp_path)
    for index in (1, 2):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Path, "replace", lambda *_: sys.exit("killed"))
            with pytest.raises(SystemExit):
                checkpoints.keep("bank", UID, one(index))
    assert len(list(tmp_path.iterdir())) == 1
    assert checkpoints.latest("bank", UID) is None
    checkpoints.forget("bank")
    assert list(tmp_path.iterdir()) == []


def restart(member):
    """Stop a member in order and start it again; return how often it applied a command."""
    ra.stop_server(member)
    before = Counted.applied
    ra.restart_server(member)
    found = ra.local_query(member, value, index=1).value
    return found, Counted.applied - before


@with_election_timeouts
def test_rlog_18_a_restart_after_an_orderly_stop_applies_nothing_again(nodes):
    with nodes["a"].attached():
        ra.start_cluster("counter", Counted, nodes.names("a"))
        for _ in range(20):
            ra.process_command("counter", 1)
        assert restart("counter") == (20, 0)
        assert ra.process_command("counter", 1).reply == 21
        assert restart("counter") == (21, 0)
        folder = nodes.folder / "a" / "checkpoints"
        assert len([one for one in folder.iterdir() if not one.match("*-digest")]) == 1
        ra.delete_cluster("counter")
        assert list(folder.iterdir()) == []


@with_election_timeouts
def test_rlog_18_a_checkpoint_that_the_code_cannot_read_is_passed_over(nodes):
    with nodes["a"].attached():
        ra.start_cluster("counter", Counted, nodes.names("a"))
        ra.process_command("counter", 5)
        raft, uid = nodes.raft("a"), current().node.own(Members).table["counter"].uid
        ra.stop_server("counter")
        unknown = Snapshot(2, raft.term, raft.members, encode("another kind of state"))
        nodes.store(nodes.name("a")).checkpoints.keep("counter", uid, unknown)
        ra.restart_server("counter")
        assert ra.process_command("counter", 1).reply == 6


@with_election_timeouts
def test_rlog_18_a_restart_after_a_crash_begins_after_the_last_checkpoint(nodes):
    with nodes["a"].attached():
        ra.start_cluster("counter", Counted, nodes.names("a"))
        ra.process_command("counter", 1)
        restart("counter")
        ra.process_command("counter", 1)
        before, pid = Counted.applied, process.whereis("counter")
        process.exit(pid, "kill")
        eventually(lambda: process.whereis("counter") not in (None, pid))
        assert ra.consistent_query("counter", value).value == 2
        assert Counted.applied - before == 1


@pytest.mark.usefixtures("no_repeats")
def test_ra_55_a_machine_asks_for_a_checkpoint_which_leaves_the_log(nodes):
    with nodes["a"].attached():
        ra.start_cluster("mail", Mailbag, nodes.names())
        for _ in range(5):
            ra.process_command("mail", "a letter")
        ra.process_command("mail", "checkpoint")
        for name in nodes.names():
            checkpoints = nodes.store(name).checkpoints
            eventually(lambda found=checkpoints: found.indexes("mail") == [7])
        assert ra.key_metrics("mail")["snapshot_index"] == 0


@pytest.mark.usefixtures("no_repeats")
@with_election_timeouts
def test_ra_55_a_checkpoint_becomes_the_snapshot_when_a_release_cursor_passes_it(nodes):
    with nodes["a"].attached():
        ra.start_cluster("mail", Mailbag, nodes.names())
        for _ in range(3):
            ra.process_command("mail", "a letter")
            ra.process_command("mail", "checkpoint")
        ra.process_command("mail", ("burn", 2))  # the letter at 6 is still needed
        for name in nodes.names():
            member = At("mail", name)
            eventually(lambda member=member: ra.key_metrics(member)["snapshot_index"] == 5)
            ra.stop_server(member)
            ra.restart_server(member)
            assert ra.local_query(member, value, index=8).value == [6]


@pytest.mark.usefixtures("no_repeats")
def test_ra_53_a_machine_reads_its_commands_back_from_the_log(nodes):
    with nodes["b"].attached() as me:
        ra.start_cluster("mail", Mailbag, nodes.names())
        for text in ("one", {"two": 2}):
            ra.process_command("mail", text)
        ra.process_command("mail", ("read", me))
        assert process.receive(list, timeout=10) == ["one", {"two": 2}]
        ra.process_command("mail", ("read", me, nodes.name("c")))
        assert process.receive(list, timeout=10) == ["one", {"two": 2}]


@with_timings(snapshot_entries=10)
@pytest.mark.usefixtures("no_repeats")
def test_ra_53_the_log_of_such_a_machine_stays_until_it_is_released(nodes):
    with nodes["a"].attached() as me:
        ra.start_cluster("mail", Mailbag, nodes.names())
        for number in range(25):
            ra.process_command("mail", number)
        checkpoints = nodes.store(nodes.name("a")).checkpoints
        eventually(lambda: checkpoints.indexes("mail") == [10, 20])
        ra.process_command("mail", ("read", me))
        assert process.receive(list, timeout=10) == list(range(25))
        ra.process_command("mail", ("burn", 12))
        eventually(lambda: ra.key_metrics("mail")["snapshot_index"] == 10)
