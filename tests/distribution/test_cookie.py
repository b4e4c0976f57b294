"""The cookie: one secret, however it was written down."""

import errno
import logging
import os
import re

import pytest

from otpy import BadArgument, NodeError, discovery, start_node
from otpy._distribution.cookie import gossip_key, plain, secret_key, spellings, stored_cookie
from otpy._distribution.transport import Timings
from otpy._system import files
from otpy.testing import eventually
from tests.distribution.meshes import meshed
from tests.helpers.drives import refuse_to_sync_folders

A, B = "a@127.0.0.1", "b@127.0.0.1"
SECRET = "a1b2c3d4e5f60718293a4b5c6d7e8f90"
UMLAUT = "ö" + SECRET


@pytest.fixture
def file(tmp_path, monkeypatch):
    """The user's cookie file, empty."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    path = tmp_path / "home" / ".otpy" / "cookie"
    path.parent.mkdir(mode=0o700, parents=True)
    path.touch(mode=0o600)
    return path


@pytest.mark.parametrize("data", [b"", b" \r\n", b"\xef\xbb\xbf", "\n".encode("utf-16")])
def test_an_empty_cookie_file_is_named(file, tmp_path, data):
    file.write_bytes(data)
    with pytest.raises(NodeError, match=re.escape(f"{file} is empty")):
        start_node(A, directory=tmp_path / "nodes")


@pytest.mark.parametrize(
    "data",
    [
        SECRET.encode() + b"\n",
        b"\xef\xbb\xbf" + SECRET.encode() + b"\r\n",
        (SECRET + "\r\n").encode("utf-16"),
        b"\xfe\xff" + SECRET.encode("utf-16-be"),
    ],
)
def test_a_cookie_file_may_be_saved_by_any_editor(file, data):
    file.write_bytes(data)
    assert plain(stored_cookie()) == SECRET


def test_a_cookie_file_in_another_encoding_is_named(file):
    file.write_bytes("größer".encode("latin-1"))
    with pytest.raises(NodeError, match=re.escape(f"{file} is not UTF-8 text")):
        stored_cookie()


def test_a_directory_in_the_place_of_the_cookie_file_is_said_to_be_one(file):
    file.unlink()
    file.mkdir()
    with pytest.raises(NodeError, match=re.escape(f"{file} is a directory")):
        stored_cookie()


def test_a_new_cookie_is_synced_before_it_gets_its_name(tmp_path, monkeypatch):
    path = tmp_path / ".otpy" / "cookie"
    synced = []
    monkeypatch.setattr(
        files, "sync_file", lambda file: synced.append((os.fstat(file).st_ino, path.exists()))
    )
    monkeypatch.setattr(files, "sync_folder", lambda folder: synced.append((folder, path.exists())))
    stored_cookie(path)
    assert synced == [(tmp_path, False), (path.stat().st_ino, False), (path.parent, True)]


def test_nodes_that_start_at_once_get_the_same_cookie(tmp_path, monkeypatch):
    path = tmp_path / "cookie"
    of_other_node = []

    def start_other_node(_):
        monkeypatch.setattr(files, "sync_file", lambda _: None)
        of_other_node.append(stored_cookie(path))

    monkeypatch.setattr(files, "sync_file", start_other_node)
    assert [stored_cookie(path)] == of_other_node
    assert list(tmp_path.iterdir()) == [path]


def test_a_full_disk_leaves_neither_a_cookie_nor_a_draft(tmp_path, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(files, "sync_file", fail)
    with pytest.raises(NodeError, match="No space left on device"):
        stored_cookie(tmp_path / "cookie")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("code", [errno.EINVAL, errno.ENOTSUP, errno.ENOSYS, errno.EBADF])
def test_a_home_on_a_drive_that_cannot_sync_folders_gets_a_cookie(tmp_path, monkeypatch, code):
    refuse_to_sync_folders(monkeypatch, code)
    assert stored_cookie(tmp_path / ".otpy" / "cookie")


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
def test_a_disk_error_in_the_cookies_folder_is_named(tmp_path, monkeypatch, code):
    refuse_to_sync_folders(monkeypatch, code)
    with pytest.raises(NodeError, match=os.strerror(code)):
        stored_cookie(tmp_path / "cookie")


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC])
def test_a_folder_whose_sync_has_failed_is_not_left_for_the_next_start(tmp_path, monkeypatch, code):
    refuse_to_sync_folders(monkeypatch, code)
    with pytest.raises(NodeError, match=os.strerror(code)):
        stored_cookie(tmp_path / ".otpy" / "cookie")
    assert list(tmp_path.iterdir()) == []


def test_a_home_that_cannot_be_listed_gets_a_cookie(tmp_path, monkeypatch):
    real_open = os.open

    def refuse_home(path, *args, **kwargs):  # a mode would not stop root
        if path == tmp_path:
            raise PermissionError(errno.EACCES, "Permission denied")
        return real_open(path, *args, **kwargs)

    monkeypatch.setattr(os, "open", refuse_home)
    assert stored_cookie(tmp_path / ".otpy" / "cookie")


def test_a_home_that_cannot_be_written_to_is_no_obstacle_to_a_cookie_of_ones_own(
    monkeypatch, tmp_path
):
    (tmp_path / "home").touch()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    with pytest.raises(NodeError, match="give cookie="):
        start_node(A, directory=tmp_path)


def test_without_a_home_directory_the_error_asks_for_a_cookie(monkeypatch, tmp_path):
    monkeypatch.delenv("HOME")
    monkeypatch.setattr("os.getuid", lambda: 2**31 - 3)  # nobody in the table of users
    with pytest.raises(NodeError, match=r"no home directory.*give cookie="):
        stored_cookie()


@pytest.mark.parametrize("cookie", ["\n", "  ", "\ufeff", "a\udcff", 5])
def test_a_text_that_can_be_no_cookie_is_refused_and_not_shown(cookie, tmp_path):
    with pytest.raises(BadArgument, match=r"^the cookie is .*; expected a str") as refused:
        start_node(A, cookie=cookie, directory=tmp_path)
    assert "udcff" not in str(refused.value)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (SECRET, SECRET + "\n"),
        (SECRET + "\r\n", "\ufeff" + SECRET),
        (UMLAUT, "o\u0308" + SECRET),
        (UMLAUT + "\n", "o\u0308" + SECRET + "\n"),
    ],
)
def test_nodes_with_another_spelling_of_the_cookie_meet(join, caplog, one, other):
    # On a busy machine it takes a while to make the keys of all spellings.
    timings = Timings(refusal_pause=60.0)
    a, b = join(A, cookie=one, timings=timings), join(B, cookie=other, timings=timings)
    eventually(lambda: meshed(a, b), 20.0)
    a.send(b.pid(), "hello")
    assert eventually(b.got) == ["hello"]
    a.router.stop()
    b.router.stop()
    assert [r.getMessage() for r in caplog.records if r.levelno >= logging.WARNING] == []


def test_nodes_with_another_spelling_of_the_cookie_hear_each_other(join):
    air = discovery.Gossip("127.255.255.255", 45893, interval=0.05)
    a = join(A, cookie=SECRET, discovery=[air])
    b = join(B, cookie=SECRET + "\n", discovery=[air])
    eventually(lambda: meshed(a, b))


@pytest.mark.parametrize("cookie", [SECRET, SECRET + "\n", UMLAUT])
def test_the_text_itself_is_the_first_spelling(cookie):
    assert spellings(cookie)[0] == cookie


def test_the_keys_are_those_of_every_release():
    assert (
        secret_key("the cookie").hex()
        == "53918ab4afb4b1ce7eecaead8d9769173d67b31cd2b688417d1e2973b4a1e201"
    )
    assert (
        secret_key("the cookie\n").hex()
        == "f274c3fac02fce21c5b6f294cd8e7b8b7661ce6d9210a7e3b17ce067a44f1c0e"
    )
    assert (
        gossip_key("the cookie").hex()
        == "f38ca82e8b0ba17c6ada0d419d7ab33543112f3888872a80ceb4feed1e76ff31"
    )
