"""The local directory and the cookie: who runs where, and who is let in."""

import errno
import json
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

import pytest

from otpy._distribution._machines.dialing import Entry
from otpy._distribution.cookie import check_strength, secret_key, stored_cookie
from otpy._distribution.directory import Directory, user_directories
from otpy._distribution.strategies import OpenDirectory
from otpy.terms.errors import NodeError, NodeNameTaken, WeakCookie
from tests.helpers import programs
from tests.helpers.programs import PYTHON


def entry(name: str, port: int = 1000, pid: int | None = None) -> Entry:
    return Entry(name, "127.0.0.1", port, pid or os.getpid())


def dead_pid() -> int:
    with programs.running([PYTHON, "-c", ""]) as child:
        child.wait()
        return child.pid


def test_nodes_are_listed_by_name(tmp_path: Path) -> None:
    table = Directory(tmp_path / "nodes")
    table.add(entry("b@127.0.0.1", 2))
    table.add(entry("a@127.0.0.1", 1))
    assert [found.name for found in table.all()] == ["a@127.0.0.1", "b@127.0.0.1"]
    assert (tmp_path / "nodes").stat().st_mode & 0o777 == 0o700


def test_a_name_in_use_is_refused(tmp_path: Path) -> None:
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1", 1))
    with pytest.raises(NodeNameTaken):
        table.add(entry("a@127.0.0.1", 2))


def test_a_dead_process_holds_no_name(tmp_path: Path) -> None:
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1", 1, dead_pid()))
    assert table.get("a@127.0.0.1") is None
    table.add(entry("a@127.0.0.1", 2))
    assert table.get("a@127.0.0.1") == entry("a@127.0.0.1", 2)


def test_a_node_removes_only_its_own_entry(tmp_path: Path) -> None:
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1", 1))
    table.remove(entry("a@127.0.0.1", 2))
    assert table.get("a@127.0.0.1") is not None
    table.remove(entry("a@127.0.0.1", 1))
    assert table.all() == []


def test_files_are_read_again_only_when_one_has_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1"))
    os.utime(tmp_path, (1000, 1000))  # long ago
    table.all()
    monkeypatch.setattr(Path, "read_text", None)
    assert [found.name for found in table.all()] == ["a@127.0.0.1"]
    monkeypatch.undo()
    table.add(entry("b@127.0.0.1"))
    assert [found.name for found in table.all()] == ["a@127.0.0.1", "b@127.0.0.1"]


def test_a_change_that_does_not_show_in_the_time_is_seen(tmp_path: Path) -> None:
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1"))
    table.all()
    just_now = tmp_path.stat().st_mtime_ns
    table.add(entry("b@127.0.0.1"))
    os.utime(tmp_path, ns=(just_now, just_now))
    assert [found.name for found in table.all()] == ["a@127.0.0.1", "b@127.0.0.1"]


def test_a_node_that_died_since_the_files_were_read_is_not_listed(tmp_path: Path) -> None:
    table = Directory(tmp_path)
    with programs.running([PYTHON, "-c", "input()"], stdin=subprocess.PIPE) as child:
        table.add(entry("a@127.0.0.1", 1, child.pid))
        os.utime(tmp_path, (1000, 1000))
        assert len(table.all()) == 1
        child.communicate("\n")
    assert table.all() == []
    assert list(tmp_path.iterdir()) == []


def test_an_entry_of_a_dead_node_that_cannot_be_removed_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    written(tmp_path, entry("a@127.0.0.1", 1, dead_pid()))

    def refuse(*_: object) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(Path, "replace", refuse)
    table = Directory(tmp_path)
    assert table.all() == []
    assert table.get("a@127.0.0.1") is None


def test_a_damaged_file_is_no_node(tmp_path: Path) -> None:
    (tmp_path / "a@127.0.0.1.json").write_text("{half")
    assert Directory(tmp_path).all() == []


