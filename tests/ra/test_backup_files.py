"""Backups as files, and recoveries in real folders."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from otpy import gen_server, ra
from otpy._system.files import write_new
from otpy.ra._backup import HEADER, Backup
from otpy.ra._sqlite import SqliteStore
from otpy.testing import eventually
from otpy.tools.cli import main
from tests.helpers.paths import FORMATS
from tests.helpers.releases import LATEST
from tests.ra.clusters import with_election_timeouts
from tests.ra.programs import NODES, programs  # noqa: F401 - a fixture

SAMPLE = FORMATS / "otpy-raft-backup-1"
A, B, C = NODES
SHOP = """
from otpy import ra

class Shop(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, command, state):
        return [*state, command], meta.index
"""


def members(folder):
    with closing(SqliteStore(folder)) as store:
        return store.open(A)


@with_election_timeouts
def test_the_sample_is_restored_and_copied_again(nodes, tmp_path):
    def take(name, **options):
        command = ("take", name, "eve", None)
        return ra.process_command("elections", command, timeout=30.0, **options).reply

    with nodes["b"].attached():
        with pytest.raises(ra.RaftStoreError, match="in use"):
            ra.restore(SAMPLE, tmp_path / "b", B)
        gen_server.stop("ra")
        assert ra.restore(SAMPLE, tmp_path / "b", B) == "elections"
        ra.start(tmp_path / "b", timings=nodes.timings)
        ra.trigger_election("elections")
        assert take("free", once=("ann", 1)) == take("before") == ("ann", 2, 0)
        assert take("after")[0] == "bob"
        assert 2**50 < take("after")[1] < take("free")[1] < 2**53
        ra.backup("elections", tmp_path / "copy", local=True)
        assert (tmp_path / "copy").stat().st_mode & 0o777 == 0o600
        with pytest.raises(FileExistsError):
            ra.backup("elections", tmp_path / "copy")


def test_every_cut_and_every_changed_byte_is_refused():
    data = SAMPLE.read_bytes()
    for at in range(len(data)):
        for bad in (data[:at], data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]):
            with pytest.raises(ra.RaftStoreError):
                Backup.decode(bad, "file")


@pytest.mark.parametrize(
    ("data", "why"),
    [(b"", "not a backup"), (HEADER, "incomplete"), (b"otpy raft backup 2\n", "newer release")],
)
def test_the_command_refuses_a_bad_file_before_it_makes_the_folder(tmp_path, capsys, data, why):
    (tmp_path / "file").write_bytes(data)
    assert main(["restore", str(tmp_path / "file"), str(tmp_path / "data"), "--name", A]) == 1
    assert why in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_a_restore_leaves_the_members_of_a_folder_as_they_are(tmp_path, capsys):
    words = ["restore", str(SAMPLE), str(tmp_path), "--name"]
    assert (main([*words, "no name"]), main([*words, A])) == (2, 0)
    before = members(tmp_path)
    assert main([*words, A]) == 1
    assert "has data of 'elections'" in capsys.readouterr().err
    assert main([*words, A, "--cluster", "copy"]) == 0
    assert members(tmp_path)[:-1] == before


def interrupt(*_):
    raise InterruptedError


def test_a_recovery_that_is_cut_off_changes_nothing(tmp_path, monkeypatch):
    ra.restore(SAMPLE, tmp_path, A)
    before = members(tmp_path)
    monkeypatch.setattr(SqliteStore, "_put_run", interrupt)
    for cluster in ("elections", "new"):
        with closing(SqliteStore(tmp_path)) as store:
            [found] = store.open(A)
            with pytest.raises(InterruptedError):
                Backup(found.config, found.stored, None).begin_epoch(store, cluster, A, 0.0)
    assert members(tmp_path) == before


def test_a_file_is_written_whole_and_never_over_another(tmp_path, monkeypatch):
    write_new(tmp_path / "first", b"1")
    with pytest.raises(FileExistsError):
        write_new(tmp_path / "first", b"2")
    monkeypatch.setattr(os, "fsync", interrupt)
    with pytest.raises(InterruptedError):
        write_new(tmp_path / "second", b"3")
    assert [one.read_bytes() for one in tmp_path.iterdir()] == [b"1"]


def test_members_of_a_release_are_superseded_and_keep_their_data(programs):  # noqa: F811
    def answered(name, command):
        return eventually(lambda: type(index := programs.command(name, command)) is int and index)

    programs.start("a", SHOP)
    programs.start("bc", SHOP, LATEST)
    programs.found()
    for name in "bc":
        programs.ask(name, "ra.stop_server('shop')")
    programs.ask("b", f"ra.force_shrink_to(At('shop', {A!r}))")
    eventually(lambda: programs.metrics("a").get("members") == [A])
    index = answered("a", "'kept'")
    programs.stop("a", kill=True)
    for name in "bc":
        programs.ask(name, "ra.restart_server('shop')")
    programs.ask("b", "ra.trigger_election('shop')")
    assert answered("b", "'lost'") < index
    programs.start("a", SHOP)
    eventually(lambda: all("noproc" in str(programs.metrics(name)) for name in "bc"), 60.0)
    programs.awaits("a", ["kept"])

    programs.deploy("b", SHOP)
    problem = eventually(lambda: programs.problems("b", "raft_superseded"), 60.0)
    assert Backup.decode(Path(problem.split()[-1]).read_bytes(), "").stored.entries
    programs.ask("a", f"ra.add_member('shop', {B!r}, timeout=60.0)")
    programs.awaits("b", ["kept"])


def test_a_drive_without_hard_links_gets_the_file_and_keeps_it(tmp_path, monkeypatch):
    def refuse(*paths):
        raise PermissionError

    monkeypatch.setattr(os, "link", refuse)
    write_new(tmp_path / "copy", b"first")
    with pytest.raises(FileExistsError):
        write_new(tmp_path / "copy", b"second")
    assert [one.read_bytes() for one in tmp_path.iterdir()] == [b"first"]


@pytest.mark.parametrize("keeps_log", [False, True])
def test_a_later_release_starts_from_a_backup_amid_failures(programs, tmp_path, keeps_log):  # noqa: F811
    code = SHOP.replace("command], ", "1 // command], ") + f"    keeps_log = {keeps_log}\n"
    copy = tmp_path / "copy"
    programs.start("a", code)
    programs.found("a")
    programs.command("a", 1)
    # The commands arrive between the backup's query and its copy, and each waits for a verdict.
    flood = "[ra.pipeline_command('shop', 0) for _ in range(1000)]"
    data = f"({flood}, ra._fetch_backup(At('shop', {A!r}), False, 60.0))[1]"
    copy.write_bytes(bytes.fromhex(programs.ask("a", f"{data}.hex()")))
    programs.stop("a", kill=True)
    ra.restore(copy, tmp_path / "b", B)
    programs.start("bc", code + "# the next release")
    programs.awaits("b", [1])
    programs.ask("b", f"ra.add_member('shop', {C!r}, timeout=30.0)")
    programs.awaits("c", [1])