def test_a_cookie_is_made_once_and_is_for_its_user_only(tmp_path: Path) -> None:
    path = tmp_path / "otpy" / "cookie"
    cookie = stored_cookie(path)
    assert len(cookie) == 64
    assert path.stat().st_mode & 0o777 == 0o600
    assert stored_cookie(path) == cookie
    path.chmod(0o644)
    with pytest.raises(NodeError, match="read by others"):
        stored_cookie(path)


def test_a_weak_cookie_protects_loopback_only() -> None:
    check_strength("short", "127.0.0.1")
    check_strength("x" * 20, "10.0.0.1")
    for host in ("10.0.0.1", "0.0.0.0", "example.org"):
        with pytest.raises(WeakCookie):
            check_strength("short", host)


def test_one_cookie_gives_one_key() -> None:
    assert secret_key("a") == secret_key("a") != secret_key("b")
    assert len(secret_key("a")) == 32


def test_of_two_nodes_that_start_at_once_only_one_gets_the_name(tmp_path):
    both_saw_it_free = threading.Barrier(2, timeout=60.0)

    class Slow(Directory):
        looked = False

        def get(self, name):
            found = super().get(name)
            if not self.looked:
                self.looked = True
                both_saw_it_free.wait()
            return found

    def start(port):
        table = Slow(tmp_path)
        try:
            table.add(entry("a@127.0.0.1", port))
        except NodeNameTaken:
            return None
        return table

    with ThreadPoolExecutor(2) as pool:
        [started] = filter(None, pool.map(start, (1, 2)))
    assert len(started.all()) == 1
    assert len(list(tmp_path.iterdir())) == 1


@pytest.mark.skipif(sys.platform != "win32", reason="only Windows refuses to open such a file")
def test_a_name_is_taken_while_its_file_is_being_renamed(tmp_path, monkeypatch):
    table = Directory(tmp_path)
    table.add(entry("a@127.0.0.1"))
    read_text = Path.read_text

    def refuse_once(path):
        if not refused:
            refused.append(path)
            raise PermissionError(path)
        return read_text(path)

    refused = []
    monkeypatch.setattr(Path, "read_text", refuse_once)
    assert table.get("a@127.0.0.1") == entry("a@127.0.0.1")
    assert refused


def test_a_node_enters_itself_again_when_its_file_or_the_directory_is_removed(tmp_path):
    table = Directory(tmp_path / "nodes")
    table.add(entry("a@127.0.0.1"))
    shutil.rmtree(table.path)
    assert table.all() == [entry("a@127.0.0.1")]
    next(table.path.iterdir()).unlink()
    assert table.all() == [entry("a@127.0.0.1")]
    with pytest.raises(NodeNameTaken):
        Directory(table.path).add(entry("a@127.0.0.1", 2))
    table.remove(entry("a@127.0.0.1"))
    assert table.all() == []


@pytest.mark.linux
def test_a_node_that_stops_unlocks_a_file_that_is_gone(tmp_path):
    table = Directory(tmp_path)
    open_before = len(os.listdir("/dev/fd"))
    table.add(entry("a@127.0.0.1"))
    next(tmp_path.iterdir()).unlink()
    table.remove(entry("a@127.0.0.1"))
    assert len(os.listdir("/dev/fd")) == open_before


# A number of an OS process that is used again, as in a container that is started anew.

HOLDER = """
import os, sys
from otpy._distribution.directory import Directory
from otpy._distribution._machines.dialing import Entry
Directory(sys.argv[1]).add(Entry("a@127.0.0.1", "127.0.0.1", 1, os.getpid()))
if len(sys.argv) > 2:
    begun, begins = os.pipe()
    if os.fork() == 0:
        os.close(1)  # only the parent is waited for
        os.write(begins, b"!")
        sys.stdin.read()
        os._exit(0)
    os.read(begun, 1)  # the child has left what is the parent's
print("there", flush=True)
sys.stdin.read()
"""


@contextmanager
def run_holder(directory, *more):
    command = [PYTHON, "-c", HOLDER, directory, *more]
    with programs.running(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == "there\n"
        yield holder


def give_pid(file, pid):
    """Have an entry say that its node is the OS process with another number."""
    text = file.read_text()
    with file.open("r+") as same:  # the file stays the same one, and locked
        same.write(text.replace(json.loads(text)["pid"].__str__(), str(pid)))
        same.truncate()


def test_the_entry_of_a_killed_node_is_not_taken_for_who_has_its_number_now(tmp_path):
    with run_holder(tmp_path) as holder:
        holder.kill()
        holder.wait()
    [file] = tmp_path.iterdir()
    give_pid(file, os.getpid())
    table = Directory(tmp_path)
    assert table.all() == []
    assert list(tmp_path.iterdir()) == []
    table.add(entry("a@127.0.0.1", 2))


def test_a_node_whose_number_cannot_be_seen_from_here_keeps_its_name(tmp_path):
    """It runs in another container, which shares the directory."""
    with run_holder(tmp_path) as holder:
        [file] = tmp_path.iterdir()
        give_pid(file, dead_pid())
        with pytest.raises(NodeNameTaken):
            Directory(tmp_path).add(entry("a@127.0.0.1", 2))
        holder.communicate()


def test_what_a_killed_node_has_forked_does_not_keep_its_name(tmp_path):
    with run_holder(tmp_path, "fork") as holder:
        holder.kill()
        holder.wait()
        assert Directory(tmp_path).all() == []


def written(directory, found):
    """Write an entry as a node does whose file system has no locks."""
    file = directory / f"{found.name}.json"
    file.write_text(json.dumps(asdict(found)))
    return file


def test_an_entry_that_nobody_locks_counts_while_its_process_is_there(tmp_path):
    theirs = entry("a@127.0.0.1", 1, os.getppid())
    written(tmp_path, theirs)
    table = Directory(tmp_path)
    assert table.all() == [theirs]
    with pytest.raises(NodeNameTaken):
        table.add(entry("a@127.0.0.1", 2))


def test_an_entry_that_nobody_locks_is_not_ours_though_it_has_our_number(tmp_path):
    written(tmp_path, entry("a@127.0.0.1"))
    Directory(tmp_path).add(entry("a@127.0.0.1", 2))


def test_an_entry_is_json_in_a_file_with_the_name_of_its_node(tmp_path):
    Directory(tmp_path).add(entry("a@127.0.0.1"))
    [file] = tmp_path.iterdir()
    assert file.name == "a@127.0.0.1.json"
    assert Entry(**json.loads(file.read_text())) == entry("a@127.0.0.1")


# Where the user's directory is.


def test_nodes_of_a_session_and_of_a_service_find_each_other(tmp_path, monkeypatch):
    for place in ("session", "tmp"):
        (tmp_path / place).mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "session"))
    session = user_directories()
    monkeypatch.delenv("XDG_RUNTIME_DIR")
    service = user_directories()
    assert [table.path.parent.name for table in session] == ["session", "tmp"]
    assert [table.path.parent.name for table in service] == ["tmp"]


def test_a_node_finds_others_after_the_runtime_directory_is_gone(tmp_path, monkeypatch):
    for place in ("session", "tmp"):
        (tmp_path / place).mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "session"))
    opened = OpenDirectory(None, entry("a@127.0.0.1"))
    shutil.rmtree(tmp_path / "session")
    (tmp_path / "session").touch()  # nothing can be created below it
    Directory(opened.tables[1].path).add(entry("b@127.0.0.1"))
    assert [found.name for found in opened.found()] == ["a@127.0.0.1", "b@127.0.0.1"]
    opened.close()


def test_a_runtime_directory_that_cannot_be_used_is_left_out(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path / "file"))
    assert [table.path.parent for table in user_directories()] == [tmp_path]
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "file"))
    with pytest.raises(NodeError, match="give directory="):
        user_directories()


def test_a_directory_stays_where_it_is_when_the_program_goes_elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    table = Directory("nodes")
    table.add(entry("a@127.0.0.1"))
    monkeypatch.chdir("/")
    assert len(table.all()) == 1


def test_a_tilde_is_the_home_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert Directory("~/nodes").path == tmp_path / "nodes"
